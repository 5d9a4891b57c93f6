//! Pools that run full together, so that an owner takes writes back that its followers have received.

use simulator::dice::Dice;
use simulator::volumes::{Plan, Strike, run};

use crate::sample::{campaign, seed};

#[test]
fn volumes_stay_equal_when_all_pools_run_full() {
    let first = seed();
    for seed in first..first + campaign(24, 1_000) {
        let dice = &mut Dice::new(seed);
        let copies = 2 + dice.pick(2);
        let mut strikes = Vec::from_iter((0..copies).map(|at| (1, Strike::Full(at, true))));
        // After a snapshot every write needs space.
        strikes.push((dice.below(200_000), Strike::Snapshot));
        for _ in 0..4 {
            let at = dice.pick(copies);
            let strike = match dice.below(6) {
                0 => Strike::Snapshot,
                1 => Strike::DeleteSnapshot,
                2 => Strike::Kill(at),
                _ => Strike::Full(at, false),
            };
            strikes.push((dice.below(3_000_000), strike));
        }
        let plan = Plan {
            copies: copies as u8,
            idle_ratio: 16,
            strikes,
        };
        let outcome = run(seed, &plan, None).1;
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}, {plan:?}");
    }
}
