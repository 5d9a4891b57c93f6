//! Disks that rot, lose writes, go back in time or change boards, and what may and may not come of that.

use cluster_proto::ids::Micros;
use cluster_proto::replication::BLOCKS;
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::replication::queue::SectorRange;

use super::checksums::{BLOCK_SECTORS, BlockId, blocks_of};
pub use super::disk::Decay;
use super::node::Node;
use super::world::{GUEST, World};
use crate::violation::{Violation, violation};

/// How long a check of the volumes may take, in microseconds.
const CHECK_TIME: u64 = 20_000_000;

impl World {
    /// Two boards are switched off, and their disks change places.
    pub fn swap_disks(&mut self, one: usize, other: usize) {
        self.kill(one);
        self.kill(other);
        self.proposals.clear();
        let [first, second] = [one, other].map(|at| self.boards[at].take_disk());
        self.boards[one].insert_disk(second);
        self.boards[other].insert_disk(first);
    }

    /// Damages one in `of` of the blocks of a board's disk.
    pub(super) fn damage(&mut self, at: usize, how: Decay, of: u64) {
        self.boards[at].disk().decay(how, of);
        self.boards[at].disk().drive().has_decayed = true;
        self.is_damaged = true;
    }

    /// Makes the versions of each block collide. A pool cannot notice that a write to such a block never reached the
    /// disk, so the disks no longer tear.
    pub(super) fn collide(&mut self) {
        self.guest.collide();
        for board in &mut self.boards {
            board.disk().drive().tears = false;
        }
    }

    /// The guest writes `range`. If that changes a part of a damaged block while the other copies are out of sync, no
    /// disk has the whole block any more: the owner lacks the old sectors, and the others the new ones.
    pub(super) fn note_partial_write(&mut self, range: SectorRange) {
        let first = range.first as usize;
        let edges = [first, first + range.sectors as usize].into_iter();
        let inner = edges.filter(|it| it % BLOCK_SECTORS != 0);
        let blocks = inner.map(|it| (usize::from(range.volume), it / BLOCK_SECTORS));
        if self.expects_repair && self.newest().in_sync(GUEST).len() < 2 {
            self.beyond_repair.extend(blocks);
        }
        let is_on_damaged_disk =
            (self.owner()).is_some_and(|at| self.boards[at].disk().drive().has_decayed);
        if is_on_damaged_disk && !self.are_in_sync() {
            self.note_unshared_writes(blocks_of(&range));
        }
    }

    /// A board has lost its power, and so may differ from the others in the last changes.
    pub(super) fn note_power_cut(&mut self, at: usize) {
        if self.expects_repair {
            let mut blocks = Vec::from_iter(self.guest.unflushed());
            blocks.extend(self.boards[at].disk().rewritten_last());
            self.note_unshared_writes(blocks);
        }
    }

    /// Another copy may lack writes to these blocks. Pools record a write by chunk, so that copy cannot prove that it
    /// has the version of any other block there.
    fn note_unshared_writes(&mut self, blocks: impl IntoIterator<Item = BlockId>) {
        if self.expects_repair {
            for (volume, block) in blocks {
                let first = block - block % BLOCKS;
                self.unprovable
                    .extend((first..first + BLOCKS).map(|it| (volume, it)));
            }
        }
    }

    /// A block whose version no copy can prove may stay lost, but only if a board has kept it in a snapshot of its own.
    fn note_kept_blocks(&mut self) {
        for pool in self.boards.iter_mut().map(Node::disk) {
            // The operator's snapshots have small IDs.
            for contents in pool.snapshots().split_off(&u32::MAX.into()).values() {
                let intact = contents.sectors().filter(|it| it.2.is_some());
                let blocks = intact.map(|(volume, sector, _)| (volume, sector / BLOCK_SECTORS));
                self.beyond_repair
                    .extend(blocks.filter(|it| self.unprovable.contains(it)));
            }
        }
    }

    /// Whether a disk has done anything that could leave a block without a good copy.
    pub(super) fn has_seen_damage(&self) -> bool {
        self.is_damaged
    }

    /// Has an operator check the volumes, which repairs what can be.
    ///
    /// # Errors
    /// A property that does not hold meanwhile, or `wholeness` if the check does not end.
    pub(super) fn check_volumes(&mut self) -> Result<(), Violation> {
        let (end, mut id) = (Micros(self.now.0 + CHECK_TIME), None);
        self.log("check".into());
        while self.now < end {
            let owner = self
                .boards
                .iter_mut()
                .find_map(|it| it.wake_group().owner_mut());
            let found = owner.and_then(|it| it.compare(*id.get_or_insert(self.now.0), false));
            match found {
                Some(found) if found.done == Comparison::DONE => {
                    self.note_kept_blocks();
                    return Ok(());
                }
                Some(found) if !found.is_broken => {}
                _ => id = None,
            }
            self.step()?;
        }
        violation("wholeness", "the check does not end".into())
    }
}
