//! Chooses the boards for restored volumes, and counts what a plan has given away.

use std::cmp::Reverse;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::placement::free_mib;
use cluster_proto::service::jobs::Origin;
use hearth_client::toolkit::volumes::{Candidate, disk_of, disks, rank};
use hearth_client::volumes::{Disk, VolumeInfo, VolumeRole};
use hearth_client::{Client, ClusterView, Code, Result, Text};
use hearth_pack::Size;

use super::blueprint::{Blueprint, PlannedVolume};
use super::sharing::{Base, Bases};
use super::transfer::first_staging_name;
use crate::stored::VolumeSource;

/// The cluster as it would be after the restores that were checked so far.
#[derive(Clone)]
pub struct Capacity {
    pub view: ClusterView,
    /// The pools of the boards that answer.
    pub disks: Vec<(BoardId, Disk)>,
    /// The memory of the planned guests that are tied to one board, in MiB.
    pinned: Vec<(BoardId, u32)>,
    pub bases: Bases,
    /// No restored volume reserves its space, since not all guests would fit otherwise.
    pub is_thin: bool,
    /// The boards that have a part of the guest that is being checked, from an interrupted restore.
    begun: BoardSet,
}

/// True for an import that is running, or whose board has yet to notice that its tool is gone.
pub fn is_unfinished(dataset: &VolumeInfo) -> bool {
    !dataset.ready && dataset.role == VolumeRole::Foreign
}

impl PlannedVolume {
    /// The plan's line for a shared volume that is not restored.
    pub fn shared_text(&self) -> Text {
        text!(
            "the shared read-only volume {} is used as it is now; --as restores it too",
            self.name
        )
    }

    /// True if an interrupted restore has left this dataset with all of it.
    pub fn has_arrived_as(&self, dataset: &VolumeInfo) -> bool {
        let is_untouched = dataset.ready && !dataset.used && dataset.role == VolumeRole::Foreign;
        is_untouched && dataset.id == self.arrival_id() && dataset.snapshots.is_empty()
    }

    /// False for a shared read-only volume that the board has already.
    pub fn is_needed_on(&self, disk: &Disk) -> bool {
        let size = disk.volume(&self.name).map(|it| it.bytes);
        !self.stored.shared || size != Some(self.stored.bytes)
    }
}

impl Capacity {
    pub fn query(client: &mut Client) -> Result<Self> {
        let view = client.view()?;
        let disks = disks(client, &view, &[])?;
        let mut capacity = Self {
            view,
            disks,
            pinned: Vec::new(),
            bases: Bases::default(),
            is_thin: false,
            begun: BoardSet(0),
        };
        for (board, disk) in capacity.disks.clone() {
            for template in disk.templates.iter().filter(|it| it.ready) {
                capacity.add_template(board, &template.name, template.bytes, None);
            }
        }
        Ok(capacity)
    }

    /// Lets later volumes share a template of that board. `source` has its contents.
    pub fn add_template(
        &mut self,
        board: BoardId,
        name: &str,
        bytes: u64,
        source: Option<VolumeSource>,
    ) {
        self.bases.all.push(Base {
            origin: Origin::Template {
                name: name.try_into().unwrap_or_default(),
            },
            boards: BoardSet::of(board),
            bytes,
            template: Some(name.into()),
            source,
        });
    }

    /// Frees the names and the space of what an interrupted restore has brought of these volumes, since this one takes
    /// that over.
    pub fn release_begun(&mut self, volumes: &[PlannedVolume]) {
        self.begun = BoardSet(0);
        for (board, disk) in &mut self.disks {
            for volume in volumes {
                let names = [volume.name.clone(), first_staging_name(&volume.name)];
                let is_named = |it: &VolumeInfo| names.iter().any(|name| name.as_str() == it.name);
                let whole = disk.volumes.extract_if(.., |it| {
                    is_named(it) && (is_unfinished(it) || volume.has_arrived_as(it))
                });
                for dataset in whole.chain(disk.interrupted.extract_if(.., |it| is_named(it))) {
                    disk.free_bytes += dataset.occupied_bytes();
                    self.begun = self.begun | BoardSet::of(*board);
                }
            }
        }
    }

    /// Makes a check, and repeats it with exact sizes if the estimates do not fit.
    pub fn fit<T>(&mut self, mut check: impl FnMut(&Self) -> Result<T>) -> Result<T> {
        match check(self) {
            Err(error) if error.code == Code::NoSpace && !self.bases.is_exact => {
                self.bases.is_exact = true;
                check(self)
            }
            result => result,
        }
    }

    /// The free memory of a board in MiB.
    pub fn free_mib(&self, board: BoardId) -> u32 {
        let pinned = self.pinned.iter().filter(|it| it.0 == board);
        free_mib(&self.view.state, board).saturating_sub(pinned.map(|it| it.1).sum())
    }

    /// The boards for a guest's volumes, the best first. If the cluster has fewer pools than the guest had copies, it
    /// gets fewer.
    pub fn choose(&self, blueprint: &mut Blueprint) -> Result<Vec<BoardId>> {
        if blueprint.volumes.is_empty() {
            return Ok(Vec::new());
        }
        let name = blueprint.name().to_owned();
        let allowed = BoardSet(blueprint.guest.allowed.into());
        let needed = |(board, disk): &(BoardId, Disk)| -> Result<u64> {
            let volumes = blueprint.volumes.iter().filter(|it| it.is_needed_on(disk));
            volumes
                .map(|it| Ok(self.bases.cost(it, *board)?.bytes))
                .sum()
        };
        let is_allowed = |it: &&(BoardId, Disk)| allowed.is_empty() || allowed.has(it.0);
        let pools = Vec::from_iter(self.disks.iter().filter(is_allowed));
        let Some(largest) = pools.iter().max_by_key(|it| it.1.free_bytes) else {
            return Err(Code::Unreachable.error(text!(
                "no board that may run {name} answers and has a pool: see `hearth volume list`"
            )));
        };
        let copies = blueprint.copies().min(pools.len());
        let mut fitting = Vec::new();
        for pool in &pools {
            let bytes = needed(pool)?;
            fitting.extend(
                (bytes <= pool.1.free_bytes).then(|| Candidate::new(pool.0, &pool.1, bytes)),
            );
        }
        if fitting.len() < copies {
            return Err(Code::NoSpace.error(text!(
                "{name} needs {} of free space on {copies} of the boards, and {} have that: see `hearth volume list`",
                Size(needed(largest)?),
                fitting.len()
            )));
        }
        let mut boards = rank(&self.view, fitting, BoardSet(0));
        boards.sort_by_key(|board| {
            let has =
                |name| disk_of(&self.disks, *board).is_some_and(|it| it.volume(name).is_some());
            let has_namesake = blueprint.volumes.iter().any(|it| has(&it.name));
            let is_home = blueprint.guest.board.is_some_and(|it| it.0 == board.0);
            let has_memory = self.free_mib(*board) >= blueprint.guest.memory.get();
            // Where its name is taken, the old volume is moved aside. Elsewhere that would stay, to be mistaken for it.
            Reverse((has_namesake, self.begun.has(*board), is_home, has_memory))
        });
        boards.truncate(copies);
        if copies < blueprint.copies() {
            blueprint.set_copies(copies as u8);
            blueprint.changes.push(text!(
                "{name} has only {copies} of its copies, for want of boards; `hearth volume copies` adds more"
            ));
        }
        Ok(boards)
    }

    pub fn take_space(&mut self, board: BoardId, bytes: u64) {
        for (_, disk) in self.disks.iter_mut().filter(|it| it.0 == board) {
            disk.free_bytes = disk.free_bytes.saturating_sub(bytes);
        }
    }

    /// Takes a volume's space and name from a board.
    pub fn reserve(&mut self, board: BoardId, volume: &PlannedVolume, bytes: u64) {
        self.take_space(board, bytes);
        for (_, disk) in self.disks.iter_mut().filter(|it| it.0 == board) {
            disk.volumes.push(VolumeInfo {
                name: volume.name.to_string(),
                bytes: volume.stored.bytes,
                ..VolumeInfo::default()
            });
        }
    }

    /// Takes the memory of a guest that can run on no other board.
    pub fn pin(&mut self, board: BoardId, mib: u32) {
        self.pinned.push((board, mib));
    }
}
