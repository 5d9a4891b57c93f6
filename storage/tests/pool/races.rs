//! Orders of events that random histories rarely reach.

use storage::*;

use crate::host::{Host, SMALL, checksum};
use crate::seeds;

#[test]
fn a_block_is_not_overwritten_in_place_under_an_older_read() {
    let mut host = Host::new(SMALL, 1, true);
    let volume = host.create("data", Kind::Thin, 16).unwrap();
    host.fill(volume, 0..16, 1).unwrap();
    host.settle();
    let read = host.hold_read(volume, 0);
    host.fill(volume, 0..1, 2).unwrap();
    host.settle();
    assert_eq!(host.finish_read(read), [Some(1)]);
}

#[test]
fn a_checkpoint_does_not_make_the_last_sync_look_torn() {
    for seed in seeds(60) {
        let mut host = Host::new(SMALL, seed, true);
        host.has_straggler = true;
        let volume = host.create("data", Kind::Thin, 16).unwrap();
        // The checkpoint moves the block into the chunk, whose checksums are in the same sync.
        host.fill(volume, 0..16, 1).unwrap();
        host.fill(volume, 0..1, 2).unwrap();
        host.sync();
        host.cuts = Some(Vec::new());
        host.settle();
        for (disk, _) in host.cuts.unwrap().into_iter().take(8) {
            let mut host = Host::open(disk, seed, checksum).unwrap();
            assert_eq!(host.read(volume, 0..2), [Some(2), Some(1)]);
        }
    }
}

#[test]
fn trees_outgrow_the_cache_while_requests_linger() {
    const LEAVES: u32 = 100;
    const LEAF_BLOCKS: u32 = 46 * CHUNK_BLOCKS;
    for seed in seeds(4) {
        let geometry = Geometry {
            log_blocks: 1024,
            bytes: 80 << 20,
            ..SMALL
        };
        let mut host = Host::new(geometry, seed, true);
        host.has_straggler = true;
        let volume = host
            .create("data", Kind::Thin, LEAVES * LEAF_BLOCKS)
            .unwrap();
        let leaves = || (0..LEAVES).map(|it| it * LEAF_BLOCKS);
        leaves().for_each(|at| host.fill(volume, at..at + 3, at + 1).unwrap());
        host.settle();
        // One checkpoint writes each leaf for its discard, and needs it again for its write.
        for at in leaves() {
            host.retry(|pool, _| pool.discard(volume, at..at + 1, 1))
                .unwrap();
            host.fill(volume, at + 1..at + 2, at + 2).unwrap();
        }
        host.settle();
        assert_eq!((host.io.overlaps, host.audit()), (0, Audit::default()));
        // Another reader's leaf is on its way while all others pass through the cache.
        let last = LEAF_BLOCKS - 1;
        assert_eq!(
            host.pool
                .begin_read(&mut host.io, volume, last..last + 1)
                .err(),
            Some(Error::Busy)
        );
        for at in leaves().rev() {
            assert_eq!(host.read(volume, at..at + 3), [0, at + 2, at + 1].map(Some));
        }
        host.settle();
        assert_eq!(host.pool.health(), Health::default());
    }
}
