//! Runs with services and a group, under the faults of the main [campaign](crate::campaign).
//!
//! [`plan`] adds what operators and clients do. [`announcers`] and [`groups`] have the properties that must hold.

pub mod announcers;
pub mod groups;
pub mod plan;

use cluster_proto::state::ClusterState;

use crate::campaign::{Failure, full_design, run_and_shrink};
use crate::dice::Dice;
use crate::machine::{BOARDS, GUESTS, VOLUMES};
use crate::oracle::{Violation, violation};
use crate::plan::{Plan, leader};
use crate::stats::Stats;
use crate::world::{ClusterSpec, Workload, World};

type SimState = ClusterState<BOARDS, GUESTS, VOLUMES>;

/// What a long campaign must have seen.
pub const RARE: &[&str] = &[
    "address_failed_over",
    "address_withdrawn",
    "board_dismissed",
    "group_grew",
    "group_shrank",
    "member_replaced_in_place",
    "member_retired",
    "recalled",
    "reformed",
    "roll_ended",
    "shrunk_during_roll",
    "snapshot_taken",
    "total_loss",
];

/// How long a healed cluster has to finish its rolls and hand-overs, and how often that is checked, in microseconds.
const SETTLE_TIMEOUT: u64 = 120_000_000;
const SETTLE_POLL: u64 = 100_000;

/// The boards and the plan of a seed.
#[must_use]
pub fn design(seed: u64) -> (ClusterSpec, Plan) {
    let (mut cast, mut acts) = full_design(seed);
    let mut dice = Dice::new(seed ^ 0x5e41);
    // The other slots are for the group.
    cast.guests = [1, 1, 2][dice.pick(3)];
    plan::add_services(&mut dice, &cast, &mut acts);
    (cast, acts)
}

/// Runs a seed, and shrinks its plan if it fails.
#[must_use]
pub fn run_seed(seed: u64) -> (Stats, Option<Failure>) {
    let (cast, plan) = design(seed);
    run_and_shrink(seed, cast, plan)
}

/// Lets every health check pass, and waits until addresses are evenly announced and groups have finished their work.
///
/// # Errors
/// The first property that does not hold; settling in time is one.
pub fn settle(world: &mut World) -> Result<(), Violation> {
    let Some(Workload { demand, .. }) = world.workload() else {
        return Ok(());
    };
    world.set_workload(Workload {
        demand,
        ..Workload::default()
    });
    let deadline = world.now + SETTLE_TIMEOUT;
    while let Some(what) = unsettled(world) {
        if world.now >= deadline {
            return violation("services settle", what);
        }
        world.run_to(world.now + SETTLE_POLL)?;
    }
    Ok(())
}

fn unsettled(world: &World) -> Option<String> {
    let Some(leader) = leader(world) else {
        return Some("no leader".into());
    };
    let state = world.machines[leader].node.cluster_state();
    announcers::unsettled(world, state).or_else(|| groups::unsettled(state))
}
