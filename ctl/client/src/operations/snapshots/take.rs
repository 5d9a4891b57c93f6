//! Takes a snapshot of a running or stopped guest.

use cluster_proto::ids::BoardSet;
use cluster_proto::service::jobs::{JobTask, NewSnapshot};
use cluster_proto::state::types::Operation;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::copies::{CurrentCopies, GuestVolumes};
use crate::cluster::submit::submit;
use crate::cluster::wait::POLL_INTERVAL;
use crate::operations::guest_agent::{FreezeOutcome, while_frozen};
use crate::operations::replicas::board_names;
use crate::operations::volumes::catalog::check_not_paused;
use crate::operations::volumes::task::{RELEASE_TIMEOUT, new_job_id, run_task, wire_name};
use crate::operations::volumes::volume_name;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result};

/// Asks for a snapshot of all volumes that a guest writes to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeSnapshotRequest {
    /// The guest's name.
    pub guest: String,
    /// The snapshot's name, which the guest must not have yet.
    pub snapshot: String,
    /// Do not have the guest's agent freeze its file systems.
    #[serde(default)]
    pub no_freeze: bool,
}

/// A snapshot that was taken or deleted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotChanged {
    /// The guest's name.
    pub guest: String,
    /// The snapshot's name.
    pub snapshot: String,
    /// True if it was deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// The guest's volumes.
    pub volumes: Vec<String>,
    /// The boards on which that is done.
    pub boards: Vec<String>,
    /// The boards that follow with their next resync.
    pub later: Vec<String>,
    /// Whether file systems were frozen; only for a new snapshot of a running guest that has an agent port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub freeze: Option<FreezeOutcome>,
}

impl SnapshotChanged {
    pub(super) fn new(guest: &GuestVolumes, snapshot: &str, done_on: BoardSet) -> Self {
        Self {
            guest: guest.name.clone(),
            snapshot: snapshot.into(),
            deleted: false,
            volumes: guest.volumes.iter().map(VolumeName::to_string).collect(),
            boards: guest.board_list(done_on),
            later: guest.board_list(guest.boards - done_on),
            freeze: None,
        }
    }
}

/// Plans a snapshot.
///
/// # Errors
/// The name is taken, a disk has no pool, or no copy is known to be current.
pub fn plan_take(
    client: &mut Client,
    request: &TakeSnapshotRequest,
) -> Result<Planned<TakeSnapshotRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<TakeSnapshotRequest> => SnapshotChanged);

impl Request for TakeSnapshotRequest {
    type Found = Prepared;
    type Output = SnapshotChanged;

    fn check(&self, client: &mut Client) -> Result<(Effects, Prepared)> {
        let step = format!("take snapshot {} of {}", self.snapshot, self.guest);
        Ok((Effects::step(step), prepare(client, self)?))
    }

    fn run(&self, client: &mut Client, found: Prepared, _: &Effects) -> Result<SnapshotChanged> {
        let Prepared {
            guest,
            current,
            name,
        } = found;
        if !current.unproven.is_empty() {
            // Only the resync from this copy gives the others the same snapshot.
            submit(
                client,
                Operation::Force {
                    guest: guest.guest,
                    board: current.primary,
                },
            )?;
            client.note(format!(
                "the copy on {} may differ, so only the copy of {} on {} counts until that has resynced it",
                board_names(&guest.view, current.unproven),
                guest.name,
                guest.view.board_name(current.primary)
            ));
        }
        let Taken { id, freeze } = take(client, &guest, current, &name, self.no_freeze)?;
        client.notes(space_warnings(&guest));
        let after = GuestVolumes::query(client, &guest.name);
        if let Ok(after) = &after
            && let Some(set) = after.view.state.replicas(after.guest)
            && !after.view.is_owned(after.guest)
            && !after.holders(id).covers(set.members())
        {
            // A keeper has admitted a copy since the check, and only another resync gives that the snapshot.
            let (guest, board) = (after.guest, current.primary);
            submit(client, Operation::Force { guest, board })?;
        }
        let holders = after.map(|it| it.holders(id));
        Ok(SnapshotChanged {
            freeze,
            ..SnapshotChanged::new(
                &guest,
                name.as_str(),
                holders.unwrap_or_default() | current.targets,
            )
        })
    }
}

/// A reservation does not cover overwriting what a snapshot shares.
fn space_warnings(guest: &GuestVolumes) -> impl Iterator<Item = String> {
    let shared = |board| guest.on(board).map(|it| it.used_bytes).sum::<u64>();
    let tight = guest
        .disks
        .iter()
        .filter(move |it| it.1.free_bytes < shared(it.0));
    tight.map(|(_, disk)| {
        format!(
            "the pool of {} is full once {} has overwritten {}: delete the snapshot before that",
            disk.board,
            guest.name,
            Size(disk.free_bytes)
        )
    })
}

pub(crate) struct Prepared {
    guest: GuestVolumes,
    current: CurrentCopies,
    name: VolumeName,
}

fn prepare(client: &mut Client, request: &TakeSnapshotRequest) -> Result<Prepared> {
    let name = volume_name(&request.snapshot)?;
    let guest = GuestVolumes::query(client, &request.guest)?;
    guest.steady_owner()?;
    let current = guest.current(None)?;
    guest.check_new_snapshot(current.primary, &name)?;
    guest.check_forceable(current)?;
    Ok(Prepared {
        guest,
        current,
        name,
    })
}

/// A new snapshot.
pub struct Taken {
    pub id: u64,
    pub freeze: Option<FreezeOutcome>,
}

/// Takes a snapshot on all targets or on none.
pub fn take(
    client: &mut Client,
    guest: &GuestVolumes,
    current: CurrentCopies,
    name: &VolumeName,
    no_freeze: bool,
) -> Result<Taken> {
    check_not_paused(client, &guest.view, guest.guest)?;
    let snapshot = new_snapshot(client, name)?;
    let (id, volumes) = (snapshot.id, guest.wire_names());
    let task = JobTask::Snapshot { volumes, snapshot };
    // A failed snapshot is cleaned up only after the thaw.
    let (taken, freeze) = while_frozen(client, &guest.view, guest.guest, no_freeze, |client| {
        change_catalogs(client, &guest.view, current.targets, &task)
    })?;
    taken
        .and_then(|()| check_not_started(client, guest))
        .inspect_err(|_| discard(client, guest, current.targets, name, id))?;
    Ok(Taken { id, freeze })
}

/// A guest that was started between two boards' jobs may have given one snapshot different contents on each.
pub(crate) fn check_not_started(client: &mut Client, before: &GuestVolumes) -> Result<()> {
    let epoch = |view: &ClusterView| view.state.run_epoch(before.guest);
    if before.view.is_owned(before.guest) || epoch(&client.view()?) == epoch(&before.view) {
        return Ok(());
    }
    Err(Code::StalePlan.error(format!("{} was started meanwhile: try again", before.name)))
}

/// Deletes a snapshot that an operation no longer needs. A failure is reported as a note.
pub fn discard(
    client: &mut Client,
    guest: &GuestVolumes,
    boards: BoardSet,
    name: &VolumeName,
    id: u64,
) {
    let task = JobTask::DeleteSnapshot {
        volumes: guest.wire_names(),
        id,
    };
    for board in boards.iter() {
        if let Err(why) = change_catalogs(client, &guest.view, BoardSet::of(board), &task) {
            client.note(text!(
                "{why}; if snapshot {name} is left, `hearth guest snapshot {} {name} --delete` deletes it",
                guest.name
            ));
        }
    }
}

/// Describes a snapshot that is taken now, with a new ID.
pub fn new_snapshot(client: &Client, name: &VolumeName) -> Result<NewSnapshot> {
    Ok(NewSnapshot {
        name: wire_name(name),
        id: new_job_id()?,
        time: client.unix_ms() / 1000,
    })
}

/// Runs a task that takes only a moment on one board after another. It cannot be cancelled, so that its outcome is
/// known. It is retried while a board is busy, or has yet to close the volumes of a guest that has just stopped.
pub fn change_catalogs(
    client: &mut Client,
    view: &ClusterView,
    boards: BoardSet,
    task: &JobTask,
) -> Result<()> {
    client.uncancellable(|client| {
        for board in boards.iter() {
            let deadline = client.deadline(RELEASE_TIMEOUT);
            while let Err(error) = run_task(client, view, &[board], task.clone()) {
                if !matches!(error.code, Code::Busy | Code::Conflict) || deadline.has_passed() {
                    return Err(error);
                }
                client.sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    })
}
