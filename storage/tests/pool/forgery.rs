//! A pool whose checksum accepts everything, so that its metadata can be forged. The fuzz target `pool` uses it, too.

use storage::*;

use crate::disk::Disk;
use crate::host::{Host, SMALL};
use crate::model::Model;

/// A whole scrub would report each chunk of a lost subtree.
const SCRUB_STEPS: usize = 100;
const ACCEPT_ALL: Checksum = |_| 0;

/// A disk with a random history.
pub fn original(seed: u64) -> Disk {
    let mut disk = Disk::new(SMALL.bytes, false);
    Pool::format(&mut disk, SMALL, seed, ACCEPT_ALL).unwrap();
    let mut host = Host::open(disk, seed, ACCEPT_ALL).unwrap();
    let mut model = Model::new(&host);
    (0..150).for_each(|_| model.act(&mut host));
    host.sync();
    host.io.disk
}

/// The offsets of the blocks that hold neither zeros nor a volume's data.
pub fn metadata(disk: &Disk) -> Vec<u64> {
    let blocks = disk.current.0.iter();
    blocks
        .filter(|it| it.1[4..] != it.1[..BLOCK_BYTES - 4])
        .map(|it| *it.0)
        .collect()
}

/// Uses and deletes every dataset. Returns false if the pool does not open.
pub fn exercise(mut disk: Disk, seed: u64) -> bool {
    disk.may_be_truncated = true;
    if let Ok(pool) = Pool::open_as(&mut disk, Checksums::uniform(ACCEPT_ALL), OpenMode::Salvage) {
        let mut host = Host::with_pool(pool, disk.clone(), seed, ACCEPT_ALL);
        for id in Vec::from_iter(host.pool.datasets().map(|it| it.id)) {
            host.read(id, 0..1);
            _ = host.retry(|pool, io| pool.next_data(io, id, 0));
        }
    }
    disk.may_be_truncated = false;
    let Ok(mut host) = Host::open(disk, seed, ACCEPT_ALL) else {
        return false;
    };
    host.audit();
    let mut cursor = host.pool.start_scrub(ScrubScope::Everything);
    for _ in 0..SCRUB_STEPS {
        _ = host.retry(|pool, io| pool.scrub(io, &mut cursor, &|_| true));
    }
    cursor = host.pool.start_scrub(ScrubScope::Unverified);
    _ = host.scrub(cursor);
    for (id, blocks) in Vec::from_iter(host.pool.datasets().map(|it| (it.id, it.properties.blocks)))
    {
        host.read(id, 0..blocks.min(48));
        _ = host.fill(id, 15..34, 1);
        let copy = host.snapshot(id, "copy").unwrap_or(id);
        _ = host.retry(|pool, _| pool.discard(id, 20..740, 2));
        _ = host.retry(|pool, io| pool.next_change(io, id, 0, 1));
        _ = host.retry(|pool, io| pool.next_difference(io, copy, id, 0));
        _ = host.reclaimable(id);
        _ = host.retry(|pool, _| pool.delete(id));
    }
    host.settle();
    true
}
