//! Runs: first a phase of faults that looks for what is unsafe, then a healed world that must become whole.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::DEPENDENCY_TIMEOUT;
use cluster_proto::placement::{Choice, choose, fits_elsewhere};
use cluster_proto::state::types::{Operation, Phase, Wanted};
use cluster_proto::timing::Timing;
use cluster_proto::wire::note::Note;

use crate::dice::Dice;
use crate::machine::{BOARDS, Machine, Running};
use crate::plan::{
    Act, Plan, cast, failover_delays, leader, multicast, pace, packages, perform, plan,
    protections, removals, restores,
};
use crate::protection::unprotected;
use crate::stats::Stats;
use crate::violation::Violation;
use crate::world::{ClusterSpec, FAIR, World};

/// A healed cluster has this long, in microseconds of simulated time, and so many leases more than usual ones take.
pub const HEAL: u64 = 40_000_000;
const HEAL_LEASES: u64 = 16;
/// How often wholeness is looked for.
const LOOK: u64 = 100_000;

/// A run that failed, shrunk.
#[derive(Debug)]
pub struct Failure {
    /// Its seed.
    pub seed: u64,
    /// What does not hold.
    pub violation: Violation,
    /// The acts that are needed for it.
    pub plan: Plan,
    /// Its cast.
    pub cast: ClusterSpec,
}

/// Everything about a seed.
#[must_use]
pub fn design(seed: u64) -> (ClusterSpec, Plan) {
    let mut dice = Dice::new(seed ^ 0x5eed);
    let cast = cast(&mut dice);
    let span = dice.between(4_000_000, 20_000_000);
    let mut plan = plan(&mut dice, &cast, span);
    // Of their own dice: all else of a seed is as it would be without them.
    restores(&mut Dice::new(seed ^ 0xf11e), &cast, &mut plan);
    removals(&mut Dice::new(seed ^ 0x90e5), &cast, &mut plan);
    multicast(&mut Dice::new(seed ^ 0x6a0b), &cast, &mut plan);
    (cast, plan)
}

/// Runs a plan with a cast. The statistics are those up to its end or its failure.
pub fn run(seed: u64, cast: &ClusterSpec, plan: &Plan) -> (Stats, Result<(), Violation>) {
    let mut world = World::new(cast.clone(), seed);
    let result = both_phases(&mut world, plan);
    world.stats.seeds = 1;
    world.stats.simulated_us = world.now;
    (world.stats, result)
}

fn both_phases(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    for board in 0..world.machines.len() {
        world.boot(board);
    }
    for (at, act) in plan {
        world.run_to((*at).max(world.now))?;
        perform(world, act)?;
    }
    heal(world)?;
    crate::settle::settle(world)
}

/// Ends all faults, and waits for the cluster to be whole, which it becomes without an operator.
///
/// # Errors
/// The first property that does not hold; wholeness is one.
pub fn heal(world: &mut World) -> Result<(), Violation> {
    world.cut = [[false; BOARDS]; BOARDS];
    world.weather = FAIR;
    (world.start_fails, world.move_fails, world.restore_fails) = (0, 0, 0);
    for board in 0..world.machines.len() {
        world.boot(board);
        world.wake(board);
    }
    // What somebody remembers may be as patient as any package was.
    let timeout = world.longest_pace.lease().0 - Timing::DEFAULT.lease().0;
    // A guest may wait for one that cannot run.
    let has_order = |machine: &Machine| {
        let state = machine.node.cluster_state();
        state
            .guests()
            .any(|it| !state.dependencies(it.0).is_empty())
    };
    let held = DEPENDENCY_TIMEOUT.0 * u64::from(world.machines.iter().any(has_order));
    until_healthy(world, HEAL + HEAL_LEASES * timeout + held)
}

/// Waits for the cluster to be whole, for so many microseconds at most.
///
/// # Errors
/// The first property that does not hold; wholeness is one.
pub fn until_healthy(world: &mut World, within: u64) -> Result<(), Violation> {
    let start = world.now;
    let mut missing = String::new();
    while world.now - start < within {
        world.run_to(world.now + LOOK)?;
        match check_healthy(world)? {
            None => {
                world.stats.heal_ms_max = world.stats.heal_ms_max.max((world.now - start) / 1_000);
                // It must also stay whole.
                return world.run_to(world.now + 1_000_000);
            }
            Some(what) => missing = what,
        }
    }
    Err(Violation {
        property: "wholeness",
        detail: format!("{} s after the last fault: {missing}", within / 1_000_000),
    })
}

/// What keeps the cluster from being whole, if anything does.
fn check_healthy(world: &mut World) -> Result<Option<String>, Violation> {
    for board in 0..world.machines.len() {
        // A board that has halted gets its power back.
        if world.machines[board].node.halt().is_some() {
            world.boot(board);
        }
    }
    let Some(at) = leader(world) else {
        confirm_return(world)?;
        return Ok(Some("no leader".into()));
    };
    let node = &world.machines[at].node;
    let state = node.cluster_state();
    if state.is_shutting_down() {
        return Ok(Some("shutting down".into()));
    }
    let all_disarmed = state.disarmed;
    if all_disarmed || state.boards().any(|(_, board)| board.disarmed) {
        for board in 0..world.machines.len() {
            let off = Operation::Disarm {
                board: BoardId(board as u8),
                on: false,
            };
            world.order(at, off)?;
        }
        if all_disarmed {
            world.order(at, Operation::DisarmAll { on: false })?;
        }
        return Ok(Some("disarmed".into()));
    }
    if !node.is_settled_leader() {
        return Ok(Some("leader is busy".into()));
    }
    for (board, machine) in world.machines.iter().enumerate() {
        let id = BoardId(board as u8);
        if machine.node.era() != node.era() || machine.node.cluster_state().index != state.index {
            return Ok(Some(format!("board {board} is behind")));
        }
        if state
            .membership
            .storage_id(id)
            .is_some_and(|memory| memory != machine.node.storage_id())
        {
            return Ok(Some(format!("board {board} has no seat")));
        }
        let Some(entry) = state.board(id) else {
            continue;
        };
        if !machine.witness
            && (entry.tenure.0 == 0 || entry.incarnation != machine.node.incarnation())
        {
            return Ok(Some(format!("board {board} is out")));
        }
    }
    Ok(check_guests_healthy(world, at).or_else(|| unprotected(&world.machines, at)))
}

/// A return that is refused for a newer package is the one thing that takes an operator. All boards are reachable
/// by now, so the operator knows that no other part of the cluster runs.
fn confirm_return(world: &mut World) -> Result<(), Violation> {
    let is_refused = |machine: &Machine| {
        let note = machine.node.return_blocked_note().filter(|_| machine.on);
        matches!(note, Some(Note::ReturnBlocked { unheard, .. }) if unheard.is_empty())
    };
    match world.machines.iter().position(is_refused) {
        Some(board) => world.reform_with_all(board),
        None => Ok(()),
    }
}

fn check_guests_healthy(world: &World, at: usize) -> Option<String> {
    let state = world.machines[at].node.cluster_state();
    for (id, epoch, guest) in state.guests() {
        let place = usize::from(guest.owner.0);
        match (guest.wanted, guest.phase) {
            (Wanted::Stopped, Phase::Unowned) => {}
            (Wanted::Running, Phase::Unowned) => {
                if choose(state, id) != Choice::Nowhere {
                    return Some(format!("guest {id} does not run, but could"));
                }
            }
            (Wanted::Running, Phase::Running) => {
                let drained = state.board(guest.owner).is_some_and(|board| board.drained);
                if drained && fits_elsewhere(state, id, guest.owner) {
                    return Some(format!("guest {id} has not left"));
                }
                if guest.moving.is_some() {
                    return Some(format!("guest {id} is still on its way"));
                }
                let machine = &world.machines[place];
                let copy = machine.copies[id.at()];
                let permit = machine.node.permit(id, machine.clock.local(world.now));
                let live = |copy: Running| !copy.frozen && !copy.stopped && copy.epoch == epoch;
                if !copy.is_some_and(live) || permit.is_none() {
                    return Some(format!("guest {id} runs only on paper"));
                }
            }
            _ => return Some(format!("guest {id} is between places")),
        }
    }
    let stray = |machine: &Machine, guest: usize| {
        let owned = state.guest(GuestId(guest as u16)).is_some();
        machine.arrived[guest].is_some()
            || machine.awaited[guest].is_some()
            || (machine.copies[guest].is_some() && !owned)
    };
    let strays = world
        .machines
        .iter()
        .any(|machine| (0..machine.copies.len()).any(|guest| stray(machine, guest)));
    strays.then(|| "a copy of no guest, or one that arrived and is nobody's".into())
}

/// Runs a seed; a failure is shrunk.
///
/// # Errors
/// The failure.
pub fn run_seed(seed: u64) -> (Stats, Option<Failure>) {
    let (cast, plan) = full_design(seed);
    run_and_shrink(seed, cast, plan)
}

/// A seed's [`design`] with other timeouts, new packages, protected guests and failover delays.
pub(crate) fn full_design(seed: u64) -> (ClusterSpec, Plan) {
    let (mut cast, mut plan) = design(seed);
    cast.pace = pace(&mut Dice::new(seed ^ 0x9ace));
    packages(&mut Dice::new(seed ^ 0x9ac4), &cast, &mut plan);
    // The seeds that tests keep for what they once met are among the others.
    if matches!(seed % 5, 1 | 2) {
        protections(&mut Dice::new(seed ^ 0xbac4), &cast, &mut plan);
    }
    if seed % 2 == 1 && seed % 5 != 4 {
        failover_delays(&mut Dice::new(seed ^ 0xde1a), &cast, &mut plan);
    }
    (cast, plan)
}

pub(crate) fn run_and_shrink(seed: u64, cast: ClusterSpec, plan: Plan) -> (Stats, Option<Failure>) {
    let (stats, result) = run(seed, &cast, &plan);
    let failure = result
        .err()
        .map(|violation| shrink(seed, cast, plan, violation));
    (stats, failure)
}

/// Leaves acts out as long as the same property fails.
#[must_use]
pub fn shrink(seed: u64, cast: ClusterSpec, mut plan: Plan, mut violation: Violation) -> Failure {
    let mut chunk = plan.len().div_ceil(2);
    while chunk > 0 {
        let mut at = 0;
        while at < plan.len() {
            let mut shorter = plan.clone();
            shorter.drain(at..(at + chunk).min(plan.len()));
            match run(seed, &cast, &shorter).1 {
                Err(again) if again.property == violation.property => {
                    violation = again;
                    plan = shorter;
                }
                _ => at += chunk,
            }
        }
        chunk /= 2;
    }
    Failure {
        seed,
        violation,
        plan,
        cast,
    }
}

/// The last acts that matter, one a line.
#[must_use]
pub fn trace(plan: &[(u64, Act)]) -> String {
    plan.iter()
        .map(|(at, act)| format!("  {:>9} ms  {act:?}\n", at / 1_000))
        .collect()
}

/// What every board thinks at the end of a run, and what the last leader's cluster state says happened.
#[must_use]
pub fn post_mortem(seed: u64, cast: &ClusterSpec, plan: &Plan) -> String {
    use std::fmt::Write;
    let mut world = World::new(cast.clone(), seed);
    let result = both_phases(&mut world, plan);
    let mut text = format!("at {} ms: {result:?}\n", world.now / 1_000);
    let _ = writeln!(
        text,
        "  majority lost: {}, cannot agree: {}",
        world.oracle.majority_lost(),
        world.oracle.cannot_agree()
    );
    for (board, machine) in world.machines.iter().enumerate() {
        let node = &machine.node;
        let _ = writeln!(
            text,
            "  board {board} life {} on {} era {}:{:x} term {} {:?} leader {:?} commit {} applied {} tenure {} lease {} seats {:?} copies {:?} node {:?}",
            machine.life,
            machine.on,
            node.era().generation,
            node.era().nonce >> 48,
            node.term(),
            node.role(),
            node.leader().map(|leader| leader.0),
            node.commit(),
            node.cluster_state().index,
            node.cluster_state().tenure(BoardId(board as u8)),
            node.lease().holds(machine.clock.local(world.now)),
            node.config()
                .iter()
                .map(|(_, board, memory)| (board.0, memory.0 >> 48))
                .collect::<Vec<_>>(),
            machine
                .copies
                .iter()
                .map(|copy| copy.map(|copy| (copy.epoch.0, copy.frozen)))
                .collect::<Vec<_>>(),
            (0..machine.copies.len())
                .filter_map(|guest| node.copy(GuestId(guest as u16)))
                .collect::<Vec<_>>(),
        );
    }
    if let Some(leader) = world
        .machines
        .iter()
        .find(|machine| machine.node.role() == cluster_proto::wire::message::Role::Leader)
    {
        let mut index = leader.node.commit().next();
        while let Some(entry) = leader.node.entry(index) {
            let _ = writeln!(text, "  waiting {index}: {entry:?}");
            index = index.next();
        }
    }
    if let Some(newest) = world.machines.iter().max_by_key(|machine| {
        (
            machine.node.era().generation,
            machine.node.cluster_state().index,
        )
    }) {
        for event in newest.node.cluster_state().events.iter() {
            let _ = writeln!(
                text,
                "  {:>6} {:9} {:?} board {:?} guest {:?} epoch {}",
                event.index,
                crate::oracle::name(event.what),
                event.reason,
                event.board.map(|board| board.0),
                event.guest.map(|guest| guest.0),
                event.epoch
            );
        }
    }
    text
}
