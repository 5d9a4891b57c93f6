//! Compares a configuration with the cluster and checks the result, so that it is ready to run.

use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, GuestSet};
use cluster_proto::state::types::{Manager, Operation, Wanted};
use hearth_common::source::Source;
use hearth_pack as pack;
use hearth_pack::{FullClusterState, Lock};

use super::capacity::check_capacity;
use super::changes::{Goal, changes};
use super::checks::{check_data, check_protection, check_removed_boards, check_volumes};
use super::homes::adopt_present_boards;
use super::managers::{may_take, unmanaged};
use super::rehearsal::rehearsed;
use super::report::{self, manual_steps, misplaced, outdated_packages};
use super::runner::Executor;
use super::step::{Change, Step};
use super::types::{Applied, ApplyRequest};
use super::updates::{self, ImageUpdate};
use super::{groups, images};
use crate::cluster::pools::{view_after_loading, wait_for_uploads};
use crate::cluster::standalone::find_guest;
use crate::cluster::submit::submit;
use crate::operations::containers;
use crate::operations::groups::{member_losses, scaling_loss};
use crate::operations::guests::stopping;
use crate::operations::load::{check_with_lock, load_configuration};
use crate::operations::lock;
use crate::operations::templates;
use crate::operations::volumes::disks::is_to_run;
use crate::operations::volumes::provision::{
    Compared, Configured, Provision, Scope, UnboundGuests, create_missing, plan_volumes,
    refuse_unused_pools,
};
use crate::operations::volumes::reclaimable::left_on;
use crate::operations::volumes::template_copy;
use crate::plan::executor::Effects;
use crate::plan::loss::{Loss, LossKind};
use crate::queries::status::encryption::has_other_setting;
use crate::queries::status::leaderless::require_leader;
use crate::workflows::{kept_config, managed};
use crate::{Client, ClusterView, Code, Result, Text, WithCode as _};

/// Changes that have passed all checks against `view`.
pub struct Prepared<'a> {
    request: &'a ApplyRequest,
    /// If set, only the changes that follow from giving this board's name to new hardware are made.
    replaced: Option<BoardId>,
    view: ClusterView,
    pub plan: pack::Plan,
    /// The state with which a cluster of this configuration would begin.
    wanted: Box<FullClusterState>,
    /// The new contents of `cluster.lock`. A refused plan must not reach the file: a board that was left out by
    /// mistake would lose its number.
    lock: Lock,
    /// The operations that `view` shows as done already. They change nothing that an operator would notice.
    homes: Vec<Operation>,
    changes: Vec<Change>,
    pub volumes: Provision,
    /// The new images of containers. All else here is as if those guests kept their present ones.
    pub updates: Vec<ImageUpdate>,
    /// The answer as long as nothing has run.
    pub report: Applied,
}

impl<'a> Prepared<'a> {
    /// Reads the configuration and the cluster. The copies in `compared` are taken to be identical. The guests in
    /// `spared` stay even if the configuration lacks them.
    pub fn new(
        client: &mut Client,
        request: &'a ApplyRequest,
        replaced: Option<BoardId>,
        compared: &[Compared],
        spared: &[String],
    ) -> Result<Self> {
        let (mut plan, mut lock) = load_configuration(client)?;
        let mut view = view_after_loading(client)?;
        kept_config::check_current(client, &view)?;
        let (updates, with_present_images) = updates::find(client, &view)?;
        if let Some(source) = with_present_images {
            plan = check_with_lock(client, &source, &lock)?;
        }
        let wanted = plan.first_cluster_state().code(Code::InvalidRequest)?;
        let unbound = UnboundGuests::read(&Source::read(&client.config().path)?.text);
        let homes = match replaced {
            None => adopt_present_boards(&mut view, (&plan, &wanted), &unbound),
            Some(_) => Vec::new(),
        };
        let mut changes = compare(&view, &plan, &wanted, Manager::File);
        let is_spared =
            |it: &mut Change| matches!(it.step, Step::Delete { .. }) && spared.contains(&it.name);
        let staying = changes
            .extract_if(.., is_spared)
            .filter_map(|it| view.guest_named(&it.name).ok())
            .collect();
        let new = changes.iter().filter(|it| it.step == Step::Create);
        for guest in new.filter(|_| replaced.is_none()) {
            managed::refuse_departed(&view, &guest.name)?;
        }
        // No board holds a longer lease than the cluster state promises.
        lock.patience = Some(view.state.settings.promise_ms);
        plan.count(&mut lock)?;
        let (edition, applied) = (lock.edition, view.state.settings.edition);
        if edition < applied {
            return Err(Code::Conflict.error(text!(
                "this configuration is number {edition}, and number {applied} was applied \
                 already: get that one, with its cluster.lock, and change it (`hearth config pull`)"
            )));
        }
        let mut volumes = match replaced {
            Some(board) => only_replacement(&view, board, &mut changes),
            None => {
                let mut configured = configured(&view, &plan, &wanted, Manager::File);
                unbound.release(&mut configured);
                plan_volumes(client, &view, &configured, Scope::AllBut(staying), compared)?
            }
        };
        let (mut leaving, mut deleted) = (BoardSet(0), GuestSet::EMPTY);
        for change in &changes {
            match change.step {
                Step::Dismiss { board } => leaving.set(board, true),
                Step::Delete { guest } => deleted.set(guest, true),
                _ => {}
            }
        }
        volumes
            .losses
            .extend(left_on(client, &view, leaving, deleted)?);
        if !request.restart {
            postpone_restarts(&view, &mut volumes, &mut changes);
        }
        if replaced.is_none() {
            let encrypt = plan.settings.encrypt;
            if (view.state.boards()).any(|(board, _)| has_other_setting(&view, board, encrypt)) {
                volumes.notes.push(text!(
                    "`encrypt = {encrypt}` takes effect when the boards are repacked: `hearth upgrade`"
                ));
            } else {
                volumes.notes.extend(report::other_settings(&view, &plan));
            }
            changes = rehearsed(
                client,
                &view,
                &plan,
                &wanted,
                changes,
                &volumes.handovers,
                request.restart,
            )?;
            changes.splice(..0, images::lost(client, &view.state, &plan));
            volumes.add_templates(templates::lacking_for_groups(client, &wanted)?);
            for (_, group) in wanted.groups() {
                let has_volumes = wanted.member_rules(group.template).is_some();
                if let Some(loss) = scaling_loss(&view.state, &group.spec, has_volumes) {
                    volumes.add_loss(loss, false);
                }
            }
        }
        let endangered = groups::endangered(&view.state, &wanted, &changes);
        for loss in member_losses(client, &view, endangered)? {
            volumes.add_loss(loss, false);
        }
        let lost = volumes.absent.iter().filter(|it| it.is_lost);
        let mut report = Applied {
            done: "nothing was changed".into(),
            changes: report::lines(&view, &volumes, &changes, request.restart),
            applied: false,
            edition,
            next: volumes.notes.clone(),
            unmanaged: unmanaged(&view.state, &plan),
            lost_volumes: lost.map(|it| it.name.to_string()).collect(),
        };
        for line in &mut report.changes {
            // The update restarts the guest.
            line.at_next_start &= updates.iter().all(|it| it.name != line.name);
        }
        let mut prepared = Self {
            request,
            replaced,
            view,
            plan,
            wanted,
            lock,
            homes,
            changes,
            volumes,
            updates,
            report,
        };
        match prepared.report.changes.is_empty() {
            true => prepared.report.done = prepared.summary(),
            false => prepared.check(client)?,
        }
        Ok(prepared)
    }

    fn check(&self, client: &mut Client) -> Result<()> {
        let (view, wanted, changes) = (&self.view, &self.wanted, &self.changes);
        check_capacity(
            view,
            wanted,
            changes,
            &self.volumes.placements,
            self.request.restart,
        )?;
        check_data(view, wanted, changes)?;
        check_removed_boards(view, changes)?;
        refuse_unused_pools(client, view, &self.volumes.new)?;
        for group in &self.plan.groups {
            let is_new = |it: &Change| match it.step {
                Step::SetGroup { new_template, .. } => new_template && *it.name == *group.spec.name,
                _ => false,
            };
            if changes.iter().any(is_new) {
                templates::check_for_group(client, &group.spec.name, &group.template.new_volumes)?;
            }
        }
        match self.request.restart {
            true => check_volumes(view, changes, &self.volumes.absent),
            false => check_protection(view, changes),
        }
    }

    /// Whether a line of the report only uploads a lost image again. That needs no approval.
    pub fn is_upload(&self, line: &str) -> bool {
        (self.changes.iter()).any(|it| matches!(it.step, Step::Upload { .. }) && it.text == line)
    }

    /// Identifies the configuration.
    pub fn digest(&self) -> String {
        pack::configuration_digest(&self.wanted)
    }

    /// The losses. The steps are in the report.
    pub fn effects(&self) -> Effects {
        Effects::default().losing_in(&self.view, self.losses())
    }

    /// What running the changes destroys.
    pub fn losses(&self) -> Vec<Loss> {
        let mut losses = self.volumes.losses.clone();
        let mut stopped = Vec::new();
        for Change {
            step, name, text, ..
        } in &self.changes
        {
            let mut remove = |kind| losses.push(Loss::new(kind, name, text.clone()));
            match *step {
                Step::Delete { guest } => {
                    remove(LossKind::Guest);
                    stopped.push(guest);
                }
                Step::DeleteGroup { .. } | Step::Roll { .. } => remove(LossKind::Group),
                Step::DeleteService { .. } => remove(LossKind::Service),
                Step::Replace { guest, .. } if self.request.restart => stopped.push(guest),
                Step::Revise { guest } if self.stops(guest, name) => stopped.push(guest),
                Step::Dismiss { board } => stopped.extend(self.waiting_for(board)),
                _ => {}
            }
        }
        let guests = self.view.state.guests();
        let running = guests.filter(|it| stopped.contains(&it.0) && is_to_run(&self.view, it.0));
        losses.extend(running.map(|it| Loss::memory(&self.view, it.0)));
        losses
    }

    /// The guests that are paused on `board`, because it is fenced.
    fn waiting_for(&self, board: BoardId) -> impl Iterator<Item = GuestId> {
        let guests = self.view.state.owned_by(board).map(|it| it.0);
        guests.filter(|it| self.view.state.awaits_board(*it))
    }

    /// True if the configuration, which calls the guest `name`, newly wants it stopped.
    fn stops(&self, guest: GuestId, name: &str) -> bool {
        let present = self.view.state.guest(guest);
        present.is_some_and(|it| it.settings.wanted == Wanted::Running)
            && find_guest(&self.wanted, name)
                .is_some_and(|it| it.1.settings.wanted == Wanted::Stopped)
    }

    /// Writes the lock, and makes the changes.
    pub fn run(mut self, client: &mut Client) -> Result<Applied> {
        let path = client.config().path.clone();
        self.plan.keep_boot_images(&path)?;
        lock::store(&path, &self.lock)?;
        for operation in std::mem::take(&mut self.homes) {
            submit(client, operation)?;
        }
        if self.view.leader.is_some() {
            // A boot package has no timeouts, and the steps below may make a group stop its members.
            stopping::record_timeouts(client, stopping::containers(&self.view.state));
        }
        if self.report.changes.is_empty() {
            require_leader(&self.view)?;
            containers::cleanup::remove_unused(client, &self.view.state);
            return Ok(self.report);
        }
        containers::templates::provide(client, &path, &self.plan.containers(), &self.volumes)?;
        template_copy::provide_all(client, &self.view, &self.volumes.templates)?;
        self.volumes.use_existing(client)?;
        // Uploads come first, because the steps start the guests that need them.
        create_missing(client, std::mem::take(&mut self.volumes.new))?;
        let (request, edition) = (self.request, self.report.edition);
        submit(client, Operation::Follow { edition })?;
        if self.replaced.is_none() {
            kept_config::keep_ahead(client)?;
        }
        let for_updates = self.take_changes_for_updates();
        let mut executor = self.executor(client, &self.changes, request.restart);
        executor.run()?;
        if self
            .changes
            .iter()
            .any(|it| matches!(it.step, Step::SetRules { .. }))
        {
            self.start_further_copies(executor.client)?;
        }
        wait_for_uploads(executor.client)?;
        containers::cleanup::remove_unused(executor.client, &self.view.state);
        let healthy = match request.wait {
            true => executor.confirm_checks(&self.view.state),
            false => Ok(()),
        };
        // They have grown by now.
        self.volumes.small.clear();
        self.executor(client, &for_updates, false).run()?;
        (self.report.applied, self.report.done) = (true, self.summary());
        let (next, after) = (&mut self.report.next, client.view()?);
        next.extend(manual_steps(&self.changes, &path, request.restart));
        next.extend(misplaced(&after));
        next.extend(images::unpackaged(&self.view.state, &after));
        if self.changes.iter().any(|it| it.step.concerns_packages()) {
            next.extend(outdated_packages(client, &self.view, &self.wanted));
        }
        healthy.inspect_err(|_| client.notes(&self.report.next))?;
        Ok(self.report)
    }

    fn executor<'e>(
        &'e self,
        client: &'e mut Client,
        changes: &'e [Change],
        restart: bool,
    ) -> Executor<'e> {
        Executor {
            client,
            plan: &self.plan,
            wanted: &self.wanted,
            manager: Manager::File,
            edition: self.report.edition,
            restart,
            changes,
            volumes: &self.volumes,
            timeout: Duration::from_secs(self.request.timeout_s),
        }
    }

    /// The changes that stay pending until an update restarts their guest. Its old image must not start with them.
    fn take_changes_for_updates(&mut self) -> Vec<Change> {
        let waits = |change: &mut Change| {
            matches!(change.step, Step::Replace { guest, .. } if is_to_run(&self.view, guest))
                && self.updates.iter().any(|it| it.name == change.name)
        };
        self.changes.extract_if(.., waits).collect()
    }

    /// The cluster chooses the board for a further copy of volumes that were never used. Their guest would wait for it.
    fn start_further_copies(&self, client: &mut Client) -> Result<()> {
        let view = client.view()?;
        let configured = configured(&view, &self.plan, &self.wanted, Manager::File);
        plan_volumes(client, &view, &configured, Scope::Listed, &[])?.force_first_copies(client)
    }

    /// Describes the cluster once all changes are made.
    fn summary(&self) -> Text {
        let (changes, edition) = (&self.report.changes, self.report.edition);
        let except = match self.report.next.is_empty() {
            true => "",
            false => ", except:",
        };
        if changes.is_empty() {
            text!("the cluster matches its configuration{except}")
        } else if let Some(board) = self.replaced {
            text!("{} is replaced:", self.view.board_name(board))
        } else if changes.iter().any(|it| it.at_next_start) {
            text!("configuration {edition} is applied, except for what waits for a start:")
        } else if self.changes.iter().any(|it| it.step == Step::Pack) {
            text!(
                "configuration {edition} is applied, except for what waits for the boards' packages:"
            )
        } else {
            text!("the cluster matches its configuration (number {edition}){except}")
        }
    }
}

/// Turns the changes that would stop a guest into notes.
fn postpone_restarts(view: &ClusterView, volumes: &mut Provision, changes: &mut Vec<Change>) {
    for Change { name, .. } in changes.extract_if(.., |it| matches!(it.step, Step::Roll { .. })) {
        let group = groups::named(&view.state, &name);
        let rules = group.and_then(|it| view.state.member_rules(it.template));
        let cost = rules.map_or("", |_| ", and deletes their volumes");
        volumes.notes.push(text!(
            "group {name} has outdated members: `hearth apply --restart` \
             replaces them, one at a time{cost}"
        ));
    }
}

/// The volumes of all guests of the configuration that `manager` may change.
pub(super) fn configured(
    view: &ClusterView,
    plan: &pack::Plan,
    wanted: &FullClusterState,
    manager: Manager,
) -> Vec<Configured> {
    let mut all = Vec::new();
    for ((slot, ..), planned) in wanted.guests().zip(&plan.guests) {
        let names = [Some(&planned.guest.name), planned.former.as_ref()];
        let mut names = names.into_iter().flatten();
        let id = names.find_map(|name| Some(find_guest(&view.state, name.as_str())?.0));
        if id.is_some_and(|it| !may_take(manager, view.state.manager(it))) {
            continue;
        }
        let (guest, sources) = (&planned.guest, &planned.new_volumes);
        all.extend(Configured::of(wanted, slot, id, guest, sources));
    }
    all
}

/// Drops the changes that do not follow from replacing `board`, and notes that they are left.
fn only_replacement(view: &ClusterView, board: BoardId, found: &mut Vec<Change>) -> Provision {
    let name = view.board_name(board);
    let allowed = |id: GuestId| view.state.guest(id).map(|it| it.settings.allowed);
    let unrelated = found.extract_if(.., |change| match change.step {
        Step::Admit { .. } | Step::Dismiss { .. } => change.name != name,
        Step::Revise { guest } => !allowed(guest).is_some_and(|it| it.has(board)),
        _ => true,
    });
    let notes = unrelated.map(|it| text!("left to `hearth apply`: {}", it.text));
    let mut volumes = Provision::default();
    volumes.notes.extend(notes);
    volumes
}

/// Lists the differences between the cluster and `plan`, whose initial state is `wanted`.
pub(super) fn compare(
    view: &ClusterView,
    plan: &pack::Plan,
    wanted: &FullClusterState,
    manager: Manager,
) -> Vec<Change> {
    let former_names = plan
        .guests
        .iter()
        .map(|it| it.former.as_ref().map(ToString::to_string));
    let goal = Goal {
        state: wanted,
        former_names: former_names.collect(),
        manager,
    };
    changes(&view.state, &goal)
}
