//! A pool with one sparse volume that does everything at once, and two boards that replicate it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::task::Poll;

use super::*;
use crate::replication::barriers::Barriers;
use crate::replication::block_version::BlockVersion;
use crate::replication::pool::{
    Dataset, DatasetState, Filter, PoolVolumes, SnapshotInfo, Stretch, Update,
};
use crate::replication::tombstones::Tombstones;
use crate::replication::volume_change::{ChangeError, VolumeChange};
use crate::replication::{ResyncStats, SEGMENT_SECTORS};

/// 320 GiB.
pub const SECTORS: u64 = 320 << 21;

/// A volume or a snapshot. Blocks are keyed by their first sector, and filled with one byte.
#[derive(Clone, Default)]
pub struct Tree {
    pub state: DatasetState,
    pub blocks: BTreeMap<u64, u8>,
    pub damaged: BTreeSet<u64>,
    stamps: BTreeMap<u64, u64>,
}

impl Tree {
    pub fn set(&mut self, sector: u64, value: Option<u8>, stamp: Option<u64>) {
        let stamp = stamp.unwrap_or(self.state.lineage.outside_stamp(self.state.stamp));
        assert!(stamp >= self.state.stamp && sector < self.state.sectors);
        self.state.stamp = stamp;
        self.stamps.insert(sector, stamp);
        self.damaged.remove(&sector);
        self.blocks.remove(&sector);
        self.blocks.extend(value.map(|it| (sector, it)));
    }
}

/// What survives a restart.
#[derive(Clone, Default)]
pub struct Card {
    pub volume: Tree,
    pub snapshots: Vec<(SnapshotInfo, Tree)>,
    pub metadata: Option<ReplicaMetadata>,
}

impl Card {
    pub fn new() -> Self {
        let mut card = Self::default();
        card.volume.state.sectors = SECTORS;
        card
    }

    pub fn tree(&mut self, snapshot: Option<u64>) -> Option<&mut Tree> {
        match snapshot {
            Some(id) => self
                .snapshots
                .iter_mut()
                .find(|it| it.0.id == id)
                .map(|it| &mut it.1),
            None => Some(&mut self.volume),
        }
    }
}

pub struct ModelPool {
    pub card: Card,
    pub is_full: bool,
    /// Its completions are held back.
    pub is_stalled: bool,
    memory: Vec<u8>,
    barriers: Barriers,
    /// Whether each request has succeeded; `None` if the pool was full.
    ended: Vec<(Tag, Option<bool>)>,
}

fn sectors(run: SectorRange) -> Range<u64> {
    run.first..run.first + u64::from(run.sectors)
}

impl ModelPool {
    pub fn new(card: Card) -> Self {
        Self {
            card,
            is_full: false,
            is_stalled: false,
            memory: vec![0; RING],
            barriers: Barriers::default(),
            ended: Vec::new(),
        }
    }

    fn end(&mut self, tag: Tag, succeeded: bool) -> bool {
        self.ended.push((tag, Some(succeeded)));
        true
    }

    fn read(&mut self, tag: Tag, snapshot: Option<u64>, run: SectorRange, at: usize) -> bool {
        let tree = self.card.tree(snapshot).expect("the snapshot exists");
        let is_intact = tree.damaged.range(sectors(run)).next().is_none();
        for (sector, to) in sectors(run)
            .step_by(8)
            .zip(self.memory[at..].chunks_mut(BLOCK))
        {
            to.fill(*tree.blocks.get(&sector).filter(|_| is_intact).unwrap_or(&0));
        }
        self.end(tag, is_intact)
    }

    fn take_ended(&mut self) -> Vec<(Tag, Option<bool>)> {
        if self.barriers.is_due() {
            self.barriers.begin_record();
            self.barriers.end_record(true);
        }
        self.ended.extract_if(.., |_| !self.is_stalled).collect()
    }
}

impl Board for ModelPool {
    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        &mut self.memory[at..][..bytes]
    }

    fn submit(&mut self, tag: Tag, operation: Operation, run: SectorRange, at: usize) -> bool {
        match operation {
            Operation::Read => self.read(tag, None, run, at),
            Operation::Write => self.update(
                tag,
                Update::Write {
                    run,
                    at,
                    stamp: None,
                },
            ),
        }
    }

    fn flush(&mut self, tag: Tag) -> bool {
        self.end(tag, true)
    }

    fn write_mark(&mut self, tag: Tag, metadata: &ReplicaMetadata) -> bool {
        self.card.metadata = Some(*metadata);
        self.end(tag, true)
    }

    /// All versions of all blocks have the same checksum.
    fn verify(&mut self, run: SectorRange, _: usize) -> Option<Verified> {
        Some(Verified {
            right: run.all_blocks(),
            wrong: 0,
        })
    }

    fn barriers(&mut self) -> &mut Barriers {
        &mut self.barriers
    }

    fn pool(&mut self) -> &mut dyn PoolVolumes {
        self
    }
}

impl PoolVolumes for ModelPool {
    fn update(&mut self, tag: Tag, update: Update<'_>) -> bool {
        // A record of a flush needs no space, and fails only behind an update that does.
        let is_stopped = self.ended.iter().any(|it| it.1.is_none());
        if self.is_full && (is_stopped || !matches!(update, Update::FlushLimit(_))) {
            self.ended.push((tag, None));
            return true;
        }
        let volume = &mut self.card.volume;
        match update {
            Update::Write { run, at, stamp } => {
                for (sector, data) in sectors(run).step_by(8).zip(self.memory[at..].chunks(BLOCK)) {
                    volume.set(sector, Some(data[0]), stamp);
                }
            }
            Update::Discard { run, stamp } => {
                while let Some((&sector, _)) = volume.blocks.range(sectors(run)).next() {
                    volume.set(sector, None, stamp);
                }
            }
            Update::Lose(block) => {
                volume.set(block.first, Some(0), None);
                volume.damaged.insert(block.first);
            }
            Update::Lineages(all) => volume.state.lineage = all[0].expect("there is one volume"),
            Update::FlushLimit(number) => volume.state.lineage.set_flush_limit(number),
            Update::Snapshot { info, sizes } => {
                let mut tree = volume.clone();
                tree.state.sectors = sizes[0];
                self.card.snapshots.push((info.clone(), tree));
            }
            Update::Grow { sectors, .. } => volume.state.sectors = sectors,
        }
        self.end(tag, true)
    }

    fn resume(&mut self) {}

    fn has_gained_space(&mut self) -> bool {
        !self.is_full
    }

    fn read_snapshot(&mut self, tag: Tag, snapshot: u64, run: SectorRange, at: usize) -> bool {
        self.read(tag, Some(snapshot), run, at)
    }

    fn heal_snapshot(&mut self, tag: Tag, snapshot: u64, block: SectorRange, at: usize) -> bool {
        let tree = self.card.tree(Some(snapshot)).expect("the snapshot exists");
        tree.blocks.insert(block.first, self.memory[at]);
        let is_healed = tree.damaged.remove(&block.first);
        self.end(tag, is_healed)
    }

    fn prune(&mut self, _: u8, deleted: &Tombstones) -> Poll<bool> {
        self.card.snapshots.retain(|it| !deleted.contains(it.0.id));
        self.card.volume.state.tombstones.merge(deleted);
        Poll::Ready(true)
    }

    fn state(&mut self, dataset: Dataset) -> Option<DatasetState> {
        let tree = self.card.tree(dataset.snapshot);
        tree.filter(|_| dataset.volume == 0).map(|it| it.state)
    }

    fn block_version(&mut self, dataset: Dataset, sector: u64) -> Poll<BlockVersion> {
        let tree = self.card.tree(dataset.snapshot).expect("it exists");
        let changed_at = tree.stamps.get(&sector).copied().unwrap_or(0);
        let version = BlockVersion::new(tree.state.lineage, tree.state.stamp, sector, changed_at);
        Poll::Ready(
            dataset
                .snapshot
                .map_or(version, |id| version.in_snapshot(id)),
        )
    }

    fn snapshot(&mut self, _: u8, index: usize) -> Option<SnapshotInfo> {
        self.card.snapshots.get(index).map(|it| it.0.clone())
    }

    fn walk(&mut self, dataset: Dataset, filter: Filter, sector: u64) -> Poll<Stretch> {
        let mut tree = |snapshot| self.card.tree(snapshot).expect("it exists").clone();
        let Tree { blocks, stamps, .. } = tree(dataset.snapshot);
        let next = match filter {
            Filter::Allocated {} => blocks.range(sector..).next().map(|it| *it.0),
            Filter::StampedSince { stamp } => stamps
                .range(sector..)
                .find(|it| *it.1 >= stamp)
                .map(|it| *it.0),
            Filter::DiffersFrom { snapshot } => {
                let base = tree(Some(snapshot)).blocks;
                let either = blocks.range(sector..).chain(base.range(sector..));
                either
                    .map(|it| *it.0)
                    .filter(|it| blocks.get(it) != base.get(it))
                    .min()
            }
        };
        let next = next.map_or(u64::MAX, |it| it - it % SEGMENT_SECTORS);
        Poll::Ready(Stretch {
            is_selected: next == sector,
            end: next.max(sector + SEGMENT_SECTORS),
        })
    }
}

/// An owner and a follower, and a cluster that agrees to whatever the owner proposes.
pub struct Cluster {
    pub own: ModelPool,
    pub its: ModelPool,
    pub owner: Owner<Vec<Chunk>>,
    pub follower: Follower<Vec<Chunk>>,
    pub set: Replicas,
    pub is_follower_in: bool,
    /// The length of a step, in microseconds.
    pub step_us: u64,
    pub retransmissions: u32,
    next_chunk: u32,
    pub now: Micros,
    boots: u64,
}

impl Cluster {
    /// Boots both boards for the `boots`th time. The cluster state declares the owner's copy current.
    pub fn boot(boots: u64, own: Card, its: Card) -> Self {
        let metadata = |card: &Card| card.metadata.unwrap_or(ReplicaMetadata::NONE);
        let setup = Setup {
            board: OWN.board,
            incarnation: Incarnation(boots),
            epoch: Epoch(boots),
            mark: metadata(&own),
            joining_generation: 0,
            position: Position::UNKNOWN,
            name: OWN.name,
            has_failed: false,
        };
        Self {
            owner: Owner::new(setup, &[own.volume.state.sectors], Micros(0)),
            follower: Follower::new(
                setup.incarnation,
                &[its.volume.state.sectors],
                metadata(&its),
                Position::UNKNOWN,
            ),
            own: ModelPool::new(own),
            its: ModelPool::new(its),
            set: Replicas {
                boards: BoardSet(0b11),
                forced: true,
                ..Replicas::NONE
            },
            is_follower_in: true,
            step_us: 1_000,
            retransmissions: 0,
            next_chunk: 0,
            now: Micros(0),
            boots,
        }
    }

    pub fn restart(&mut self) {
        *self = Self::boot(self.boots + 1, self.own.card.clone(), self.its.card.clone());
    }

    pub fn step(&mut self) {
        static KEY: std::sync::LazyLock<StreamKey> = std::sync::LazyLock::new(stream_key);
        self.now.0 += self.step_us;
        if let Some(change) = self.owner.proposed_change() {
            (self.set.generation, self.set.forced) = (change.to, false);
            (self.set.in_sync, self.set.sizes) = (change.in_sync.clone(), change.sizes.clone());
        }
        if self.owner.wants_link(OTHER) {
            let ring = vec![Chunk::EMPTY; 64];
            self.follower.begin(ring.clone());
            self.owner.connect(OTHER, (KEY.clone(), ring), self.now, 7);
            self.next_chunk = 0;
        }
        let view = ClusterView {
            replicas: &self.set,
            others: &[PeerBoard {
                board: OTHER,
                incarnation: Incarnation(self.boots),
                is_in: self.is_follower_in,
            }],
        };
        self.owner
            .poll(self.now, &view, &mut self.own, &mut |_, _, body| {
                if let Body::Chunk {
                    number,
                    bytes: [_, ..],
                } = *body
                {
                    self.retransmissions += u32::from(number < self.next_chunk);
                    self.next_chunk = self.next_chunk.max(number + 1);
                }
                self.follower.receive(&mut self.its, body);
            });
        self.owner.finish_reads(&mut self.own, |_, _| {});
        for (tag, result) in self.own.take_ended() {
            match result {
                Some(succeeded) => self.owner.complete(tag, succeeded),
                None => self.owner.complete_full(tag),
            }
        }
        for (tag, result) in self.its.take_ended() {
            match result {
                Some(succeeded) => {
                    self.follower
                        .note_completion(&mut self.its, &KEY, tag, succeeded)
                }
                None => self.follower.complete_full(tag),
            }
        }
        self.follower.poll(&mut self.its);
        self.follower
            .answer(&mut |body| self.owner.on_frame(self.now, OTHER, body));
    }

    pub fn run(&mut self, steps: usize) {
        (0..steps).for_each(|_| self.step());
    }

    #[track_caller]
    pub fn until<T>(&mut self, mut result: impl FnMut(&mut Self) -> Option<T>) -> T {
        let found = (0..30_000).find_map(|_| {
            self.step();
            result(self)
        });
        found.expect("it happens in time")
    }

    /// Runs until a resync has ended, and checks that the follower has all that the owner has.
    #[track_caller]
    pub fn resync(&mut self) -> ResyncStats {
        self.is_follower_in = true;
        let stats = self.until(|it| it.owner.take_resync_stats());
        self.run(20);
        self.assert_equal();
        stats
    }

    #[track_caller]
    pub fn assert_equal(&mut self) {
        assert_eq!(self.own.card.volume.blocks, self.its.card.volume.blocks);
        for (info, own) in &self.own.card.snapshots {
            let its = self
                .its
                .card
                .tree(Some(info.id))
                .expect("the follower has the snapshot");
            assert_eq!(
                (&own.blocks, own.state.sectors),
                (&its.blocks, its.state.sectors)
            );
        }
    }

    /// Starts to write the first block of a segment.
    pub fn begin_write(&mut self, segment: u64, value: u8) {
        self.until(|it| it.owner.can_accept().then_some(()));
        self.owner
            .write(&mut self.own, run(segment * SEGMENT_SECTORS, 8), 0, |it| {
                it.fill(value)
            });
    }

    pub fn write(&mut self, segments: Range<u64>, value: u8) {
        for segment in segments {
            self.begin_write(segment, value);
            assert_eq!(self.until(|it| it.owner.next_done()), (0, true));
        }
    }

    pub fn discard(&mut self, run: SectorRange) {
        self.owner.discard(&mut self.own, run, 1);
        assert_eq!(self.until(|it| it.owner.next_done()), (1, true));
    }

    pub fn change(&mut self, change: &VolumeChange) -> Result<(), ChangeError> {
        self.until(|it| {
            Some(it.owner.begin_change(&mut it.own, change))
                .filter(|it| *it != Err(ChangeError::Busy))
        })?;
        self.until(|it| it.owner.take_change_result())
    }

    pub fn snapshot(&mut self, id: u64) -> Result<(), ChangeError> {
        let name = std::iter::repeat_n('s', crate::replication::pool::MAX_SNAPSHOT_NAME).collect();
        self.change(&VolumeChange::Snapshot(SnapshotInfo { id, time: id, name }))
    }
}
