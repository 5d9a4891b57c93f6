//! Makes a volume larger, and keeps its contents.

use cluster_proto::ids::BoardId;
use el2_hyp::volume::Label;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::disks::{
    attachments, board_ids, disks, expected_boards, is_to_run, mib, name_list, no_volume,
    volume_name,
};
use super::job::{Job, Task, run_when_released};
use super::provision::Growth;
use crate::planned::{Planned, authorize, refusal};
use crate::words::listed;
use crate::{Client, ClusterView, Code, Plan, Preview, Result, Wait};

/// Asks to grow a volume whose guest is stopped.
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
    #[serde(default = "crate::planned::wait_unlimited")]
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
/// Its guest runs, it is already larger, or a board has no space.
pub fn plan_grow(client: &mut Client, request: &GrowRequest) -> Result<Planned<GrowRequest>> {
    let name = volume_name(&request.name)?;
    let mib = mib(request.bytes)?;
    let view = client.view()?;
    let boards = growable_on(client, &view, &name, mib, &request.boards)?;
    let size = Size(u64::from(mib) << 20);
    let boards = listed(&name_list(&view, &boards), "and");
    Ok(Planned::new(
        request,
        format!("volume {name} grows to {size} on {boards}"),
        Vec::new(),
    ))
}

impl Plan for Planned<GrowRequest> {
    type Output = Grown;

    fn preview(&self) -> Preview {
        self.to_preview()
    }

    fn execute(self, client: &mut Client) -> Result<Grown> {
        let request = self.request;
        let name = volume_name(&request.name)?;
        let mib = mib(request.bytes)?;
        let view = client.view()?;
        let boards = growable_on(client, &view, &name, mib, &request.boards)?;
        authorize(client, &self.destroys, &[])?;
        let is_finished =
            Job::new(&name, mib, Task::Grow).start(client, &view, &boards, request.wait)?;
        let mut later = expected_boards(&view.state, name.as_str());
        later.retain(|it| !boards.contains(it));
        Ok(Grown {
            volume: request.name,
            bytes: u64::from(mib) << 20,
            boards: name_list(&view, &boards),
            later: name_list(&view, &later),
            pending: !is_finished,
        })
    }
}

/// Checks that the volume can grow to `mib` MiB, and returns the boards on which it will.
fn growable_on(
    client: &mut Client,
    view: &ClusterView,
    name: &Label,
    mib: u32,
    named: &[String],
) -> Result<Vec<BoardId>> {
    if let Some(volume) = attachments(view, name).find(|it| is_to_run(view, it.guest)) {
        let guest = view.guest_name(volume.guest);
        return Err(Code::Conflict.error(format!(
            "{guest} runs with it, or is about to: run `hearth guest stop {guest} --wait` first"
        )));
    }
    let asked = match named {
        [] => expected_boards(&view.state, name.as_str()),
        _ => board_ids(client, named)?,
    };
    let (bytes, mut boards) = (u64::from(mib) << 20, Vec::new());
    for (board, disk) in disks(client, view, &asked)? {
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
        if bytes - volume.bytes > disk.free_bytes {
            let why = format!(
                "the disk of {} has only {} free: see `hearth volume list`",
                disk.board,
                Size(disk.free_bytes)
            );
            return Err(refusal(Code::NoSpace, why));
        }
        boards.push(board);
    }
    if boards.is_empty() {
        return Err(no_volume(name));
    }
    Ok(boards)
}

/// Grows a volume to its configured `size`. Its guest must have been stopped.
pub fn to_size(client: &mut Client, growth: &Growth) -> Result<()> {
    let (view, mib) = (client.view()?, mib(growth.to)?);
    for board in growth.boards.iter() {
        run_when_released(client, &view, board, || {
            Job::new(&growth.name, mib, Task::Grow)
        })?;
    }
    Ok(())
}
