//! The scrub, and repairs in place.

use storage::*;

use crate::damage::{containing, is_data, overwritten, used_disk};
use crate::host::{Host, SMALL, block_of, checksum, properties};
use crate::seeds;

/// `data` with 100 chunks, of which block 900 holds 7, and two snapshots of it.
fn shared() -> (Host, DatasetId) {
    let mut host = Host::new(SMALL, 1, true);
    let volume = host.create("data", Kind::Thin, 1600).unwrap();
    host.fill(volume, 0..1600, 0).unwrap();
    host.fill(volume, 900..901, 7).unwrap();
    for name in ["a", "b"] {
        host.snapshot(volume, name).unwrap();
        host.fill(volume, 800..801, 1).unwrap();
    }
    host.settle();
    (host, volume)
}

fn rot(host: &mut Host, value: u32) {
    for offset in containing(&host.io.disk, &block_of(value)) {
        host.io.disk.corrupt(offset, b"rot");
    }
}

fn repair(host: &mut Host, name: &str, block: u32, value: u32) -> Result<()> {
    let id = host.id(name);
    host.retry(|pool, io| pool.repair(io, id, block, &block_of(value)))?;
    while host.pool.is_repairing() {
        assert!(host.step());
    }
    Ok(())
}

#[test]
fn shared_chunks_are_read_once_even_if_their_snapshot_has_been_deleted() {
    let (mut host, _) = shared();
    let origin = host.id("a");
    host.pool
        .create(properties("clone", Kind::Thin, 1600), Some(origin))
        .unwrap();
    host.pool.delete(origin).unwrap();
    host.settle();
    let before = host.io.disk.counts.read;
    assert_eq!(host.scrub_all(ScrubScope::Everything), []);
    let chunks = (host.io.disk.counts.read - before) / CHUNK_BYTES as u64;
    assert!((102..106).contains(&chunks), "{chunks}");
}

#[test]
fn a_bad_block_is_reported_for_all_that_share_it_and_repaired_for_all() {
    for is_unreadable in [false, true] {
        let (mut host, volume) = shared();
        if is_unreadable {
            host.io.disk.unreadable = containing(&host.io.disk, &block_of(7))
                .into_iter()
                .collect();
        } else {
            rot(&mut host, 7);
        }
        assert_eq!(
            host.scrub_all(ScrubScope::Everything),
            ["data", "a", "b"].map(|it| (it.into(), 900))
        );
        assert_eq!(repair(&mut host, "a", 900, 8), Err(Error::Damaged));
        assert_eq!(repair(&mut host, "a", 900, 7), Ok(()));
        host.restart_at_once();
        assert_eq!(host.read(volume, 900..901), [Some(7)]);
        assert_eq!(host.scrub_all(ScrubScope::Everything), []);
    }
}

#[test]
fn a_block_that_a_checkpoint_could_not_read_can_still_be_repaired() {
    let (mut host, volume) = overwritten();
    host.io.disk.unreadable = containing(&host.io.disk, &block_of(8))
        .into_iter()
        .collect();
    host.settle();
    assert_eq!(host.read(volume, 0..2), [None, Some(7)]);
    assert_eq!(repair(&mut host, "data", 2, 0), Err(Error::Invalid));
    repair(&mut host, "data", 0, 8).unwrap();
    assert_eq!(host.read(volume, 0..2), [Some(8), Some(7)]);
}

#[test]
fn a_resumed_scrub_misses_nothing_although_snapshots_came_and_went() {
    let (mut host, volume) = shared();
    rot(&mut host, 7);
    let mut cursor = host.pool.start_scrub(ScrubScope::Everything);
    for _ in 0..20 {
        host.retry(|pool, io| pool.scrub(io, &mut cursor, &|_| true))
            .unwrap();
    }
    let mut saved = [0; POOL_METADATA_BYTES];
    saved[..ScrubCursor::BYTES].copy_from_slice(&cursor.to_bytes());
    host.pool.set_pool_metadata(&saved).unwrap();
    for name in ["a", "b"] {
        host.pool.delete(host.id(name)).unwrap();
    }
    host.settle();
    host.snapshot(volume, "c").unwrap();
    host.settle();
    host.restart();
    assert_eq!(
        ScrubCursor::from_bytes(host.pool.pool_metadata().first_chunk().unwrap()),
        cursor
    );
    assert_eq!(
        host.scrub(cursor).unwrap(),
        ["data", "c"].map(|it| (it.into(), 900))
    );
}

#[test]
fn what_a_damaged_leaf_mapped_is_reported() {
    let (mut host, volume) = overwritten();
    host.snapshot(volume, "a").unwrap();
    host.settle();
    let sums = [8, 7].map(|it| checksum(&block_of(it)).to_le_bytes());
    for offset in containing(&host.io.disk, sums.as_flattened()) {
        host.io.disk.corrupt(offset, b"rot");
    }
    host.restart();
    let expected = ["data", "a"].map(|name| Vec::from_iter((0..16).map(|it| (name.into(), it))));
    assert_eq!(host.scrub_all(ScrubScope::Everything), expected.concat());
}

#[test]
fn all_metadata_survives_the_loss_of_every_erase_block_with_a_scrub_in_between() {
    for seed in seeds(2) {
        let (disk, model, _) = used_disk(seed);
        let mut host = Host::open(disk, seed, checksum).unwrap();
        host.settle();
        for start in (0..SMALL.bytes).step_by(ERASE_BYTES as usize) {
            let image = host.io.disk.current.clone();
            for (offset, _) in image
                .0
                .range(start..start + ERASE_BYTES)
                .filter(|it| !is_data(it.1))
            {
                host.io.disk.corrupt(*offset, &[0; BLOCK_BYTES]);
            }
            host.scrub_all(ScrubScope::Everything);
            assert_eq!(host.audit(), Audit::default());
        }
        host.restart();
        assert_eq!(
            (model.verify(&mut host), host.pool.health()),
            Default::default()
        );
    }
}
