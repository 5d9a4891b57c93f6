//! Any bytes as a pool: with a checksum that accepts everything, mutated metadata causes no panic and no hang.

use storage::*;

use crate::disk::Disk;
use crate::host::{Host, SMALL};
use crate::model::Model;
use crate::seeds;

const ACCEPT_ALL: Checksum = |_| 0;

#[test]
fn forged_metadata_is_refused_or_harmless() {
    let mut opened = [0; 2];
    for seed in seeds(4) {
        let mut disk = Disk::new(SMALL.bytes, false);
        Pool::format(&mut disk, SMALL, seed, ACCEPT_ALL).unwrap();
        let mut host = Host::open(disk, seed, ACCEPT_ALL).unwrap();
        let mut model = Model::new(&host);
        (0..150).for_each(|_| model.act(&mut host));
        host.sync();
        let (disk, mut rng) = (host.io.disk, host.rng);
        let metadata: Vec<_> = disk
            .current
            .0
            .iter()
            .filter(|it| it.1[4..] != it.1[..BLOCK_BYTES - 4])
            .collect();
        for _ in 0..250 {
            let mut forged = disk.clone();
            for _ in 0..rng.u32(1..40) {
                let (offset, block) = rng.choice(&metadata).unwrap();
                let last = block.iter().rposition(|it| *it != 0).unwrap();
                let field = (rng.usize(..=last)..).find(|at| block[*at] != 0).unwrap();
                let value = [0, 0xff, rng.u8(..8), rng.u8(..), block[field] ^ 1][rng.usize(..5)];
                forged.corrupt(
                    **offset + field as u64 + rng.u64(..2) * rng.u64(..16),
                    &[value; 8][..1 << (rng.u32(..8) / 6 * 3)],
                );
            }
            let host = Host::open(forged, seed, ACCEPT_ALL);
            opened[usize::from(host.is_ok())] += 1;
            host.into_iter().for_each(exercise);
        }
    }
    assert!(opened.iter().all(|it| *it > 0), "{opened:?}");
}

fn exercise(mut host: Host) {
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
}
