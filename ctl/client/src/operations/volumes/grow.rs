//! Makes a volume larger, and keeps its contents.

use std::collections::BTreeMap;

use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, VolumeId};
use cluster_proto::service::jobs::JobTask;
use cluster_proto::state::types::Operation;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::catalog::check_not_paused;
use super::disks::{
    Disk, VolumeInfo, board_ids, disks, expected_boards, is_to_run, mib, name_list, no_volume,
    volume_name,
};
use super::inventory::VolumeRole;
use super::provision::volume_of;
use super::task::{start_task, wire_name};
use crate::cluster::submit::submit;
use crate::cluster::wait::{DISK_WAIT, Waited, wait_asking};
use crate::cluster::words::listed;
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result, Text, Wait};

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
/// Its guest is paused, it is already larger, or a board has no space.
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
        let (view, Targets { boards, order }) = found;
        let (name, mib) = (volume_name(&self.name)?, mib(self.bytes)?);
        let is_finished = match order {
            Some(order) => order.run(client, self.wait)?,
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

/// The size that a guest's volume is to have. The cluster state keeps it, so the boards finish without the tool.
#[derive(Clone, Copy)]
pub(crate) struct GrowthOrder {
    pub guest: GuestId,
    pub volume: VolumeId,
    pub mib: u32,
}

impl GrowthOrder {
    /// Submits it, and waits for the boards that can act now. Returns true if the guest has the new size.
    pub fn run(self, client: &mut Client, wait: Wait) -> Result<bool> {
        let Self { guest, volume, mib } = self;
        let view = client.view()?;
        check_not_paused(client, &view, guest)?;
        submit(client, Operation::GrowVolume { guest, volume, mib })?;
        let mut has_grown = false;
        let timeout = match wait {
            Wait::No => Duration::ZERO,
            _ => wait.timeout().unwrap_or(DISK_WAIT),
        };
        let waited = wait_asking(client, Some(timeout), &mut |client, view| {
            let copies = self.current_copies(client, view)?;
            has_grown = !copies.is_empty();
            let small = copies.iter().filter(|it| it.1.bytes < u64::from(mib) << 20);
            let describe = |(board, copy): &(BoardId, VolumeInfo)| {
                text!("volume {} grows on {}", copy.name, view.board_name(*board))
            };
            Ok(small.map(describe).collect())
        })?;
        Ok(has_grown && waited == Waited::Complete)
    }

    /// The copies that grow without a resync; none while the guest's owner is away.
    fn current_copies(
        &self,
        client: &mut Client,
        view: &ClusterView,
    ) -> Result<Vec<(BoardId, VolumeInfo)>> {
        let state = &view.state;
        let volume = state.all_volumes().find(|it| it.id == self.volume);
        let boards = volume.map_or(BoardSet(0), |it| state.boards_of(it));
        let boards = Vec::from_iter((boards - state.incomplete_copies(self.guest)).iter());
        if boards.is_empty() || view.owner(self.guest).is_some_and(|it| !view.answers(it)) {
            return Ok(Vec::new());
        }
        let copy = |(board, disk): (BoardId, Disk)| {
            let mut volumes = disk.volumes.into_iter();
            Some((board, volumes.find(|it| it.id == self.volume)?))
        };
        let disks = disks(client, view, &boards)?;
        Ok(disks.into_iter().filter_map(copy).collect())
    }
}

/// Where a volume grows.
pub(crate) struct Targets {
    boards: Vec<BoardId>,
    /// The order for all copies of a guest's volume. Without one, each board gets a job.
    order: Option<GrowthOrder>,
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
    let (mut order, asked) = (None, BoardSet::from_iter(asked));
    for volume in view
        .state
        .all_volumes()
        .filter(|it| it.name == name.as_str())
    {
        let (guest, all) = (volume.guest, view.state.boards_of(volume));
        if (asked & all).is_empty() {
            continue;
        }
        let future = view.state.present_and_future_boards(volume.id);
        let has_all_copies = asked.covers(all) && future.covers(asked);
        if has_all_copies {
            let volume = volume.id;
            order = Some(GrowthOrder { guest, volume, mib });
        }
        if !is_to_run(view, guest) || volume_of(&view.state, guest, name) != Some(volume) {
            continue;
        }
        view.refuse_if_waiting(guest)?;
        if !has_all_copies {
            return Err(Code::InvalidRequest.error(format!(
                "{} runs, so its copies grow together: give `--board {}`",
                view.guest_name(guest),
                name_list(view, &Vec::from_iter(all.iter())).join(",")
            )));
        }
        disks.retain(|it| !view.state.lagging(guest).has(it.0));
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
            let why = text!(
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
    Ok(Targets { boards, order })
}

/// A note for each guest's volume on `disk` that is smaller than it is to be.
pub(crate) fn waiting_notes(view: &ClusterView, disk: &Disk) -> impl Iterator<Item = Text> {
    let sizes = BTreeMap::from_iter(view.state.all_volumes().map(|it| (it.id.0, it.size_mib)));
    disk.volumes.iter().filter_map(move |copy| {
let (bytes, board) = (u64::from(*sizes.get(&copy.id.0)?) << 20, &disk.board);
        (copy.role == VolumeRole::Attached && copy.bytes < bytes).then(|| {
            text!(
                "volume {} has yet to grow to {} on {board}, which takes free space there (`hearth volume list`)",
                copy.name,
                Size(bytes)
            )
        })
    })
}
