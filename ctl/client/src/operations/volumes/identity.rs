//! Tells the cluster state about the volumes that no guest has: those that the tool creates, adopts and deletes.

use cluster_proto::ids::{BoardId, BoardSet, VolumeId};
use cluster_proto::service::jobs::JobTask;
use cluster_proto::state::types::{Denied, DetachedVolume, Operation, Outcome, VolumeFate};
use storage::VolumeName;

use super::disks::{Disk, disk_of, disks, no_disk, no_volume};
use super::inventory::VolumeRole;
use super::task::{RELEASE_TIMEOUT, new_job_id, run_when_released, wire_name};
use crate::cluster::submit::{accepted, submit};
use crate::cluster::wait::{Waited, wait_until};
use crate::operations::replicas::board_names;
use crate::plan::executor::stale_plan;
use crate::{Client, ClusterView, Code, Result, Text};

/// The ID for a volume that the cluster does not know yet.
fn new_volume_id() -> Result<VolumeId> {
    new_job_id().map(VolumeId::from_random)
}

/// Copies of a volume that are about to be created.
pub struct NewCopies {
    name: VolumeName,
    /// The ID that they are to be marked with.
    pub id: VolumeId,
    boards: BoardSet,
    is_attached: bool,
}

impl NewCopies {
    /// Copies on `boards`, once those have deleted any earlier volume of that name. They belong to the volume with the
    /// given `id`, or to the one that a guest expects there, or else to a new one.
    ///
    /// # Errors
    /// The deletion takes too long, or different guests expect the name on these boards.
    pub fn prepare(
        client: &mut Client,
        view: &ClusterView,
        (name, id): (&VolumeName, Option<VolumeId>),
        boards: BoardSet,
    ) -> Result<Self> {
        await_free_name(client, view, name, boards)?;
        let expected = boards
            .iter()
            .filter_map(|it| view.state.attached_on(name.as_str(), BoardSet::of(it)));
        let expected = Vec::from_iter(expected.map(|it| it.id));
        if id.is_none() && expected.iter().any(|it| *it != expected[0]) {
            return Err(Code::InvalidRequest.error(format!(
                "different guests have a volume {name} on {}: create each by itself, with --board",
                board_names(view, boards)
            )));
        }
        let id = id.or(expected.first().copied());
        let id = id.map_or_else(new_volume_id, Ok)?;
        Ok(Self {
            name: name.clone(),
            id,
            boards,
            is_attached: view.state.all_volumes().any(|it| it.id == id),
        })
    }

    /// Enters the copies into the cluster state, once they exist. Until then they are foreign. Those that a resync has
    /// yet to fill are not `is_filled`.
    pub(crate) fn record(
        &self,
        client: &mut Client,
        view: &ClusterView,
        is_filled: bool,
    ) -> Result<()> {
        if self.is_attached {
            return Ok(());
        }
        let known = view.state.kept_volumes().find(|it| it.id == self.id);
        let (boards, current) = match known {
            // A further copy holds what one of the others does, which may be an outdated one.
            Some(it) if it.current != it.boards || !is_filled => {
                (it.boards | self.boards, it.current)
            }
            Some(it) => (it.boards | self.boards, it.boards | self.boards),
            None if is_filled => (self.boards, self.boards),
            None => (self.boards, BoardSet(0)),
        };
        record(client, (&self.name, self.id), boards, current)
    }
}

/// Records the copies of a kept volume, and those of them that have all its data. It does nothing once a guest has it.
pub fn record(
    client: &mut Client,
    (name, id): (&VolumeName, VolumeId),
    boards: BoardSet,
    current: BoardSet,
) -> Result<()> {
    let volume = DetachedVolume {
        id,
        name: wire_name(name),
        fate: VolumeFate::Kept,
        boards,
        current,
    };
    match client.uncancellable(|client| client.propose(Operation::RecordVolume { volume }))? {
        Outcome::Refused { why: Denied::InUse } => Ok(()),
        outcome => accepted(outcome).map(drop),
    }
}

/// Makes the datasets `name` of `boards` copies of one volume: of the one that the cluster has there, if any.
///
/// The caller has checked that they are copies of each other.
///
/// # Errors
/// A board does not answer, or lacks the dataset.
pub fn adopt(client: &mut Client, name: &VolumeName, boards: BoardSet) -> Result<()> {
    let view = client.view()?;
    let known = view.state.volume_on(name.as_str(), boards);
    mark_and_record(client, &view, (name, known), boards, true)
}

/// Makes the datasets `name` of `boards` the copies of a new volume, whatever they have been.
///
/// # Errors
/// As [`adopt`].
pub fn adopt_as_new(client: &mut Client, name: &VolumeName, boards: BoardSet) -> Result<()> {
    let view = client.view()?;
    mark_and_record(client, &view, (name, None), boards, false)
}

/// Gives a kept volume a new ID, on all boards that answer. A copy that comes back with the old one is foreign.
///
/// # Errors
/// A board stops answering. The copies that were marked until then are kept under the new ID.
pub fn renew_id(client: &mut Client, name: &VolumeName, old: VolumeId) -> Result<()> {
    let view = client.view()?;
    let kept = view.state.kept_volumes().find(|it| it.id == old);
    let kept = kept.ok_or_else(|| stale_plan(text!("the volume {name} is no longer kept")))?;
    let (id, disks) = (new_volume_id()?, disks(client, &view, &[])?);
    let has_copy = |disk: &Disk| disk.any_volume(name).is_some_and(|it| it.id == old);
    let mut marked = BoardSet(0);
    // A copy is foreign between its mark and the record.
    let result = client.uncancellable(|client| {
        let mut holders = disks.iter().filter(|it| has_copy(&it.1));
        holders.try_for_each(|&(board, _)| {
            run_when_released(client, &view, board, &marking(name, id))?;
            marked.set(board, true);
            Ok(())
        })
    });
    record(
        client,
        (name, id),
        kept.boards & marked,
        kept.current & marked,
    )
    .and(result)
}

fn marking(name: &VolumeName, volume_id: VolumeId) -> JobTask {
    JobTask::Mark {
        name: wire_name(name),
        volume_id,
        replaces: true,
    }
}

fn mark_and_record(
    client: &mut Client,
    view: &ClusterView,
    (name, id): (&VolumeName, Option<VolumeId>),
    boards: BoardSet,
    may_keep_id: bool,
) -> Result<()> {
    let disks = disks(client, view, &Vec::from_iter(boards.iter()))?;
    let copy_on = |board| {
        let disk = disk_of(&disks, board).ok_or_else(|| no_disk(view, board))?;
        Ok((board, disk.any_volume(name).ok_or_else(|| no_volume(name))?))
    };
    let copies = boards.iter().map(copy_on).collect::<Result<Vec<_>>>()?;
    // A foreign volume keeps its ID, so that its copies on other boards are known for what they are.
    let mut foreign = copies.iter().map(|it| it.1);
    let foreign = foreign.find(|it| may_keep_id && it.role == VolumeRole::Foreign);
    let id = id.or(foreign.map(|it| it.id).filter(|it| it.is_valid()));
    let id = id.map_or_else(new_volume_id, Ok)?;
    for (board, _) in copies.iter().filter(|it| it.1.id != id) {
        run_when_released(client, view, *board, &marking(name, id))?;
    }
    let known = view.state.kept_volumes().find(|it| it.id == id);
    let (known, current) = known.map(|it| (it.boards, it.current)).unwrap_or_default();
    if known.covers(boards) || view.state.all_volumes().any(|it| it.id == id) {
        return Ok(());
    }
    record(client, (name, id), known | boards, current)
}

/// Orders `boards` to delete their copies of a kept volume, and waits for those that answer. The others delete theirs
/// when they return.
pub fn delete_kept(client: &mut Client, volume: &DetachedVolume, boards: BoardSet) -> Result<()> {
    let (id, name) = (volume.id, volume.name.clone());
    submit(client, Operation::DeleteVolume { id, name, boards }).map_err(|error| {
        match error.code {
            Code::NotFound => Code::StalePlan.error(format!(
                "the volume {} has been removed, or a guest has it by now",
                volume.name
            )),
            _ => error,
        }
    })?;
    if let Waited::TimedOut(left) = await_deletion(client, &volume.name, boards & volume.boards)? {
        client.notes(left);
    }
    Ok(())
}

/// Waits until `boards` have deleted any earlier volume of that name.
fn await_free_name(
    client: &mut Client,
    view: &ClusterView,
    name: &VolumeName,
    boards: BoardSet,
) -> Result<()> {
    if deleting_now(view, name.as_str(), boards).is_empty() {
        return Ok(());
    }
    match await_deletion(client, name.as_str(), boards)? {
        Waited::Complete => Ok(()),
        Waited::Cancelled(_) => Err(Code::Cancelled.error("cancelled: no volume was created")),
        Waited::TimedOut(left) => {
            Err(Code::Busy.error(text!("{}: try again", Text::join(&left, ""))))
        }
    }
}

fn await_deletion(client: &mut Client, name: &str, boards: BoardSet) -> Result<Waited> {
    wait_until(client, Some(RELEASE_TIMEOUT), &mut |view| {
        let left = Some(deleting_now(view, name, boards)).filter(|it| !it.is_empty());
        let boards = left.map(|it| board_names(view, it));
        Vec::from_iter(boards.map(|it| text!("the volume {name} is still being deleted on {it}")))
    })
}

/// Those of `boards` that have to delete a volume of that name, and can.
fn deleting_now(view: &ClusterView, name: &str, boards: BoardSet) -> BoardSet {
    let can_delete = |board: &BoardId| view.answers(*board) && view.is_member(*board);
    let ordered = view.state.boards_deleting(name) & boards & view.state.disks.pools;
    ordered.iter().filter(can_delete).collect()
}
