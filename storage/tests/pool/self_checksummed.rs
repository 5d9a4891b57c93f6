//! Blocks that end in their own checksum. All their versions have the same one, so only positions tell them apart.

use storage::*;

use crate::host::{Host, SELF_CHECKSUMMED, SMALL, block_of, checksum};
use crate::model::Model;
use crate::seeds;

const OLD: u32 = SELF_CHECKSUMMED + 1;
const NEW: u32 = SELF_CHECKSUMMED + 2;

#[test]
fn no_write_walk_or_checkpoint_takes_equal_checksums_for_equal_bytes() {
    assert_eq!(checksum(&block_of(OLD)), checksum(&block_of(NEW)));
    for seed in seeds(4) {
        let mut host = Host::new(SMALL, seed, seed % 2 == 0);
        let mut model = Model::self_checksummed(&host);
        for _ in 0..10 {
            (0..60).for_each(|_| model.act(&mut host));
            // A recovery cannot notice that an unflushed write to such a block is torn.
            host.sync();
            model.verify_last_changes(&mut host);
            host.restart();
            model.verify(&mut host);
            model.verify_last_changes(&mut host);
        }
    }
}

#[test]
fn the_last_change_is_exact_in_the_log_and_that_of_the_chunk_in_the_tree() {
    let mut host = Host::new(SMALL, 1, true);
    let volume = host.create("data", Kind::Thin, 32).unwrap();
    let last_changes = |host: &mut Host| {
        [0, 1, 16].map(|block| {
            host.retry(|pool, io| pool.last_change(io, volume, block))
                .unwrap()
        })
    };
    let [old, new] = [OLD, NEW].map(u64::from);
    host.fill(volume, 0..32, OLD).unwrap();
    host.settle();
    host.start_write(volume, 0, &[NEW]).unwrap();
    assert_eq!(host.pool.last_change(&mut host.io, volume, 0), Ok(u64::MAX));
    host.run_until(Pool::visible);
    assert_eq!(last_changes(&mut host), [new, old, old]);
    host.settle();
    assert_eq!(last_changes(&mut host), [new, new, old]);
}
