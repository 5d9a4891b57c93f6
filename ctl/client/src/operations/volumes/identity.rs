//! Tells the cluster state about the volumes that no guest has: those that the tool creates, adopts and deletes.

use cluster_proto::ids::{BoardSet, VolumeId};
use cluster_proto::service::jobs::JobTask;
use cluster_proto::state::types::{Denied, DetachedVolume, Operation, Outcome, VolumeFate};
use storage::VolumeName;

use super::disks::{disk_of, disks, no_disk, no_volume};
use super::inventory::VolumeRole;
use super::task::{RELEASE_TIMEOUT, new_job_id, run_when_released, wire_name};
use crate::cluster::submit::{accepted, submit};
use crate::cluster::wait::{Waited, wait_until};
use crate::operations::replicas::board_names;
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
    /// A guest has the volume, or the cluster knows which of its copies that guest is to get.
    is_settled: bool,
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
            is_settled: view.state.volumes().any(|it| it.id == id)
                || view.state.all_volumes().any(|it| {
                    it.id == id
                        && !it.is_upload
                        && !(it.complete_on.boards() & view.state.boards_of(it)).is_empty()
                }),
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
        if self.is_settled {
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
        let fate = known.map_or(VolumeFate::Kept, |it| it.fate);
        record(client, (&self.name, self.id, fate), boards, current)
    }
}

/// Records the copies of a kept volume, and those of them that have all its data. It does nothing once a guest uses it.
pub fn record(
    client: &mut Client,
    (name, id, fate): (&VolumeName, VolumeId, VolumeFate),
    boards: BoardSet,
    current: BoardSet,
) -> Result<()> {
    let volume = DetachedVolume {
        id,
        name: wire_name(name),
        fate,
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
    let disks = disks(client, &view, &Vec::from_iter(boards.iter()))?;
    let copy_on = |board| {
        let disk = disk_of(&disks, board).ok_or_else(|| no_disk(&view, board))?;
        Ok((board, disk.any_volume(name).ok_or_else(|| no_volume(name))?))
    };
    let copies = boards.iter().map(copy_on).collect::<Result<Vec<_>>>()?;
    // A foreign volume keeps its ID, so that its copies on other boards are known for what they are.
    let foreign = copies.iter().find(|it| it.1.role == VolumeRole::Foreign);
    let foreign = foreign.map(|it| it.1.id).filter(|it| it.is_valid());
    let id = view.state.volume_on(name.as_str(), boards).or(foreign);
    let kept = view.state.kept_volumes().find(|it| Some(it.id) == id);
    let attached = view.state.all_volumes().find(|it| Some(it.id) == id);
    let complete = kept
        .map(|it| it.current)
        .or(attached.map(|it| it.complete_on.boards()));
    let claim = Claim {
        name: name.clone(),
        id,
        unmarked: copies
            .iter()
            .filter(|it| Some(it.1.id) != id)
            .map(|it| it.0)
            .collect(),
        boards: boards | kept.map(|it| it.boards).unwrap_or_default(),
        complete: complete.unwrap_or_default(),
    };
    claim.run(client)
}

/// Makes the datasets `name` of `boards` the copies of a new volume, whatever they have been.
///
/// # Errors
/// As [`adopt`].
pub fn adopt_as_new(client: &mut Client, name: &VolumeName, boards: BoardSet) -> Result<()> {
    let claim = Claim {
        name: name.clone(),
        id: None,
        unmarked: boards,
        boards,
        complete: BoardSet(0),
    };
    claim.run(client)
}

/// Datasets that the cluster is to know as the copies of one volume.
pub(crate) struct Claim {
    pub name: VolumeName,
    /// The volume, unless it gets a new ID. A copy that comes back with the old one is then foreign.
    pub id: Option<VolumeId>,
    /// The boards whose datasets have yet to get that ID.
    pub unmarked: BoardSet,
    /// All boards that have a copy.
    pub boards: BoardSet,
    /// Those that have all its data; none if that is unknown.
    pub complete: BoardSet,
}

impl Claim {
    /// Marks the datasets and records them.
    ///
    /// # Errors
    /// A board stops answering. The copies that were marked until then are recorded.
    pub fn run(&self, client: &mut Client) -> Result<()> {
        let (view, volume_id) = (client.view()?, self.id.map_or_else(new_volume_id, Ok)?);
        let task = JobTask::Mark {
            name: wire_name(&self.name),
            volume_id,
            replaces: true,
        };
        // A copy is foreign between its mark and the record. If only an outdated one were marked, it would pass for
        // the volume.
        let mut left = self.unmarked;
        let mut order = (left & self.complete)
            .iter()
            .chain((left - self.complete).iter());
        let marked = client.uncancellable(|client| {
            order.try_for_each(|board| {
                run_when_released(client, &view, board, &task).map(|()| left.set(board, false))
            })
        });
        let (boards, complete) = (self.boards - left, self.complete - left);
        // The volume stays outdated in case its guest does not get it after all.
        let kept = view.state.kept_named(self.name.as_str());
        let mut outdated = kept.filter(|it| it.is_outdated() && !(it.boards & boards).is_empty());
        let fate = outdated.next().map_or(VolumeFate::Kept, |it| it.fate);
        let volume = (&self.name, volume_id, fate);
        record(client, volume, boards | complete, complete).and(marked)
    }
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
    view.working(view.state.boards_deleting(name) & boards & view.state.disks.pools)
}
