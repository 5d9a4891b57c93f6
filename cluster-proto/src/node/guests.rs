//! This board's copies of guests: brought in line with the cluster state, frozen by the clock alone, and only then let
//! go on when the cluster state confirms.

use super::guest_copy::{CopyReport, GuestCopy};
use super::{CopyState, Effect, Node, Sink};
use crate::ids::{BoardId, Epoch, GuestId, MigrationId, Tenure};
use crate::limits::{REPORT_GAP, STEADY};
use crate::state::types::{Guest, Migration, Observation, Origin, Phase, ProtectionState, Reason};
use crate::wire::auth::Authenticator;
use crate::wire::message::{JoinRequest, Message, Report, Role};

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    pub(super) fn any_copy_runs(&self) -> bool {
        self.copies.iter().any(GuestCopy::runs)
    }

    /// Freezes everything the moment that the lease is seen to be over.
    pub(super) fn freeze_if_leaseless(&mut self, out: &mut dyn Sink) {
        if self.lease.holds(self.now) {
            self.leaseless_since = self.now;
            return;
        }
        if !self.any_copy_runs() {
            return;
        }
        self.counters.freezes += 1;
        self.froze_at = self.now;
        for at in 0..G {
            let copy = &mut self.copies[at];
            if copy.runs() {
                copy.frozen = true;
                // G is a small capacity, far below 65,536.
                out.emit(Effect::Freeze {
                    guest: GuestId(at as u16),
                    epoch: copy.epoch,
                });
            }
        }
        self.dirty = true;
    }

    /// Brings the copies in line with the cluster state.
    pub(super) fn reconcile_copies(&mut self, out: &mut dyn Sink) {
        let holds = self.lease.holds(self.now);
        let confirmed = holds && self.confirmed > self.froze_at;
        let tenure = self.own_tenure();
        let is_due = self.standbys_at.take_if(|at| *at <= self.now).is_some();
        for at in 0..G {
            let place = &self.cluster_state.guests[at];
            if place.guest.is_none() && self.copies[at].state == CopyState::None {
                continue;
            }
            // G is a small capacity, far below 65,536.
            let id = GuestId(at as u16);
            let guest = place.guest.as_ref();
            let guest = guest.filter(|guest| self.is_ours(guest, tenure));
            let assignment = Assignment {
                epoch: place.epoch,
                tenure,
                phase: guest.map(|guest| guest.phase),
                origin: guest.map_or(Origin::Fresh {}, |guest| guest.origin.clone()),
                migration: guest.and_then(|guest| guest.moving.clone()),
                protection: self.cluster_state.protection_state(id).clone(),
                has_lease: holds,
                confirmed,
            };
            self.reconcile_copy(id, &assignment, out);
            self.report_if_steady(id);
            self.report_copy(id, out);
            self.report_standby(id, is_due, out);
            self.request_handover(id, out);
        }
        self.retry_set_requests(out);
    }

    fn is_ours(&self, guest: &Guest, tenure: Tenure) -> bool {
        guest.phase != Phase::Unowned
            && guest.owner == self.board
            && guest.tenure == tenure
            && tenure.0 != 0
    }

    fn reconcile_copy(&mut self, id: GuestId, assignment: &Assignment, out: &mut dyn Sink) {
        self.renew_copy(id, assignment, out);
        let copy = &mut self.copies[id.at()];
        let current = assignment.phase.is_some()
            && copy.epoch == assignment.epoch
            && copy.tenure == assignment.tenure;
        #[cfg(feature = "mutations")]
        let current = if self.mutation == Some(super::Mutation::EpochIgnored)
            && copy.state != CopyState::None
        {
            copy.tenure = self.lease.tenure();
            true
        } else {
            current
        };
        match copy.state {
            CopyState::None
                if assignment.phase.is_some() && !(current && copy.report.is_some()) =>
            {
                if !current {
                    *copy = GuestCopy {
                        epoch: assignment.epoch,
                        tenure: assignment.tenure,
                        ..GuestCopy::NONE
                    };
                }
                self.start_copy(id, assignment, out);
            }
            CopyState::None => {
                if !current {
                    copy.report = None;
                }
            }
            CopyState::Starting | CopyState::Running
                if !current || assignment.phase == Some(Phase::Leaving) =>
            {
                let epoch = copy.epoch;
                copy.begin_destroy();
                out.emit(Effect::Destroy { guest: id, epoch });
            }
            CopyState::Starting | CopyState::Running => {
                if copy.frozen && assignment.confirmed && copy.handover.is_none() {
                    copy.frozen = false;
                    out.emit(Effect::Resume {
                        guest: id,
                        epoch: copy.epoch,
                    });
                }
                // The driver copies a guest for one purpose at a time: what ends comes first.
                self.end_standby(id, &assignment.protection, out);
                self.poll_migration(id, assignment.migration.as_ref(), out);
                self.begin_standby(id, &assignment.protection, out);
            }
            CopyState::Going => {}
        }
    }

    /// There is no copy of a guest that the cluster state gives to this board.
    fn start_copy(&mut self, id: GuestId, assignment: &Assignment, out: &mut dyn Sink) {
        let copy = &mut self.copies[id.at()];
        let gone = match (assignment.phase, &assignment.origin) {
            (Some(Phase::Leaving), _) => Some(Reason::Operator),
            // The copy that it was to keep ended before the cluster state said so.
            (_, Origin::Kept {}) => Some(Reason::Crashed),
            // Its copy ended when this board dropped its journal. An epoch has one run, so it needs a new one.
            (Some(Phase::Running), _) => Some(Reason::Crashed),
            _ => None,
        };
        if let Some(reason) = gone {
            copy.report = Some(CopyReport::Gone { reason });
            copy.report_at = self.now;
        } else if assignment.has_lease {
            copy.state = CopyState::Starting;
            out.emit(Effect::Start {
                guest: id,
                epoch: assignment.epoch,
                arrived: assignment.arrived(),
            });
        }
    }

    /// A guest that failed before and has run for long since is steady: so it is said once for each time that it was
    /// started, at the most.
    fn report_if_steady(&mut self, id: GuestId) {
        let failed = self
            .cluster_state
            .guest(id)
            .is_some_and(|guest| guest.failures > 0);
        let copy = &mut self.copies[id.at()];
        let steady = copy.state == CopyState::Running && self.now.since(copy.since) >= STEADY;
        if failed && steady && copy.report.is_none() {
            copy.report = Some(CopyReport::Steady);
            copy.report_at = self.now;
        }
    }

    /// Tells the leader what it does not know yet, until the cluster state shows it.
    fn report_copy(&mut self, id: GuestId, out: &mut dyn Sink) {
        let copy = &self.copies[id.at()];
        let Some(seen) = copy.report else {
            return;
        };
        let (epoch, due) = (copy.epoch, copy.report_at <= self.now);
        let known = self.cluster_state.guest(id).is_none_or(|guest| {
            self.cluster_state.epoch(id) != epoch
                || guest.phase == Phase::Unowned
                || match &seen {
                    CopyReport::Running => guest.phase != Phase::Starting,
                    CopyReport::Gone { .. } => false,
                    CopyReport::Stays { id, .. } => {
                        guest.moving.as_ref().is_none_or(|order| order.id != *id)
                    }
                    CopyReport::Steady => guest.failures == 0,
                }
        });
        if known {
            // That a copy is gone stays remembered: it is not to be begun again in this epoch.
            if !matches!(seen, CopyReport::Gone { .. }) {
                self.copies[id.at()].report = None;
            }
            return;
        }
        if !due {
            return;
        }
        self.copies[id.at()].report_at = self.now.after(REPORT_GAP);
        self.report(id, epoch, seen.into(), out);
    }

    /// Tells the leader once, if there is one.
    pub(super) fn report(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        seen: Observation,
        out: &mut dyn Sink,
    ) {
        let report = Report {
            era: self.era,
            guest,
            epoch,
            seen,
        };
        match self.report_to() {
            Some(leader) => self.send_board(leader, &Message::Report(report), out),
            None if self.role == Role::Leader => self.on_report(&report, out),
            None => {}
        }
    }

    pub(super) fn on_copy_started(&mut self, guest: GuestId, epoch: Epoch) {
        let Some(copy) = self.copies.get_mut(guest.at()) else {
            return;
        };
        if copy.epoch == epoch && copy.state == CopyState::Starting {
            (copy.state, copy.since) = (CopyState::Running, self.now);
            self.queue_observation(guest, epoch, CopyReport::Running);
        }
    }

    pub(super) fn on_copy_gone(&mut self, guest: GuestId, epoch: Epoch, reason: Reason) {
        let Some(copy) = self.copies.get_mut(guest.at()) else {
            return;
        };
        if copy.epoch != epoch || copy.state == CopyState::None {
            return;
        }
        copy.state = CopyState::None;
        (copy.frozen, copy.migration, copy.handover) = (false, None, None);
        (copy.standby, copy.standby_report) = (None, None);
        let reason = match reason {
            // Boards of the last release, which may be in, could not read it.
            Reason::NoVolume if self.cluster_state.terms.version < 6 => Reason::StartFailed,
            known => known,
        };
        if copy.tenure.0 == 0 {
            // It belonged to a history that is over: nobody is to be told.
            self.dirty = true;
            return;
        }
        self.queue_observation(guest, epoch, CopyReport::Gone { reason });
    }

    /// Whatever runs here belongs to a history that is over.
    pub(super) fn destroy_copies(&mut self, out: &mut dyn Sink) {
        for at in 0..G {
            let copy = &mut self.copies[at];
            if copy.runs() || copy.frozen || copy.handover.is_some() {
                copy.begin_destroy();
                // G is a small capacity, far below 65,536.
                out.emit(Effect::Destroy {
                    guest: GuestId(at as u16),
                    epoch: copy.epoch,
                });
            }
            copy.report = None;
            copy.tenure = Tenure(0);
        }
    }

    /// Asks to be let in, when this board is out and has nothing left of a former tenure.
    pub(super) fn request_join(&mut self, out: &mut dyn Sink) {
        let Some(entry) = self.cluster_state.board(self.board) else {
            return;
        };
        let out_of_it = entry.tenure.0 == 0 || entry.incarnation != self.incarnation;
        let clean = self.copies.iter().all(|copy| copy.state == CopyState::None);
        #[cfg(feature = "mutations")]
        let clean = clean || self.mutated(super::Mutation::EpochIgnored);
        if self.era.is_blank() || entry.witness || !out_of_it || !clean {
            return;
        }
        let join = JoinRequest {
            era: self.era,
            after: self.cluster_state.index,
            capacity: self.capacity.clone(),
        };
        match self.report_to() {
            Some(leader) => self.send_board(leader, &Message::JoinMe(join), out),
            None if self.role == Role::Leader => {
                let board: BoardId = self.board;
                self.on_join(board, &join, out);
            }
            None => {}
        }
    }
}

/// What the cluster state says of a guest, and this board's lease of itself.
pub(super) struct Assignment {
    pub epoch: Epoch,
    /// This board's.
    pub tenure: Tenure,
    /// How far the guest is, if this board owns it.
    pub phase: Option<Phase>,
    pub origin: Origin,
    /// The move that was ordered.
    pub migration: Option<Migration>,
    pub protection: ProtectionState,
    pub has_lease: bool,
    pub confirmed: bool,
}

impl Assignment {
    fn arrived(&self) -> Option<MigrationId> {
        match self.origin {
            Origin::Arrived { id } | Origin::Restored { id } => Some(id),
            Origin::Fresh {} | Origin::Kept {} => None,
        }
    }
}
