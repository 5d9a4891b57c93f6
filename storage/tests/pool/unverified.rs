//! Blocks that were taken over get their checksums, whatever shares them by then.

use storage::label::PoolLabel;
use storage::takeover::{OldChecksums, OldVolume, take_over};
use storage::*;

use crate::disk::{BLOCK, Disk};
use crate::host::{Host, block_of, checksum, properties};
use crate::model::Model;
use crate::seeds;

const OFFSET: u64 = ERASE_BYTES;
const VALUE: u32 = 1;
/// Just more than a leaf maps.
const BLOCKS: u32 = 752;

struct EveryFourth;

impl OldChecksums for EveryFourth {
    fn expected(&mut self, _: &mut dyn Device, _: usize, block: u32) -> Option<u32> {
        block.is_multiple_of(4).then(|| checksum(&block_of(VALUE)))
    }
}

/// A pool with the volume `old`, which is full of [`VALUE`] and for the most part unverified.
fn adopted(blocks: u32, seed: u64) -> Host {
    let end = OFFSET + u64::from(blocks) * BLOCK;
    let mut disk = Disk::new(end + (64 << 20), true);
    disk.corrupt(OFFSET, &block_of(VALUE).repeat(blocks as usize));
    let label = PoolLabel::with_metadata_from(end, disk.bytes, 0)
        .unwrap()
        .with_id(seed);
    let volume = OldVolume {
        properties: properties("old", Kind::Thin, blocks),
        offset: OFFSET,
    };
    take_over(
        &mut disk,
        &label,
        &[volume],
        [0..0, 0..0],
        &mut EveryFourth,
        checksum,
    )
    .unwrap();
    let host = Host::open(disk, seed, checksum).unwrap();
    assert_eq!(host.pool.unverified_bytes(), (end - OFFSET) * 3 / 4);
    host
}

#[test]
fn summing_writes_no_data_and_keeps_what_is_shared() {
    // These are more chunks than one checkpoint takes.
    let mut host = adopted(12 * BLOCKS, 1);
    let (volume, unverified) = (host.id("old"), host.pool.unverified_bytes());
    let snapshot = host.snapshot(volume, "before").unwrap();
    host.fill(volume, 16..17, 2).unwrap();
    host.settle();
    assert_eq!(host.pool.unverified_bytes(), unverified);
    assert_eq!(
        host.pool.get(volume).unwrap().unverified_bytes,
        unverified - 12 * BLOCK
    );
    let stored = |host: &mut Host| host.retry(|pool, io| pool.stored_checksum(io, snapshot, 1));
    assert_eq!(stored(&mut host), Ok(StoredChecksum::Unverified));

    let before = host.io.disk.counts.written;
    assert_eq!(host.scrub_all(ScrubScope::Unverified), []);
    assert!(host.io.disk.counts.written - before < unverified / 20);
    host.io.disk.corrupt(OFFSET + BLOCK, b"rot");
    host.restart();
    assert_eq!(
        (host.pool.unverified_bytes(), host.audit()),
        Default::default()
    );
    assert_eq!(
        stored(&mut host),
        Ok(StoredChecksum::Known(checksum(&block_of(VALUE))))
    );
    assert_eq!(host.difference("before", "old"), [Changed::ToData(16..32)]);
    assert_eq!(
        host.scrub_all(ScrubScope::Everything),
        ["old", "before"].map(|it| (it.into(), 1))
    );
}

#[test]
fn an_unreadable_block_gets_no_checksum_from_a_scrub_or_a_move() {
    let mut host = adopted(BLOCKS, 1);
    let volume = host.id("old");
    host.io.disk.unreadable.insert(OFFSET + BLOCK);
    assert_eq!(host.scrub_all(ScrubScope::Unverified), [("old".into(), 1)]);
    assert_eq!(host.pool.unverified_bytes(), BLOCK);
    host.snapshot(volume, "before").unwrap();
    host.fill(volume, 0..1, 2).unwrap();
    host.settle();
    assert_eq!(host.read(volume, 0..3), [Some(2), None, Some(VALUE)]);
}

#[test]
fn summing_goes_with_any_history_and_any_power_cut() {
    for seed in seeds(6) {
        let mut host = adopted(BLOCKS, seed);
        let mut model = Model::of_volume(&mut host, "old", VALUE);
        (0..100).for_each(|_| model.act(&mut host));
        model.scrub = Some(host.pool.start_scrub(ScrubScope::Unverified));
        (0..host.rng.u32(..150)).for_each(|_| model.act(&mut host));
        host.cuts = Some(Vec::new());
        host.scrub_all(ScrubScope::Unverified);
        assert_eq!(host.pool.unverified_bytes(), 0);
        for (disk, _) in host.cuts.unwrap().into_iter().rev().step_by(7).take(8) {
            let mut host = Host::open(disk, seed, checksum).unwrap();
            assert_eq!(host.audit(), Audit::default());
            host.scrub_all(ScrubScope::Unverified);
            assert!(host.pool.datasets().all(|it| it.unverified_bytes == 0));
            model.verify_trees(&mut host);
            for id in Vec::from_iter(host.pool.datasets().map(|it| it.id)) {
                host.retry(|pool, _| pool.delete(id)).unwrap();
            }
            host.settle();
            assert_eq!(host.pool.usage().used, 0);
        }
    }
}
