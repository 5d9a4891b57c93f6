//! Shuts a cluster down before its caller cuts the boards' power, if a guest could lose data otherwise.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::VolumeKind;
use hearth_pack::FullClusterState;

use super::{ClusterShutdownRequest, UncleanGuest, plan_shutdown};
use crate::cluster::wait::wait_for;
use crate::{Client, Code, Plan as _, Result, Text, Wait, Waited};

/// How long a cluster without a leader gets to elect one.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// What cutting the boards' power would now mean.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// No running guest has a disk that keeps its writes, so nothing was done.
    NothingToLose,
    /// The guests have ended, and those that are listed did not end cleanly.
    ShutDown(Vec<UncleanGuest>),
    /// Guests may still run, for this reason.
    NotShutDown(Text),
    /// The caller has cancelled the wait. A shutdown that has begun continues.
    Cancelled,
}

/// Shuts the cluster down if that saves data. The same guests run again when the power returns.
///
/// It gives up soon on a cluster that cannot shut down.
///
/// # Errors
/// The boards run another release, whose tool could shut them down.
pub fn prepare_power_cut(client: &mut Client) -> Result<Readiness> {
    Ok(match shut_down_if_needed(client) {
        Ok(readiness) => readiness,
        Err(_) if client.is_cancelled() => Readiness::Cancelled,
        Err(error) if error.code == Code::Unsupported => return Err(error),
        // The usual advice is for boards that are to stay on.
        Err(error) => Readiness::NotShutDown(match error.code {
            Code::Unreachable => "no board answers".into(),
            Code::NoLeader => "the cluster has no leader".into(),
            _ => error.message,
        }),
    })
}

fn shut_down_if_needed(client: &mut Client) -> Result<Readiness> {
    let mut is_needed = false;
    let waited = wait_for(client, Some(ELECTION_TIMEOUT), &mut |client| {
        let view = client.view()?;
        let mut running = view.state.owned_guests().iter();
        is_needed = running.any(|it| keeps_writes(&view.state, it));
        let must_wait = is_needed && view.leader.is_none();
        Ok(Vec::from_iter(
            must_wait.then(|| "waiting for a leader".into()),
        ))
    })?;
    match waited {
        Waited::Cancelled(_) => return Ok(Readiness::Cancelled),
        Waited::TimedOut(_) => return Err(Code::NoLeader.error("the cluster has no leader")),
        Waited::Complete if !is_needed => return Ok(Readiness::NothingToLose),
        Waited::Complete => {}
    }
    let request = ClusterShutdownRequest {
        wait: Wait::Unlimited,
        ..ClusterShutdownRequest::default()
    };
    let report = plan_shutdown(client, &request)?.execute(client)?;
    Ok(match report.done.code {
        None => Readiness::ShutDown(report.unclean),
        Some(Code::Cancelled) => Readiness::Cancelled,
        Some(_) => Readiness::NotShutDown("the shutdown did not finish in time".into()),
    })
}

/// True if a guest can write to a disk that outlasts it.
fn keeps_writes(state: &FullClusterState, guest: GuestId) -> bool {
    let mut volumes = state.volumes_of(guest);
    volumes.any(|it| it.kind != VolumeKind::Ephemeral && !it.read_only)
}
