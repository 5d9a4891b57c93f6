//! Makes a volume larger, and keeps its contents.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::jobs::JobTask;
use cluster_proto::state::types::Phase;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::catalog::check_not_paused;
use super::disks::{
    attachments, board_ids, disk_of, disks, expected_boards, is_to_run, mib, name_list, no_volume,
    volume_name,
};
use super::task::{run_task, start_task, wire_name};
use crate::cluster::words::listed;
use crate::operations::guests::stopping::stop_command;
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result, Wait};

/// Asks to grow a volume. Its guest may run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GrowRequest {
    /// The volume's name.
    pub name: String,
    /// Its new total size, rounded up to whole MiB.
    pub bytes: u64,
    /// The boards whose copies grow. The default is its guest's boards, or else all that have it.
    #[serde(default)]
    pub boards: Vec<String>,
    /// How long to wait for the boards.
    #[serde(default = "crate::plan::planned::wait_unlimited")]
    pub wait: Wait,
}

/// A volume that has grown.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Grown {
    /// The volume's name.
    pub volume: String,
    /// Its new size.
    pub bytes: u64,
    /// The boards on which it has grown.
    pub boards: Vec<String>,
    /// Boards with a copy that were not asked or do not answer. Theirs grows with its next resync.
    pub later: Vec<String>,
    /// True if the boards are still working on it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
}

/// Plans to grow a volume.
///
/// # Errors
/// Its guest is starting or stopping, it is already larger, or a board has no space.
pub fn plan_grow(client: &mut Client, request: &GrowRequest) -> Result<Planned<GrowRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<GrowRequest> => Grown);

impl Request for GrowRequest {
    type Found = (ClusterView, Targets);
    type Output = Grown;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let (name, mib, view) = (volume_name(&self.name)?, mib(self.bytes)?, client.view()?);
        let targets = growable_on(client, &view, &name, mib, &self.boards)?;
        let size = Size(u64::from(mib) << 20);
        let boards = listed(&name_list(&view, &targets.boards), "and");
        Ok((
            Effects::step(format!("grow volume {name} to {size} on {boards}")),
            (view, targets),
        ))
    }

    fn run(&self, client: &mut Client, found: Self::Found, _: &Effects) -> Result<Grown> {
        let (view, Targets { boards, running }) = found;
        let (name, mib) = (volume_name(&self.name)?, mib(self.bytes)?);
        let is_finished = match running {
            Some(guest) => grow_online(client, guest, &name, mib).map(|()| true)?,
            None => start_task(
                client,
                &view,
                &boards,
                JobTask::Grow {
                    name: wire_name(&name),
                    mib,
                },
                self.wait,
            )?,
        };
        let mut later = expected_boards(&view.state, name.as_str());
        later.retain(|it| !boards.contains(it));
        Ok(Grown {
            volume: self.name.clone(),
            bytes: u64::from(mib) << 20,
            boards: name_list(&view, &boards),
            later: name_list(&view, &later),
            pending: !is_finished,
        })
    }
}

/// Has the board that runs `guest` grow a volume, and pass that on to the other copies.
pub fn grow_online(client: &mut Client, guest: GuestId, name: &VolumeName, mib: u32) -> Result<()> {
    let before = client.view()?;
    check_not_paused(client, &before, guest)?;
    if let Some(owner) = before.owner(guest) {
        run_task(
            client,
            &before,
            &[owner],
            JobTask::Grow {
                name: wire_name(name),
                mib,
            },
        )?;
        // A board that the guest had just left has grown only its own copy.
        if client.view()?.owner(guest) == Some(owner) {
            return Ok(());
        }
    }
    Err(Code::StalePlan.error(format!(
        "{} has stopped or moved while {name} was to grow: repeat the command",
        before.guest_name(guest)
    )))
}

/// Where a volume grows.
pub(crate) struct Targets {
    boards: Vec<BoardId>,
    /// Its guest, if that keeps running meanwhile.
    running: Option<GuestId>,
}

/// Checks that the volume can grow to `mib` MiB, and returns the boards on which it will.
fn growable_on(
    client: &mut Client,
    view: &ClusterView,
    name: &VolumeName,
    mib: u32,
    named: &[String],
) -> Result<Targets> {
    let asked = match named {
        [] => expected_boards(&view.state, name.as_str()),
        _ => board_ids(client, named)?,
    };
    let mut disks = disks(client, view, &asked)?;
    let mut running = None;
    for volume in attachments(view, name).filter(|it| is_to_run(view, it.guest)) {
        let all = view.state.boards_of(volume);
        if !asked.iter().any(|it| all.has(*it)) {
            continue;
        }
        view.refuse_if_waiting(volume.guest)?;
        let entry = view
            .state
            .guest(volume.guest)
            .filter(|it| it.phase == Phase::Running);
        running = entry
            .is_some_and(|it| disk_of(&disks, it.owner).is_some())
            .then_some(volume.guest);
        let guest = view.guest_name(volume.guest);
        if running.is_none() {
            let stop = stop_command(&view.state, volume.guest);
            return Err(Code::Conflict.error(format!(
                "{guest} runs with it, or is about to, and its board cannot grow it now: \
                 try again, or run `{stop}` first"
            )));
        }
        if all != asked.iter().copied().collect() {
            return Err(Code::InvalidRequest.error(format!(
                "{guest} runs, so its copies grow together: give `--board {}`",
                name_list(view, &Vec::from_iter(all.iter())).join(",")
            )));
        }
        disks.retain(|it| !view.state.lagging(volume.guest).has(it.0));
    }
    let (bytes, mut boards) = (u64::from(mib) << 20, Vec::new());
    for (board, disk) in disks {
        let Some(volume) = disk.volume(name) else {
            continue;
        };
        if volume.bytes > bytes {
            return Err(Code::InvalidRequest.error(format!(
                "{name} has {} on {} already, and no volume shrinks: --size is the new total",
                Size(volume.bytes),
                disk.board
            )));
        }
        if volume.growth_bytes(bytes) > disk.free_bytes {
            let why = format!(
                "the disk of {} has only {} free: see `hearth volume list`{}",
                disk.board,
                Size(disk.free_bytes),
                disk.estimate_advice()
            );
            return Err(refusal(Code::NoSpace, why));
        }
        boards.push(board);
    }
    if boards.is_empty() {
        return Err(no_volume(name));
    }
    Ok(Targets { boards, running })
}
