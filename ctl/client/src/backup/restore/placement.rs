//! Chooses the boards for restored volumes, and counts what a plan has given away.

use std::cmp::Reverse;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::placement::free_mib;
use hearth_pack::Size;

use super::blueprint::{Blueprint, PlannedVolume};
use crate::volumes::disks::disks;
use crate::volumes::{Disk, VolumeInfo};
use crate::{Client, ClusterView, Code, Result};

/// The cluster as it would be after the restores that were checked so far.
#[derive(Clone)]
pub struct Capacity {
    pub view: ClusterView,
    /// The pools of the boards that answer.
    pub disks: Vec<(BoardId, Disk)>,
    /// The memory of the planned guests that are tied to one board, in MiB.
    pinned: Vec<(BoardId, u32)>,
}

impl PlannedVolume {
    /// What it takes of a pool.
    pub fn needed_bytes(&self) -> u64 {
        match self.is_thin {
            true => self.stored.data_bytes(),
            false => self.stored.bytes,
        }
    }

    /// The plan's line for a shared volume that is not restored.
    pub fn shared_text(&self) -> String {
        format!(
            "the shared read-only volume {} is used as it is now; --as restores it too",
            self.name
        )
    }

    /// False for a shared read-only volume that the board has already.
    pub fn is_needed_on(&self, disk: &Disk) -> bool {
        !(self.stored.shared
            && disk
                .volume(&self.name)
                .is_some_and(|it| it.bytes == self.stored.bytes))
    }
}

impl Capacity {
    pub fn query(client: &mut Client) -> Result<Self> {
        let view = client.view()?;
        let mut disks = disks(client, &view, &[])?;
        disks.retain(|it| it.1.has_pool());
        Ok(Self {
            view,
            disks,
            pinned: Vec::new(),
        })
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
        let (name, allowed) = (
            blueprint.name().to_owned(),
            BoardSet(blueprint.guest.allowed.into()),
        );
        let needed = |disk: &Disk| {
            let volumes = blueprint.volumes.iter().filter(|it| it.is_needed_on(disk));
            volumes.map(PlannedVolume::needed_bytes).sum::<u64>()
        };
        let pools: Vec<_> = self
            .disks
            .iter()
            .filter(|it| allowed.is_empty() || allowed.has(it.0))
            .collect();
        let Some((_, largest)) = pools.iter().max_by_key(|it| it.1.free_bytes) else {
            return Err(Code::Unreachable.error(format!(
                "no board that may run {name} answers and has a pool: see `hearth volume list`"
            )));
        };
        let copies = blueprint.copies().min(pools.len());
        let mut fitting: Vec<_> = pools
            .iter()
            .filter(|it| needed(&it.1) <= it.1.free_bytes)
            .collect();
        if fitting.len() < copies {
            return Err(Code::NoSpace.error(format!(
                "{name} needs {} of free space on {copies} of the boards, and {} have that: see `hearth volume list`",
                Size(needed(largest)),
                fitting.len()
            )));
        }
        fitting.sort_by_key(|(board, disk)| {
            let has_namesake = blueprint
                .volumes
                .iter()
                .any(|it| disk.volume(&it.name).is_some());
            let is_home = blueprint.guest.board.is_some_and(|it| it.0 == board.0);
            let has_memory = self.free_mib(*board) >= blueprint.guest.memory.get();
            // Where its name is taken, the old volume is moved aside. Elsewhere that would stay, to be mistaken for it.
            Reverse((has_namesake, is_home, has_memory, disk.free_bytes))
        });
        if copies < blueprint.copies() {
            blueprint.set_copies(copies as u8);
            blueprint.changes.push(format!(
                "{name} has only {copies} of its copies, for want of boards; `hearth volume copies` adds more"
            ));
        }
        Ok(fitting.iter().take(copies).map(|it| it.0).collect())
    }

    /// Takes a volume's space from a board.
    pub fn reserve(&mut self, board: BoardId, volume: &PlannedVolume) {
        for (_, disk) in self.disks.iter_mut().filter(|it| it.0 == board) {
            disk.free_bytes = disk.free_bytes.saturating_sub(volume.needed_bytes());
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
