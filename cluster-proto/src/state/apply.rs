//! Applies committed log entries to the cluster state. Every board does this, and must get the same result.
//!
//! Other entries may commit between a command's proposal and its turn. So each command names what it expects, usually a
//! guest's epoch or a board's tenure, and changes nothing if that is stale.
//!
//! A failover is three commands: `Fence` takes the guest from its board, `Place` gives it a new owner and epoch, and
//! `Observe` records that it runs there.

use super::ClusterState;
use super::cluster_shutdown::ShutdownStage;
use super::command::{Command, Entry, Observation};
use super::events::EventKind;
use super::operation::Operation;
use super::records::{CompletedRequest, Origin, Outcome, Phase, Reason, RequestId, Target, Wanted};
use crate::checksum::fnv1a;
use crate::ids::{BoardId, Epoch, GuestId, Incarnation, Index, Tenure, Uid};

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Applies the entry at `index`, which must be the next one. Returns the outcome if it is an operator's command.
    pub fn apply(&mut self, index: Index, entry: &Entry) -> Option<(RequestId, Outcome)> {
        debug_assert_eq!(index, self.index.next());
        self.index = index;
        self.term = entry.term;
        let answer = self.apply_command(index, entry);
        self.finish_shutdowns();
        if self.is_shutting_down() {
            self.advance_cluster_shutdown();
        }
        self.promote_pending_changes();
        self.end_created_blanks();
        self.reconcile_keepers();
        self.finish_replica_moves();
        // These two are frequent, and affect no standby, service or group.
        if !matches!(entry.command, Command::Clock { .. } | Command::Cap { .. }) {
            self.reconcile();
            self.drop_unusable_standbys();
        }
        answer
    }

    fn apply_command(&mut self, index: Index, entry: &Entry) -> Option<(RequestId, Outcome)> {
        match &entry.command {
            Command::Begin {} => {}
            Command::Clock { at } => self.record_timestamp(*at),
            Command::Pace {
                lease_ms,
                promise_ms,
            } => self.set_timing(*lease_ms, *promise_ms),
            Command::Balance {} => self.settings.balances = true,
            Command::Relieve {
                guest,
                epoch,
                to,
                tenure,
                reason,
                strain,
            } => self.rebalance(*guest, *epoch, Target::new(*to, *tenure), *reason, strain),
            Command::Cap { guest, epoch, cap } => self.adjust_cap(*guest, *epoch, *cap),
            Command::Back {
                guest,
                epoch,
                to,
                tenure,
            } => self.assign_standby(*guest, *epoch, Target::new(*to, *tenure)),
            Command::Unback { guest, id, reason } => self.drop_standby(*guest, *id, *reason),
            Command::Service { change } => self.apply_service_change(*change),
            Command::Disks { disks } => self.disks = *disks,
            Command::Stop {
                guest,
                epoch,
                reason,
            } => self.evict(*guest, *epoch, *reason),
            Command::Configure {
                membership, board, ..
            } => {
                let is_filled = membership
                    .storage_id(*board)
                    .is_some_and(|memory| memory.0 != 0);
                // If the number of slots changes, an operator added or removed a voter. Otherwise a voter lost its
                // state.
                let kept = membership.iter().count() == self.membership.iter().count();
                self.membership = *membership;
                self.membership_at = index;
                for (at, board) in (0..).map(BoardId).zip(&mut self.boards) {
                    if let Some(board) = board {
                        board.votes = membership.storage_id(at).is_some();
                    }
                }
                self.record_event(
                    if is_filled {
                        EventKind::Seated
                    } else {
                        EventKind::Vacated
                    },
                    if kept {
                        Reason::Rebooted
                    } else {
                        Reason::Operator
                    },
                    *board,
                    None,
                );
            }
            Command::Join {
                board,
                incarnation,
                after,
                capacity,
            } => {
                if self.may_join(*board, *incarnation, *after)
                    && let Some(Some(entry)) = self.boards.get_mut(board.at())
                {
                    let has_booted = entry.incarnation != *incarnation;
                    entry.incarnation = *incarnation;
                    entry.tenure = Tenure(index.0);
                    entry.capacity = capacity.clone();
                    // An incarnation is random.
                    let id = Uid(fnv1a(&incarnation.0.to_le_bytes()));
                    self.cluster_id.get_or_insert(id);
                    self.record_event(EventKind::Joined, Reason::None, *board, None);
                    self.forget_refusals(*board);
                    self.end_wait_for_board(*board, has_booted);
                    if has_booted && self.shutdown_stage() == Some(ShutdownStage::Boards) {
                        self.resume_cluster(*board);
                    }
                }
            }
            Command::Fence {
                board,
                tenure,
                reason,
            } => self.fence(*board, *tenure, *reason),
            Command::Place {
                guest,
                epoch,
                board,
                tenure,
                reason,
            } => self.assign_owner(*guest, *epoch, *board, *tenure, *reason),
            Command::Retire {
                guest,
                epoch,
                reason,
            } => self.retire(*guest, *epoch, *reason),
            Command::Observe { guest, epoch, seen } => self.apply_observation(*guest, *epoch, seen),
            Command::Send {
                guest,
                epoch,
                to,
                tenure,
                reason,
            } => self.begin_migration(*guest, *epoch, Target::new(*to, *tenure), *reason),
            Command::Hand {
                guest,
                epoch,
                complete,
                reason,
            } => self.apply_handover(*guest, *epoch, *complete, *reason),
            Command::Operate { id, operation } => {
                let outcome = match self.answer(id) {
                    Some(answered) => answered.outcome.clone(),
                    None => {
                        let outcome = self.apply_operation(operation);
                        // Boards repeat these as needed, and they must not push operators' outcomes out of the ring.
                        if !matches!(
                            operation,
                            Operation::HoldImage { .. }
                                | Operation::Keep { .. }
                                | Operation::EndKeeping { .. }
                        ) {
                            self.answers.push(CompletedRequest {
                                id: id.clone(),
                                outcome: outcome.clone(),
                            });
                        }
                        outcome
                    }
                };
                return Some((id.clone(), outcome));
            }
        }
        None
    }

    /// True if `board` may begin a new tenure. It must have none, and must either have rebooted or have applied its
    /// last fence, and so destroyed the guests that it lost. `after` is the last index that it has applied.
    #[must_use]
    pub fn may_join(&self, board: BoardId, incarnation: Incarnation, after: Index) -> bool {
        self.board(board).is_some_and(|entry| {
            !entry.witness
                && entry.tenure.0 == 0
                && (entry.incarnation != incarnation || after >= entry.fenced_at)
        })
    }

    /// Gives an unowned guest to `board`, in the next ownership epoch.
    fn assign_owner(
        &mut self,
        id: GuestId,
        epoch: Epoch,
        board: BoardId,
        tenure: Tenure,
        reason: Reason,
    ) {
        if tenure.0 == 0
            || self.tenure(board) != tenure
            || !self.has_data_on(id, board)
            || !self.has_created_volumes(id, board)
            || self.is_shutting_down()
        {
            return;
        }
        let Some(slot) = self.guests.get_mut(id.at()) else {
            return;
        };
        let Some(guest) = slot.guest.as_mut() else {
            return;
        };
        if guest.phase != Phase::Unowned || guest.wanted != Wanted::Running || slot.epoch != epoch {
            return;
        }
        slot.epoch = Epoch(epoch.0 + 1);
        (guest.phase, guest.owner, guest.tenure, guest.reason) =
            (Phase::Starting, board, tenure, reason);
        (guest.origin, guest.stays, guest.stay) = (Origin::Fresh {}, 0, Reason::None);
        self.record_event(EventKind::Owned, reason, board, Some(id));
    }

    /// Marks a guest as leaving, so that its owner destroys its copy and reports that. A guest that waits for its
    /// fenced board leaves at once.
    pub(super) fn retire(&mut self, id: GuestId, epoch: Epoch, reason: Reason) {
        if self.awaits_board(id) && self.epoch(id) == epoch {
            return self.take_from_fenced_board(id, reason);
        }
        let Some(slot) = self.guests.get_mut(id.at()) else {
            return;
        };
        let Some(guest) = slot.guest.as_mut() else {
            return;
        };
        if slot.epoch == epoch && matches!(guest.phase, Phase::Starting | Phase::Running) {
            guest.phase = Phase::Leaving;
            guest.reason = reason;
            guest.moving = None;
            let owner = guest.owner;
            self.record_event(EventKind::Leaving, reason, owner, Some(id));
        }
    }

    /// Takes note that a guest's copy has ended. That is a failure unless the guest was leaving.
    fn lose_copy(&mut self, id: GuestId, reason: Reason) {
        let Some(guest) = self.guest_mut(id) else {
            return;
        };
        if guest.phase != Phase::Leaving {
            guest.failures = guest.failures.saturating_add(1);
            guest.reason = reason;
        }
        (guest.phase, guest.moving) = (Phase::Unowned, None);
        let (reason, owner) = (guest.reason, guest.owner);
        self.record_event(EventKind::Left, reason, owner, Some(id));
    }

    /// Applies an owner's report about its copy of a guest.
    fn apply_observation(&mut self, id: GuestId, epoch: Epoch, seen: &Observation) {
        if self.epoch(id) != epoch {
            return;
        }
        // This is also all that a keeper reports.
        if let Observation::Replicated { change } = seen {
            return self.change_in_sync_set(id, change);
        }
        let Some(guest) = self.guest_mut(id).filter(|it| it.phase != Phase::Unowned) else {
            return;
        };
        let owner = guest.owner;
        match seen {
            Observation::Running {} => {
                if guest.phase == Phase::Starting {
                    guest.phase = Phase::Running;
                    // From now on a restored guest should run, and fails over like any other.
                    if matches!(guest.origin, Origin::Restored { .. }) {
                        guest.wanted = Wanted::Running;
                    }
                    guest.has_run = true;
                    self.record_event(EventKind::Ran, Reason::None, owner, Some(id));
                }
            }
            Observation::Gone {
                reason: Reason::PoweredOff,
            } => {
                if !self.accept_power_off(id) {
                    self.lose_copy(id, Reason::Crashed);
                }
            }
            // The standby has failed rather than the guest, so the guest reboots without a backoff, as after any loss
            // of its board.
            Observation::Gone { reason }
                if guest.is_taken_over() && !matches!(reason, Reason::Crashed | Reason::Hung) =>
            {
                guest.phase = Phase::Unowned;
                self.record_event(EventKind::Unbacked, Reason::StartFailed, owner, Some(id));
                self.record_event(EventKind::Left, *reason, owner, Some(id));
            }
            // The guest has not failed, so it may resume from its last checkpoint.
            &Observation::Gone {
                reason: reason @ Reason::PoolFull,
            } if guest.phase == Phase::Running => {
                guest.moving = None;
                self.record_event(EventKind::Left, reason, owner, Some(id));
                if !self.fail_over_to_standby(id, reason)
                    && let Some(guest) = self.guest_mut(id)
                {
                    (guest.phase, guest.reason) = (Phase::Unowned, reason);
                }
            }
            Observation::Gone { reason } => self.lose_copy(id, *reason),
            Observation::ShutdownFailed {
                id: shutdown,
                has_button,
            } => self.fail_shutdown(id, *shutdown, *has_button),
            Observation::Stays {
                id: given_up,
                reason,
            } => {
                if guest
                    .moving
                    .as_ref()
                    .is_some_and(|migration| migration.id == *given_up)
                {
                    self.abort_migration(id, *reason);
                }
            }
            Observation::Steady {} => guest.failures = 0,
            Observation::Replicated { .. } => {}
            Observation::Backed { id: standby } => self.mark_standby_ready(id, *standby),
            Observation::Unbacked {
                id: standby,
                reason,
            } => self.drop_standby(id, *standby, *reason),
        }
    }
}
