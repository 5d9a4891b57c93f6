//! Runs with services and a group, under the faults of the main [campaign](crate::campaign).
//!
//! [`plan`] adds what operators and clients do. The properties are checked by [`crate::oracle::announcers`] and
//! [`crate::oracle::groups`].

pub mod plan;

use crate::campaign::{Failure, full_design, run_and_shrink};
use crate::dice::Dice;
use crate::plan::Plan;
pub use crate::settle::settle;
use crate::stats::Stats;
use crate::world::ClusterSpec;

/// What a long campaign must have seen.
pub const RARE: &[&str] = &[
    "address_failed_over",
    "address_withdrawn",
    "board_dismissed",
    "group_grew",
    "group_shrank",
    "guest_shut_down",
    "member_replaced_in_place",
    "member_retired",
    "recalled",
    "reformed",
    "roll_ended",
    "shrunk_during_roll",
    "snapshot_taken",
    "total_loss",
];

/// The boards and the plan of a seed.
#[must_use]
pub fn design(seed: u64) -> (ClusterSpec, Plan) {
    let (mut cast, mut acts) = full_design(seed);
    let mut dice = Dice::new(seed ^ 0x5e41);
    // The other slots are for the group.
    cast.guests = [1, 1, 2][dice.pick(3)];
    plan::add_services(&mut dice, &cast, &mut acts);
    plan::add_shutdowns(&mut dice, &mut acts);
    (cast, acts)
}

/// Runs a seed, and shrinks its plan if it fails.
#[must_use]
pub fn run_seed(seed: u64) -> (Stats, Option<Failure>) {
    let (cast, plan) = design(seed);
    run_and_shrink(seed, cast, plan)
}
