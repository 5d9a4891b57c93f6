//! Standbys of protected guests. The owner starts and stops its driver's checkpoints as the cluster state demands, and
//! reports on them; the leader assigns the standbys.

use super::{CopyState, Effect, Node, Sink};
use crate::ids::{BoardId, BoardSet, Epoch, GuestId, MigrationId};
use crate::limits::REPORT_GAP;
use crate::placement::{choose_standby, displaces_standby};
use crate::state::types::{Command, Observation, ProtectionState, Reason, Standby};
use crate::wire::auth::Authenticator;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Tells the driver to stop checkpointing once the cluster state no longer has that standby.
    pub(super) fn end_standby(
        &mut self,
        id: GuestId,
        protection: &ProtectionState,
        out: &mut dyn Sink,
    ) {
        let agreed = protection.backup.map(|it| it.id);
        let copy = &mut self.copies[id.at()];
        if let Some(over) = copy.standby.take_if(|it| Some(*it) != agreed) {
            copy.standby_report = None;
            out.emit(Effect::Unprotect {
                guest: id,
                epoch: copy.epoch,
                id: over,
            });
        }
    }

    /// Tells the driver to start checkpointing to a newly assigned standby, once the guest runs.
    pub(super) fn begin_standby(
        &mut self,
        id: GuestId,
        protection: &ProtectionState,
        out: &mut dyn Sink,
    ) {
        let copy = &mut self.copies[id.at()];
        let is_free = copy.state == CopyState::Running && copy.runs() && copy.standby.is_none();
        if let Some(standby) = protection.backup.filter(|_| is_free) {
            let epoch = copy.epoch;
            copy.standby = Some(standby.id);
            out.emit(Effect::Protect {
                guest: id,
                epoch,
                id: standby.id,
                to: standby.board,
                wanted: protection.wanted,
            });
            #[cfg(feature = "mutations")]
            if self.mutated(super::Mutation::BackedAtOnce) {
                self.on_standby_event(id, epoch, standby.id, Ok(()));
            }
        }
    }

    /// Records that a standby is ready or has failed. A failure is final.
    pub(super) fn on_standby_event(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        seen: Result<(), Reason>,
    ) {
        if let Some(copy) = self.copies.get_mut(guest.at())
            && copy.epoch == epoch
            && copy.standby == Some(id)
            && !matches!(copy.standby_report, Some(Err(_)))
        {
            copy.standby_report = Some(seen);
            self.standbys_at = Some(self.now);
            self.dirty = true;
        }
    }

    /// Repeats the pending report about a standby to the leader until the cluster state reflects it.
    pub(super) fn report_standby(&mut self, guest: GuestId, is_due: bool, out: &mut dyn Sink) {
        let copy = &self.copies[guest.at()];
        let standby = self.cluster_state.protection_state(guest).backup;
        let Some(Standby { id, ready, .. }) = standby.filter(|it| Some(it.id) == copy.standby)
        else {
            return;
        };
        let seen = match copy.standby_report {
            Some(Ok(())) if !ready => Observation::Backed { id },
            // An owner without a lease may be the one that is cut off, in which case the standby is about to be needed.
            Some(Err(reason)) if !copy.frozen => Observation::Unbacked { id, reason },
            _ => return,
        };
        self.standbys_at.get_or_insert(self.now.after(REPORT_GAP));
        if is_due {
            self.report(guest, copy.epoch, seen, out);
        }
    }

    /// True if a guest is about to fail over to its standby, because this leader intends to fence its owner. Nothing
    /// may drop that standby now.
    pub(super) fn needs_standby(&self, id: GuestId) -> bool {
        let is_ready = self
            .cluster_state
            .protection_state(id)
            .backup
            .is_some_and(|it| it.ready);
        let guest = self.cluster_state.guest(id);
        is_ready && guest.is_some_and(|it| self.to_fence.has(it.owner))
    }

    /// True if placing guest `id` on `board` could evict a standby that is about to be needed.
    pub(super) fn endangers_standby(&self, id: GuestId, board: BoardId) -> bool {
        self.cluster_state
            .standbys_on(board)
            .any(|it| self.needs_standby(it))
            && displaces_standby(&self.cluster_state, id, board)
    }

    /// The next command that assigns a standby, or drops one whose board is drained if another board can replace it.
    pub(super) fn next_standby(&mut self, away: BoardSet) -> Option<Command> {
        let away = away | self.to_fence;
        // G is a small capacity, far below 65,536.
        let command = (0..self.cluster_state.guest_slots())
            .find_map(|at| self.standby_command(GuestId(at as u16), away));
        self.standby_sweep.end_poll();
        command
    }

    fn standby_command(&mut self, id: GuestId, away: BoardSet) -> Option<Command> {
        if !self.cluster_state.is_protected(id) {
            return None;
        }
        let (guest, protection) = (
            self.cluster_state.guest(id)?,
            self.cluster_state.protection_state(id),
        );
        let is_drained = |board| self.cluster_state.board(board).is_some_and(|it| it.drained);
        let wants_one = protection.backup.is_none_or(|it| is_drained(it.board));
        let runs = guest.is_settled()
            && !self.to_fence.has(guest.owner)
            && !self.cluster_state.awaits_board(id);
        if !wants_one || !runs || !self.standby_sweep.admit(id) {
            return None;
        }
        let choose = |away| choose_standby(&self.cluster_state, id, away);
        let to = choose(away | self.unsteady_boards()).or_else(|| choose(away))?;
        if let Some(standby) = protection.backup {
            return Some(Command::Unback {
                guest: id,
                id: standby.id,
                reason: Reason::Drained,
            });
        }
        let lapses = match protection.lapse {
            // A drained standby has not failed, so there is no backoff.
            Reason::Drained => 0,
            _ => protection.lapses,
        };
        let until = self.standby_backoff[id.at()].until(lapses, self.now);
        self.is_due(until).then(|| Command::Back {
            guest: id,
            epoch: self.cluster_state.epoch(id),
            to,
            tenure: self.cluster_state.tenure(to),
        })
    }
}
