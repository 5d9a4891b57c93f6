//! What follows from how busy boards are: guests that leave them, and caps that follow needs.

use super::ClusterState;
use super::events::EventKind;
use super::guest::{CapLimits, Guest, Overload};
use super::records::{Denied, Phase, Reason, Target};
use crate::ids::{Epoch, GuestId};

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Has a running guest moved as [`begin_migration`](Self::begin_migration) does, and remembers how things were.
    pub(super) fn rebalance(
        &mut self,
        id: GuestId,
        epoch: Epoch,
        to: Target,
        reason: Reason,
        strain: &Overload,
    ) {
        let is_free = |guest: &Guest| guest.moving.is_none();
        let was_free = self.guest(id).is_some_and(is_free);
        self.begin_migration(id, epoch, to, reason);
        if was_free && !self.guest(id).is_some_and(is_free) {
            self.update(id, |it| it.strain = Some(strain.clone()));
        }
    }

    /// Gives a guest the cap that it needs, if it still may.
    pub(super) fn adjust_cap(&mut self, id: GuestId, epoch: Epoch, cap: u16) {
        let limits = self.limits(id);
        let may = limits.is_some_and(|limits| (limits.least..=limits.most).contains(&cap));
        if !may || self.epoch(id) != epoch {
            return;
        }
        let guest = self
            .guests
            .get_mut(id.at())
            .and_then(|it| it.guest.as_mut());
        let Some(guest) = guest.filter(|guest| guest.phase != Phase::Unowned) else {
            return;
        };
        guest.share.cap = cap;
        let owner = guest.owner;
        self.record_event(EventKind::Scaled, Reason::Needed, owner, Some(id));
    }

    /// Has a guest's cap follow its need between `limits`, from where it is or from the least of them on; or leaves it
    /// as it is.
    pub(super) fn set_cap_limits(
        &mut self,
        id: GuestId,
        limits: Option<CapLimits>,
    ) -> Result<u16, Denied> {
        let all = u32::from(self.definition(id).vcpus) * 100;
        let guest = self.guest_mut(id).ok_or(Denied::Unknown)?;
        if let Some(CapLimits { least, most }) = limits {
            if least == 0 || least > most || u32::from(most) > all {
                return Err(Denied::Invalid);
            }
            guest.share.cap = guest.share.cap.clamp(least, most);
        }
        guest.limits = limits;
        self.record_operator_event(EventKind::Scaled, None, Some(id));
        Ok(id.0)
    }
}
