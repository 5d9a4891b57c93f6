//! Applies the definition of one guest that Kubernetes manages. Everything else in the cluster stays as it is.

use std::time::Duration;

use cluster_proto::state::types::Manager;
use hearth_pack as pack;
use hearth_pack::FullClusterState;

use super::capacity::check_capacity;
use super::checks::{check_data, check_volumes};
use super::images;
use super::prepare::{compare, configured};
use super::rehearsal::rehearsed;
use super::runner::Executor;
use super::step::{Change, ObjectKind, Step};
use super::types::ApplyRequest;
use crate::operations::replicas::names_of;
use crate::operations::volumes::provision::{
    Provision, Scope, create_missing, place_replicas, survey,
};
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Result, WithCode as _};

const MANAGER: Manager = Manager::Kubernetes;

/// The changes of one guest, which have passed all checks and destroy no data.
pub struct GuestChanges {
    plan: pack::Plan,
    wanted: Box<FullClusterState>,
    changes: Vec<Change>,
    volumes: Provision,
}

impl GuestChanges {
    /// Compares the cluster with the only guest of `plan`.
    pub fn prepare(client: &mut Client, plan: pack::Plan) -> Result<Self> {
        let view = client.view()?;
        let wanted = plan.first_cluster_state().code(Code::InvalidRequest)?;
        refuse_exchange(&view, &wanted)?;
        let mut changes = compare(client, &view, &plan, &wanted, MANAGER)?;
        changes.retain(|it| {
            it.step.kind() == ObjectKind::Guest && !matches!(it.step, Step::Delete { .. })
        });
        let configured = configured(&view, &plan, &wanted, MANAGER);
        let volumes = match configured.is_empty() {
            true => Provision::default(),
            false => survey(client, &view, &configured, Scope::Listed, &[])?,
        };
        if let Some(loss) = volumes.losses.first() {
            let why =
                format!("this would destroy data, which only a command at the site may: {loss}");
            return Err(refusal(Code::ConfirmationRequired, why));
        }
        if !volumes.absent.is_empty() && !volumes.notes.is_empty() {
            return Err(refusal(Code::NotFound, volumes.notes.join("; ")));
        }
        let mut changes = rehearsed(&view, &plan, &wanted, changes, true)?;
        check_capacity(&view, &wanted, &changes, true)?;
        check_data(&view, &wanted, &changes)?;
        check_volumes(&view, &changes, &volumes.absent)?;
        changes.splice(..0, images::lost(client, &view.state, &plan));
        Ok(Self {
            plan,
            wanted,
            changes,
            volumes,
        })
    }

    /// Makes the changes, and restarts the guest if they need that.
    pub fn run(self, client: &mut Client) -> Result<()> {
        self.plan.keep_boot_images(&client.config().path)?;
        client.notes(self.volumes.effects.iter().map(|it| &it.text));
        client.notes(&self.volumes.notes);
        place_replicas(client, &self.volumes.founding)?;
        create_missing(client, self.volumes.new)?;
        let mut executor = Executor {
            client,
            plan: &self.plan,
            wanted: &self.wanted,
            manager: MANAGER,
            edition: 0,
            restart: true,
            changes: &self.changes,
            placements: &self.volumes.placements,
            timeout: Duration::from_secs(ApplyRequest::DEFAULT_TIMEOUT_S),
        };
        executor.run(&self.volumes.small)
    }
}

/// Refuses to take one volume from a guest and give it another. That is what a renamed disk looks like, or an adoption
/// that has forgotten `volume`, and the guest would restart on empty storage.
fn refuse_exchange(view: &ClusterView, wanted: &FullClusterState) -> Result<()> {
    for (slot, _, guest) in wanted.guests() {
        let name = guest.spec.name.as_str();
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
