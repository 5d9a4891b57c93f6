//! A pool whose checksum accepts everything, so that its metadata can be forged. The fuzz target `pool` uses it, too.

use storage::*;

use crate::disk::Disk;
use crate::host::{Host, SMALL};
use crate::model::Model;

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
pub fn exercise(disk: Disk, seed: u64) -> bool {
    let Ok(mut host) = Host::open(disk, seed, ACCEPT_ALL) else {
        return false;
    };
    host.audit();
    for (id, blocks) in Vec::from_iter(host.pool.datasets().map(|it| (it.id, it.properties.blocks)))
    {
        host.read(id, 0..blocks.min(48));
        _ = host.fill(id, 15..34, 1);
        _ = host.snapshot(id, "copy");
        _ = host.retry(|pool, _| pool.discard(id, 20..740, 2));
        _ = host.retry(|pool, io| pool.next_change(io, id, 0, 1));
        _ = host.reclaimable(id);
        _ = host.retry(|pool, _| pool.delete(id));
    }
    host.settle();
    true
}
