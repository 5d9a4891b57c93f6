//! The cards' time for a transaction of PostgreSQL on a disk with two copies: Hearth's volume, and DRBD's.

use super::Usage;
use crate::drbd::pair::{Keeper, Meter, PAIR, Pair, Wire};
use crate::measure::Measured;
use crate::{disk, orders};

const WARM_UP: u32 = 100;
/// PostgreSQL takes several checkpoints of its own in this many.
const TRANSACTIONS: u32 = 2_000;

/// Measures `pgbench_ratio`. The two cards work in parallel, so the busier one counts.
///
/// # Panics
/// If a board does not do what it should, or the copies do not stay in sync.
pub fn ratio() -> Measured {
    let mut measured = Measured::from(Vec::new());
    let mut busier = |keeper, keys: [&'static str; 2]| {
        let [owner, follower] = transaction(keeper);
        owner.report(&mut measured, keys[0]);
        follower.report(&mut measured, keys[1]);
        owner.microseconds.max(follower.microseconds)
    };
    let hearth = busier(Keeper::Hearth, ["pgbench_owner", "pgbench_follower"]);
    let drbd = busier(Keeper::Drbd, ["pgbench_primary", "pgbench_secondary"]);
    measured.values.push(("pgbench_ratio", drbd / hearth));
    measured
}

/// What a transaction takes of each board's card, with its share of the pool's checkpoint.
fn transaction(keeper: Keeper) -> [Usage; 2] {
    let pair = Pair::start(keeper, Wire::Clear, Meter::Card, "postgres.ext4");
    let said = pair.order("postgres-alone");
    assert!(
        !said.contains("FAILED"),
        "PostgreSQL does not start\n{said}"
    );
    let in_sync = pair.in_sync();
    let [before, after] = [WARM_UP, TRANSACTIONS].map(|transactions| {
        let order = format!("pgbench-{transactions}");
        orders::assert_done(&order, transactions, &pair.order(&order));
        if keeper == Keeper::Hearth {
            disk::start_checkpoint(&pair.cluster);
        }
        disk::at_rest(&pair.cluster, || {
            PAIR.map(|board| Usage::of(&pair.cluster, board))
        })
    });
    assert!(
        in_sync.is_some() && pair.in_sync() == in_sync,
        "the disks did not stay in sync"
    );
    [0, 1].map(|board| after[board].each_since(before[board], TRANSACTIONS))
}
