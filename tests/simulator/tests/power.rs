//! Shutdowns of the whole cluster, under the faults of the main campaign.
//!
//! Every safety property holds meanwhile. Afterwards the cluster becomes whole with no help but that boards which have
//! halted get their power back.

use cluster_proto::ids::{GuestId, GuestSet};
use cluster_proto::state::types::Operation;
use simulator::campaign::{design, run, shrink};
use simulator::dice::Dice;
use simulator::plan::{Act, Plan, protections};
use simulator::stats::Stats;
use simulator::world::ClusterSpec;

use crate::sample::{campaign, seed};

fn with_shutdowns(seed: u64) -> (ClusterSpec, Plan) {
    let (cast, mut plan) = design(seed);
    let dice = &mut Dice::new(seed ^ 0x0ff);
    protections(dice, &cast, &mut plan);
    let end = plan.last().map_or(0, |(at, _)| *at).max(2_000_000);
    let mut order = |dice: &mut Dice, at, operation| {
        plan.push((at, Act::Order(dice.pick(cast.boards.into()), operation)));
    };
    for _ in 0..dice.between(1, 4) {
        let at = dice.between(1_000_000, end);
        let (guest, after) = (GuestId(0), GuestSet::of(GuestId(1)));
        order(dice, at - 200_000, Operation::StartAfter { guest, after });
        let shutdown = Operation::ShutDownCluster {
            force_after_s: dice.below(3) as u16,
            wake_after_s: None,
        };
        order(dice, at, shutdown);
        if dice.chance(300_000) {
            let at = at + dice.below(1_500_000);
            order(dice, at, Operation::CancelClusterShutdown {});
        }
    }
    plan.sort_by_key(|(at, _)| *at);
    (cast, plan)
}

#[test]
fn a_cluster_that_shuts_down_under_faults_is_safe_and_comes_back() {
    let mut stats = Stats::default();
    for seed in (seed()..).take(campaign(150, 5_000)) {
        let (cast, plan) = with_shutdowns(seed);
        let (seen, result) = run(seed, &cast, &plan);
        if let Err(violation) = result {
            panic!("{:#?}", shrink(seed, cast, plan, violation));
        }
        stats.add(&seen);
    }
    assert_eq!(stats.never_seen(&["board_halted"]), [""; 0]);
}
