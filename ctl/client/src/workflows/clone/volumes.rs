//! Clones a guest's volumes by way of a snapshot. The clones are on the same boards, or on another for one that is off.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::service::jobs::{JobTask, Origin};
use cluster_proto::state::types::VolumeFate;
use hearth_pack::container::{is_clone_of, is_image_volume};
use storage::VolumeName;

use crate::operations::guest_agent::FreezeOutcome;
use crate::operations::snapshots::copies::{CurrentCopies, GuestVolumes};
use crate::operations::snapshots::take::{Taken, change_catalogs, discard, take};
use crate::operations::volumes::board_choice::{Candidate, rank};
use crate::operations::volumes::cleanup::clean_up;
use crate::operations::volumes::disks::is_known_name;
use crate::operations::volumes::disks::{Disk, disks, mib, no_disk};
use crate::operations::volumes::identity::{NewCopies, record};
use crate::operations::volumes::task::wire_name;
use crate::workflows::apply::can_take_copy;
use crate::{Client, Code, Result};

/// Volumes that have passed all checks.
pub struct VolumeClones {
    pub current: CurrentCopies,
    /// The boards that get them.
    pub boards: BoardSet,
    /// Their names, in the order of the original's volumes.
    names: Vec<VolumeName>,
    start: Start,
}

/// What the clones hold at first.
enum Start {
    /// The snapshot with this ID.
    Snapshot(u64),
    /// The present state, which is a snapshot of this name meanwhile.
    Present(VolumeName),
}

/// Chooses a board for each of the original's that does not answer. That one may have a volume of a clone's name, which
/// a resync would overwrite.
fn substitutes(
    client: &mut Client,
    original: &GuestVolumes,
    primary: BoardId,
) -> Result<Vec<(BoardId, Disk)>> {
    let (view, silent) = (&original.view, original.silent());
    let Some(first_silent) = silent.iter().next() else {
        return Ok(Vec::new());
    };
    let others = (view.state.board_set() - original.boards).iter();
    let others = Vec::from_iter(others.filter(|it| can_take_copy(view, original.guest, *it)));
    let mut disks = match others.is_empty() {
        true => Vec::new(),
        false => disks(client, view, &others)?,
    };
    let needed_bytes = original.on(primary).map(|it| it.used_bytes).sum();
    let candidates = disks
        .iter()
        .map(|it| Candidate::new(it.0, &it.1, needed_bytes));
    let best: BoardSet = rank(view, candidates, BoardSet(0))
        .into_iter()
        .take(silent.len())
        .collect();
    if best.len() < silent.len() {
        return Err(no_disk(view, first_silent).map_message(|why| {
            text!("{why}. No other board can take that copy of the clone: bring it back first")
        }));
    }
    disks.retain(|it| best.has(it.0));
    Ok(disks)
}

impl VolumeClones {
    pub fn check(
        client: &mut Client,
        original: &GuestVolumes,
        names: &[VolumeName],
        snapshot: Option<&str>,
    ) -> Result<Self> {
        let current = original.current(snapshot)?;
        let substitutes = substitutes(client, original, current.primary)?;
        let disks = Vec::from_iter(original.disks.iter().chain(&substitutes));
        for name in names {
            disks
                .iter()
                .try_for_each(|it| it.1.check_creatable(name, 0))?;
            if is_known_name(&original.view.state, name.as_str()) {
                return Err(Code::AlreadyExists.error(format!(
                    "the cluster has a volume {name} already: give the clone another name"
                )));
            }
        }
        let start = match snapshot {
            Some(name) => Start::Snapshot(original.find(current.primary, name)?.id),
            None => {
                let name = original.unused_name("for-clone");
                original.steady_owner()?;
                original.check_new_snapshot(current.primary, &name)?;
                Start::Present(name)
            }
        };
        Ok(Self {
            current,
            boards: disks.iter().map(|it| it.0).collect(),
            names: names.to_vec(),
            start,
        })
    }

    /// Creates all volumes or none.
    pub fn create(
        &self,
        client: &mut Client,
        original: &GuestVolumes,
        no_freeze: bool,
    ) -> Result<Option<FreezeOutcome>> {
        client.step(format!("cloning the volumes of {}", original.name));
        match &self.start {
            Start::Snapshot(id) => self.create_from(client, original, *id).map(|()| None),
            Start::Present(name) => {
                let Taken { id, freeze } = take(client, original, self.current, name, no_freeze)?;
                let created = GuestVolumes::query(client, &original.name)
                    .and_then(|now| self.create_from(client, &now, id));
                discard(client, original, self.current.targets, name, id);
                created.map(|()| freeze)
            }
        }
    }

    fn create_from(&self, client: &mut Client, original: &GuestVolumes, id: u64) -> Result<()> {
        let (primary, holders) = (self.current.primary, original.holders(id));
        if !holders.has(primary) || original.on(primary).count() != self.names.len() {
            return Err(Code::StalePlan.error(format!(
                "the volumes of {} have changed meanwhile: try again",
                original.name
            )));
        }
        let mut created = Vec::new();
        let sources = original.volumes.iter().zip(original.on(primary));
        let mut volumes = sources.zip(&self.names);
        let result = volumes.try_for_each(|((source, info), name)| {
            let origin = info.snapshot(id).map(|_| Origin::Snapshot {
                volume: wire_name(source),
                id,
            });
            // A container's image never changes, so a snapshot from before an update gets the present one.
            let image = || {
                let mut templates = original.disk(primary).ok()?.templates.iter();
                let template =
                    templates.find(|it| it.ready && is_clone_of(source.as_str(), &it.name))?;
                VolumeName::new(&template.name)
            };
            let lacks_image = origin.is_none()
                && original.view.state.is_container(original.guest)
                && is_image_volume(source.as_str());
            let image = image().filter(|_| lacks_image);
            if lacks_image && image.is_none() {
                let why = "that snapshot lacks the guest's image: clone a newer one";
                return Err(Code::Conflict.error(why));
            }
            if origin.is_none() && image.is_none() {
                client.note(format!(
                    "volume {source} is not in that snapshot, so {name} is empty"
                ));
            }
            let copies = NewCopies::prepare(client, &original.view, (name, None), self.boards)?;
            for board in self.boards.iter() {
                // A board without the snapshot gets an empty copy, which is resynced.
                let origin = origin.clone().filter(|_| holders.has(board));
                let template = image.as_ref().filter(|name| {
                    original
                        .disk(board)
                        .is_ok_and(|it| it.template(name).is_some())
                });
                let origin = origin.or(template.map(|it| Origin::Template {
                    name: wire_name(it),
                }));
                let task = JobTask::Create {
                    name: wire_name(name),
                    volume_id: copies.id,
                    mib: mib(info.bytes)?,
                    is_thin: true,
                    origin,
                };
                change_catalogs(client, &original.view, BoardSet::of(board), &task)?;
                created.push((board, name.clone()));
            }
            record(
                client,
                (name, copies.id, VolumeFate::Kept),
                self.boards,
                holders & self.boards,
            )?;
            match client.is_cancelled() {
                true => Err(Code::Cancelled.error("cancelled: no clone was made")),
                false => Ok(()),
            }
        });
        if result.is_err() {
            for (board, name) in created {
                clean_up(client, &original.view, &[name], board);
            }
        }
        result
    }

    /// Undoes [`create`](Self::create).
    pub fn remove(&self, client: &mut Client, original: &GuestVolumes) {
        for board in self.boards.iter() {
            clean_up(client, &original.view, &self.names, board);
        }
    }
}
