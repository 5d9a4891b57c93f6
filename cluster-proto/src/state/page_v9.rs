//! The items of a snapshot that came with version 9. They stand in the head's section, from [`FIRST_ITEM`] on.
//!
//! An item that has its default is left out. Each one also counts in [`size`](super::size).

use super::ClusterState;
use super::backups::Verification;
use super::keeping::Keeping;
use super::lives::GuestLife;
use super::page_v7::{get_valid, put_unless};
use super::shutdown::stop::StopTimeout;
use crate::ids::{BoardSet, GuestSet};
use crate::wire::codec::{Full, Malformed, Reader, Writer, record};

/// Beyond all items of version 8. It holds the backups' [`Verification`].
pub(super) const FIRST_ITEM: u16 = FIRST_GUEST - 1;
/// From here on, there is one item for each guest slot.
pub(super) const FIRST_GUEST: u16 = 0xa000;

const _: () = assert!(super::page_v8::END <= FIRST_ITEM as usize);
const _: () = assert!(FIRST_GUEST as usize + GuestSet::SLOTS <= u16::MAX as usize);

record! {
    /// All that version 9 adds to a guest.
    #[derive(Copy)]
    GuestAdditions {
        /// Its creation, and whether it has run.
        life: GuestLife,
        /// What keepers have done since it had an owner.
        keeping: Keeping,
        /// For a successor: the boards that are known to have its new replicated volumes. Empty if none is recorded.
        provided_on: BoardSet,
        /// The boards from which an operator has moved a copy away. What is left there may become a copy again.
        vacated: BoardSet,
        /// Since version 10. It has to stay the last field.
        stop_timeout: StopTimeout,
    }
}

impl GuestAdditions {
    pub(super) const NONE: Self = Self {
        life: GuestLife::NONE,
        keeping: Keeping::NONE,
        provided_on: BoardSet(0),
        vacated: BoardSet(0),
        stop_timeout: StopTimeout::NONE,
    };
    /// The length of the longest encoding.
    pub(super) const MAX_BYTES: usize = (8 + 8 + 1) + (2 + 4 + 2 + 8) + 8 + 8 + 2;
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    pub(super) fn put_v9_item(&self, item: usize, to: &mut Writer<'_>) -> Result<(), Full> {
        match item.checked_sub(FIRST_GUEST.into()) {
            Some(slot) => put_unless(self.additions.get(slot), &GuestAdditions::NONE, to),
            None => put_unless(Some(&self.verification), &Verification::NONE, to),
        }
    }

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
        let is_valid = |it: &GuestAdditions| it.keeping.keeper.is_none_or(|board| board.at() < B);
        *slot.ok_or(Malformed::Range)? = get_valid(from, is_valid)?;
        Ok(())
    }
}
