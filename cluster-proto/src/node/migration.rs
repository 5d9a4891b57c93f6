//! Copies that move while they run: the driver is told, what it reports is passed on, and a copy for which the
//! hand-over was asked waits for the cluster state.

use super::guest_copy::{CopyReport, GuestCopy, HandoverRequest};
use super::guests::Assignment;
use super::{CopyState, Effect, Node, Sink};
use crate::ids::{Epoch, GuestId, MigrationId, Tenure};
use crate::limits::REPORT_GAP;
use crate::state::types::{Migration, Origin, Phase, Reason};
use crate::wire::auth::Authenticator;
use crate::wire::message::{HandOver, Message, Role};

/// What this board is to do with a copy that a move brings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Arrival {
    /// It does not know of that move yet: keep the copy, or have it sent again later.
    NotYet,
    /// Take it, and keep it.
    Awaited,
    /// Drop it: that move has ended otherwise, or the copy was started and is another by now.
    Over,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// What to do with the copy of `guest` that move `id` of ownership epoch `epoch` brings to this board.
    #[must_use]
    pub fn arrival(&self, guest: GuestId, epoch: Epoch, id: MigrationId) -> Arrival {
        // Epochs grow from one history to the next; the indexes that name moves may begin anew.
        let newest = self.cluster_state.epoch(guest);
        if self.cluster_state.index.0 < id.0 && newest <= epoch {
            return Arrival::NotYet;
        }
        let tenure = self.own_tenure();
        let here = |(to, there): (_, Tenure)| to == self.board && there == tenure && tenure.0 != 0;
        let standby = self.cluster_state.protection_state(guest).backup;
        let backs = standby.is_some_and(|it| it.id == id && here((it.board, it.tenure)));
        if newest == epoch && backs {
            return Arrival::Awaited;
        }
        let awaited = self.cluster_state.guest(guest).is_some_and(|guest| {
            let ordered = guest.moving.as_ref();
            (newest == epoch
                && ordered.is_some_and(|order| order.id == id && here((order.to, order.tenure))))
                || (epoch.0.checked_add(1) == Some(newest.0)
                    && (guest.origin == Origin::Arrived { id }
                        || guest.origin == Origin::Restored { id })
                    && guest.phase == Phase::Starting
                    && self.is_ours(guest))
        });
        if awaited {
            Arrival::Awaited
        } else {
            Arrival::Over
        }
    }

    /// Whether this board's copy of `guest` is stopped until the cluster state has said which copy is the guest.
    #[must_use]
    pub fn is_handing_over(&self, guest: GuestId) -> bool {
        let copy = self.copies.get(guest.at());
        copy.is_some_and(|copy| copy.handover.is_some())
    }

    /// Carries a copy over into the next epoch or tenure, if the cluster state keeps its guest here: after a hand-over
    /// that was decided for the source, or after a fence that the guest has waited out.
    pub(super) fn renew_copy(&mut self, id: GuestId, charge: &Assignment, out: &mut dyn Sink) {
        let copy = &mut self.copies[id.at()];
        // A copy without a tenure is from an earlier era.
        if charge.phase.is_none() || copy.tenure.0 == 0 {
            return;
        }
        if copy.epoch == charge.epoch {
            copy.tenure = charge.tenure;
            return;
        }
        let kept = charge.origin == Origin::Kept {} && copy.epoch.0 + 1 == charge.epoch.0;
        #[cfg(feature = "mutations")]
        let kept = kept || self.mutation == Some(super::Mutation::StaleCopyResumed);
        if !kept || copy.state != CopyState::Running {
            return;
        }
        let from = copy.epoch;
        *copy = GuestCopy {
            state: CopyState::Running,
            frozen: true,
            epoch: charge.epoch,
            tenure: charge.tenure,
            since: copy.since,
            ..GuestCopy::NONE
        };
        out.emit(Effect::Renew {
            guest: id,
            from,
            to: charge.epoch,
        });
    }

    /// Tells the driver which move it is to carry out, and which no longer.
    pub(super) fn poll_migration(
        &mut self,
        id: GuestId,
        order: Option<&Migration>,
        out: &mut dyn Sink,
    ) {
        let copy = &mut self.copies[id.at()];
        if copy.state != CopyState::Running
            || copy.handover.is_some()
            || copy.migration == order.map(|order| order.id)
        {
            return;
        }
        let epoch = copy.epoch;
        if let Some(over) = copy.migration {
            if copy.is_migrating(over) {
                out.emit(Effect::Abandon {
                    guest: id,
                    epoch,
                    id: over,
                });
            }
            copy.migration = None;
        }
        if let Some(order) = order.filter(|_| !copy.frozen) {
            copy.migration = Some(order.id);
            out.emit(Effect::Move {
                guest: id,
                epoch,
                id: order.id,
                to: order.to,
                downtime: order.downtime,
            });
        }
    }

    /// The destination has all: from here on only the cluster state lets this copy go on.
    pub(super) fn on_migration_ready(&mut self, guest: GuestId, epoch: Epoch, id: MigrationId) {
        let now = self.now;
        let Some(copy) = self.copies.get_mut(guest.at()) else {
            return;
        };
        if copy.epoch == epoch && copy.is_migrating(id) && copy.handover.is_none() {
            copy.handover = Some(HandoverRequest {
                complete: Some(id),
                reason: Reason::None,
            });
            copy.report_at = now;
            self.dirty = true;
        }
    }

    /// A move is given up. One for which the hand-over was asked is not over with that: the question may be on its way,
    /// and the cluster state answers the first that reaches it.
    pub(super) fn on_migration_aborted(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        reason: Reason,
    ) {
        let now = self.now;
        let Some(copy) = self.copies.get_mut(guest.at()) else {
            return;
        };
        if copy.epoch != epoch || !copy.is_migrating(id) {
            return;
        }
        match &mut copy.handover {
            Some(asked) => {
                *asked = HandoverRequest {
                    complete: None,
                    reason,
                };
            }
            None => copy.report = Some(CopyReport::Stays { id, reason }),
        }
        copy.report_at = now;
        self.dirty = true;
    }

    /// The deliberate fault of a source that does not wait for the cluster state.
    #[cfg(feature = "mutations")]
    pub(super) fn resume_unconfirmed(
        &mut self,
        guest: GuestId,
        id: MigrationId,
        out: &mut dyn Sink,
    ) {
        let at_once = self.mutated(super::Mutation::RegretAtOnce);
        if let Some(copy) = self.copies.get_mut(guest.at())
            && at_once
            && copy.migration == Some(id)
            && copy.handover.take().is_some()
        {
            let epoch = copy.epoch;
            out.emit(Effect::Abandon { guest, epoch, id });
        }
    }

    /// Asks the leader which copy is the guest, until the cluster state has answered.
    pub(super) fn request_handover(&mut self, id: GuestId, out: &mut dyn Sink) {
        let copy = &mut self.copies[id.at()];
        let Some(asked) = copy.handover.filter(|_| copy.report_at <= self.now) else {
            return;
        };
        copy.report_at = self.now.after(REPORT_GAP);
        let question = HandOver {
            era: self.era,
            guest: id,
            epoch: copy.epoch,
            complete: asked.complete,
            reason: asked.reason,
        };
        match self.report_to() {
            Some(leader) => self.send_board(leader, &Message::HandOver(question), out),
            None if self.role == Role::Leader => self.on_hand_over(&question, out),
            None => {}
        }
    }
}
