//! Replication between pools: what a resync costs, snapshots, full pools, repairs and credits.

use super::model_pool::{Card, Cluster, SECTORS};
use super::{OTHER, run};
use crate::ids::BoardSet;
use crate::replication::comparison::Comparison;
use crate::replication::full_pool::ReturnedWrite;
use crate::replication::lineage::Lineage;
use crate::replication::owner::OwnerError;
use crate::replication::pool::UNPROVEN_PREFIX;
use crate::replication::queue::{Action, RequestQueue};
use crate::replication::volume_change::VolumeChange;
use crate::replication::{NO_CHECKSUM, SEGMENT};

/// Two copies in sync, with data in 40 segments.
fn written() -> Cluster {
    let mut cluster = Cluster::boot(1, Card::new(), Card::new());
    cluster.resync();
    cluster.write(0..40, 1);
    cluster
}

#[track_caller]
fn compared_segments(cluster: &mut Cluster) -> u64 {
    cluster.resync().compared / SEGMENT as u64
}

fn snapshot_ids(card: &Card) -> Vec<u64> {
    card.snapshots.iter().map(|it| it.0.id).collect()
}

#[test]
fn new_volumes_and_clones_get_in_sync_unused_and_without_a_comparison() {
    let mut clone = Card::new();
    clone.volume.set(800, Some(1), None);
    let unrelated = clone.clone();
    clone.volume.state.lineage = Lineage::seeded(9, clone.volume.state.stamp);
    for (card, segments) in [(Card::new(), 0), (clone, 0), (unrelated, 1)] {
        let mut cluster = Cluster::boot(1, card.clone(), card);
        cluster.set.forced = false;
        assert_eq!(compared_segments(&mut cluster), segments);
    }
}

#[test]
fn a_restart_compares_nothing() {
    let mut cluster = written();
    for _ in 0..2 {
        cluster.restart();
        assert_eq!(compared_segments(&mut cluster), 0);
    }
}

#[test]
fn an_old_card_is_simply_behind_on_either_board() {
    for is_owners in [false, true] {
        let mut cluster = written();
        let old = cluster.its.card.clone();
        cluster.write(1_000_000..1_000_003, 2);
        cluster.restart();
        cluster.resync();
        cluster.discard(run(0, 256));
        match is_owners {
            true => cluster.own.card = old,
            false => cluster.its.card = old,
        }
        cluster.restart();
        assert_eq!(compared_segments(&mut cluster), 3 + 2);
    }
}

#[test]
fn offline_changes_on_both_sides_are_found() {
    let mut cluster = written();
    cluster.own.card.volume.set(128, Some(2), None);
    // More stretches than one answer holds, and data beyond the owner's end.
    (0..30).for_each(|it| {
        cluster
            .its
            .card
            .volume
            .set((100 + 2 * it) * 128, Some(3), None)
    });
    cluster.its.card.volume.state.sectors += 8;
    cluster.its.card.volume.set(SECTORS, Some(3), None);
    cluster.restart();
    let stats = cluster.resync();
    assert_eq!(stats.compared, 31 * SEGMENT as u64);
    assert!(stats.sent < 16 << 10, "no zeros are sent: {stats:?}");
}

#[test]
fn a_rollback_starts_from_a_common_snapshot_when_all_histories_are_forgotten() {
    let mut cluster = written();
    assert_eq!(cluster.snapshot(1), Ok(()));
    cluster.write(5..7, 2);
    for _ in 0..6 {
        cluster.restart();
        cluster.resync();
    }
    cluster.own.card.volume = cluster.own.card.snapshots[0].1.clone();
    cluster.restart();
    assert_eq!(compared_segments(&mut cluster), 2);
}

#[test]
fn an_interrupted_resync_resumes() {
    for has_snapshot in [false, true] {
        let mut cluster = written();
        if has_snapshot {
            assert_eq!(cluster.snapshot(1), Ok(()));
        }
        cluster.its.card = Card::new();
        cluster.restart();
        cluster.step_us = 250_000;
        cluster.until(|it| (it.its.card.volume.blocks.len() >= 30).then_some(()));
        cluster.own.card.volume.set(0, Some(2), None);
        cluster.restart();
        let segments = compared_segments(&mut cluster);
        assert!(segments < 30, "{segments}");
    }
}

#[test]
fn a_resync_marks_a_copy_as_incomplete_only_if_it_changes_it_and_before_it_does() {
    for differs in [false, true] {
        let mut cluster = written();
        let old = cluster.its.card.clone();
        if differs {
            cluster.write(0..3, 2);
        }
        cluster.its.card = old.clone();
        cluster.restart();
        let mut was_incomplete = false;
        cluster.until(|it| {
            let card = &it.its.card;
            let metadata = card.metadata.unwrap();
            was_incomplete |= metadata.is_incomplete();
            assert!(was_incomplete || card.volume.blocks == old.volume.blocks);
            it.follower.was_resynced().then_some(())
        });
        assert_eq!(was_incomplete, differs);
        cluster.assert_equal();
    }
}

#[test]
fn an_equal_copy_has_not_diverged_if_only_it_records_the_end_of_its_resync() {
    let mut cluster = written();
    cluster.restart();
    let before = cluster.its.card.volume.state.lineage;
    let owners = cluster.own.card.volume.clone();
    cluster.until(|it| (it.its.card.volume.state.lineage != before).then_some(()));
    cluster.own.card.volume = owners;
    cluster.restart();
    cluster.resync();
    assert_eq!(snapshot_ids(&cluster.its.card), []);
}

#[test]
fn a_returning_copy_gets_new_snapshots_and_loses_only_deleted_ones() {
    let mut cluster = written();
    assert_eq!([1, 2].map(|id| cluster.snapshot(id)), [Ok(()); 2]);
    cluster.is_follower_in = false;
    assert_eq!(
        cluster.change(&VolumeChange::DeleteSnapshot { id: 1 }),
        Ok(())
    );
    cluster.own.card.snapshots.clear();
    for id in [3, 4] {
        cluster.write(id..id + 2, id as u8);
        assert_eq!(cluster.snapshot(id), Ok(()));
    }
    cluster.write(9..10, 5);
    assert_eq!(compared_segments(&mut cluster), 2 + 2 + 1);
    assert_eq!(snapshot_ids(&cluster.its.card), [2, 3, 4]);
}

#[test]
fn a_snapshot_during_a_resync_reaches_the_new_copy() {
    let mut cluster = written();
    cluster.its.card = Card::new();
    cluster.restart();
    cluster.until(|it| (it.its.card.volume.blocks.len() >= 10).then_some(()));
    assert_eq!(cluster.snapshot(1), Ok(()));
    cluster.write(0..20, 2);
    cluster.resync();
    assert_eq!(snapshot_ids(&cluster.its.card), [1]);
}

#[test]
fn all_copies_grow_and_a_snapshot_keeps_its_size() {
    let mut cluster = written();
    let sectors = SECTORS + 2_048;
    assert_eq!(cluster.snapshot(1), Ok(()));
    assert_eq!(
        cluster.change(&VolumeChange::Grow { volume: 0, sectors }),
        Ok(())
    );
    cluster.write(SECTORS / 128..sectors / 128, 2);
    cluster.assert_equal();
    assert_eq!(
        (cluster.set.sizes[0], cluster.set.in_sync.len()),
        ((320 << 10) + 1, 2)
    );
    cluster.its.card.snapshots.clear();
    cluster.restart();
    cluster.resync();
}

#[test]
fn a_full_follower_leaves_deletes_snapshots_and_returns() {
    let mut cluster = written();
    assert_eq!(cluster.snapshot(1), Ok(()));
    cluster.its.is_full = true;
    cluster.write(0..3, 2);
    assert!(cluster.follower.is_full() && cluster.set.on(OTHER).is_none());
    assert_eq!(
        cluster.change(&VolumeChange::DeleteSnapshot { id: 1 }),
        Ok(())
    );
    cluster.run(20);
    assert!(cluster.its.card.snapshots.is_empty() && cluster.set.on(OTHER).is_none());
    cluster.its.is_full = false;
    cluster.run(2);
    assert_eq!(
        cluster.its.card.volume.blocks[&0], 2,
        "that write was acknowledged"
    );
    assert_eq!(compared_segments(&mut cluster), 2);
}

#[test]
fn a_wait_for_space_ends_at_a_lost_block_that_needs_no_change() {
    let mut board = Cluster::boot(1, Card::new(), Card::new()).its;
    let mut queue = RequestQueue::new();
    let lose = |checksum| Action::Lose { checksum };
    let tag = queue.push_action(run(0, 8), 0, lose(7), ()).unwrap().tag();
    board.is_full = true;
    queue.submit_updates(&mut board, |_| true, |_| false);
    queue.complete_full(tag);
    assert!(queue.is_full());
    // The model keeps no checksums, so this is how the two come to agree.
    queue.newest_mut().unwrap().action = lose(NO_CHECKSUM);
    board.is_full = false;
    queue.submit_updates(&mut board, |_| true, |_| false);
    assert!(!queue.is_full());
}

#[test]
fn a_full_owner_fails_over_only_to_a_follower_with_space() {
    for is_follower_full in [false, true] {
        let mut cluster = written();
        (cluster.own.is_full, cluster.its.is_full) = (true, is_follower_full);
        cluster.begin_write(0, 2);
        let mut returned = Vec::new();
        let mut step = |it: &mut Cluster| {
            let take_back = &mut |write: ReturnedWrite| returned.push(write.sectors);
            it.owner
                .poll_full(it.now, BoardSet::of(OTHER), &mut it.own, take_back);
            it.step();
        };
        (0..3_000).for_each(|_| step(&mut cluster));
        assert!(cluster.owner.is_full() && cluster.owner.next_done().is_none());
        assert_eq!(
            cluster.owner.error(),
            (!is_follower_full).then_some(OwnerError::DiskFailed)
        );
        cluster.own.is_full = false;
        step(&mut cluster);
        if is_follower_full {
            assert_eq!(returned, [8]);
            cluster.begin_write(0, 2);
        }
        assert_eq!(cluster.until(|it| it.owner.next_done()), (0, true));
        assert!(!cluster.owner.is_full());
    }
}

#[test]
fn damaged_blocks_of_either_board_come_from_the_other() {
    let mut cluster = written();
    assert_eq!(cluster.snapshot(1), Ok(()));
    cluster.write(0..2, 2);
    for snapshot in [None, Some(1)] {
        cluster.own.card.tree(snapshot).unwrap().damaged.insert(0);
        cluster.its.card.tree(snapshot).unwrap().damaged.insert(128);
        assert!(cluster.owner.repair_block(run(0, 8), snapshot));
        assert!(cluster.follower.repair_block(run(128, 8), snapshot));
        cluster.run(30);
        for board in [&mut cluster.own, &mut cluster.its] {
            assert!(board.card.tree(snapshot).unwrap().damaged.is_empty());
        }
        cluster.assert_equal();
    }
}

#[test]
fn a_returning_copy_repairs_only_the_blocks_whose_version_it_has() {
    for snapshot in [None, Some(1)] {
        let mut cluster = written();
        cluster.is_follower_in = false;
        cluster.write(0..1, 2);
        // The resync compares the next segment too, in which only a neighbour has changed.
        cluster.own.card.volume.set(128 + 8, Some(3), None);
        if let Some(id) = snapshot {
            assert_eq!(cluster.snapshot(id), Ok(()));
        }
        cluster
            .own
            .card
            .tree(snapshot)
            .unwrap()
            .damaged
            .extend([0, 128]);
        cluster.is_follower_in = true;
        cluster.until(|it| it.owner.take_resync_stats());
        for board in [&mut cluster.own, &mut cluster.its] {
            let tree = board.card.tree(snapshot).unwrap();
            assert_eq!(
                (Vec::from_iter(&tree.damaged), tree.blocks[&128]),
                (vec![&0], 1)
            );
        }
        let kept = &cluster.its.card.snapshots[0];
        assert!(kept.0.name.starts_with(UNPROVEN_PREFIX) && kept.1.damaged.is_empty());
        assert_eq!(kept.1.blocks[&0], 1);
    }
}

#[test]
fn a_follower_keeps_the_version_that_a_repair_needs() {
    let mut cluster = written();
    cluster.own.card.volume.damaged.insert(0);
    cluster.own.is_stalled = true;
    assert!(cluster.owner.repair_block(run(0, 8), None));
    cluster.begin_write(0, 2);
    cluster.run(20);
    assert_eq!(cluster.its.card.volume.blocks[&0], 1);
    cluster.own.is_stalled = false;
    assert_eq!(cluster.until(|it| it.owner.next_done()), (0, true));
    assert_eq!(cluster.own.card.volume.blocks[&0], 2);
    cluster.assert_equal();
}

#[test]
fn a_check_chooses_between_two_versions_that_pass_their_checksums_only_if_asked_to() {
    let mut card = Card::new();
    card.volume.state.sectors = 512;
    let mut cluster = Cluster::boot(1, card.clone(), card);
    cluster.resync();
    cluster.write(0..1, 2);
    // The owner's disk has lost that write.
    cluster.own.card.volume.blocks.insert(0, 1);
    for (id, repairs, kept) in [(1, false, 2), (2, true, 1)] {
        let is_done = |it: &Comparison| it.done == Comparison::DONE;
        let found = cluster.until(|it| it.owner.compare(id, repairs).filter(is_done));
        assert_eq!((found.differing, found.right), (1, 0));
        assert_eq!(cluster.its.card.volume.blocks[&0], kept);
    }
}

#[test]
fn a_lost_block_of_a_snapshot_is_an_error_on_a_new_copy() {
    let mut cluster = written();
    assert_eq!(cluster.snapshot(1), Ok(()));
    cluster.write(0..1, 2);
    cluster.own.card.snapshots[0].1.damaged.insert(0);
    cluster.its.card = Card::new();
    cluster.restart();
    cluster.until(|it| it.owner.take_resync_stats());
    assert!(cluster.its.card.snapshots[0].1.damaged.iter().eq(&[0]));
    assert!(cluster.its.card.volume.damaged.is_empty());
}

#[test]
fn a_slow_follower_causes_no_retransmission() {
    for sectors in [8, 128] {
        let (mut cluster, mut pending) = (written(), 0);
        cluster.its.is_stalled = true;
        for segment in 0..1_000 {
            if pending < 8 && cluster.owner.can_accept() {
                cluster
                    .owner
                    .write(&mut cluster.own, run(segment * 128, sectors), 0, |it| {
                        it.fill(2)
                    });
                pending += 1;
            }
            cluster.step();
            pending -= std::iter::from_fn(|| cluster.owner.next_done()).count();
        }
        assert_eq!(pending, 8, "the guest is held back");
        cluster.its.is_stalled = false;
        cluster.run(100);
        cluster.assert_equal();
        assert_eq!(
            (cluster.retransmissions, cluster.owner.in_flight().0),
            (0, 0)
        );
    }
}

#[test]
fn an_older_snapshot_does_not_overwrite_the_only_good_block() {
    let mut cluster = written();
    assert_eq!(cluster.snapshot(1), Ok(()));
    cluster.write(0..1, 2);
    cluster.its.card.snapshots.clear();
    cluster.own.card.volume.damaged.insert(0);
    cluster.restart();
    cluster.resync();
    assert!(
        cluster.own.card.volume.damaged.is_empty() && cluster.its.card.volume.damaged.is_empty()
    );
}

#[test]
fn a_forced_copy_stays_the_newest_if_the_cluster_state_is_lost_at_once() {
    for is_restored in [false, true] {
        let mut cluster = written();
        let generation = cluster.set.generation;
        cluster.own.card.metadata.take_if(|_| is_restored);
        cluster.restart();
        cluster.set.generation = generation;
        cluster.step();
        assert!(
            cluster
                .own
                .card
                .metadata
                .is_some_and(|it| it.generation > generation)
        );
        cluster.restart();
        cluster.set.forced = false;
        cluster.resync();
    }
}
