//! Reconciles this board's *copies* (its instances of guests) with the cluster state.
//!
//! Both ends of a failover are here. The old owner freezes its copies as soon as its own clock says that its lease has
//! expired, without needing any message. It resumes them only when it has a lease again and a leader has confirmed its
//! cluster state, and destroys those that a fence has taken away. The new owner sees a guest assigned to it, starts a
//! copy, and reports to the leader.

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
    /// This board has no copy of a guest from this slot on.
    pub(crate) fn copy_slots(&self) -> usize {
        G.min(self.copy_slots.into())
    }

    pub(super) fn any_copy_runs(&self) -> bool {
        self.copies[..self.copy_slots()].iter().any(GuestCopy::runs)
    }

    /// Freezes all running copies if the lease has expired. This runs before every input.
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
        for at in 0..self.copy_slots() {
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

    /// Starts, resumes and destroys copies as the cluster state demands, and sends the reports that are due.
    pub(super) fn reconcile_copies(&mut self, out: &mut dyn Sink) {
        for (id, ..) in self.cluster_state.guests() {
            self.copy_slots = self.copy_slots.max(id.0 + 1);
        }
        let holds = self.lease.holds(self.now);
        let confirmed = holds && self.confirmed > self.froze_at;
        let is_due = self.standbys_at.take_if(|at| *at <= self.now).is_some();
        self.drop_shutdown_timers();
        for at in 0..self.copy_slots() {
            let slot = &self.cluster_state.guests[at];
            if slot.guest.is_none() && self.copies[at].state == CopyState::None {
                continue;
            }
            // G is a small capacity, far below 65,536.
            let id = GuestId(at as u16);
            let guest = slot.guest.as_ref();
            let guest = guest.filter(|guest| self.is_ours(guest));
            let assignment = Assignment {
                epoch: slot.epoch,
                tenure: guest.map_or(Tenure(0), |guest| guest.tenure),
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
            self.poll_shutdown(id, out);
        }
        self.retry_set_requests(out);
    }

    /// True if `guest` was assigned to this incarnation. If the board was fenced since, the guest is waiting for it.
    pub(super) fn is_ours(&self, guest: &Guest) -> bool {
        let entry = self.cluster_state.board(self.board);
        guest.phase != Phase::Unowned
            && guest.owner == self.board
            && entry.is_some_and(|it| it.incarnation == self.incarnation)
    }

    /// Takes one copy a step towards its assignment. A copy of an earlier epoch or tenure is destroyed first.
    fn reconcile_copy(&mut self, id: GuestId, assignment: &Assignment, out: &mut dyn Sink) {
        self.renew_copy(id, assignment, out);
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::StaleCopyResumed)
            && self.copies[id.at()].frozen
            && assignment.phase.is_none()
        {
            return;
        }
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
                // The driver sends a guest to one board at a time, so the old stream must end before a new one begins.
                self.end_standby(id, &assignment.protection, out);
                self.poll_migration(id, assignment.migration.as_ref(), out);
                self.begin_standby(id, &assignment.protection, out);
            }
            CopyState::Going => {}
        }
    }

    /// Handles a guest that is assigned to this board but has no copy here: starts it, or reports it as gone.
    fn start_copy(&mut self, id: GuestId, assignment: &Assignment, out: &mut dyn Sink) {
        let copy = &mut self.copies[id.at()];
        let gone = match (assignment.phase, &assignment.origin) {
            (Some(Phase::Leaving), _) => Some(Reason::Operator),
            // The copy that was to stay after a migration ended before that decision was applied.
            (_, Origin::Kept {}) => Some(Reason::Crashed),
            // The copy was destroyed when this board dropped its journal. A guest starts once per epoch, so it needs a
            // new one.
            (Some(Phase::Running), _) => Some(Reason::Reformed),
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

    /// Reports that a guest with earlier failures has now run for [`STEADY`], which resets its backoff. This happens at
    /// most once per start.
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

    /// Repeats a copy's pending report to the leader until the cluster state reflects it.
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
                    CopyReport::Stays { id, .. } => guest
                        .moving
                        .as_ref()
                        .is_none_or(|migration| migration.id != *id),
                    CopyReport::Steady => guest.failures == 0,
                }
        });
        if known {
            // `Gone` is kept, so that the copy is not started again in this epoch.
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

    /// Sends one report to the leader, if there is a leader.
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

        if copy.tenure.0 == 0 {
            // The copy belonged to an earlier era, so there is nobody to report to.
            self.dirty = true;
            return;
        }
        self.queue_observation(guest, epoch, CopyReport::Gone { reason });
    }

    /// Destroys all copies, because this board is leaving the era that they belong to.
    pub(super) fn destroy_copies(&mut self, out: &mut dyn Sink) {
        for at in 0..self.copy_slots() {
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

    /// Asks the leader for a new tenure, if this board has none and the copies of the guests that it lost are gone.
    pub(super) fn request_join(&mut self, out: &mut dyn Sink) {
        let Some(entry) = self.cluster_state.board(self.board) else {
            return;
        };
        let needs_tenure = entry.tenure.0 == 0 || entry.incarnation != self.incarnation;
        let mut copies = (0..).map(GuestId).zip(&self.copies[..self.copy_slots()]);
        // The join must know which of the waiting guests have started, since those need a new epoch.
        let clean = copies.all(|(id, copy)| {
            copy.state == CopyState::None
                || self.cluster_state.awaits_board(id) && copy.report != Some(CopyReport::Running)
        });
        #[cfg(feature = "mutations")]
        let clean = clean
            || self.mutated(super::Mutation::EpochIgnored)
            || self.mutated(super::Mutation::StaleCopyResumed);
        if self.era.is_blank() || entry.witness || !needs_tenure || !clean {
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

/// Everything that decides what this board should do with one guest.
pub(super) struct Assignment {
    pub epoch: Epoch,
    /// The tenure in which this board owns the guest.
    pub tenure: Tenure,
    /// The guest's phase; `None` unless this board owns it.
    pub phase: Option<Phase>,
    pub origin: Origin,
    /// The live migration that the cluster state demands.
    pub migration: Option<Migration>,
    pub protection: ProtectionState,
    pub has_lease: bool,
    /// True if the lease holds, and a leader has confirmed the cluster state since the last freeze.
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
