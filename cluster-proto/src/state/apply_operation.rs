//! Applies operators' commands. Each is checked here, in log order, so all boards reach the same outcome.

use super::ClusterState;
use super::events::EventKind;
use super::groups::Template;
use super::operation::Operation;
use super::records::{Denied, NO_NUMBER, Outcome, Reason, Share, Wanted};
use crate::ids::{BoardId, GuestId};
use crate::limits;

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Applies an operator's command.
    pub(super) fn apply_operation(&mut self, operation: &Operation) -> Outcome {
        self.end_wait_for_operation(operation);
        let result = match operation {
            _ if self.would_start_held_guest(operation) => Err(Denied::Held),
            Operation::Stage { part } => self.stage(part),
            Operation::Commit { part } => self.commit(part),
            Operation::DiscardChange { guest, expected } => self.discard_change(*guest, *expected),
            Operation::SetPowerOffAction { guest, action } => {
                self.set_power_off_action(*guest, *action)
            }
            Operation::Shutdown {
                guest,
                then,
                timeout_s,
                force,
            } => self.request_shutdown(*guest, *then, *timeout_s, *force),
            Operation::Stop {
                guest,
                then,
                timeout_s,
            } => self.request_stop(*guest, *then, *timeout_s),
            Operation::SetStopTimeout { guest, timeout_s } => {
                self.set_stop_timeout(*guest, *timeout_s)
            }
            Operation::RecordBackup { guest, record } => self.record_backup(*guest, record),
            Operation::KeepConfiguration { digest } => self.keep_configuration(digest),
            Operation::ReplaceConfiguration { digest, expected } => {
                self.replace_configuration(digest, expected.as_ref())
            }
            Operation::StartAfter { guest, after } => self.change_dependencies(*guest, *after),
            Operation::ShutDownCluster {
                force_after_s,
                wake_after_s,
            } => self.shut_down_cluster(*force_after_s, *wake_after_s),
            Operation::CancelClusterShutdown {} => self.cancel_cluster_shutdown(),
            Operation::RecordMove { placement, moves } => {
                self.placements.record_with_moves(placement, *moves)
            }
            Operation::SetPolicy { guest, policy } => self.change_policy(*guest, policy),
            Operation::SetRejoinGrace { grace_ms } => self.set_rejoin_grace(*grace_ms),
            Operation::RecordBackupDamage { found_at } => Ok(self.record_backup_damage(*found_at)),
            Operation::RecordVerification { record } => self.record_verification(record),
            Operation::GrantAccess { guest } => self.grant_access(*guest),
            Operation::DescribeHome { guest, board } => self.describe_home(*guest, *board),
            Operation::Migrate { .. } | Operation::Restore { .. } if self.is_shutting_down() => {
                Err(Denied::ShuttingDown)
            }
            Operation::Migrate { guest, .. }
            | Operation::Relocate { guest, .. }
            | Operation::MoveReplica { guest, .. }
            | Operation::Replicate { guest, .. }
            | Operation::Localize { guest }
                if self.awaits_board(*guest) =>
            {
                Err(Denied::NotRunning)
            }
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
            Operation::HoldImage {
                digest,
                size,
                board,
                holds,
            } => self.hold_image(digest, *size, *board, *holds),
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
                settings,
            } => self.revise_guest(*guest, name, *settings),
            Operation::Follow { edition } => self.set_edition(*edition),
            Operation::Balance { on } => {
                self.settings.balances = *on;
                self.record_operator_event(EventKind::balance(*on), None, None);
                Ok(NO_NUMBER)
            }
            Operation::Limit { guest, limits } => self.set_cap_limits(*guest, *limits),
            Operation::Force { guest, board } => self.force_replica(*guest, *board),
            Operation::ForceFormer {
                guest,
                board,
                instead_of,
            } => self.force_former_replica(*guest, *board, *instead_of),
            Operation::Relocate { guest, boards } => self.relocate(*guest, *boards),
            Operation::MoveReplica { guest, from, to } => self.move_replica(*guest, *from, *to),
            Operation::RebuildReplica {
                guest,
                generation,
                board,
            } => self.rebuild_replica(*guest, *generation, *board),
            Operation::Protect { guest, wanted } => self.protect(*guest, *wanted),
            Operation::SetRules { guest, rules } => self.set_rules(*guest, *rules),
            Operation::Evacuate { guest, epoch, to } => self.evacuate(*guest, *epoch, *to),
            Operation::Decline { guest, board, why } => self.decline(*guest, *board, *why),
            Operation::Replicate { guest, to } => self.replicate(*guest, *to),
            Operation::Localize { guest } => self.localize(*guest),
            Operation::Keep {
                guest,
                epoch,
                revision,
                board,
            } => self.begin_keeping(*guest, (*epoch, *revision), *board),
            Operation::EndKeeping {
                guest,
                epoch,
                is_outdated,
            } => self.end_keeping(*guest, *epoch, *is_outdated),
            Operation::ReplicateStopped { guest, to } => self.replicate_stopped(*guest, *to),
            Operation::LocalizeStopped { guest, board } => self.localize_stopped(*guest, *board),
            Operation::LackVolumes { guest, board } => self.record_missing(*guest, *board),
            Operation::RecordVolume { volume } => self.record_volume(volume),
            Operation::DeleteVolume { id, name, boards } => self.delete_volume(*id, name, *boards),
            Operation::RetireKey { tag } => {
                self.retired_key = Some(*tag);
                Ok(NO_NUMBER)
            }
            Operation::ConfirmCreated {
                guest,
                expected,
                board,
            } => self.confirm_created(*guest, *expected, *board),
            Operation::GrowVolume { guest, volume, mib } => self.grow_volume(*guest, *volume, *mib),
            Operation::ConfirmAbsent { board, volumes } => Ok(self.confirm_absent(*board, volumes)),
            Operation::SetManager { guest, manager } => self.set_manager(*guest, *manager),
            Operation::CreateService { spec } => self.create_service(spec),
            Operation::UpdateService { service, spec } => self.update_service(*service, spec),
            Operation::DeleteService { service } => self.delete_service(*service),
            Operation::CreateGroup { spec, original } => {
                self.create_group(spec, Template::Copy(*original))
            }
            Operation::UpdateGroup {
                group,
                spec,
                original,
            } => self.update_group(*group, spec, original.map(Template::Copy)),
            Operation::RollGroup { group, all } => self.roll_group(*group, *all),
            Operation::DeleteGroup { group } => self.delete_group(*group),
            Operation::PlaceReplicas { guest, boards } => self.place_replicas(*guest, *boards),
            Operation::SetVolumeOptions { guest, options } => {
                self.set_volume_options(*guest, options)
            }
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

    /// Changes a guest's CPU weight or cap. An explicit cap turns automatic caps off.
    fn scale(&mut self, id: GuestId, weight: Option<u16>, cap: Option<u16>) -> Result<u16, Denied> {
        let most = u32::from(self.definition(id).vcpus) * 100;
        let guest = self.guest_mut(id).ok_or(Denied::Unknown)?;
        let share = Share {
            weight: weight.unwrap_or(guest.share.weight),
            cap: cap.unwrap_or(guest.share.cap),
        };
        if !(1..=limits::WEIGHT_MAX).contains(&share.weight) || u32::from(share.cap) > most {
            return Err(Denied::Invalid);
        }
        guest.share = share;
        if cap.is_some() {
            guest.limits = None;
        }
        self.record_operator_event(EventKind::Scaled, None, Some(id));
        Ok(id.0)
    }

    /// Sets a guest's desired state, and resets its backoffs.
    pub(super) fn set_wanted(
        &mut self,
        id: GuestId,
        wanted: Wanted,
        what: EventKind,
    ) -> Result<u16, Denied> {
        if wanted == Wanted::Running && self.is_template(id) {
            return Err(Denied::Invalid);
        }
        let guest = self.guest_mut(id).ok_or(Denied::Unknown)?;
        guest.wanted = wanted;
        guest.backup.awaits_start &= wanted != Wanted::Running;
        (guest.failures, guest.stays) = (0, 0);
        if matches!(guest.reason, Reason::PoweredOff | Reason::ShutDown)
            && wanted == Wanted::Running
        {
            guest.reason = Reason::Operator;
        }
        self.withdraw_shutdown(id);
        self.record_operator_event(what, None, Some(id));
        if wanted == Wanted::Stopped {
            let epoch = self.epoch(id);
            self.retire(id, epoch, Reason::Operator);
        }
        Ok(id.0)
    }

    pub(super) fn restart(&mut self, id: GuestId) -> Result<u16, Denied> {
        self.guest(id).ok_or(Denied::Unknown)?;
        self.set_wanted(id, Wanted::Running, EventKind::Restarted)?;
        let epoch = self.epoch(id);
        self.retire(id, epoch, Reason::Operator);
        Ok(id.0)
    }
}
