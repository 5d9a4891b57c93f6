//! Applies the definition of one guest, for Kubernetes or after an edit. Everything else in the cluster stays as it is.

use std::time::Duration;

use cluster_proto::ids::{GuestId, GuestSet};
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::{Image, Manager, NewGuest, Operation};
use hearth_pack as pack;
use hearth_pack::FullClusterState;

use super::capacity::check_capacity;
use super::checks::{check_data, check_protection, check_volumes};
use super::images;
use super::prepare::{compare, configured};
use super::rehearsal::rehearsed;
use super::report;
use super::runner::{Executor, RESUMABLE};
use super::step::{Change, ObjectKind, Step};
use super::types::{ApplyRequest, PlannedChange};
use crate::cluster::images::upload_images;
use crate::cluster::submit::rehearse;
use crate::operations::replicas::{board_names, names_in, names_of};
use crate::operations::volumes::disks::is_to_run;
use crate::operations::volumes::provision::{Provision, Scope, create_missing, plan_volumes};
use crate::operations::volumes::template_copy;
use crate::plan::executor::{refusal, refuse_if_cancelled};
use crate::workflows::create::begun::BegunVolumes;
use crate::workflows::create::entry::rehearse_guest;
use crate::{Client, ClusterView, Code, Loss, Result, Text, WithCode as _};

const MANAGER: Manager = Manager::Kubernetes;
/// The guest's slot in the state that its plan begins with.
const ONLY_GUEST: GuestId = GuestId(0);

/// The changes of one guest, which have passed all checks and destroy no data.
pub struct GuestChanges {
    plan: pack::Plan,
    wanted: Box<FullClusterState>,
    changes: Vec<Change>,
    volumes: Provision,
    /// Who manages the guest afterwards.
    manager: Manager,
    restart: bool,
}

impl GuestChanges {
    /// Compares the cluster with the only guest of `plan`.
    pub fn prepare(client: &mut Client, plan: pack::Plan) -> Result<Self> {
        let view = client.view()?;
        let wanted = plan.first_cluster_state().code(Code::InvalidRequest)?;
        refuse_exchange(&view, &wanted)?;
        let changes = guest_changes(&view, &plan, &wanted, MANAGER);
        let configured = configured(&view, &plan, &wanted, MANAGER);
        let volumes = match configured.is_empty() {
            true => Provision::default(),
            false => plan_volumes(client, &view, &configured, Scope::Listed, &[])?,
        };
        if let Some(loss) = volumes.losses.first() {
            let why =
                text!("this would destroy data, which only a command at the site may: {loss}");
            return Err(refusal(Code::ConfirmationRequired, why));
        }
        if !volumes.absent.is_empty() && !volumes.notes.is_empty() {
            return Err(refusal(Code::NotFound, Text::join(&volumes.notes, "; ")));
        }
        let mut changes = rehearsed(client, &view, &plan, &wanted, changes, &[], true)?;
        check_capacity(&view, &wanted, &changes, &volumes.placements, true)?;
        check_data(&view, &wanted, &changes)?;
        check_volumes(&view, &changes, &volumes.absent)?;
        changes.splice(..0, images::lost(client, &view.state, &plan));
        Ok(Self {
            plan,
            wanted,
            changes,
            volumes,
            manager: MANAGER,
            restart: true,
        })
    }

    /// Compares `guest` with the only guest of `plan`, which is its edited table. It keeps its manager, and the guests
    /// that it starts after.
    pub fn of_edit(
        client: &mut Client,
        view: &ClusterView,
        plan: pack::Plan,
        guest: GuestId,
        restart: bool,
    ) -> Result<Self> {
        let manager = view.state.manager(guest);
        let mut wanted = plan.first_cluster_state().code(Code::InvalidRequest)?;
        keep_dependencies(&view.state, guest, &mut wanted)?;
        let mut changes = guest_changes(view, &plan, &wanted, manager);
        changes.retain(|it| {
            restart
                || !matches!(
                    it.step,
                    Step::Replace {
                        is_pending: true,
                        ..
                    }
                )
        });
        let volumes = further_volumes(client, view, &plan, &wanted, guest)?;
        let changes = rehearsed(client, view, &plan, &wanted, changes, &[], restart)?;
        check_capacity(view, &wanted, &changes, &volumes.placements, restart)?;
        check_data(view, &wanted, &changes)?;
        if !restart {
            check_protection(view, &changes)?;
        }
        Ok(Self {
            plan,
            wanted,
            changes,
            volumes,
            manager,
            restart,
        })
    }

    /// The guest that a change restarts, or would with `restart`.
    fn replaced(&self, view: &ClusterView) -> Option<GuestId> {
        self.changes.iter().find_map(|it| match it.step {
            Step::Replace { guest, .. } if is_to_run(view, guest) => Some(guest),
            _ => None,
        })
    }

    /// The plan.
    pub fn lines(&self, view: &ClusterView) -> Vec<PlannedChange> {
        let is_at_once = self.restart || self.replaced(view).is_none();
        report::lines(view, &self.volumes, &self.changes, is_at_once)
    }

    /// What running the changes destroys.
    pub fn losses(&self, view: &ClusterView) -> Vec<Loss> {
        let restarted = self.replaced(view).filter(|_| self.restart);
        let memory = restarted.map(|it| Loss::memory(view, it));
        self.volumes.losses.iter().cloned().chain(memory).collect()
    }

    /// Makes the changes of an edit. If that fails, it removes the volumes that it has created for nothing.
    pub fn run_edit(mut self, client: &mut Client) -> Result<()> {
        self.volumes.use_existing(client)?;
        let mut begun = BegunVolumes::default();
        let created = begun.create(client, std::mem::take(&mut self.volumes.new));
        let changed = created
            .and_then(|()| self.provide_images(client))
            .and_then(|()| self.run(client));
        changed.map_err(|error| {
            begun.remove_unused(client);
            error.map_message(|why| {
                why.replace(
                    &RESUMABLE,
                    text!("`hearth guest show` says what was changed"),
                )
            })
        })
    }

    /// Uploads the guest's new images, and has the boards keep its others for a moment. This machine has no file of
    /// those, and boards drop one that no guest has.
    fn provide_images(&self, client: &mut Client) -> Result<()> {
        let view = client.view()?;
        let new = Vec::from_iter(self.plan.images.iter().filter(|it| !it.is_held()));
        if let Some(guest) = self.wanted.guest(ONLY_GUEST).filter(|_| !new.is_empty()) {
            upload_images(client, &view, guest.into(), &new)?;
        }
        let is_needed = |it: &&Image| self.wanted.names_image(&it.digest);
        for image in view.state.images.iter().filter(is_needed) {
            // An offer of length 0 starts no upload.
            let offer = ServiceMessage::Offer {
                digest: image.digest,
                length: 0,
            };
            let mut holders = image.holders().iter();
            if let Some(board) = holders.find(|it| view.report(*it).is_some()) {
                client.query(board, &offer, |it| {
                    matches!(it, ServiceMessage::Have { .. }).then_some(())
                })?;
            }
        }
        refuse_if_cancelled(client)
    }

    /// Makes the changes, and restarts the guest if they need that.
    pub fn run(mut self, client: &mut Client) -> Result<()> {
        self.plan.keep_boot_images(&client.config().path)?;
        client.notes(self.volumes.effects.iter().map(|it| &it.text));
        client.notes(&self.volumes.notes);
        if !self.volumes.templates.is_empty() {
            let view = client.view()?;
            template_copy::provide_all(client, &view, &self.volumes.templates)?;
        }
        self.volumes.use_existing(client)?;
        create_missing(client, std::mem::take(&mut self.volumes.new))?;
        let mut executor = Executor {
            client,
            plan: &self.plan,
            wanted: &self.wanted,
            manager: self.manager,
            edition: 0,
            restart: self.restart,
            changes: &self.changes,
            volumes: &self.volumes,
            timeout: Duration::from_secs(ApplyRequest::DEFAULT_TIMEOUT_S),
        };
        executor.run()
    }
}

/// The differences that concern the guest of `plan`.
fn guest_changes(
    view: &ClusterView,
    plan: &pack::Plan,
    wanted: &FullClusterState,
    manager: Manager,
) -> Vec<Change> {
    let mut changes = compare(view, plan, wanted, manager);
    changes.retain(|it| {
        it.step.kind() == ObjectKind::Guest && !matches!(it.step, Step::Delete { .. })
    });
    changes
}

/// Adds the guests that `guest` starts after to `wanted`. Only their names count, since its plan does not have them.
fn keep_dependencies(
    now: &FullClusterState,
    guest: GuestId,
    wanted: &mut FullClusterState,
) -> Result<()> {
    let mut after = GuestSet::EMPTY;
    for other in now
        .dependencies(guest)
        .iter()
        .filter_map(|it| now.guest(it))
    {
        after.set(
            rehearse_guest(wanted, NewGuest::new(other.name.clone(), 1))?,
            true,
        );
    }
    if !after.is_empty() {
        let guest = ONLY_GUEST;
        rehearse(wanted, Operation::StartAfter { guest, after })?;
    }
    Ok(())
}

/// What it takes to give `guest` the volumes that it neither has nor is about to get. Its others are left as they are,
/// except that a container's data volume can grow.
fn further_volumes(
    client: &mut Client,
    view: &ClusterView,
    plan: &pack::Plan,
    wanted: &FullClusterState,
    guest: GuestId,
) -> Result<Provision> {
    let state = &view.state;
    let (present, pending) = (names_of(state, guest), state.pending(guest).map(names_in));
    let is_present = |name: &str| present.iter().any(|it| it.as_str() == name);
    let is_new =
        |name: &str| !is_present(name) && !pending.iter().flatten().any(|it| it.as_str() == name);
    let mut configured = configured(view, plan, wanted, state.manager(guest));
    // The present volumes tell the planner that the guest has something to boot.
    configured.retain(|it| is_present(it.name()) || is_new(it.name()));
    let may_grow = configured.iter().any(|it| it.is_sized_container_data());
    if !may_grow && !configured.iter().any(|it| is_new(it.name())) {
        return Ok(Provision::default());
    }
    let mut found = plan_volumes(client, view, &configured, Scope::Listed, &[])?;
    if let Some(loss) = found.losses.iter().find(|it| !is_new(&it.subject)) {
        let why = text!(
            "the guest's copies are changing ({loss}): try again when `hearth status` says that all is well"
        );
        return Err(refusal(Code::Busy, why));
    }
    if let Some(absent) = found.absent.iter().find(|it| is_new(it.name.as_str())) {
        let name = &absent.name;
        return Err(match absent.silent.is_empty() {
            true => refusal(
                Code::NotFound,
                format!(
                    "the guest's boards have no volume {name}: give the disk a size or an image"
                ),
            ),
            false => refusal(
                Code::Unreachable,
                text!(
                    "the volume {name} would be on {}, which does not answer or has no disk: see `hearth volume list`",
                    board_names(view, absent.silent)
                ),
            ),
        });
    }
    found.new.retain(|it| is_new(it.name()));
    found.effects.retain(|it| is_new(&it.name));
    found
        .small
        .retain(|it| may_grow || is_new(it.name.as_str()));
    found.notes.clear();
    Ok(found)
}

/// Refuses to take one volume from a guest and give it another. That is what a renamed disk looks like, or an adoption
/// that has forgotten `volume`, and the guest would restart on empty storage.
fn refuse_exchange(view: &ClusterView, wanted: &FullClusterState) -> Result<()> {
    for (slot, _, guest) in wanted.guests() {
        let name = guest.name.as_str();
        let present = view.guest_named(name);
        let old = present.map_or(Vec::new(), |it| names_of(&view.state, it));
        let new = names_of(wanted, slot);
        let taken = old.iter().find(|it| !new.contains(it));
        if let Some((taken, given)) = taken.zip(new.iter().find(|it| !old.contains(it))) {
            return Err(refusal(
                Code::Conflict,
                format!(
                    "{name} would give up its volume {taken}, and get {given} instead. To keep its data, give the disk \
                     `volume: {taken}`; otherwise remove the disk at all sites first, and then add the other"
                ),
            ));
        }
    }
    Ok(())
}
