//! The items of a snapshot that came with version 9. They stand in the head's section, from `FIRST_ITEM` on.

use cluster_proto::ids::BoardSet;

use super::ClusterState;
use super::backups::Verification;
use super::keeping::Keeping;
use super::lives::GuestLife;
use super::page_v7::get_valid;
use crate::journal::frozen::codec::{Malformed, Reader, record};
use crate::journal::frozen::limits::BOARDS;

/// Beyond all items of version 8. It holds the backups' `Verification`.
pub(super) const FIRST_ITEM: u16 = FIRST_GUEST - 1;
/// From here on, there is one item for each guest slot.
pub(super) const FIRST_GUEST: u16 = 0xa000;

record! {
    /// All that version 9 adds to a guest.
    #[derive(Copy)]
    GuestAdditions {
        life: GuestLife,
        keeping: Keeping,
        provided_on: BoardSet,
        vacated: BoardSet,
    }
}

impl GuestAdditions {
    pub(super) const NONE: Self = Self {
        life: GuestLife::NONE,
        keeping: Keeping::NONE,
        provided_on: BoardSet(0),
        vacated: BoardSet(0),
    };
}

impl ClusterState {
    pub(super) fn read_v9_item(
        &mut self,
        item: usize,
        from: &mut Reader<'_>,
    ) -> Result<(), Malformed> {
        let Some(slot) = item.checked_sub(FIRST_GUEST.into()) else {
            self.verification =
                get_valid(from, |it: &Verification| it.parts <= Verification::PARTS)?;
            return Ok(());
        };
        let slot = self.additions.get_mut(slot);
        let is_valid =
            |it: &GuestAdditions| it.keeping.keeper.is_none_or(|board| board.at() < BOARDS);
        *slot.ok_or(Malformed::Range)? = get_valid(from, is_valid)?;
        Ok(())
    }
}
