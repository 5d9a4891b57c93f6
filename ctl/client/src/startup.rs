//! Brings up a cluster whose boards have just been switched on.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::VolumeKind;

use crate::firmware::pins;
use crate::protection::obstacles;
use crate::status::{ClusterStatus, GuestStatus};
use crate::volumes::provision::create_initial;
use crate::wait::wait_until;
use crate::{Client, ClusterView, Result, Waited};

/// How long the other guests get to start while one waits for a template, which only the operator can add.
const TEMPLATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until all boards have joined, all wanted guests run and all services are healthy. Volumes that guests have
/// never had are created on the way. The timeout applies before and after that, separately.
///
/// # Errors
/// The configuration cannot be read, or a volume cannot be created.
pub fn wait_until_up(client: &mut Client, timeout: Option<Duration>) -> Result<Waited> {
    let cluster = client.outline.cluster.to_string();
    let mut needs_volumes = false;
    let waited = wait_until(client, timeout, &mut |view| {
        needs_volumes = can_provide_volumes(view);
        match needs_volumes {
            true => Vec::new(),
            false => pending_startup(&cluster, view),
        }
    })?;
    if waited != Waited::Complete || !needs_volumes {
        return Ok(waited);
    }
    pins::upload_lost(client)?;
    let limit = create_initial(client)?.then_some(TEMPLATE_TIMEOUT);
    let timeout = timeout.into_iter().chain(limit).min();
    wait_until(client, timeout, &mut |view| pending_startup(&cluster, view))
}

/// True if all boards have joined, and some guest has a volume.
fn can_provide_volumes(view: &ClusterView) -> bool {
    let boards = view.state.boards();
    let mut hosts = boards.filter(|it| !it.1.witness);
    let are_in = view.leader.is_some() && hosts.all(|it| it.1.tenure.0 != 0);
    let mut volumes = view.state.volumes.iter().flatten();
    are_in && volumes.any(|it| it.kind != VolumeKind::Ephemeral)
}

/// What a starting cluster still waits for.
fn pending_startup(cluster: &str, view: &ClusterView) -> Vec<String> {
    let status = ClusterStatus::of(cluster, view);
    let quorum = &status.quorum;
    if !status.founded {
        return vec![format!(
            "waits for all voters: {} of {} are there",
            quorum.present, quorum.voters
        )];
    }
    if status.leader.is_none() {
        return vec!["waits for a leader".into()];
    }
    let boards = status
        .boards
        .iter()
        .filter(|board| board.state.as_str() == "out");
    let boards = boards.map(|board| format!("{} has not joined yet", board.name));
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
        let trouble = guest.trouble.as_deref().unwrap_or(&guest.phase);
        format!("guest {}: {trouble}", guest.name)
    });
    boards
        .chain(guests)
        .chain(status.unready_services())
        .collect()
}
