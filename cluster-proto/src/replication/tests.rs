//! Single rules of both ends. What they do together, with all that may go wrong, is the simulator's to find.

mod model_pool;
mod pools;

use super::comparison::Comparison;
use super::follower::{Follower, may_follow};
use super::owner::{ClusterView, Owner, PeerBoard, Setup};
use super::queue::{DiskState, RequestQueue, SectorRange};
use super::record::Record;
use super::status::{Extension, FollowerHealth, FollowerStatus};
use super::{BLOCK, Board, Operation, Position, RING, ReplicaMetadata, Tag, Verified};
use crate::bulk::Chunk;
use crate::bulk::frame::{Body, MAX_REPLY, StreamId, StreamKey, StreamSecret};
use crate::ids::{BoardId, BoardSet, Epoch, Era, GuestId, Incarnation, Micros, MigrationId};
use crate::state::types::{Replica, Replicas};
use model_pool::{Card, Cluster, ModelPool};

fn run(first: u64, sectors: u32) -> SectorRange {
    SectorRange {
        volume: 0,
        first,
        sectors,
    }
}

#[test]
fn of_overlapping_writes_the_later_one_waits() {
    let (mut queue, mut disk) = (RequestQueue::new(), ModelPool::new(Card::new()));
    for run in [run(0, 8), run(7, 2), run(9, 1), run(8, 1)] {
        assert!(queue.push(run, run.bytes(), ()).is_some());
    }
    let mut poll = |queue: &mut RequestQueue<()>| {
        assert!(queue.submit(&mut disk, |_| Some(Operation::Write), |_| false));
        let started = queue.iter().filter(|it| it.disk == DiskState::Underway);
        Vec::from_iter(started.map(|it| it.run))
    };
    assert_eq!(poll(&mut queue), [run(0, 8), run(9, 1)]);
    let first = queue.iter().next().expect("it is queued").tag();
    queue.complete(first, true);
    for _ in 0..2 {
        assert_eq!(
            poll(&mut queue),
            [run(7, 2), run(9, 1)],
            "the last waits for the second"
        );
    }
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

fn stream_key() -> StreamKey {
    let name = StreamId {
        guest: GuestId(0),
        epoch: Epoch(1),
        id: MigrationId::of_volumes(1, OTHER),
    };
    StreamSecret::new(&[7; 32], 9).stream(Era::BLANK, name)
}

/// Two copies of two segments that are in sync, until the follower's first block changes behind its back.
fn differing_copies() -> Cluster {
    let mut card = Card::new();
    card.volume.state.sectors = 256;
    let mut cluster = Cluster::boot(1, card.clone(), card);
    assert_eq!(cluster.owner.compare(1, true), None, "no copy is in sync");
    cluster.resync();
    cluster.write(0..2, 1);
    cluster.run(20);
    cluster.its.card.volume.blocks.insert(0, 9);
    cluster
}

fn finish_check(cluster: &mut Cluster, id: u64, repairs: bool) -> Comparison {
    let report = cluster.until(|it| {
        it.owner
            .compare(id, repairs)
            .filter(|it| it.done == Comparison::DONE)
    });
    cluster.run(20);
    report
}

#[test]
fn a_comparison_counts_what_differs_until_it_may_repair() {
    let mut cluster = differing_copies();
    for (id, repairs, differing) in [(1, false, 1), (2, false, 1), (3, true, 1), (4, false, 0)] {
        let expected = Comparison {
            done: Comparison::DONE,
            differing,
            right: 0,
            wrong: 0,
            differing_on: BoardSet(if differing > 0 { OTHER.bit() } else { 0 }),
            unreadable: 0,
            is_broken: false,
        };
        // An equal request shares a comparison that has read nothing yet.
        for id in [id, id + 10] {
            assert_eq!(
                cluster.owner.compare(id, repairs).map(|it| it.done),
                Some(0)
            );
        }
        assert_eq!(finish_check(&mut cluster, id, repairs), expected);
        assert_eq!(cluster.owner.compare(id + 10, repairs), Some(expected));
        assert_eq!(cluster.owner.take_compared(), Some(expected));
        assert_eq!(cluster.owner.take_compared(), None);
    }
    cluster.assert_equal();
    // Its board is lost in the middle.
    assert!(cluster.owner.compare(5, true).is_some());
    cluster.owner.disconnect(0);
    assert!(
        cluster
            .owner
            .compare(5, true)
            .is_some_and(|it| it.is_broken)
    );
}

#[test]
fn a_check_does_not_share_a_comparison_that_repairs_less() {
    let mut cluster = differing_copies();
    cluster.owner.compare(1, false);
    cluster.owner.compare(2, true);
    for (id, repairs) in [(2, true), (1, false)] {
        assert_eq!(finish_check(&mut cluster, id, repairs).differing, 1);
    }
    cluster.assert_equal();
}

#[test]
fn a_check_does_not_share_a_comparison_that_has_passed_a_block() {
    let mut cluster = differing_copies();
    cluster.owner.compare(1, false);
    cluster.owner.compare_from(0, 0, 8);
    cluster.owner.compare(2, false);
    assert_eq!(
        [2, 1].map(|id| finish_check(&mut cluster, id, false).differing),
        [1, 0]
    );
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
    ];
    for record in records {
        assert_eq!(Record::from_bytes(&record.to_bytes()), Ok(record));
        assert!(Record::from_bytes(&record.to_bytes()[1..]).is_err());
    }
    let mut head = records[3].to_bytes();
    Record::extend(&mut head, 77);
    assert_eq!(
        (Record::from_bytes(&head), Record::extension(&head)),
        (Ok(records[3]), 77)
    );
    let mut status =
        FollowerStatus::new(FollowerHealth::DiskFailed, position, ReplicaMetadata::NONE);
    (status.flushed, status.compared[2].blocks) = (77, 0x8001);
    status.marked = 3;
    let mut bytes = status.to_bytes();
    assert_eq!(FollowerStatus::from_bytes(&bytes), Ok(status.clone()));
    let extension = Extension {
        barrier_number: 5,
        saved: 6,
        pool: Default::default(),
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
