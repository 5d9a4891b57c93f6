//! Applies committed log entries to the cluster state. Every board does this, and must get the same result.
//!
//! Other entries may commit between a command's proposal and its turn. So each command names what it expects, usually a
//! guest's epoch or a board's tenure, and changes nothing if that is stale.
//!
//! A failover is three commands: `Fence` takes the guest from its board, `Place` gives it a new owner and epoch, and
//! `Observe` records that it runs there.

use super::ClusterState;
use super::command::{Command, Entry, Observation};
use super::events::EventKind;
use super::operation::Operation;
use super::records::{
    CompletedRequest, Denied, Guest, GuestSpec, NO_NUMBER, Origin, Outcome, Phase, Reason,
    RequestId, Share, Wanted,
};
use super::updates::GuestUpdate;
use crate::ids::{BoardId, Epoch, GuestId, Incarnation, Index, Tenure};
use crate::limits;

/// The largest memory of a guest, in MiB.
const GUEST_MIB_MAX: u32 = 1 << 20;
const GUEST_VCPUS_MAX: u16 = 64;

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Applies the entry at `index`, which must be the next one. Returns the outcome if it is an operator's command.
    pub fn apply(&mut self, index: Index, entry: &Entry) -> Option<(RequestId, Outcome)> {
        debug_assert_eq!(index, self.index.next());
        self.index = index;
        self.term = entry.term;
        let answer = self.apply_command(index, entry);
        self.promote_successors();
        // These two are frequent, and affect no standby, service or group.
        if !matches!(entry.decree, Command::Clock { .. } | Command::Cap { .. }) {
            self.reconcile();
            self.drop_unusable_standbys();
        }
        answer
    }

    fn apply_command(&mut self, index: Index, entry: &Entry) -> Option<(RequestId, Outcome)> {
        match &entry.decree {
            Command::Begin {} => {}
            Command::Clock { at } => self.record_timestamp(*at),
            Command::Pace {
                lease_ms,
                promise_ms,
            } => self.set_timing(*lease_ms, *promise_ms),
            Command::Balance {} => self.terms.balances = true,
            Command::Relieve {
                guest,
                epoch,
                to,
                tenure,
                reason,
                strain,
            } => self.rebalance(*guest, *epoch, (*to, *tenure), *reason, strain),
            Command::Cap { guest, epoch, cap } => self.adjust_cap(*guest, *epoch, *cap),
            Command::Back {
                guest,
                epoch,
                to,
                tenure,
            } => self.assign_standby(*guest, *epoch, (*to, *tenure)),
            Command::Unback { guest, id, reason } => self.drop_standby(*guest, *id, *reason),
            Command::Service { change } => self.apply_service_change(*change),
            Command::Configure {
                seats: membership,
                board,
                ..
            } => {
                let seated = membership
                    .storage_id(*board)
                    .is_some_and(|memory| memory.0 != 0);
                // If the number of slots changes, an operator added or removed a voter. Otherwise a voter lost its
                // state.
                let kept = membership.iter().count() == self.seats.iter().count();
                self.seats = *membership;
                self.seats_at = index;
                for (at, board) in (0..).map(BoardId).zip(&mut self.boards) {
                    if let Some(board) = board {
                        board.votes = membership.storage_id(at).is_some();
                    }
                }
                self.record_event(
                    if seated {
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
                    entry.incarnation = *incarnation;
                    entry.tenure = Tenure(index.0);
                    entry.capacity = capacity.clone();
                    self.record_event(EventKind::Joined, Reason::None, *board, None);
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
            } => self.begin_migration(*guest, *epoch, (*to, *tenure), *reason),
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
                        // Boards repeat `HoldImage` as needed, and it must not push operators' outcomes out of the
                        // ring.
                        if !matches!(operation, Operation::HoldImage { .. }) {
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
    /// last fence, and so destroyed its guests. `after` is the last index that it has applied.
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
        if tenure.0 == 0 || self.tenure(board) != tenure || !self.has_data_on(id, board) {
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

    /// Marks a guest as leaving, so that its owner destroys its copy and reports that.
    pub(super) fn retire(&mut self, id: GuestId, epoch: Epoch, reason: Reason) {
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

    /// Applies an owner's report about its copy of a guest.
    fn apply_observation(&mut self, id: GuestId, epoch: Epoch, seen: &Observation) {
        let Some(slot) = self.guests.get_mut(id.at()) else {
            return;
        };
        let Some(guest) = slot.guest.as_mut() else {
            return;
        };
        if slot.epoch != epoch || guest.phase == Phase::Unowned {
            return;
        }
        let owner = guest.owner;
        match seen {
            Observation::Running {} => {
                if guest.phase == Phase::Starting {
                    guest.phase = Phase::Running;
                    // From now on a restored guest should run, and fails over like any other.
                    if matches!(guest.origin, Origin::Restored { .. }) {
                        guest.wanted = Wanted::Running;
                    }
                    self.record_event(EventKind::Ran, Reason::None, owner, Some(id));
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
            Observation::Gone { reason } => {
                let asked = guest.phase == Phase::Leaving;
                guest.phase = Phase::Unowned;
                guest.moving = None;
                if !asked {
                    guest.failures = guest.failures.saturating_add(1);
                    guest.reason = *reason;
                }
                let reason = guest.reason;
                self.record_event(EventKind::Left, reason, owner, Some(id));
            }
            Observation::Stays {
                id: given_up,
                reason,
            } => {
                if guest
                    .moving
                    .as_ref()
                    .is_some_and(|order| order.id == *given_up)
                {
                    self.abort_migration(id, *reason);
                }
            }
            Observation::Steady {} => guest.failures = 0,
            Observation::Replicated { change } => self.change_in_sync_set(id, change),
            Observation::Backed { id: order } => self.mark_standby_ready(id, *order),
            Observation::Unbacked { id: order, reason } => self.drop_standby(id, *order, *reason),
        }
    }

    /// Applies an operator's command.
    fn apply_operation(&mut self, operation: &Operation) -> Outcome {
        // A release that does not know this operation would diverge from here on, so it is shut out.
        self.terms.version = self.terms.version.max(operation.version());
        let result = match operation {
            Operation::CreateGuest { spec } => self.create_guest(spec).inspect(|slot| {
                self.record_operator_event(EventKind::Created, None, Some(GuestId(*slot)));
            }),
            Operation::DeleteGuest { guest } => self.delete_guest(*guest),
            Operation::Want { guest, wanted } => {
                self.set_wanted(*guest, *wanted, EventKind::want(*wanted))
            }
            Operation::Restart { guest } => self.restart(*guest),
            Operation::Drain {
                board,
                on,
                downtime,
            } => self.drain(*board, *on, *downtime),
            Operation::Disarm { board, on } => {
                self.with_board(*board, EventKind::disarm(*on), |entry| entry.disarmed = *on)
            }
            Operation::DisarmAll { on } => {
                self.disarmed = *on;
                self.record_operator_event(EventKind::disarm(*on), None, None);
                Ok(NO_NUMBER)
            }
            Operation::CreateVolume { volume } => self.create_volume(volume),
            Operation::DeleteVolume { volume } => self.delete_volume(*volume),
            Operation::HoldImage {
                digest,
                size,
                board,
                holds,
            } => self.hold_image((digest, *size), *board, *holds),
            Operation::Migrate {
                guest,
                to,
                downtime,
            } => self.migrate(*guest, *to, *downtime),
            Operation::CancelMove { guest } => self.cancel_migration(*guest),
            Operation::Scale { guest, weight, cap } => self.scale(*guest, *weight, *cap),
            Operation::Restore {
                guest,
                id,
                class,
                to,
            } => self.restore(*guest, *id, class, *to),
            Operation::Admit {
                board,
                name,
                witness,
                edition,
            } => self.add_board(*board, name, *witness, *edition),
            Operation::Dismiss { board } => self.remove_board(*board),
            Operation::Revise {
                guest,
                name,
                priority,
                apart,
                allowed,
                wanted,
                stay,
            } => {
                let revision = GuestUpdate {
                    name,
                    priority: *priority,
                    apart: *apart,
                    allowed: *allowed,
                    wanted: *wanted,
                    stay: *stay,
                };
                self.update_guest(*guest, &revision)
            }
            Operation::Equip {
                guest,
                gear: device_spec,
            } => self.set_device_spec(*guest, device_spec),
            Operation::Replace { guest, by, now } => self.replace(*guest, *by, *now),
            Operation::Follow { edition } => self.set_edition(*edition),
            Operation::Balance { on } => {
                self.terms.balances = *on;
                self.record_operator_event(EventKind::balance(*on), None, None);
                Ok(NO_NUMBER)
            }
            Operation::Limit { guest, limits } => self.set_cap_limits(*guest, *limits),
            Operation::Force { guest, board } => self.force_replica(*guest, *board),
            Operation::Relocate { guest, boards } => self.relocate(*guest, *boards),
            Operation::Protect { guest, wanted } => self.protect(*guest, *wanted),
            Operation::SetRules { guest, rules } => self.set_rules(*guest, *rules),
            Operation::Decline { guest, board, why } => self.decline(*guest, *board, *why),
            Operation::Volunteer {
                guest,
                generation,
                board,
            } => self.volunteer(*guest, *generation, *board),
            Operation::Replicate { guest, to } => self.replicate(*guest, *to),
            Operation::Localize { guest } => self.localize(*guest),
            Operation::SetAddresses {
                guest,
                addresses,
                replaces,
            } => self.set_addresses(*guest, addresses, *replaces),
            Operation::PreferApart { guest, set } => self.set_prefer_apart(*guest, *set),
            Operation::SetManager { guest, manager } => self.set_manager(*guest, *manager),
            Operation::CreateService { spec } => self.create_service(spec),
            Operation::UpdateService { service, spec } => self.update_service(*service, spec),
            Operation::DeleteService { service } => self.delete_service(*service),
            Operation::CreateGroup { spec, template } => self.create_group(spec, *template),
            Operation::UpdateGroup {
                group,
                spec,
                template,
            } => self.update_group(*group, spec, *template),
            Operation::RollGroup { group, all } => self.roll_group(*group, *all),
            Operation::DeleteGroup { group } => self.delete_group(*group),
        };
        match result {
            Ok(number) => Outcome::Done { number },
            Err(why) => Outcome::Refused { why },
        }
    }

    pub(super) fn with_board(
        &mut self,
        board: BoardId,
        what: EventKind,
        change: impl FnOnce(&mut super::Board),
    ) -> Result<u16, Denied> {
        let entry = self
            .boards
            .get_mut(board.at())
            .and_then(Option::as_mut)
            .ok_or(Denied::Unknown)?;
        change(entry);
        self.record_operator_event(what, Some(board), None);
        Ok(NO_NUMBER)
    }

    /// Adds a guest, and returns its slot. The initial state is built with this too.
    ///
    /// # Errors
    /// `Invalid` for a size out of range, `Taken` if the name is in use, `Capacity` if no slot is free.
    pub fn create_guest(&mut self, spec: &GuestSpec) -> Result<u16, Denied> {
        if spec.name.is_empty()
            || !(1..=GUEST_MIB_MAX).contains(&spec.memory_mib)
            || !(1..=GUEST_VCPUS_MAX).contains(&spec.vcpus)
        {
            return Err(Denied::Invalid);
        }
        if self
            .guests()
            .any(|(_, _, guest)| guest.spec.name == spec.name)
        {
            return Err(Denied::Taken);
        }
        let at = self
            .guests
            .iter()
            .position(|slot| slot.guest.is_none())
            .ok_or(Denied::Capacity)?;
        self.guests[at].guest = Some(Guest::new(spec));
        // G is a small capacity, far below 65,536.
        Ok(at as u16)
    }

    /// Changes a guest's CPU weight or cap. An explicit cap turns automatic caps off.
    fn scale(&mut self, id: GuestId, weight: Option<u16>, cap: Option<u16>) -> Result<u16, Denied> {
        let slot = self.guests.get_mut(id.at()).ok_or(Denied::Unknown)?;
        let guest = slot.guest.as_mut().ok_or(Denied::Unknown)?;
        let share = Share {
            weight: weight.unwrap_or(guest.share.weight),
            cap: cap.unwrap_or(guest.share.cap),
        };
        let most = u32::from(guest.spec.vcpus) * 100;
        if !(1..=limits::WEIGHT_MAX).contains(&share.weight) || u32::from(share.cap) > most {
            return Err(Denied::Invalid);
        }
        guest.share = share;
        if cap.is_some() {
            self.outfits[id.at()].limits = None;
        }
        self.record_operator_event(EventKind::Scaled, None, Some(id));
        Ok(id.0)
    }

    fn delete_guest(&mut self, id: GuestId) -> Result<u16, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if guest.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        if self.is_template(id) {
            return Err(Denied::Invalid);
        }
        self.record_operator_event(EventKind::Deleted, None, Some(id));
        self.remove_guest(id);
        Ok(id.0)
    }

    /// Sets a guest's desired state, and resets its backoffs.
    pub(super) fn set_wanted(
        &mut self,
        id: GuestId,
        wanted: Wanted,
        what: EventKind,
    ) -> Result<u16, Denied> {
        if wanted == Wanted::Running && (self.is_successor(id) || self.is_template(id)) {
            return Err(Denied::Invalid);
        }
        let Some(guest) = self
            .guests
            .get_mut(id.at())
            .and_then(|slot| slot.guest.as_mut())
        else {
            return Err(Denied::Unknown);
        };
        guest.wanted = wanted;
        (guest.failures, guest.stays) = (0, 0);
        self.record_operator_event(what, None, Some(id));
        if wanted == Wanted::Stopped {
            let epoch = self.epoch(id);
            self.retire(id, epoch, Reason::Operator);
        }
        Ok(id.0)
    }

    fn restart(&mut self, id: GuestId) -> Result<u16, Denied> {
        self.guest(id).ok_or(Denied::Unknown)?;
        self.set_wanted(id, Wanted::Running, EventKind::Restarted)?;
        let epoch = self.epoch(id);
        self.retire(id, epoch, Reason::Operator);
        Ok(id.0)
    }
}
