//! Single rules of both ends. What they do together, with all that may go wrong, is the simulator's to find.

mod model_pool;
mod pools;

use std::collections::BTreeMap;

use super::changes::{Changes, Regions};
use super::comparison::Comparison;
use super::follower::{Follower, may_follow};
use super::owner::{ClusterView, Owner, PeerBoard, Setup};
use super::queue::{DiskState, RequestQueue, SectorRange};
use super::read_repair::{Opinion, RepairStart};
use super::record::Record;
use super::status::{Extension, FollowerHealth, FollowerStatus, Tail};
use super::{BLOCK, Board, Operation, Position, RING, ReplicaMetadata, SECTOR, Tag, Verified};
use crate::bulk::Chunk;
use crate::bulk::frame::{Body, MAX_REPLY, StreamId, StreamKey, StreamSecret};
use crate::ids::{BoardId, BoardSet, Epoch, Era, GuestId, Incarnation, Micros, MigrationId};
use crate::state::types::{Replica, Replicas};

/// A volume, and a disk that does everything at once.
struct Disk {
    memory: Vec<u8>,
    volume: Vec<u8>,
    /// What it was told to do.
    begun: Vec<(Tag, Operation, SectorRange)>,
    ended: Vec<Tag>,
    changes: Changes<Vec<u64>>,
    is_unreadable: bool,
    /// The next slice that its board sends is lost.
    loses_slice: bool,
    /// What each block is expected to hold, if the disk keeps checksums.
    expected: Option<BTreeMap<u64, Vec<u8>>>,
}

impl Disk {
    fn new(sectors: u64) -> Self {
        Self {
            changes: Changes::new(Regions::of(&[sectors]), |words| vec![0; words]),
            memory: vec![0; RING],
            volume: vec![0; sectors as usize * SECTOR],
            begun: Vec::new(),
            ended: Vec::new(),
            is_unreadable: false,
            loses_slice: false,
            expected: None,
        }
    }
}

impl Board for Disk {
    type Map = Vec<u64>;

    fn changes(&mut self) -> &mut Changes<Vec<u64>> {
        &mut self.changes
    }

    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        &mut self.memory[at..at + bytes]
    }

    fn submit(&mut self, tag: Tag, operation: Operation, run: SectorRange, at: usize) -> bool {
        let memory = &mut self.memory[at..at + run.bytes()];
        let volume = &mut self.volume[run.first as usize * SECTOR..][..run.bytes()];
        match operation {
            Operation::Read => memory.copy_from_slice(volume),
            Operation::Write => volume.copy_from_slice(memory),
        }
        if operation == Operation::Write {
            self.accept(run, at);
        }
        self.begun.push((tag, operation, run));
        self.ended.push(tag);
        true
    }

    fn flush(&mut self, tag: Tag) -> bool {
        self.ended.push(tag);
        true
    }

    fn write_mark(&mut self, tag: Tag, _: &ReplicaMetadata) -> bool {
        self.ended.push(tag);
        true
    }

    fn accept(&mut self, run: SectorRange, at: usize) -> bool {
        let blocks = self.memory[at..at + run.bytes()].chunks(BLOCK);
        if let Some(expected) = &mut self.expected {
            expected.extend((run.first / 8..).zip(blocks.map(<[u8]>::to_vec)));
        }
        true
    }

    fn verify(&mut self, run: SectorRange, at: usize) -> Option<Verified> {
        let mut verified = Verified::default();
        for (index, block) in (0..).zip(self.memory[at..at + run.bytes()].chunks(BLOCK)) {
            let expected = self.expected.as_ref();
            match expected.and_then(|it| it.get(&(run.first / 8 + index))) {
                Some(expected) if expected == block => verified.right |= 1 << index,
                Some(_) => verified.wrong |= 1 << index,
                None => {}
            }
        }
        Some(verified)
    }
}

fn run(first: u64, sectors: u32) -> SectorRange {
    SectorRange {
        volume: 0,
        first,
        sectors,
    }
}

#[test]
fn of_overlapping_writes_the_later_one_waits() {
    let (mut queue, mut disk) = (RequestQueue::new(), Disk::new(64));
    for run in [run(0, 8), run(7, 2), run(9, 1), run(8, 1)] {
        assert!(queue.push(run, run.bytes(), ()).is_some());
    }
    let write = |_: &_| Some(Operation::Write);
    let mut poll = |queue: &mut RequestQueue<()>| {
        assert!(queue.submit(&mut disk, write, |_| false));
        std::mem::take(&mut disk.begun)
    };
    let begun = poll(&mut queue);
    assert_eq!(
        begun.iter().map(|it| it.2).collect::<Vec<_>>(),
        [run(0, 8), run(9, 1)]
    );
    queue.complete(begun[0].0, true);
    assert_eq!(poll(&mut queue)[0].2, run(7, 2));
    assert!(poll(&mut queue).is_empty(), "the last waits for the second");
}

#[test]
fn no_bytes_of_the_ring_belong_to_two() {
    let mut queue: RequestQueue<()> = RequestQueue::new();
    for (sectors, step) in [128, 1, 0, 3, 64, 128, 128].iter().cycle().zip(0..5_000) {
        let new = run(0, *sectors);
        while queue.push(new, new.bytes(), ()).is_none() {
            let oldest = queue.iter().next().map(|it| it.number);
            queue.release(|it| Some(it.number) == oldest);
        }
        let places: Vec<_> = queue
            .iter()
            .map(|it| it.at..it.at + it.run.bytes())
            .collect();
        let (newest, others) = places.split_last().expect("there is one");
        assert!(newest.end <= RING);
        let shares =
            |it: &std::ops::Range<usize>| it.start.max(newest.start) < it.end.min(newest.end);
        assert!(!others.iter().any(shares), "step {step}");
    }
    queue.iter_mut().for_each(|it| it.disk = DiskState::Done);
    queue.release(|it| it.is_settled());
    assert!(queue.used() == 0 && queue.has_space(RING));
}

/// The owner's replica.
const OWN: Replica = Replica {
    board: BoardId(0),
    incarnation: Incarnation(1),
    name: 5,
};

/// The other one's board.
const OTHER: BoardId = BoardId(1);

/// Both ends, with nothing between them.
struct Pair {
    own: Disk,
    its: Disk,
    owner: Owner<Vec<Chunk>>,
    other: Follower<Vec<Chunk>>,
    key: StreamKey,
    /// What is said of the sectors that come by a token.
    verdict: Option<(u32, Opinion)>,
}

impl Pair {
    const SECTORS: u64 = 200;

    fn new() -> Self {
        let metadata = ReplicaMetadata {
            name: 5,
            generation: 1,
            members: BoardSet(1),
        };
        let setup = Setup {
            board: BoardId(0),
            incarnation: Incarnation(1),
            epoch: Epoch(1),
            mark: metadata,
            position: Position::UNKNOWN,
            name: 6,
            has_failed: false,
        };
        let name = StreamId {
            guest: GuestId(0),
            epoch: Epoch(1),
            id: MigrationId::of_volumes(1, OTHER),
        };
        let sizes = [Self::SECTORS];
        let mut other = Follower::new(
            Incarnation(3),
            &sizes,
            ReplicaMetadata::NONE,
            Position::UNKNOWN,
        );
        other.begin(OWN.board, vec![Chunk::EMPTY; 64]);
        Self {
            own: Disk::new(Self::SECTORS),
            its: Disk::new(Self::SECTORS),
            owner: Owner::new(setup, &sizes, Micros(0)),
            other,
            key: StreamSecret::new(&[7; 32], 9).stream(Era::BLANK, name),
            verdict: None,
        }
    }

    /// A tenth of a second goes by from `start` on, while the cluster state has that set.
    fn live(&mut self, start: u64, generation: u32, in_sync: &[Replica]) {
        let replicas = Replicas {
            boards: BoardSet(0b11),
            generation,
            in_sync: in_sync.iter().copied().collect(),
            sizes: [Self::SECTORS.div_ceil(2_048) as u32].into_iter().collect(),
            ..Replicas::NONE
        };
        let view = ClusterView {
            replicas: &replicas,
            others: &[PeerBoard {
                board: OTHER,
                incarnation: Incarnation(3),
                is_in: true,
            }],
        };
        let Self {
            own,
            its,
            owner,
            other,
            key,
            verdict,
        } = self;
        for now in (start..start + 100_000).step_by(100).map(Micros) {
            if owner.wants_link(OTHER) {
                owner.connect(OTHER, (key.clone(), vec![Chunk::EMPTY; 64]), now, 7);
            }
            if let Some((token, opinion)) = *verdict {
                owner.approve(token, |_, _| opinion);
            }
            let mut send = |_, _: &StreamKey, body: &Body<'_>| other.receive(its, body);
            owner.poll(now, &view, own, &mut send);
            for tag in std::mem::take(&mut own.ended) {
                owner.complete(tag, true);
            }
            for tag in std::mem::take(&mut its.ended) {
                let is_read = its
                    .begun
                    .last()
                    .is_some_and(|it| (it.0, it.1) == (tag, Operation::Read));
                other.complete(its, key, tag, !(is_read && its.is_unreadable));
            }
            other.send_fetched(&mut |body| {
                if !std::mem::take(&mut its.loses_slice) {
                    owner.on_frame(now, OTHER, body);
                }
            });
            if let Some((ack, status)) = other.take_ack() {
                owner.on_frame(now, OTHER, &Body::Seen(ack));
                if let Some(status) = status {
                    owner.on_frame(now, OTHER, &Body::Word(&status.to_bytes()));
                }
            }
        }
    }

    /// The other replica is brought up to date and let in, within 0.2 s. The set of both.
    fn joins(&mut self) -> Vec<Replica> {
        self.live(0, 1, &[OWN]);
        let asked = self.owner.proposed_change().expect("it is to be let in");
        let both = asked.in_sync.to_vec();
        self.live(100_000, 2, &both);
        both
    }

    /// Blocks that were written to the other disk since this was asked last.
    fn blocks_written(&mut self) -> u32 {
        let begun = std::mem::take(&mut self.its.begun);
        let written = begun.iter().filter(|it| it.1 == Operation::Write);
        written.map(|it| it.2.sectors.div_ceil(8)).sum()
    }
}

/// The other replica gets the blocks that differ, and no others, and is let in when it has flushed them. Then both are
/// compared once more, and what a disk has lost is found.
#[test]
fn a_comparison_finds_what_differs() {
    let mut pair = Pair::new();
    for at in [
        3 * BLOCK,
        20 * BLOCK + 5,
        Pair::SECTORS as usize * SECTOR - 1,
    ] {
        pair.own.volume[at] = 1;
    }
    pair.live(0, 1, &[OWN]);
    assert!(pair.own.volume == pair.its.volume);
    assert_eq!(pair.blocks_written(), 3);
    assert_eq!(pair.owner.compare(1, true), None, "it is not let in yet");
    let asked = pair.owner.proposed_change().expect("it is to be let in");
    assert_eq!((asked.from, asked.in_sync.len()), (1, 2));

    let both = asked.in_sync.clone();
    pair.live(100_000, 2, &both);
    let whole = |differing| {
        Some(Comparison {
            done: Comparison::DONE,
            differing,
            right: 0,
            wrong: 0,
            differing_on: BoardSet(if differing > 0 { OTHER.bit() } else { 0 }),
            unreadable: 0,
            is_broken: false,
        })
    };
    // What differs is counted, and counted again, until somebody says which copy is the right one.
    for (id, lost, repairs) in [
        (1, &[][..], true),
        (2, &[BLOCK, 24 * BLOCK], false),
        (3, &[], true),
        (4, &[], false),
    ] {
        lost.iter().for_each(|at| pair.its.volume[*at] ^= 1);
        let differing = u32::from(pair.own.volume != pair.its.volume) * 2;
        assert_eq!(pair.owner.compare(id, repairs).map(|it| it.done), Some(0));
        assert_eq!(pair.owner.compare(9, repairs).map(|it| it.done), Some(0));
        pair.live(200_000 * id, 2, &both);
        assert_eq!(pair.owner.compare(id, repairs), whole(differing));
        assert_eq!(pair.owner.compare(9, repairs), whole(differing));
        assert_eq!(pair.owner.take_compared(), whole(differing));
        assert_eq!(pair.owner.take_compared(), None);
        assert_eq!(pair.blocks_written(), if repairs { differing } else { 0 });
    }
    assert!(pair.own.volume == pair.its.volume);
    // Its board is lost in the middle.
    assert!(pair.owner.compare(5, true).is_some());
    pair.owner.disconnect(0);
    assert!(pair.owner.compare(5, true).is_some_and(|it| it.is_broken));
}

#[test]
fn a_check_does_not_share_a_comparison_that_repairs_less() {
    let mut pair = Pair::new();
    let both = pair.joins();
    pair.its.volume[0] = 1;
    pair.owner.compare(1, false);
    pair.owner.compare(2, true);
    pair.live(200_000, 2, &both);
    assert!(pair.own.volume == pair.its.volume);
    for (id, repairs) in [(1, false), (2, true)] {
        let found = pair.owner.compare(id, repairs).expect("both are in sync");
        assert_eq!((found.done, found.differing), (Comparison::DONE, 1));
    }
}

#[test]
fn a_check_does_not_share_a_comparison_that_has_passed_a_block() {
    let mut pair = Pair::new();
    let both = pair.joins();
    pair.owner.compare(1, false);
    pair.owner.compare_from(0, 0, (BLOCK / SECTOR) as u64);
    pair.its.volume[0] = 1;
    pair.owner.compare(2, false);
    pair.live(200_000, 2, &both);
    let found = [1, 2].map(|id| pair.owner.compare(id, false).map(|it| it.differing));
    assert_eq!(found, [Some(0), Some(1)]);
}

#[test]
fn what_cannot_be_read_is_written_anew_as_the_other_replica_has_it() {
    let mut pair = Pair::new();
    pair.own
        .volume
        .iter_mut()
        .zip((1..=255).cycle())
        .for_each(|(byte, value)| *byte = value);
    assert_eq!(pair.owner.repair_sectors(run(3, 5), 1), RepairStart::Alone);
    let both = pair.joins();

    pair.own.volume[3 * SECTOR..8 * SECTOR].fill(0);
    pair.its.loses_slice = true;
    assert_eq!(pair.owner.repair_sectors(run(3, 5), 1), RepairStart::Begun);
    assert_eq!(pair.owner.repair_sectors(run(8, 8), 2), RepairStart::Later);
    pair.live(200_000, 2, &both);
    assert_eq!(pair.owner.next_done(), None, "a slice is missing");
    pair.live(700_000, 2, &both);
    assert_eq!(pair.owner.next_done(), Some((1, true)));
    assert!(pair.own.volume == pair.its.volume);

    pair.its.is_unreadable = true;
    assert_eq!(pair.owner.repair_sectors(run(8, 8), 2), RepairStart::Begun);
    pair.live(800_000, 2, &both);
    assert_eq!(pair.owner.next_done(), Some((2, false)));
    assert!(pair.own.volume == pair.its.volume && pair.owner.in_sync().has(OTHER));

    assert_eq!(pair.owner.repair_sectors(run(8, 8), 3), RepairStart::Begun);
    pair.owner.disconnect(0);
    pair.live(900_000, 3, &[OWN]);
    assert_eq!(pair.owner.next_done(), Some((3, false)));
}

/// The other end answers like a board of release `d9584c5`, without an extension.
#[test]
fn a_check_repairs_whichever_copy_fails_its_checksum() {
    let mut pair = Pair::new();
    pair.own.expected = Some(BTreeMap::new());
    let both = pair.joins();
    let expected = pair.own.expected.as_mut().expect("it keeps checksums");
    assert_eq!(expected.len() as u64, Pair::SECTORS / 8, "all copies agree");
    expected.remove(&2);
    pair.its.volume[0] = 1;
    pair.own.volume[BLOCK] = 1;
    pair.own.volume[2 * BLOCK] = 1;
    for (id, repairs, found, left) in [
        (1, false, [3, 2, 0], [false, false, true]),
        (2, true, [1, 0, 0], [false; 3]),
    ] {
        pair.owner.compare(id, repairs);
        pair.live(200_000 * id, 2, &both);
        let told = pair.owner.take_compared().expect("it has ended");
        assert_eq!([told.differing, told.right, told.wrong], found);
        let differs = |block| pair.own.volume[block * BLOCK] != pair.its.volume[block * BLOCK];
        assert_eq!([0, 1, 2].map(differs), left);
    }
    assert_eq!([0, 1, 2].map(|it| pair.its.volume[it * BLOCK]), [0, 0, 1]);
}

#[test]
fn a_mark_is_stale_only_if_a_later_round_was_confirmed() {
    let is_stale = |own, generation| {
        let metadata = ReplicaMetadata {
            generation: own,
            ..ReplicaMetadata::NONE
        };
        metadata.is_stale(&Replicas {
            generation,
            ..Replicas::NONE
        })
    };
    // Changes that a member has missed, also across the start of a round and after a confirmation.
    assert!(!is_stale(0, 255) && !is_stale(254, 258) && !is_stale(257, 520));
    assert!(is_stale(256, 512) && is_stale(9, 513) && is_stale(512, 768));
}

#[test]
fn what_the_other_replica_has_is_written_only_if_it_is_approved() {
    let mut pair = Pair::new();
    let both = pair.joins();
    pair.own.volume[BLOCK] = 1;
    for (token, verdict) in (2..).zip([
        None,
        Some(Opinion::Wrong),
        Some(Opinion::Needless),
        Some(Opinion::Right),
    ]) {
        assert_eq!(pair.owner.consult(run(8, 8), token), RepairStart::Begun);
        pair.verdict = verdict.map(|it| (token, it));
        pair.live(100_000 * u64::from(token), 2, &both);
        let is_written = verdict == Some(Opinion::Right);
        assert_eq!(pair.owner.next_done(), Some((token, is_written)));
        assert_eq!(pair.own.volume == pair.its.volume, is_written);
    }
}

#[test]
fn records_and_words_are_read_as_they_were_written() {
    let position = Position {
        epoch: Epoch(4),
        number: 9,
    };
    let records = [
        Record::Hello {
            incarnation: Incarnation(8),
            volumes: 2,
        },
        Record::Write {
            run: run(6, 128),
            position: Some(position),
        },
        Record::Write {
            run: run(6, 1),
            position: None,
        },
        Record::Flush {
            number: 3,
            position,
            turns: true,
        },
        Record::Compare {
            number: 4,
            run: run(0, 9),
        },
        Record::Mark,
        Record::Lost {
            run: run(8, 8),
            checksum: u32::MAX,
        },
        Record::Settle { is_whole: true },
    ];
    for record in records {
        assert_eq!(Record::from_bytes(&record.to_bytes()), Ok(record));
        assert!(Record::from_bytes(&record.to_bytes()[1..]).is_err());
    }
    for record in [records[0], records[3]] {
        let mut head = record.to_bytes();
        Record::extend(&mut head, 77);
        assert_eq!(
            (Record::from_bytes(&head), Record::extension(&head)),
            (Ok(record), 77)
        );
    }
    let mut status =
        FollowerStatus::new(FollowerHealth::DiskFailed, position, ReplicaMetadata::NONE);
    (status.flushed, status.compared[2].blocks) = (77, 0x8001);
    (status.marked, status.tail) = (3, Tail::Next(run(9, 128)));
    let mut bytes = status.to_bytes();
    assert_eq!(FollowerStatus::from_bytes(&bytes), Ok(status.clone()));
    let extension = Extension {
        barrier_number: 5,
        saved: 6,
        pool: Some(Default::default()),
    };
    for extension in [None, Some(extension)] {
        let mut room = [0; MAX_REPLY];
        let sent = status.to_extended(extension, &mut room);
        assert_eq!(
            FollowerStatus::from_extended(sent),
            Ok((status.clone(), extension))
        );
        assert_eq!(sent == bytes, extension.is_none());
    }
    status.tail = Tail::Next(run(9, 129));
    assert!(FollowerStatus::from_bytes(&status.to_bytes()).is_err());
    bytes[0] = 200;
    assert!(FollowerStatus::from_bytes(&bytes).is_err());
}

#[test]
fn what_is_no_record_is_refused() {
    let write = |run| {
        let position = None;
        Record::Write { run, position }.to_bytes()
    };
    for run in [run(0, 0), run(0, 129), run(u64::MAX, 1)] {
        assert!(Record::from_bytes(&write(run)).is_err(), "{run:?}");
    }
    let mut bytes = write(run(0, 1));
    bytes[0] = 8;
    assert!(Record::from_bytes(&bytes).is_err());
}

#[test]
fn a_board_follows_only_newer_streams_that_are_meant_for_it() {
    let name = |count, to| StreamId {
        guest: GuestId(0),
        epoch: Epoch(1),
        id: MigrationId::of_volumes(count, to),
    };
    let newest = Some(name(2, OTHER));
    assert!(may_follow(OTHER, name(3, OTHER), newest));
    for wrong in [name(1, OTHER), name(2, OTHER), name(3, BoardId(2))] {
        assert!(!may_follow(OTHER, wrong, newest), "{wrong:?}");
    }
}
