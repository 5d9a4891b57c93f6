//! Brings up a cluster whose boards have just been switched on.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_proto::ids::{BoardSet, GuestId, GuestSet};
use cluster_proto::state::types::{Digest, VolumeKind};

use crate::cluster::images::is_held;
use crate::cluster::wait::wait_asking;
use crate::operations::boards::alerts::lost_disks;
use crate::operations::guests::stopping;
use crate::operations::load::{load_configuration, record_pins};
use crate::operations::protection::obstacles;
use crate::operations::volumes::provision::{
    Configured, Growth, Scope, create_missing, plan_volumes,
};
use crate::operations::{containers, lock, templates};
use crate::queries::status::{ClusterStatus, GuestStatus};
use crate::workflows::apply::{ApplyPlan, ApplyRequest, plan_sparing, upload_lost};
use crate::workflows::compose::configured;
use crate::{Client, ClusterView, Result, Text, Waited};

/// How long the other guests get to start while one waits for a template, which only the operator can add.
const TEMPLATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until all boards have joined, all wanted guests run and all services are healthy. Volumes that guests have
/// never had are created on the way, and lost images are uploaded. The timeout applies before and after that,
/// separately. In the end, containers' timeouts are recorded, and Compose guests get the projects that they lack.
///
/// # Errors
/// The configuration cannot be read, or a volume cannot be created.
pub fn wait_until_up(client: &mut Client, timeout: Option<Duration>) -> Result<Waited> {
    let cluster = client.outline.cluster.to_string();
    let mut has_volumes = false;
    let waited = wait_asking(client, timeout, &mut |client, view| {
        let mut volumes = view.state.all_volumes();
        has_volumes =
            volumes.any(|it| it.kind != VolumeKind::Ephemeral || view.state.is_container(it.guest));
        if have_joined(&cluster, view) && (has_volumes || !lost(view).is_empty()) {
            return Ok(Vec::new());
        }
        let mut pending = pending_startup(&cluster, view);
        if view.leader.is_none() {
            // A board without its disk founds no cluster. This only explains the wait, so an error must not end it.
            pending.extend(
                lost_disks(client, view, view.state.board_set())
                    .into_iter()
                    .flatten(),
            );
        }
        Ok(pending)
    })?;
    if waited != Waited::Complete {
        return Ok(waited);
    }
    let limit = (has_volumes && create_initial(client)?).then_some(TEMPLATE_TIMEOUT);
    let timeout = timeout.into_iter().chain(limit).min();
    let mut tried = BTreeSet::new();
    let mut containers = GuestSet::EMPTY;
    let waited = wait_asking(client, timeout, &mut |client, view| {
        containers = stopping::containers(&view.state);
        let lost = lost(view);
        if lost.is_subset(&tried) {
            return Ok(pending_startup(&cluster, view));
        }
        tried.extend(lost);
        upload_lost(client)?;
        Ok(vec!["waiting for the guests' images".into()])
    })?;
    if !client.is_cancelled() {
        stopping::record_timeouts(client, containers);
    }
    if waited == Waited::Complete && has_volumes {
        // Changed files are left to `apply`.
        let left = configured::send(client, true, &configured::Selection::Missing)?;
        client.notes(left);
    }
    Ok(waited)
}

/// Creates the volumes that the guests of a newly started cluster have never had. The cluster state says which.
/// The configuration only supplies their images, since changing the guests is left to [`apply`](crate::apply).
/// Returns true if a guest has to wait for a template.
fn create_initial(client: &mut Client) -> Result<bool> {
    record_pins(client)?;
    let (plan, _) = load_configuration(client)?;
    client.notes(plan.images.notes());
    let view = client.view()?;
    let mut configured = Vec::new();
    for planned in &plan.guests {
        if let Ok(id) = view.guest_named(planned.guest.name.as_str()) {
            configured.extend(Configured::of(
                &view.state,
                id,
                Some(id),
                &planned.guest,
                &planned.new_volumes,
            ));
        }
    }
    let mut volumes = plan_volumes(client, &view, &configured, Scope::Listed, &[])?;
    let (path, containers) = (client.config().path.clone(), plan.containers());
    if !containers.is_empty() {
        volumes.add_templates(templates::lacking_for_groups(client, &view.state)?);
        containers::templates::provide(client, &path, &containers, &volumes)?;
    }
    client.notes(&volumes.notes);
    client.notes(volumes.effects.iter().map(|it| &it.text));
    client.notes(volumes.small.iter().filter_map(Growth::advice));
    client.notes(volumes.founding.iter().map(|it| it.describe(&view)));
    volumes.use_existing(client)?;
    create_missing(client, volumes.new).map(|()| volumes.awaits_template)
}

/// Waits until the boards of the configuration have joined the cluster on their disks. If that has no quorum without
/// boards that the configuration has lost, it is reformed: the caller vouches that these are off.
///
/// # Errors
/// The transport has failed.
pub fn wait_until_resumed(client: &mut Client, timeout: Option<Duration>) -> Result<Waited> {
    let cluster = client.outline.cluster.to_string();
    wait_asking(client, timeout, &mut |client, view| {
        let configured = client
            .outline
            .used()
            .filter_map(|it| client.outline.find(it.name.as_str()));
        let configured: BoardSet = configured.collect();
        let lost = view.state.board_set() - configured;
        let are_all_on = configured.iter().all(|it| view.report(it).is_some());
        if view.leader.is_none() && !lost.is_empty() && are_all_on {
            // The board refuses if the others can elect a leader.
            client.reform(view.source, lost)?;
        }
        let status = ClusterStatus::of(&cluster, view);
        let boards = view.state.boards().zip(&status.boards);
        let late = boards.filter(|((id, entry), board)| {
            configured.has(*id) && !entry.witness && (entry.tenure.0 == 0 || board.rebooted)
        });
        let mut pending = Vec::from_iter(late.map(|it| text!("{} has not joined yet", it.1.name)));
        pending.extend(view.leader.is_none().then(|| "waiting for a leader".into()));
        Ok(pending)
    })
}

/// Plans to bring a resumed or renumbered cluster to its configuration, with the restarts that this takes. Of the
/// guests that the configuration lacks, only those in `removed` are deleted. The others were made by commands.
///
/// # Errors
/// Those of [`plan_apply`](crate::apply::plan_apply).
pub fn plan_catch_up(client: &mut Client, removed: &[String]) -> Result<ApplyPlan> {
    let (view, path) = (client.view()?, client.config().path.clone());
    // The file may be an older one from version control, and counts all the same.
    if let Some(mut lock) = lock::read(&path)?.filter(|it| it.edition < view.state.settings.edition)
    {
        lock.edition = view.state.settings.edition + 1;
        lock.write(&path)?;
    }
    let names = view.state.guests();
    let names = names.map(|it| it.2.name.to_string());
    let request = ApplyRequest {
        restart: true,
        ..ApplyRequest::default()
    };
    plan_sparing(
        client,
        &request,
        names.filter(|it| !removed.contains(it)).collect(),
    )
}

/// The images that guests need and no board holds.
fn lost(view: &ClusterView) -> BTreeSet<Digest> {
    let state = &view.state;
    let needed = state.all_definitions().flat_map(|it| it.1.images());
    needed.filter(|it| !is_held(state, it)).copied().collect()
}

/// True if all boards have joined since they booted. Until then, a resumed cluster's state is that of its last run.
fn have_joined(cluster: &str, view: &ClusterView) -> bool {
    let mut hosts = view.state.boards().filter(|it| !it.1.witness);
    let has_rebooted = || {
        ClusterStatus::of(cluster, view)
            .boards
            .iter()
            .any(|it| it.rebooted)
    };
    view.leader.is_some() && hosts.all(|it| it.1.tenure.0 != 0) && !has_rebooted()
}

/// What a starting cluster still waits for.
fn pending_startup(cluster: &str, view: &ClusterView) -> Vec<Text> {
    let status = ClusterStatus::of(cluster, view);
    let quorum = &status.quorum;
    if !status.founded {
        return vec![text!(
            "waiting for the boards to start: {} of {} online",
            quorum.present,
            quorum.voters
        )];
    }
    if status.leader.is_none() {
        return vec!["waiting for a leader".into()];
    }
    let boards = status
        .boards
        .iter()
        .filter(|board| board.state.as_str() == "out" || board.rebooted);
    let boards = boards.map(|board| text!("{} has not joined yet", board.name));
    // Until then, guests and services only seem to lack a board or an image.
    if !have_joined(cluster, view) {
        return boards.collect();
    }
    let awaits_standby = |guest: &GuestStatus| {
        guest.board.is_some()
            && guest.protection.lacks.is_some()
            && !obstacles::is_permanent(view, GuestId(guest.number))
    };
    let guests = status
        .guests
        .iter()
        .filter(|guest| !guest.settled() || awaits_standby(guest));
    let guests = guests.map(|guest| {
        let trouble = guest.trouble.clone().unwrap_or(guest.state_text().into());
        text!("guest {}: {trouble}", guest.name)
    });
    boards
        .chain(guests)
        .chain(status.unready_services())
        .collect()
}
