//! Runs the steps one by one. Each is safe to repeat, so an interrupted `apply` can simply be run again.

use std::cmp::Ordering;
use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::types::{
    Draft, GuestChange, Manager, NewGuest, Operation, Phase, PowerOffAction, ReplicaRules,
    Revision, Wanted,
};
use hearth_pack as pack;
use hearth_pack::FullClusterState;

use super::machine::{configured_dependencies, configured_options};
use super::step::{Change, Step, not_configured};
use super::{images, starting};
use crate::cluster::images::upload_images;
use crate::cluster::standalone::find_guest;
use crate::cluster::submit::{commit, submit};
use crate::cluster::wait::wait_for;
use crate::operations::boards::drain::removal_blockers;
use crate::operations::guests::stopping::{self, Stop};
use crate::operations::replicas::{change_obstacle, view_when_verified};
use crate::operations::volumes::drop_replica::DroppedReplica;
use crate::operations::volumes::provision::{
    ChosenBoards, Provision, await_blanks, grow_to_size, remove_overwritten,
};
use crate::operations::volumes::relocate::NewReplica;
use crate::workflows::create::entry::{GuestEntry, create_guest};
use crate::{Client, ClusterView, Code, Error, Phrase, Result, Text, Wait, Waited};

pub(super) static RESUMABLE: Phrase =
    Phrase::new(|| text!("what was changed stays so, and `hearth apply` does the rest"));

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
    /// The plan for the guests' volumes.
    pub volumes: &'a Provision,
    /// A wait fails when nothing has changed for this long.
    pub timeout: Duration,
}

impl Executor<'_> {
    /// Removes the volumes that are in the way, grows those that are too small, and then makes all changes.
    pub fn run(&mut self) -> Result<()> {
        remove_overwritten(self.client, &self.volumes.overwritten)?;
        for growth in &self.volumes.small {
            self.check_cancelled()?;
            grow_to_size(self.client, growth)?;
        }
        for change in self.changes {
            self.check_cancelled()?;
            self.client.step(&change.text);
            self.run_step(change)?;
        }
        self.volumes.await_blanks(self.client)
    }

    pub(super) fn submit(&mut self, operation: Operation) -> Result<()> {
        submit(self.client, operation).map(drop)
    }

    fn check_cancelled(&self) -> Result<()> {
        match self.client.is_cancelled() {
            true => Err(Code::Cancelled.error(text!("interrupted; {RESUMABLE}"))),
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
            Step::Create => self.create(name),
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
            Step::Replace {
                guest,
                expected,
                is_pending,
            } => self.replace(guest, (!is_pending).then_some(expected), name),
            Step::DropPending { guest, expected } => {
                self.submit(Operation::DiscardChange { guest, expected })
            }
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
        F: FnMut(&mut Client, &ClusterView) -> Result<Vec<Text>>,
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

    fn create(&mut self, name: &str) -> Result<()> {
        let mut new = self.provide(self.configured_slot(name)?, None)?;
        new.after = configured_dependencies(&self.client.view()?.state, self.wanted, name)?;
        create_guest(self.client, new).map(drop)
    }

    /// Uploads the images of the guest or template at that position of the configuration, and returns it. Unless this
    /// run has chosen boards for its volumes, it gets those of the change that was `pending`.
    pub(super) fn provide(
        &mut self,
        slot: GuestId,
        pending: Option<ChosenBoards>,
    ) -> Result<NewGuest> {
        let files = self.plan.files(slot.at());
        let files = files
            .ok_or_else(|| Code::InvalidRequest.error(format!("guest {slot} has no files")))?;
        let (view, name) = (self.client.view()?, files.guest.name.as_str());
        let mut volumes = self.volumes.choices(name);
        volumes.boards = volumes.boards.or(pending);
        let entry = GuestEntry {
            volumes,
            manager: self.manager,
            policy: self.wanted.guest_policy(slot).clone(),
            ..GuestEntry::of(&files)
        };
        let new = entry.build()?;
        upload_images(self.client, &view, (&new).into(), &files.all())?;
        Ok(new)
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
                self.client.step(text!("  {}", dropped.loss));
                dropped.remove(self.client)?;
            }
            _ => {}
        }
        self.submit(Operation::SetRules { guest, rules })
    }

    fn revise(&mut self, guest: GuestId, name: &str) -> Result<()> {
        let slot = self.configured_slot(name)?;
        let now = self.client.view()?.state;
        let manager = self.manager;
        if now.manager(guest) != manager {
            submit(self.client, Operation::SetManager { guest, manager })?;
        }
        let action = self.wanted.machine_options(slot).on_poweroff;
        if now
            .definitions_of(guest)
            .any(|it| it.machine.on_poweroff != action)
        {
            submit(self.client, Operation::SetPowerOffAction { guest, action })?;
        }
        if let Some(options) = configured_options(&now, guest, self.wanted, slot) {
            submit(self.client, Operation::SetVolumeOptions { guest, options })?;
        }
        // Recording the new desired state would pull the plug.
        if self.is_to_stop(&now, guest, slot) {
            self.stop(guest, name)?;
        }
        self.revise_settings(guest, name)
    }

    /// True if the configuration of the guest, which is in `slot` there, changes from running to stopped.
    fn is_to_stop(&self, now: &FullClusterState, guest: GuestId, slot: GuestId) -> bool {
        let wants = |state: &FullClusterState, id| state.guest(id).map(|it| it.settings.wanted);
        (wants(now, guest), wants(self.wanted, slot))
            == (Some(Wanted::Running), Some(Wanted::Stopped))
    }

    /// Sets a guest's dependencies, name, placement rules and desired state as configured.
    fn revise_settings(&mut self, guest: GuestId, name: &str) -> Result<()> {
        let now = self.client.view()?.state;
        let after = configured_dependencies(&now, self.wanted, name)?;
        if now.dependencies(guest) != after {
            submit(self.client, Operation::StartAfter { guest, after })?;
        }
        let (_, configured) = find_guest(self.wanted, name).ok_or_else(|| not_configured(name))?;
        self.submit(Operation::Revise {
            guest,
            name: configured.name.clone(),
            settings: configured.settings,
        })
    }

    /// Gives a guest at the `expected` revision its configured definition. Without one, that is pending already.
    fn replace(&mut self, guest: GuestId, expected: Option<Revision>, name: &str) -> Result<()> {
        let change = expected
            .map(|it| self.change(guest, it, name))
            .transpose()?;
        let served = self.served_by(guest)?;
        self.check_cancelled()?;
        if let Some(change) = change {
            commit(self.client, &Draft::Change { change })?;
        }
        if !self.restart {
            return Ok(());
        }
        // The guest would otherwise start again without its new volumes.
        await_blanks(self.client, &[name])?;
        self.wait(|_, view| Ok(Vec::from_iter(change_obstacle(view, guest))))?;
        self.check_cancelled()?;
        let view = self.client.view()?;
        if self.is_to_stop(&view.state, guest, self.configured_slot(name)?) {
            return Ok(());
        }
        // A guest that an operator is shutting down must not come back.
        let then = view
            .state
            .shutdown(guest)
            .map_or(PowerOffAction::Restart, |it| it.then);
        let phase = view.state.guest(guest).map(|it| it.phase);
        let stop = matches!(phase, Some(Phase::Starting | Phase::Running))
            && view.state.pending(guest).is_some();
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

    /// Uploads the images of a guest's configured definition, and returns the change to that.
    fn change(&mut self, guest: GuestId, expected: Revision, name: &str) -> Result<GuestChange> {
        let (slot, view) = (self.configured_slot(name)?, self.client.view()?);
        let copies = self.wanted.replicas(slot).map(|it| it.boards.len());
        let pending = view.state.guest(guest).and_then(|it| it.pending?.replicas);
        let pending = pending.filter(|it| Some(it.boards.len()) == copies);
        let pending = pending.map(|it| ChosenBoards {
            home: it.first,
            all: it.boards,
        });
        let NewGuest {
            replicas,
            definition,
            ..
        } = self.provide(slot, pending)?;
        Ok(GuestChange {
            guest,
            expected,
            replicas,
            definition,
        })
    }

    fn stop(&mut self, guest: GuestId, name: &str) -> Result<()> {
        let stop = Stop::begin(self.client, guest, PowerOffAction::Stop)?;
        self.wait(|_, view| {
            let wait = view.is_owned(guest).then(|| text!("{name} is stopping"));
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
        self.wait(|_, view| Ok(removal_blockers(view, board)))?;
        self.allow_replacement(board, name)?;
        self.submit(Operation::Dismiss { board })
            .map_err(|error| error.map_message(|why| text!("{name} is not removed: {why}")))
    }

    /// Lets the guests that only `board` may run also run on the board that takes over its name. The cluster would
    /// otherwise refuse to remove it.
    fn allow_replacement(&mut self, board: BoardId, name: &str) -> Result<()> {
        let Some((replacement, _)) = self.wanted.boards().find(|it| it.1.name == name) else {
            return Ok(());
        };
        let state = self.client.view()?.state;
        let only_there = BoardSet::of(board);
        for (id, _, guest) in state
            .guests()
            .filter(|it| it.2.settings.allowed == only_there)
        {
            let (name, mut settings) = (guest.name.clone(), guest.settings);
            settings.allowed.set(replacement, true);
            self.submit(Operation::Revise {
                guest: id,
                name,
                settings,
            })?;
        }
        Ok(())
    }
}

/// Steps refer to slots. While earlier steps ran, somebody may have freed one and put another object there.
fn slot_changed(kind: &str, name: &str) -> Error {
    Code::StalePlan.error(text!(
        "{kind} {name} was removed or renamed meanwhile; {RESUMABLE}"
    ))
}

/// The error for a wait that has ended while these things were `left`.
pub fn unfinished(code: Code, why: &str, left: &[Text]) -> Error {
    code.error(text!(
        "{why}; {RESUMABLE}. It waited for: {}",
        Text::join(left, "; ")
    ))
}
