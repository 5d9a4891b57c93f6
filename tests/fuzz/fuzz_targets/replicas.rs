//! What other boards send about a guest's replicated volumes: records to the board that follows, and words to the one
//! that owns them.
#![no_main]

use std::task::Poll;

use cluster_proto::bulk::Chunk;
use cluster_proto::bulk::frame::{Body, MAX_REPLY, StreamId, StreamKey, StreamSecret};
use cluster_proto::bulk::{Ack, ReceiverStatus};
use cluster_proto::ids::{
    BoardId, BoardSet, Epoch, Era, GuestId, Incarnation, Micros, MigrationId,
};
use cluster_proto::replication::barriers::Barriers;
use cluster_proto::replication::block_version::BlockVersion;
use cluster_proto::replication::follower::Follower;
use cluster_proto::replication::lineage::Lineage;
use cluster_proto::replication::owner::{ClusterView, Owner, PeerBoard, Setup};
use cluster_proto::replication::pool::{
    Dataset, DatasetState, Filter, PoolVolumes, SnapshotInfo, Stretch, Update,
};
use cluster_proto::replication::pool_messages::{
    Answer, DamagedBlock, POOL_RECORD_BYTES, PoolStatus, Reply,
};
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::record::Record;
use cluster_proto::replication::status::{Extension, FollowerHealth, FollowerStatus};
use cluster_proto::replication::tombstones::Tombstones;
use cluster_proto::replication::volume_change::VolumeChange;
use cluster_proto::replication::{Board, Operation, Position, RING, ReplicaMetadata, Tag};
use cluster_proto::state::types::{Replica, Replicas};
use libfuzzer_sys::arbitrary::{self, Arbitrary, Result, Unstructured};
use libfuzzer_sys::fuzz_target;

const SIZES: [u64; 2] = [300, 8];
const LIFE: Incarnation = Incarnation(5);
const CHUNKS: usize = 16;

/// A disk that answers when it is told to.
struct Disk {
    memory: Vec<u8>,
    in_flight: Vec<Tag>,
    sizes: [u64; 2],
    barriers: Barriers,
    lineage: Lineage,
    /// The tags of all updates so far.
    updates: Vec<Tag>,
}

impl Disk {
    fn new() -> Self {
        Self {
            sizes: SIZES,
            barriers: Barriers::default(),
            lineage: Lineage::seeded(2, 0),
            updates: Vec::new(),
            memory: vec![0; RING],
            in_flight: Vec::new(),
        }
    }

    fn begin(&mut self, tag: Tag) -> bool {
        let has_room = self.in_flight.len() < 8;
        if has_room {
            self.in_flight.push(tag);
        }
        has_room
    }

    /// Removes an update from those in flight.
    fn take_update(&mut self) -> Option<Tag> {
        let at = self
            .in_flight
            .iter()
            .position(|it| self.updates.contains(it))?;
        Some(self.in_flight.swap_remove(at))
    }

    fn answer(&mut self, which: u8) -> Option<Tag> {
        let count = self.in_flight.len();
        (count > 0).then(|| self.in_flight.swap_remove(usize::from(which) % count))
    }
}

impl Board for Disk {
    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        &mut self.memory[at..at + bytes]
    }

    fn submit(&mut self, tag: Tag, _: Operation, run: SectorRange, at: usize) -> bool {
        assert!(at + run.bytes() <= RING);
        self.begin(tag)
    }

    fn flush(&mut self, tag: Tag) -> bool {
        self.begin(tag)
    }

    fn write_mark(&mut self, tag: Tag, _: &ReplicaMetadata) -> bool {
        self.begin(tag)
    }

    fn barriers(&mut self) -> &mut Barriers {
        &mut self.barriers
    }

    fn pool(&mut self) -> &mut dyn PoolVolumes {
        self
    }
}

fn snapshot(id: u64) -> SnapshotInfo {
    SnapshotInfo {
        id,
        time: 0,
        name: Default::default(),
    }
}

impl PoolVolumes for Disk {
    fn update(&mut self, tag: Tag, update: Update<'_>) -> bool {
        match update {
            Update::Write { run, .. } | Update::Discard { run, .. } | Update::Lose(run) => {
                assert!(run.sectors > 0 && run.is_within(&self.sizes));
            }
            Update::Lineages(all) => self.lineage = all[0].unwrap_or(self.lineage),
            Update::FlushLimit(number) => self.lineage.set_flush_limit(number),
            Update::Snapshot { sizes, .. } => assert!(sizes.len() <= SIZES.len()),
            Update::Grow { volume, sectors } => {
                let size = &mut self.sizes[usize::from(volume)];
                *size = sectors.max(*size);
            }
        }
        self.updates.push(tag);
        self.begin(tag)
    }

    fn resume(&mut self) {}

    fn has_gained_space(&mut self) -> bool {
        true
    }

    fn read_snapshot(&mut self, tag: Tag, _: u64, run: SectorRange, at: usize) -> bool {
        self.submit(tag, Operation::Read, run, at)
    }

    fn heal_snapshot(&mut self, tag: Tag, _: u64, block: SectorRange, at: usize) -> bool {
        self.submit(tag, Operation::Write, block, at)
    }

    fn prune(&mut self, volume: u8, _: &Tombstones) -> Poll<bool> {
        assert!(usize::from(volume) < SIZES.len());
        Poll::Ready(true)
    }

    fn state(&mut self, dataset: Dataset) -> Option<DatasetState> {
        let state = DatasetState {
            sectors: *self.sizes.get(usize::from(dataset.volume))?,
            lineage: self.lineage,
            ..DatasetState::default()
        };
        dataset.snapshot.is_none_or(|id| id == 1).then_some(state)
    }

    fn block_version(&mut self, _: Dataset, sector: u64) -> Poll<BlockVersion> {
        Poll::Ready(BlockVersion::new(self.lineage, 0, sector, 0))
    }

    fn snapshot(&mut self, _: u8, index: usize) -> Option<SnapshotInfo> {
        (index == 0).then(|| snapshot(1))
    }

    fn walk(&mut self, _: Dataset, _: Filter, sector: u64) -> Poll<Stretch> {
        assert!(sector.is_multiple_of(128));
        Poll::Ready(Stretch {
            is_selected: sector & 128 != 0,
            end: sector + 128,
        })
    }
}

#[derive(Arbitrary, Debug)]
enum Step<'a> {
    /// The next chunk, whatever it holds.
    Chunk(&'a [u8]),
    /// One that begins as a record does.
    Record {
        kind: u8,
        volume: u8,
        sectors: u8,
        first: u16,
        payload: &'a [u8],
    },
    Begin,
    Answer {
        which: u8,
        well: bool,
    },
    /// Of the second other board, or of the first.
    Word(bool, &'a [u8]),
    /// One that is well formed.
    Says {
        second: bool,
        name: u8,
        flushed: u8,
        marked: u8,
        damaged: Option<(u16, u8)>,
        compared: (u8, u16),
    },
    Seen {
        second: bool,
        next: u8,
        beyond: u16,
    },
    Write {
        first: u8,
        sectors: u8,
    },
    Flush,
    Wait(u16),
    ClusterState {
        generation: u8,
        members: u8,
        boards: u8,
        are_in: u8,
    },
    /// A record for a pool, with this payload.
    PoolRecord(&'a [u8]),
    /// An update finds the pool full.
    Full,
    /// A follower describes a volume.
    Description {
        second: bool,
        number: u8,
        stamp: u64,
        lineage: &'a [u8],
    },
    /// A follower answers a survey.
    Stretches {
        second: bool,
        number: u8,
        stretches: [(bool, u16); 2],
    },
    Discard(u8),
    Change(u8),
}

fn follow(steps: &[Step], key: &StreamKey) {
    let (mut disk, mut next) = (Disk::new(), 0);
    let mut follower = Follower::new(LIFE, &SIZES, ReplicaMetadata::NONE, Position::UNKNOWN);
    let ring = || vec![Chunk::EMPTY; CHUNKS];
    follower.begin(ring());
    let hello = Record::Hello {
        incarnation: LIFE,
        volumes: 2,
    };
    let sizes = SIZES.map(u64::to_le_bytes).concat();
    let mut chunks = vec![[&hello.to_bytes()[..], &sizes].concat()];
    for step in steps {
        match step {
            Step::Chunk(bytes) => chunks.push(bytes.iter().take(1_400).copied().collect()),
            Step::Record {
                kind,
                volume,
                sectors,
                first,
                payload,
            } => {
                let mut chunk = vec![0; 32];
                (chunk[0], chunk[1], chunk[4]) = (kind % 22, volume % 3, *sectors);
                chunk[8..10].copy_from_slice(&first.to_le_bytes());
                chunk.extend(payload.iter().take(1_300));
                chunks.push(chunk);
            }
            Step::PoolRecord(payload) => {
                let head = Record::Pool { position: None }.to_bytes();
                let mut chunk = [&head, *payload].concat();
                chunk.resize(head.len() + POOL_RECORD_BYTES, 0);
                chunks.push(chunk);
            }
            Step::Full => disk
                .take_update()
                .into_iter()
                .for_each(|tag| follower.complete_full(tag)),
            Step::Begin => {
                follower.begin(ring());
                next = 0;
            }
            Step::Answer { which, well } => {
                if let Some(tag) = disk.answer(*which) {
                    follower.complete(&mut disk, key, tag, *well);
                }
            }
            _ => {}
        }
        for bytes in chunks.drain(..) {
            if follower.can_accept() {
                let body = Body::Chunk {
                    number: next,
                    bytes: &bytes,
                };
                follower.receive(&mut disk, &body);
                next += 1;
            }
        }
        follower.answer(&mut |_| {});
    }
    follower.end();
    follower.poll(&mut disk);
    while let Some(tag) = disk.answer(0) {
        follower.complete(&mut disk, key, tag, true);
    }
    assert!(follower.is_drained());
}

fn own(steps: &[Step], key: &StreamKey) {
    let mut disk = Disk::new();
    let setup = Setup {
        board: BoardId(0),
        incarnation: LIFE,
        epoch: Epoch(2),
        joining_generation: 0,
        mark: ReplicaMetadata {
            name: 1,
            generation: 1,
            members: BoardSet(1),
        },
        position: Position::UNKNOWN,
        name: 1,
        has_failed: false,
    };
    let mut now = Micros(1);
    let mut owner = Owner::new(setup, &SIZES, now);
    let member = |board: u8| Replica {
        board: BoardId(board),
        incarnation: LIFE,
        name: 1 + u32::from(board),
    };
    let mut set = Replicas {
        boards: BoardSet(7),
        generation: 1,
        ..Replicas::NONE
    };
    set.in_sync.push(member(0)).expect("room");
    let (mut are_in, mut token) = (BoardSet::ALL, 0);
    let from = |second: &bool| BoardId(1 + u8::from(*second));
    for step in steps {
        match step {
            Step::Word(second, bytes) => {
                let bytes = &bytes[..bytes.len().min(MAX_REPLY)];
                owner.on_frame(now, from(second), &Body::Word(bytes));
            }
            Step::Says {
                second,
                name,
                flushed,
                marked,
                damaged,
                compared,
            } => {
                let mark = ReplicaMetadata {
                    name: u32::from(name % 4),
                    ..setup.mark
                };
                let mut word = FollowerStatus::new(FollowerHealth::Ready, owner.position(), mark);
                (word.flushed, word.marked) = ((*flushed).into(), (*marked).into());
                (word.compared[0].number, word.compared[0].blocks) =
                    (compared.0.into(), compared.1);
                let extension = (name % 32 != 31).then_some(Extension {
                    barrier_number: u32::from(name >> 3),
                    saved: word.flushed,
                    pool: PoolStatus {
                        is_full: *marked == u8::MAX,
                        pruned: word.marked,
                        summary: second.then(Default::default),
                        damaged: damaged.map(|(sector, number)| DamagedBlock {
                            number: number.into(),
                            dataset: Dataset {
                                volume: number % 3,
                                snapshot: second.then_some(1),
                            },
                            sector: sector.into(),
                        }),
                    },
                });
                let room = &mut [0; MAX_REPLY];
                owner.on_frame(
                    now,
                    from(second),
                    &Body::Word(word.to_extended(extension, room)),
                );
            }
            Step::Seen {
                second,
                next,
                beyond,
            } => owner.on_frame(
                now,
                from(second),
                &Body::Seen(Ack {
                    next: u32::from(*next),
                    beyond: u128::from(*beyond),
                    verdict: ReceiverStatus::Going,
                }),
            ),
            Step::Answer { which, well } => {
                if let Some(tag) = disk.answer(*which) {
                    owner.complete(tag, *well);
                }
            }
            Step::Write { first, sectors } if owner.can_accept() => {
                token += 1;
                let run = SectorRange {
                    volume: 0,
                    first: u64::from(*first),
                    sectors: u32::from(sectors % 40) + 1,
                };
                owner.write(&mut disk, run, token, |bytes| bytes.fill(1));
            }
            Step::Flush if token % 3 == 1 && owner.can_accept() => {
                token += 1;
                owner.read_verified(
                    SectorRange {
                        volume: 0,
                        first: 8,
                        sectors: 8,
                    },
                    token,
                );
            }
            Step::Flush if token % 2 == 1 => {
                let block = SectorRange {
                    volume: 0,
                    first: 0,
                    sectors: 8,
                };
                owner.repair_block(block, None);
            }
            Step::Full if owner.is_full() && token % 2 == 0 => {
                owner.poll_full(now, BoardSet::ALL, &mut disk, &mut |write| {
                    assert!(write.token <= token)
                });
            }
            Step::Flush if owner.can_accept() => {
                token += 1;
                owner.flush(token);
            }
            Step::Full => disk
                .take_update()
                .into_iter()
                .for_each(|tag| owner.complete_full(tag)),
            Step::Description {
                second,
                number,
                stamp,
                lineage,
            } => {
                let reply = Reply::Description {
                    wants_source: stamp % 2 == 0,
                    stamp: *stamp,
                    lineage: Lineage::read(lineage),
                };
                let answer = Answer {
                    number: (number % 16).into(),
                    reply,
                };
                owner.on_frame(
                    now,
                    from(second),
                    &Body::Word(answer.to_bytes(&mut [0; MAX_REPLY])),
                );
            }
            Step::Stretches {
                second,
                number,
                stretches,
            } => {
                let stretches = stretches
                    .iter()
                    .map(|&(is_selected, end)| Stretch {
                        is_selected,
                        end: end.into(),
                    })
                    .collect();
                let answer = Answer {
                    number: (number % 16).into(),
                    reply: Reply::Stretches { stretches },
                };
                owner.on_frame(
                    now,
                    from(second),
                    &Body::Word(answer.to_bytes(&mut [0; MAX_REPLY])),
                );
            }
            Step::Discard(sectors) if owner.can_accept() => {
                let run = SectorRange {
                    volume: 0,
                    first: 3,
                    sectors: u32::from(*sectors) + 1,
                };
                owner.discard(&mut disk, run, token);
            }
            Step::Change(number) => {
                let id = u64::from(*number);
                let change = match number % 3 {
                    0 => VolumeChange::Snapshot(snapshot(id)),
                    1 => VolumeChange::DeleteSnapshot { id },
                    _ => VolumeChange::Grow {
                        volume: number % 4,
                        sectors: 8 * id,
                    },
                };
                owner.take_change_result();
                let _ = owner.begin_change(&mut disk, &change);
            }
            Step::Wait(time) => now.0 += u64::from(*time) * 100,
            Step::ClusterState {
                generation,
                members,
                boards,
                are_in: those,
            } => {
                set.generation += u32::from(generation % 2);
                set.boards = BoardSet([0b0011, 0b0111, 0b1011, 0b1101][usize::from(boards % 4)]);
                are_in = BoardSet((*those).into());
                let members = BoardSet(set.boards.0 & u64::from(*members));
                set.in_sync = members.iter().map(|it| member(it.0)).collect();
            }
            _ => {}
        }
        let other = |board| PeerBoard {
            board,
            incarnation: LIFE,
            is_in: are_in.has(board),
        };
        let others: Vec<_> = set.boards.without(setup.board).iter().map(other).collect();
        for board in others.iter().map(|it| it.board) {
            if owner.wants_link(board) {
                let ring = vec![Chunk::EMPTY; CHUNKS];
                owner.connect(board, (key.clone(), ring), now, member(board.0).name);
            }
        }
        let known = ClusterView {
            replicas: &set,
            others: &others,
        };
        owner.poll(now, &known, &mut disk, &mut |_, _, _| {});
        while owner.next_done().is_some() {}
        owner.finish_reads(&mut disk, |_, _| {});
    }
}

/// What the input has happen.
fn steps<'input>(input: &mut Unstructured<'input>) -> Result<Vec<Step<'input>>> {
    input.arbitrary_iter()?.collect()
}

fuzz_target!(|input: &[u8]| {
    if let Ok(steps) = steps(&mut Unstructured::new(input)) {
        let name = StreamId {
            guest: GuestId(1),
            epoch: Epoch(2),
            id: MigrationId::of_volumes(1, BoardId(1)),
        };
        let key = StreamSecret::new(&[7; 32], 9).stream(Era::BLANK, name);
        follow(&steps, &key);
        own(&steps, &key);
    }
});
