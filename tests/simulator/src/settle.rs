//! The last phase of a run with services: waits until addresses and groups have come to rest.

use crate::oracle::{announcers, groups};
use crate::plan::leader;
use crate::violation::{Violation, violation};
use crate::world::{Workload, World};

/// How long a healed cluster has to finish its rolls and hand-overs, and how often that is checked, in microseconds.
const SETTLE_TIMEOUT: u64 = 120_000_000;
const SETTLE_POLL: u64 = 100_000;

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
    announcers::unsettled(&world.machines, world.now, state).or_else(|| groups::unsettled(state))
}
