//! Returns a guest's volumes to a snapshot, and keeps their present state as another.
//!
//! The cluster state first declares one copy current, and that board then rolls all volumes back in one atomic step.
//! So wherever the operation is interrupted, the guest next starts with either all of the old state or all of the new.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::placement::{Verdict, verdict};
use cluster_proto::replication::pool::UNPROVEN_PREFIX;
use cluster_proto::service::jobs::{JobTask, NewSnapshot, ReplicaRank};
use cluster_proto::state::types::{Definition, Operation, PowerOffAction, Wanted};
use hearth_pack::Size;
use hearth_pack::container::is_image_volume;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::copies::{CurrentCopies, GuestVolumes};
use super::list::GuestSnapshot;
use super::take::{change_catalogs, check_not_started, new_snapshot};
use crate::cluster::key_guard::Use;
use crate::cluster::submit::submit;
use crate::operations::containers::UPDATE_SNAPSHOT_PREFIX;
use crate::operations::guests::lifecycle::{RUN_TIMEOUT, is_stopped, wait_running};
use crate::operations::guests::stopping;
use crate::operations::replicas::only_copy_note;
use crate::operations::volumes::{SnapshotInfo, VolumeInfo, volume_name};
use crate::plan::executor::{self, Effects, Request, impl_plan, recheck, refusal};
use crate::plan::planned::Planned;
use crate::{Client, Code, Loss, LossKind, Result, Text, VolumeSize, Waited};

/// Asks to roll a guest back. One that runs is shut down first, and booted again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The guest's name.
    pub guest: String,
    /// The snapshot to return to.
    pub snapshot: String,
    /// The name of the snapshot that keeps the present state. The default is the first free `before-rollback-N`.
    pub keep_as: Option<String>,
    /// Leave the guest stopped afterwards.
    #[serde(default)]
    pub stopped: bool,
}

/// A guest that was rolled back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RolledBack {
    /// The guest's name.
    pub guest: String,
    /// The snapshot that it has returned to.
    pub snapshot: String,
    /// The snapshot that has its former state.
    pub kept: String,
    /// The boards whose copies are rolled back.
    pub boards: Vec<String>,
    /// The boards that follow with their next resync.
    pub later: Vec<String>,
    /// True if the guest runs again.
    pub running: bool,
    /// True if it should run again, and does not yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
}

/// Plans a rollback.
///
/// # Errors
/// The current copy is unknown or lacks the snapshot, the present state cannot be kept, or the guest could not boot.
pub fn plan_rollback(
    client: &mut Client,
    request: &RollbackRequest,
) -> Result<Planned<RollbackRequest>> {
    executor::plan(client, request.clone())
}

/// Rolls a stopped guest back, and keeps its present state as `keep_as`.
pub fn roll_back_stopped(
    client: &mut Client,
    guest: &str,
    snapshot: &VolumeName,
    keep_as: &VolumeName,
) -> Result<()> {
    let request = RollbackRequest {
        guest: guest.into(),
        snapshot: snapshot.to_string(),
        keep_as: Some(keep_as.to_string()),
        stopped: true,
    };
    let rollback = Rollback::check(client, &request)?;
    if rollback.guest.view.is_owned(rollback.guest.guest) {
        return Err(Code::StalePlan.error(format!("{guest} was started meanwhile: try again")));
    }
    rollback.run(client).map(drop)
}

/// Rolls the volumes on `board` back to the snapshot `id` in one step. That copy must have been forced.
pub(crate) fn roll_back_copy(
    client: &mut Client,
    guest: &GuestVolumes,
    board: BoardId,
    id: u64,
    keep: &NewSnapshot,
) -> Result<()> {
    let set = guest.view.state.replicas(guest.guest);
    let generation = set.map_or(0, |it| it.generation);
    let task = JobTask::Rollback {
        volumes: guest.wire_names(),
        id,
        keep: keep.clone(),
        rank: ReplicaRank { board, generation },
    };
    check_not_started(client, guest)?;
    change_catalogs(client, &guest.view, BoardSet::of(board), &task)
}

/// Describes what a rollback to the snapshot `id` does not undo.
fn change_since(volume: &VolumeInfo, id: u64, is_container: bool) -> Option<Text> {
    let name = &volume.name;
    match volume.snapshot(id) {
        None if is_container && is_image_volume(name) => Some(
            "that snapshot may be of an earlier image, and the guest keeps its present one".into(),
        ),
        None => Some(text!(
            "volume {name} is not in that snapshot, and stays as it is"
        )),
        Some(then) => (then.bytes < volume.bytes).then(|| {
            text!(
                "volume {name} has grown since; it keeps its {}, and the added part is cleared",
                Size(volume.bytes)
            )
        }),
    }
}

impl_plan!(Planned<RollbackRequest> => RolledBack);

impl Request for RollbackRequest {
    type Found = Rollback;
    type Output = RolledBack;

    fn check(&self, client: &mut Client) -> Result<(Effects, Rollback)> {
        let (guest, snapshot) = (&self.guest, &self.snapshot);
        let rollback = Rollback::check(client, self)?;
        let mut steps = vec![text!("roll {guest} back to snapshot {snapshot}")];
        let volumes = rollback.guest.on(rollback.current.primary);
        let is_container = rollback.guest.view.state.is_container(rollback.guest.guest);
        steps.extend(volumes.filter_map(|it| change_since(it, rollback.snapshot.id, is_container)));
        if is_container && snapshot.starts_with(UPDATE_SNAPSHOT_PREFIX) {
            steps.push(text!(
                "this does not undo the update, which meets those data again. `hearth guest update {guest} --back` does"
            ));
        }
        if rollback.is_wanted_running() && !self.stopped {
            steps.push(text!("boot {guest} again afterwards"));
        }
        Ok((
            Effects::steps(steps).losing_in(&rollback.guest.view, rollback.losses(client)),
            rollback,
        ))
    }

    /// A fixed name also keeps the plan from being executed twice.
    fn pin(&mut self, _: &Client, rollback: &Rollback) {
        self.keep_as = Some(rollback.keep_as.to_string());
    }

    fn run(&self, client: &mut Client, before: Rollback, approved: &Effects) -> Result<RolledBack> {
        let (guest, name) = (before.guest.guest, &self.guest);
        // Its copies can fall out of sync until it has stopped, so they are checked again.
        let result = before
            .stop(client)
            .and_then(|()| recheck(client, self, approved)?.run(client));
        if !before.is_wanted_running() || self.stopped && result.is_ok() {
            if let Ok(view) = client.view()
                && let Some(set) = view.state.replicas(guest).filter(|it| it.forced)
            {
                client.note(only_copy_note(name, &view.board_name(set.first)));
            }
            return result;
        }
        let started = submit(
            client,
            Operation::Want {
                guest,
                wanted: Wanted::Running,
            },
        );
        if let Err(why) = &started {
            client.note(text!("{why}; `hearth guest start {name}` starts it again"));
        }
        let answer = result?;
        let running = started.is_ok() && wait_running(client, guest, Some(RUN_TIMEOUT))?;
        Ok(RolledBack {
            running,
            pending: !running,
            ..answer
        })
    }
}

/// Checks that a running guest can boot on `board`, which is its only choice after a rollback there.
fn check_can_boot(guest: &GuestVolumes, board: BoardId) -> Result<()> {
    let GuestVolumes {
        view, guest, name, ..
    } = guest;
    let verdict = verdict(&view.state, *guest, board);
    if !view.is_owned(*guest) || matches!(verdict, Verdict::Fits { .. }) {
        return Ok(());
    }
    let why = text!(
        "{name} would have to boot on {}, but {}: change that first, or add --stopped",
        view.board_name(board),
        view.verdict_text(board, &verdict)
    );
    Err(refusal(Code::Refused, why))
}

pub(crate) struct Rollback {
    guest: GuestVolumes,
    current: CurrentCopies,
    snapshot: SnapshotInfo,
    keep_as: VolumeName,
}

impl Rollback {
    fn check(client: &mut Client, request: &RollbackRequest) -> Result<Self> {
        if request.snapshot.starts_with(UNPROVEN_PREFIX) {
            return Err(Code::Refused.error(text!(
                "snapshot {} was taken in the middle of a resync, and is no consistent state of {}. `hearth status` \
                 says how to read its blocks",
                request.snapshot, request.guest
            )));
        }
        let keep_as = request.keep_as.as_deref().map(volume_name).transpose()?;
        let guest = GuestVolumes::query(client, &request.guest)?;
        client.permit(&guest.view, guest.guest, Use::Stop)?;
        let state = &guest.view.state;
        let volumes = |it: &Definition| {
            Vec::from_iter(it.volumes.iter().map(|it| (it.name.clone(), it.kind)))
        };
        if volumes(state.newest_definition(guest.guest)) != volumes(state.definition(guest.guest)) {
            let why = text!(
                "{0} gets other volumes when it stops: run `hearth guest reboot {0}` or \
                 `hearth guest revert {0}` first",
                guest.name
            );
            return Err(refusal(Code::Conflict, why));
        }
        let current = guest.current(Some(&request.snapshot))?;
        let snapshot = guest.find(current.primary, &request.snapshot)?;
        let keep_as = keep_as.unwrap_or_else(|| guest.unused_name("before-rollback"));
        guest.check_new_snapshot(current.primary, &keep_as)?;
        guest.check_forceable(current)?;
        if !request.stopped {
            check_can_boot(&guest, current.primary)?;
        }
        Ok(Self {
            guest,
            current,
            snapshot,
            keep_as,
        })
    }

    fn is_wanted_running(&self) -> bool {
        let (state, guest) = (&self.guest.view.state, self.guest.guest);
        let is_stopping = state
            .forced_shutdown(guest)
            .is_some_and(|it| it.then == PowerOffAction::Stop);
        !is_stopping
            && state
                .guest(guest)
                .is_some_and(|it| it.wanted == Wanted::Running)
    }

    fn losses(&self, client: &Client) -> Vec<Loss> {
        let GuestVolumes {
            view, guest, name, ..
        } = &self.guest;
        let volumes = GuestSnapshot::of(&self.guest, &self.snapshot).volumes;
        let text = format!(
            "what {name} has written to {} since {} is rolled back, and kept as snapshot {}",
            VolumeSize::list(&volumes),
            client.clock.format(self.snapshot.time.saturating_mul(1000)),
            self.keep_as
        );
        let mut losses = Vec::from_iter(view.is_owned(*guest).then(|| Loss::memory(view, *guest)));
        losses.push(Loss {
            snapshots: vec![(&self.snapshot).into()],
            ..Loss::new(LossKind::Rollback, name, text).of(&volumes)
        });
        losses
    }

    fn stop(&self, client: &mut Client) -> Result<()> {
        let (guest, name) = (self.guest.guest, &self.guest.name);
        let mut waited = Waited::Complete;
        if !is_stopped(&self.guest.view, guest) {
            client.step(format!("stopping {name}"));
            waited = stopping::stop(client, guest)?;
        }
        if client.is_cancelled() {
            return Err(Code::Cancelled.error(format!("cancelled: {name} is not rolled back")));
        }
        match waited {
            Waited::Complete => Ok(()),
            _ => Err(Code::Timeout.error(text!(
                "{name} does not stop, and is not rolled back: see `hearth why {name}`"
            ))),
        }
    }

    /// Rolls the stopped guest back.
    fn run(&self, client: &mut Client) -> Result<RolledBack> {
        let GuestVolumes {
            view,
            guest,
            name,
            boards,
            ..
        } = &self.guest;
        let (primary, kept) = (self.current.primary, &self.keep_as);
        let keep = new_snapshot(client, kept)?;
        let roll_back = |client: &mut Client, board| {
            roll_back_copy(client, &self.guest, board, self.snapshot.id, &keep)
        };
        client.step(format!(
            "rolling {name} back; its present state becomes snapshot {kept}"
        ));
        if view.state.replicas(*guest).is_some() {
            submit(
                client,
                Operation::Force {
                    guest: *guest,
                    board: primary,
                },
            )?;
        }
        roll_back(client, primary).map_err(|error| {
            error.map_message(|why| {
                text!(
                    "{why}. {name} is rolled back only if \
                     `hearth guest snapshot {name} --list` shows {kept}"
                )
            })
        })?;
        // The resync would do the same for the other copies, but with more to send.
        let mut done_on = BoardSet::of(primary);
        for board in (self.current.targets & self.guest.holders(self.snapshot.id))
            .without(primary)
            .iter()
        {
            match roll_back(client, board) {
                Ok(()) => done_on.set(board, true),
                Err(why) => client.note(why.message),
            }
        }
        Ok(RolledBack {
            guest: name.clone(),
            snapshot: self.snapshot.name.clone(),
            kept: kept.to_string(),
            boards: self.guest.board_list(done_on),
            later: self.guest.board_list(*boards - done_on),
            running: false,
            pending: false,
        })
    }
}
