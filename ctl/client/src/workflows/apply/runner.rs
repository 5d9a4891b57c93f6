//! Runs the steps one by one. Each is safe to repeat, so an interrupted `apply` can simply be run again.

use std::cmp::Ordering;
use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, GuestSet};
use cluster_proto::state::types::{
    GuestSpec, Manager, Operation, Phase, PowerOffAction, ReplicaRules, Wanted,
};
use hearth_pack as pack;
use hearth_pack::FullClusterState;

use super::machine::{configured_dependencies, configured_options};
use super::step::{Change, Step, not_configured};
use super::{images, starting};
use crate::cluster::connection::successor_name;
use crate::cluster::standalone::find_guest;
use crate::cluster::submit::submit;
use crate::cluster::wait::wait_for;
use crate::operations::boards::drain::shutdown_blockers;
use crate::operations::guests::stopping::{self, Stop};
use crate::operations::replicas::view_when_verified;
use crate::operations::volumes::drop_replica::DroppedReplica;
use crate::operations::volumes::provision::{
    ChosenBoards, Growth, Provision, grow_to_size, record_provided, replace_overwritten,
};
use crate::operations::volumes::relocate::NewReplica;
use crate::workflows::create::entry::{GuestEntry, Purpose};
use crate::workflows::create::images::upload_images;
use crate::{Client, ClusterView, Code, Error, Result, Wait, Waited};

pub(super) const RESUMABLE: &str = "what was changed stays so, and `hearth apply` does the rest";

/// The state of an `apply` in flight.
pub struct Executor<'a> {
    pub client: &'a mut Client,
    pub plan: &'a pack::Plan,
    /// The state with which a cluster of that plan would begin.
    pub wanted: &'a FullClusterState,
    /// Whose definitions these are.
    pub manager: Manager,
    pub edition: u32,
    pub restart: bool,
    pub changes: &'a [Change],
    /// What the survey of the guests' volumes has found and chosen.
    pub volumes: &'a Provision,
    /// A wait fails when nothing has changed for this long.
    pub timeout: Duration,
}

impl Executor<'_> {
    /// Replaces the volumes that are in the way, grows those that are too small, and then makes all changes.
    pub fn run(&mut self) -> Result<()> {
        replace_overwritten(self.client, &self.volumes.overwritten)?;
        self.volumes
            .small
            .iter()
            .try_for_each(|growth| self.grow(growth))?;
        for change in self.changes {
            self.check_cancelled()?;
            self.client.step(&change.text);
            self.run_step(change)?;
        }
        Ok(())
    }

    pub(super) fn submit(&mut self, operation: Operation) -> Result<()> {
        submit(self.client, operation).map(drop)
    }

    fn check_cancelled(&self) -> Result<()> {
        match self.client.is_cancelled() {
            true => Err(Code::Cancelled.error(format!("interrupted; {RESUMABLE}"))),
            false => Ok(()),
        }
    }

    fn run_step(&mut self, Change { step, name, .. }: &Change) -> Result<()> {
        match *step {
            Step::Admit { board, witness } => self.submit(Operation::Admit {
                board,
                name: name.as_str().try_into().unwrap_or_default(),
                witness,
                edition: self.edition,
            }),
            Step::Dismiss { board } => self.dismiss(board, name),
            Step::Upload { digest } => images::upload(self.client, self.plan, &digest),
            Step::Create => {
                let guest = self.create(self.configured_slot(name)?, Purpose::Stopped)?;
                // This records the configured desired state, which starts the guest.
                self.revise_spec(guest, name)
            }
            Step::Revise { guest } => self.revise(guest, name),
            Step::Protect { guest, wanted } => self.submit(Operation::Protect { guest, wanted }),
            Step::SetRules { guest, rules } => self.set_rules(guest, rules),
            Step::SetPolicy {
                guest, ref policy, ..
            } => {
                let policy = policy.clone();
                self.submit(Operation::SetPolicy { guest, policy })
            }
            Step::SetRejoinGrace { grace_ms } => {
                self.submit(Operation::SetRejoinGrace { grace_ms })
            }
            Step::Replace { guest, by } => self.replace(guest, by, name),
            Step::DropPending { by, .. } => self.submit(Operation::DeleteGuest { guest: by }),
            Step::Delete { guest } => self.delete(guest, name),
            Step::SetGroup {
                group,
                new_template,
            } => self.set_group(name, group, new_template),
            Step::Roll { group } => self.roll(name, group),
            Step::DeleteGroup { group } => self.delete_group(name, group),
            Step::SetService => self.set_service(name),
            Step::DeleteService { service } => {
                if self.client.view()?.state.service_named(name) != Some(service) {
                    return Err(slot_changed("service", name));
                }
                self.submit(Operation::DeleteService { service })
            }
            Step::Pack => Ok(()),
        }
    }

    /// Waits until nothing is `pending`. The timeout restarts whenever that list changes.
    pub(super) fn wait<F>(&mut self, mut pending: F) -> Result<()>
    where
        F: FnMut(&mut Client, &ClusterView) -> Result<Vec<String>>,
    {
        let (mut before, mut since) = (Vec::new(), self.client.stopwatch());
        let waited = wait_for(self.client, None, &mut |client: &mut Client| {
            let (now, grace) = match client.view() {
                Ok(view) => (pending(client, &view)?, stopping::longest_grace(&view)),
                Err(error) => (vec![error.message], Duration::ZERO),
            };
            if now != before {
                (before, since) = (now.clone(), client.stopwatch());
            } else if !now.is_empty() && since.elapsed() > self.timeout.saturating_add(grace) {
                return Err(unfinished(Code::Timeout, "nothing changes any more", &now));
            }
            Ok(now)
        });
        match waited? {
            Waited::Complete => Ok(()),
            Waited::Cancelled(left) | Waited::TimedOut(left) => {
                Err(unfinished(Code::Cancelled, "interrupted", &left))
            }
        }
    }

    /// The position of a guest in the configuration.
    fn configured_slot(&self, name: &str) -> Result<GuestId> {
        let found = find_guest(self.wanted, name).map(|it| it.0);
        found.ok_or_else(|| not_configured(name))
    }

    /// Creates the guest or template at that position of the configuration.
    pub(super) fn create(&mut self, slot: GuestId, purpose: Purpose) -> Result<GuestId> {
        self.create_on(slot, purpose, None)
    }

    /// Unless this run has chosen boards for its volumes, it gets those of the change that was `pending`.
    fn create_on(
        &mut self,
        slot: GuestId,
        purpose: Purpose,
        pending: Option<ChosenBoards>,
    ) -> Result<GuestId> {
        let files = self.plan.files(slot.at());
        let files = files
            .ok_or_else(|| Code::InvalidRequest.error(format!("guest {slot} has no files")))?;
        let view = self.client.view()?;
        let entry = GuestEntry {
            boards: self
                .volumes
                .placements
                .get(files.guest.name.as_str())
                .copied()
                .or(pending),
            manager: self.manager,
            policy: self.wanted.guest_policy(slot).clone(),
            ..GuestEntry::of(&files)
        };
        upload_images(self.client, &view, &entry.spec()?, &files.all())?;
        let guest = entry.submit(&mut |it| submit(self.client, it), purpose)?;
        if files.container().is_some() {
            stopping::record_timeouts(self.client, GuestSet::of(guest));
        }
        Ok(guest)
    }

    /// Changes the replication rules. Volumes that are in use gain or lose a third copy as with `hearth volume copies`.
    fn set_rules(&mut self, guest: GuestId, rules: ReplicaRules) -> Result<()> {
        let view = self.client.view()?;
        let changes_count = view
            .state
            .replicas(guest)
            .is_some_and(|it| it.rules.copies != rules.copies);
        // The first set of new volumes could otherwise be recorded between this check and the operation.
        let view = match changes_count {
            true => view_when_verified(self.client, guest)?,
            false => view,
        };
        let used = view.state.replicas(guest).filter(|it| it.generation != 0);
        match used.map(|it| it.rules.copies.cmp(&rules.copies)) {
            Some(Ordering::Less) => {
                let third = NewReplica::third(self.client, &view, guest, None)?;
                third.add(self.client, &view, Wait::Unlimited)?;
            }
            Some(Ordering::Greater) => {
                let dropped = DroppedReplica::check(self.client, &view, guest, None)?;
                self.client.step(format!("  {}", dropped.loss));
                dropped.remove(self.client)?;
            }
            _ => {}
        }
        self.submit(Operation::SetRules { guest, rules })
    }

    fn revise(&mut self, guest: GuestId, name: &str) -> Result<()> {
        let slot = self.configured_slot(name)?;
        let now = self.client.view()?.state;
        let (set, manager) = (self.wanted.prefer_apart(slot), self.manager);
        if now.prefer_apart(guest) != set {
            submit(self.client, Operation::PreferApart { guest, set })?;
        }
        if now.manager(guest) != manager {
            submit(self.client, Operation::SetManager { guest, manager })?;
        }
        let action = self.wanted.machine_options(slot).on_poweroff;
        // A pending successor would bring the old action back.
        for guest in [guest].into_iter().chain(now.successor(guest)) {
            if now.machine_options(guest).on_poweroff != action {
                submit(self.client, Operation::SetPowerOffAction { guest, action })?;
            }
        }
        if let Some(options) = configured_options(&now, guest, self.wanted, slot) {
            submit(self.client, Operation::SetVolumeOptions { guest, options })?;
        }
        // Recording the new desired state would pull the plug.
        let wants = |state: &FullClusterState, id| state.guest(id).map(|it| it.spec.wanted);
        let stops = (wants(&now, guest), wants(self.wanted, slot))
            == (Some(Wanted::Running), Some(Wanted::Stopped));
        if stops {
            self.stop(guest, name)?;
        }
        self.revise_spec(guest, name)
    }

    /// Sets a guest's dependencies, name, placement rules and desired state as configured.
    fn revise_spec(&mut self, guest: GuestId, name: &str) -> Result<()> {
        let now = self.client.view()?.state;
        let after = configured_dependencies(&now, self.wanted, name)?;
        if now.dependencies(guest) != after {
            submit(self.client, Operation::StartAfter { guest, after })?;
        }
        let (slot, configured) =
            find_guest(self.wanted, name).ok_or_else(|| not_configured(name))?;
        let stay = self.wanted.is_to_stay(slot);
        self.submit(Operation::revise(guest, configured.spec.clone(), stay))?;
        // A pending successor would bring the old placement back, and has to follow a new name.
        let Some(successor) = now.successor(guest) else {
            return Ok(());
        };
        let spec = GuestSpec {
            name: successor_name(name).as_str().try_into().unwrap_or_default(),
            wanted: Wanted::Stopped,
            ..configured.spec.clone()
        };
        self.submit(Operation::revise(successor, spec, stay))
    }

    fn replace(&mut self, guest: GuestId, by: Option<GuestId>, name: &str) -> Result<()> {
        if let Some(by) = by {
            // This run may have created its volumes again, because the boards that had them are gone.
            record_provided(self.client, (guest, by), &self.volumes.created_on)?;
        }
        let by = match by {
            Some(_) if !self.restart => return Ok(()),
            Some(by) => by,
            None => self.successor(guest, name)?,
        };
        let served = self.served_by(guest)?;
        self.check_cancelled()?;
        // The successor takes the guest's place whenever that has stopped.
        submit(
            self.client,
            Operation::Replace {
                guest,
                by,
                now: false,
            },
        )?;
        if !self.restart {
            return Ok(());
        }
        let view = self.client.view()?;
        // A guest that an operator is shutting down must not come back.
        let then = view
            .state
            .shutdown(guest)
            .map_or(PowerOffAction::Restart, |it| it.then);
        let phase = view.state.guest(guest).map(|it| it.phase);
        let stop = matches!(phase, Some(Phase::Starting | Phase::Running))
            && view.state.successor(guest).is_some();
        let stop = stop
            .then(|| Stop::begin(self.client, guest, then))
            .transpose()?;
        // Restarts are sequential, so that guests that serve the same clients are not all down at once.
        let started = self.wait(starting::watch(guest, name));
        if let Some(stop) = stop {
            stop.note_ending(self.client);
        }
        started?;
        self.wait_healthy(guest, &served)
    }

    /// Creates a guest's successor from the configuration, after removing any that an interrupted run has left.
    fn successor(&mut self, of: GuestId, name: &str) -> Result<GuestId> {
        let next = successor_name(name);
        let view = self.client.view()?;
        if let Some((guest, ..)) = view.state.guests().find(|it| it.2.spec.name == *next) {
            submit(self.client, Operation::DeleteGuest { guest })?;
        }
        let slot = self.configured_slot(name)?;
        let copies = self.wanted.replicas(slot).map(|it| it.boards.len());
        let pending = view
            .state
            .successor(of)
            .and_then(|it| view.state.replicas(it));
        let pending = pending
            .filter(|it| view.state.replicas(of).is_none() && Some(it.boards.len()) == copies);
        let pending = pending.map(|it| ChosenBoards {
            home: it.first,
            all: it.boards,
        });
        let successor = self.create_on(slot, Purpose::Successor(of), pending)?;
        record_provided(self.client, (of, successor), &self.volumes.created_on)?;
        Ok(successor)
    }

    /// Grows a volume. A guest that is stopped for that is started again even if growing fails or is interrupted.
    fn grow(&mut self, growth: &Growth) -> Result<()> {
        self.check_cancelled()?;
        let view = self.client.view()?;
        let Some(guest) = growth.stops() else {
            return grow_to_size(self.client, growth);
        };
        let name = view.guest_name(guest);
        let wanted = view.state.guest(guest).map(|it| it.wanted);
        let stopped = self.stop(guest, &name);
        let grown = stopped.and_then(|()| grow_to_size(self.client, growth));
        if let Some(wanted @ Wanted::Running) = wanted {
            submit(self.client, Operation::Want { guest, wanted })?;
        }
        grown.and_then(|()| self.wait(starting::watch(guest, &name)))
    }

    fn stop(&mut self, guest: GuestId, name: &str) -> Result<()> {
        let stop = Stop::begin(self.client, guest, PowerOffAction::Stop)?;
        self.wait(|_, view| {
            let wait = view.is_owned(guest).then(|| format!("{name} is stopping"));
            Ok(Vec::from_iter(stopping::progress(view, guest).or(wait)))
        })?;
        stop.note_ending(self.client);
        Ok(())
    }

    fn delete(&mut self, guest: GuestId, name: &str) -> Result<()> {
        self.wait_drained(guest)?;
        if self.client.view()?.guest_name(guest) != name {
            return Err(slot_changed("guest", name));
        }
        self.check_cancelled()?;
        self.stop(guest, name)?;
        self.submit(Operation::DeleteGuest { guest })
    }

    fn dismiss(&mut self, board: BoardId, name: &str) -> Result<()> {
        let containers = stopping::containers(&self.client.view()?.state);
        stopping::record_timeouts(self.client, containers);
        self.submit(Operation::Drain {
            board,
            on: true,
            downtime: None,
        })?;
        self.wait(|_, view| Ok(shutdown_blockers(view, board)))?;
        self.allow_replacement(board, name)?;
        self.submit(Operation::Dismiss { board })
            .map_err(|error| error.map_message(|why| format!("{name} is not removed: {why}")))
    }

    /// Lets the guests that only `board` may run also run on the board that takes over its name. The cluster would
    /// otherwise refuse to remove it.
    fn allow_replacement(&mut self, board: BoardId, name: &str) -> Result<()> {
        let Some((replacement, _)) = self.wanted.boards().find(|it| it.1.name == name) else {
            return Ok(());
        };
        let state = self.client.view()?.state;
        let only_there = BoardSet::of(board);
        for (id, _, guest) in state.guests().filter(|it| it.2.spec.allowed == only_there) {
            let mut spec = guest.spec.clone();
            spec.allowed.set(replacement, true);
            self.submit(Operation::revise(id, spec, state.is_to_stay(id)))?;
        }
        Ok(())
    }
}

/// Steps refer to slots. While earlier steps ran, somebody may have freed one and put another object there.
fn slot_changed(kind: &str, name: &str) -> Error {
    Code::StalePlan.error(format!(
        "{kind} {name} was removed or renamed meanwhile; {RESUMABLE}"
    ))
}

/// The error for a wait that has ended while these things were `left`.
pub fn unfinished(code: Code, why: &str, left: &[String]) -> Error {
    code.error(format!(
        "{why}; {RESUMABLE}. It waited for: {}",
        left.join("; ")
    ))
}
