//! A damaged disk gives the bytes that were written, or an error. One fault never costs metadata.

use std::collections::BTreeSet;

use storage::*;

use crate::disk::{BLOCK, Disk, SECTOR};
use crate::host::{Host, SMALL, block_of, checksum};
use crate::model::Model;
use crate::seeds;

/// A disk with trees and a sealed log, what it holds, and its last LSN.
pub fn used_disk(seed: u64) -> (Disk, Model, Lsn) {
    let mut host = Host::new(SMALL, seed, true);
    let mut model = Model::new(&host);
    (0..200).for_each(|_| model.act(&mut host));
    host.seal();
    model.rewind(&host);
    model.tolerates_errors = true;
    (host.power_cut(), model, host.pool.end())
}

/// Opens a disk that has one fault, continues to use it, and returns how many blocks could not be read at first.
fn survives(disk: Disk, mut model: Model, end: Lsn) -> usize {
    let mut host = Host::open(disk, end.0, checksum).unwrap();
    assert_eq!(host.pool.end(), end);
    let errors = model.verify(&mut host);
    (0..10).for_each(|_| model.act(&mut host));
    host.settle();
    model.verify(&mut host);
    assert_eq!(
        Audit {
            degraded_nodes: 0,
            ..host.audit()
        },
        Audit::default()
    );
    errors
}

pub fn is_data(block: &[u8; BLOCK_BYTES]) -> bool {
    block[4..] == block[..BLOCK_BYTES - 4]
}

#[test]
fn any_block_may_rot_or_be_hit_by_a_misdirected_write() {
    for seed in seeds(1) {
        let (disk, model, end) = used_disk(seed);
        let mut rng = fastrand::Rng::with_seed(seed);
        for (&offset, block) in &disk.current.0 {
            let (mut damaged, at) = (disk.clone(), rng.usize(..BLOCK_BYTES));
            match rng.u32(..3) {
                0 => damaged.corrupt(offset + at as u64, &[block[at] ^ 4]),
                1 => damaged.corrupt(offset, &**rng.choice(disk.current.0.values()).unwrap()),
                _ => damaged
                    .unreadable
                    .extend((offset..offset + BLOCK).step_by(SECTOR)),
            }
            // A block of data is lost in each dataset that shares it, and takes no neighbour along.
            assert!(survives(damaged, model.clone(), end) <= if is_data(block) { 7 } else { 0 });
        }
    }
}

#[test]
fn any_erase_block_may_be_lost() {
    for seed in seeds(6) {
        let (disk, model, end) = used_disk(seed);
        for start in BTreeSet::from_iter(disk.current.0.keys().map(|it| it - it % ERASE_BYTES)) {
            let mut damaged = disk.clone();
            match seed % 2 {
                0 => damaged.corrupt(start, &vec![0xff; ERASE_BYTES as usize]),
                _ => damaged
                    .unreadable
                    .extend((start..start + ERASE_BYTES).step_by(SECTOR)),
            }
            let errors = survives(damaged, model.clone(), end);
            assert!(
                errors == 0
                    || disk
                        .current
                        .0
                        .range(start..start + ERASE_BYTES)
                        .any(|it| is_data(it.1))
            );
        }
    }
}

#[test]
fn opening_restores_a_lost_copy_so_that_the_other_may_be_lost_next() {
    let (mut disk, model, end) = used_disk(1);
    for start in [0, ERASE_BYTES, 0] {
        disk.corrupt(start, &vec![0; ERASE_BYTES as usize]);
        assert!(
            Pool::open(&mut disk, Checksums::uniform(checksum))
                .unwrap()
                .health()
                .repaired
                > 0
        );
    }
    assert_eq!(survives(disk, model, end), 0);
}

#[test]
fn lost_copies_are_counted_once_and_never_for_a_power_cut() {
    let (mut disk, ..) = used_disk(1);
    let lost = |disk: &mut Disk| {
        Pool::open(disk, Checksums::uniform(checksum))
            .unwrap()
            .lost_copies()
    };
    assert_eq!(lost(&mut disk), 0);
    disk.corrupt(0, &vec![0; ERASE_BYTES as usize]);
    assert!(lost(&mut disk) > 0);
    assert_eq!(lost(&mut disk), 0);
}

/// The offsets of the blocks that contain `bytes`.
pub fn containing(disk: &Disk, bytes: &[u8]) -> Vec<u64> {
    let blocks = disk.current.0.iter();
    blocks
        .filter(|it| it.1.windows(bytes.len()).any(|it| it == bytes))
        .map(|it| *it.0)
        .collect()
}

#[test]
fn a_leaf_is_repaired_from_its_copy_or_else_reads_as_lost_until_overwritten() {
    let mut host = Host::new(SMALL, 1, false);
    let volume = host.create("data", Kind::Thin, 2000).unwrap();
    host.fill(volume, 0..2, 7).unwrap();
    host.fill(volume, 1000..1001, 8).unwrap();
    host.settle();
    let leaf = containing(
        &host.io.disk,
        &checksum(&block_of(7)).to_le_bytes().repeat(2),
    );
    for (copies, expected) in [(1, Some(7)), (2, None)] {
        leaf[..copies]
            .iter()
            .for_each(|it| host.io.disk.corrupt(*it, b"rot"));
        host.restart();
        assert_eq!(host.read(volume, 0..2), [expected; 2]);
        host.settle();
        assert_eq!(
            (
                host.audit().degraded_nodes,
                host.pool.health().damaged_nodes
            ),
            (0, copies as u64 - 1)
        );
    }
    host.fill(volume, 0..1, 9).unwrap();
    host.settle();
    assert_eq!(host.read(volume, 0..2), [Some(9), None]);
    assert_eq!(host.read(volume, 1000..1001), [Some(8)]);
    assert_eq!(
        host.audit(),
        Audit {
            leaked: 1,
            ..Audit::default()
        }
    );
}

#[test]
fn rot_in_the_last_sync_is_an_error_once_sealed_and_a_reported_loss_before() {
    for (has_cache, is_sealed, expected) in [
        (false, false, None),
        (true, true, None),
        (true, false, Some(7)),
    ] {
        let mut host = Host::new(SMALL, 1, has_cache);
        let volume = host.create("data", Kind::Thin, 16).unwrap();
        for value in [7, 8] {
            host.fill(volume, 0..1, value).unwrap();
            host.sync();
        }
        if is_sealed {
            host.seal();
        }
        host.io
            .disk
            .corrupt(containing(&host.io.disk, &block_of(8))[0], b"rot");
        host.restart_at_once();
        assert_eq!(
            (host.read(volume, 0..1)[0], host.pool.health().dropped_sync),
            (expected, expected.is_some())
        );
    }
}

#[test]
fn a_gap_in_both_journals_is_refused_without_a_write() {
    let mut host = Host::new(SMALL, 1, true);
    for name in ["first", "second"] {
        host.create(name, Kind::Thin, 1).unwrap();
        host.sync();
    }
    let mut disk = host.power_cut();
    for block in containing(&disk, b"first") {
        disk.corrupt(block + SECTOR as u64, b"rot");
    }
    assert_eq!(
        (
            Pool::open(&mut disk, Checksums::uniform(checksum)).err(),
            disk.counts.written
        ),
        (Some(Error::Damaged), 0)
    );
}

#[test]
fn only_a_readable_disk_without_a_superblock_has_no_pool() {
    let open = |mut disk: Disk| {
        Pool::open(&mut disk, Checksums::uniform(checksum)).map(|it| it.datasets().count())
    };
    let mut blank = Disk::new(SMALL.bytes, true);
    assert_eq!(open(blank.clone()), Err(Error::NoPool));
    blank.unreadable.insert(0);
    assert_eq!(open(blank), Err(Error::Damaged));
    let (mut disk, ..) = used_disk(1);
    disk.bytes /= 2;
    assert_eq!(open(disk.clone()), Err(Error::Damaged));
    disk.bytes *= 4;
    assert!(open(disk.clone()).unwrap() > 0);
    Pool::format(&mut disk, SMALL, 2, checksum).unwrap();
    assert_eq!(open(disk), Ok(0));
}

/// A pool whose volume has 7 in its tree, and over that a durable 8 in the unsealed log.
pub fn overwritten() -> (Host, DatasetId) {
    let mut host = Host::new(SMALL, 1, true);
    let volume = host.create("data", Kind::Thin, 16).unwrap();
    host.fill(volume, 0..2, 7).unwrap();
    host.settle();
    host.fill(volume, 0..1, 8).unwrap();
    host.sync();
    (host, volume)
}

fn assert_refused(mut disk: Disk) {
    assert_eq!(
        (
            Pool::open(&mut disk, Checksums::uniform(checksum)).err(),
            disk.counts.written
        ),
        (Some(Error::Damaged), 0)
    );
}

#[test]
fn an_outdated_superblock_is_refused() {
    // The longer history laps the journal, so that the old superblock finds none of its log.
    for syncs in [1, 300] {
        let (mut host, volume) = overwritten();
        let old = host.io.disk.current.clone();
        host.settle();
        for _ in 0..syncs {
            host.fill(volume, 0..1, 9).unwrap();
            host.sync();
        }
        let mut disk = host.power_cut();
        for offset in containing(&disk, b"HEARTHPL") {
            disk.corrupt(
                offset,
                old.0.get(&offset).map_or(&[0; BLOCK_BYTES], |it| &**it),
            );
        }
        assert_refused(disk);
    }
}

#[test]
fn an_unreadable_journal_is_not_erased() {
    let mut disk = overwritten().0.power_cut();
    for offset in containing(&disk, &checksum(&block_of(8)).to_le_bytes()) {
        disk.unreadable
            .extend((offset..offset + BLOCK).step_by(SECTOR));
    }
    assert_refused(disk);
}

#[test]
fn an_unreadable_block_of_the_last_sync_does_not_bring_back_older_data() {
    let (mut host, volume) = overwritten();
    host.io.disk.unreadable = BTreeSet::from_iter(containing(&host.io.disk, &block_of(8)));
    host.restart_at_once();
    assert_eq!(host.read(volume, 0..2), [None, Some(7)]);
}

#[test]
fn a_read_error_that_has_passed_does_not_cost_the_tree() {
    let (mut host, volume) = overwritten();
    host.restart();
    host.io.disk.unreadable = host.io.disk.current.0.keys().copied().collect();
    assert_eq!(host.read(volume, 1..2), [None]);
    host.io.disk.unreadable.clear();
    host.settle();
    assert_eq!(host.read(volume, 0..2), [Some(8), Some(7)]);
}

#[test]
fn a_write_that_formatting_loses_does_not_bring_back_the_old_pool() {
    let old = overwritten().0.power_cut();
    for offset in containing(&old, b"HEARTHPL") {
        let mut disk = old.clone();
        Pool::format(&mut disk, SMALL, 2, checksum).unwrap();
        disk.corrupt(offset, &*old.current.0[&offset]);
        assert_eq!(
            Pool::open(&mut disk, Checksums::uniform(checksum))
                .unwrap()
                .datasets()
                .count(),
            0
        );
    }
}

#[test]
fn an_audit_does_not_wait_for_a_failed_checkpoint() {
    let (mut host, _) = overwritten();
    while host.step() {}
    host.io.disk.writes_left = Some(0);
    host.settle();
    assert_eq!(host.pool.audit(&mut host.io.disk), Err(Error::DiskFailed));
}

#[test]
fn what_a_recovery_has_kept_is_not_dropped_by_the_next() {
    let (mut host, volume) = overwritten();
    host.restart_at_once();
    while host.step() {}
    host.io
        .disk
        .corrupt(containing(&host.io.disk, &block_of(8))[0], b"rot");
    host.restart();
    assert_eq!(host.read(volume, 0..1), [None]);
}

#[test]
fn what_a_recovery_has_dropped_does_not_return() {
    let (mut host, volume) = overwritten();
    host.io
        .disk
        .corrupt(containing(&host.io.disk, &block_of(8))[0], b"torn");
    host.restart_at_once();
    // The same bytes reach the same place in the staging ring, but for another block.
    host.fill(volume, 5..6, 8).unwrap();
    host.io.disk.flush().unwrap();
    host.restart();
    assert_eq!(host.read(volume, 0..1), [Some(7)]);
}

#[test]
fn rot_in_a_flushed_sync_is_an_error_once_the_disk_has_stored_its_receipt() {
    let (mut host, volume) = overwritten();
    while host.step() {}
    assert!(host.pool.sealed() < host.pool.end());
    host.io.disk.flush().unwrap();
    host.io
        .disk
        .corrupt(containing(&host.io.disk, &block_of(8))[0], b"rot");
    // The second opening needs the receipt as much as the first.
    host.restart();
    host.restart();
    assert_eq!(host.read(volume, 0..2), [None, Some(7)]);
    assert!(!host.pool.health().dropped_sync);
}

#[test]
fn a_disk_without_a_cache_never_writes_both_mirrors_at_once() {
    for seed in seeds(3) {
        let mut host = Host::new(SMALL, seed, false);
        let mut model = Model::new(&host);
        for _ in 0..500 {
            model.act(&mut host);
            assert!(host.io.erase_blocks_in_use().filter(|it| *it < 2).count() <= 1);
        }
    }
}

#[test]
fn a_checkpoint_loses_nothing_while_the_disk_fails_all_reads() {
    for (failures, is_cached) in [1, 5, 40, 1000]
        .into_iter()
        .flat_map(|it| [(it, false), (it, true)])
    {
        let (mut host, volume) = overwritten();
        if !is_cached {
            host.restart();
        }
        host.io.disk.failing_reads = failures;
        host.settle();
        assert_eq!(host.pool.health().failure.is_some(), failures == 1000);
        host.restart();
        host.settle();
        assert_eq!(host.read(volume, 0..2), [Some(8), Some(7)]);
        assert_eq!(host.audit(), Audit::default());
    }
}

#[test]
fn readers_try_an_unreadable_node_again() {
    let (mut host, volume) = overwritten();
    host.restart();
    host.io.disk.failing_reads = 4;
    assert_eq!(host.read(volume, 1..2), [None]);
    assert!((0..100).any(|_| host.read(volume, 1..2) == [Some(7)]));
}
