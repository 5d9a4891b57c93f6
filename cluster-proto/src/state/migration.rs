//! A guest that is moved while it runs: the order, its end, and the one step that says which of two copies is the
//! guest.

use super::ClusterState;
use super::events::EventKind;
use super::fault::Mutation;
use super::records::{Denied, Migration, Origin, Phase, Reason, Target, Wanted};
use crate::ids::{BoardId, Epoch, GuestId, MigrationId};
use crate::limits::{DOWNTIME_MS_MAX, DOWNTIME_MS_MIN};
use crate::placement::{Verdict, choose_live, pinned_by_volume, verdict_live};

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Has a running guest moved, if it still runs in that epoch, is not being moved, and the destination in that
    /// tenure can take it.
    pub(super) fn begin_migration(
        &mut self,
        id: GuestId,
        epoch: Epoch,
        Target { board: to, tenure }: Target,
        reason: Reason,
    ) {
        let Some(guest) = self.guest(id) else {
            return;
        };
        let still = guest.phase == Phase::Running
            && guest.owner != to
            && guest.moving.is_none()
            && !self.awaits_board(id)
            && self.epoch(id) == epoch;
        let fits = matches!(verdict_live(self, id, to), Verdict::Fits { .. });
        let fits = fits && pinned_by_volume(self, id).is_none();
        if still && fits && self.tenure(to) == tenure {
            let from = self.guest(id).map(|guest| guest.owner);
            let from = from.and_then(|owner| self.board(owner));
            let downtime = from.and_then(|board| board.downtime);
            self.record_migration(id, to, reason, downtime);
        }
    }

    fn record_migration(
        &mut self,
        id: GuestId,
        to: BoardId,
        reason: Reason,
        downtime: Option<u16>,
    ) {
        let index = self.index;
        let order = Migration {
            id: MigrationId(index.0),
            to,
            tenure: self.tenure(to),
            reason,
            downtime,
        };
        if let Some(guest) = self.guest_mut(id) {
            guest.moving = Some(order);
            if guest.moves.is_full() {
                guest.moves.remove(0);
            }
            guest.moves.extend([index]);
            self.record_event(EventKind::Moving, reason, to, Some(id));
        }
    }

    /// Ends a guest's move; the guest stays with its owner.
    pub(super) fn abort_migration(&mut self, id: GuestId, reason: Reason) {
        let Some(guest) = self.guest_mut(id) else {
            return;
        };
        guest.moving = None;
        guest.stays = guest.stays.saturating_add(1);
        guest.stay = reason;
        let owner = guest.owner;
        self.record_event(EventKind::Stayed, reason, owner, Some(id));
    }

    /// Says whose the guest is from here on: the destination's, if the move that is `complete` is the one under way and
    /// the guest's replicated volumes are in step there; its owner's otherwise. Only that move: what an earlier one
    /// left on a board was dropped when that one ended.
    pub(super) fn apply_handover(
        &mut self,
        id: GuestId,
        epoch: Epoch,
        complete: Option<MigrationId>,
        reason: Reason,
    ) {
        let Some(guest) = self.guest(id) else {
            return;
        };
        if self.epoch(id) != epoch || guest.phase != Phase::Running || self.awaits_board(id) {
            return;
        }
        let goes = guest.wanted == Wanted::Running;
        let in_sync = self.in_sync(id);
        let any = self.fault.is(Mutation::HandedToAny);
        let order = guest.moving.clone().filter(|order| {
            let is_there = self.tenure(order.to) == order.tenure;
            goes && complete == Some(order.id) && is_there && (in_sync.has(order.to) || any)
        });
        let reason = match &guest.moving {
            Some(order) if !in_sync.has(order.to) => Reason::OldVolumes,
            _ => reason,
        };
        let Some(place) = self.guests.get_mut(id.at()) else {
            return;
        };
        place.epoch = Epoch(epoch.0 + 1);
        // A standby may have been named since the move ended. Its board keeps a copy for one epoch only.
        self.update(id, |it| it.protection.reset(None));
        match order {
            Some(order) => self.transfer_ownership(id, &order),
            None => self.keep_with_source(id, reason),
        }
    }

    fn transfer_ownership(&mut self, id: GuestId, order: &Migration) {
        let Some(guest) = self.guest_mut(id) else {
            return;
        };
        (guest.phase, guest.owner, guest.tenure, guest.reason) =
            (Phase::Starting, order.to, order.tenure, order.reason);
        (guest.origin, guest.moving) = (Origin::Arrived { id: order.id }, None);
        (guest.stays, guest.stay) = (0, Reason::None);
        self.record_event(EventKind::Handed, order.reason, order.to, Some(id));
    }

    /// Leaves the guest with its owner, under the epoch that was just begun.
    fn keep_with_source(&mut self, id: GuestId, reason: Reason) {
        let Some(guest) = self.guest_mut(id) else {
            return;
        };
        guest.origin = Origin::Kept {};
        if guest.moving.is_some() {
            self.abort_migration(id, reason);
        } else {
            // Whoever ended the move has said why, and it counts once.
            let (reason, owner) = (guest.stay, guest.owner);
            self.record_event(EventKind::Stayed, reason, owner, Some(id));
        }
    }

    /// What became of a guest's earlier moves says nothing of one that an operator orders now.
    fn reset_migration_failures(&mut self, id: GuestId) {
        if let Some(guest) = self.guest_mut(id) {
            (guest.stays, guest.stay) = (0, Reason::None);
        }
    }

    /// Has the guests of a board leave it, each still for so long at most, or lets them come back, and those stay that
    /// are on their way.
    pub(super) fn drain(
        &mut self,
        board: BoardId,
        on: bool,
        downtime: Option<u16>,
    ) -> Result<u16, Denied> {
        check_downtime(downtime)?;
        let number = self.with_board(board, EventKind::drain(on), |entry| {
            (entry.drained, entry.downtime) = (on, downtime.filter(|_| on));
        })?;
        for at in 0..self.guest_slots() {
            // G is a small capacity, far below 65,536.
            let id = GuestId(at as u16);
            let Some(guest) = self.guest(id).filter(|guest| guest.owner == board) else {
                continue;
            };
            let order = guest.moving.as_ref();
            let leaves = order.is_some_and(|order| order.reason == Reason::Drained);
            if on {
                self.reset_migration_failures(id);
                continue;
            }
            self.withdraw_drain_shutdown(id);
            if leaves {
                self.abort_migration(id, Reason::Operator);
            }
        }
        Ok(number)
    }

    pub(super) fn migrate(
        &mut self,
        id: GuestId,
        to: Option<BoardId>,
        downtime: Option<u16>,
    ) -> Result<u16, Denied> {
        check_downtime(downtime)?;
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if to.is_some_and(|to| self.board(to).is_none()) {
            return Err(Denied::Unknown);
        }
        if guest.phase != Phase::Running {
            return Err(Denied::NotRunning);
        }
        if to == Some(guest.owner) {
            return Err(Denied::AlreadyThere);
        }
        if let Some(order) = &guest.moving {
            let same = to.is_none_or(|to| to == order.to)
                && downtime.is_none_or(|downtime| order.downtime == Some(downtime));
            return if same { Ok(id.0) } else { Err(Denied::Moving) };
        }
        if pinned_by_volume(self, id).is_some() {
            return Err(Denied::LocalVolume);
        }
        let to = match to {
            Some(to) => {
                Some(to).filter(|to| matches!(verdict_live(self, id, *to), Verdict::Fits { .. }))
            }
            None => choose_live(self, id),
        };
        let to = to.ok_or(Denied::NoBoard)?;
        self.reset_migration_failures(id);
        self.record_migration(id, to, Reason::Operator, downtime);
        Ok(id.0)
    }

    /// Migrates a guest away from a failed disk.
    pub(super) fn evacuate(
        &mut self,
        id: GuestId,
        epoch: Epoch,
        preferred: Option<BoardId>,
    ) -> Result<u16, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if self.epoch(id) != epoch || !guest.is_settled() || self.awaits_board(id) {
            return Err(Denied::Outdated);
        }
        if pinned_by_volume(self, id).is_some() {
            return Err(Denied::LocalVolume);
        }
        // A long pause is better than a reboot.
        let downtime = (guest.stay == Reason::NotConverged).then_some(DOWNTIME_MS_MAX);
        let fits = |to: &BoardId| {
            *to != guest.owner
                && self.board(*to).is_some()
                && matches!(verdict_live(self, id, *to), Verdict::Fits { .. })
        };
        let to = preferred
            .filter(fits)
            .or_else(|| choose_live(self, id))
            .ok_or(Denied::NoBoard)?;
        self.record_migration(id, to, Reason::DiskFailed, downtime);
        Ok(id.0)
    }

    pub(super) fn cancel_migration(&mut self, id: GuestId) -> Result<u16, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if guest.moving.is_none() {
            return Err(Denied::NotMoving);
        }
        self.abort_migration(id, Reason::Operator);
        Ok(id.0)
    }
}

/// Whether a guest may be still for so long.
fn check_downtime(downtime: Option<u16>) -> Result<(), Denied> {
    let fits = downtime.is_none_or(|ms| (DOWNTIME_MS_MIN..=DOWNTIME_MS_MAX).contains(&ms));
    fits.then_some(()).ok_or(Denied::Invalid)
}
