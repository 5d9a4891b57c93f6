//! Outages of the whole network, in which no board fails. Each must be a mere pause.
//!
//! No guest may reboot. If all links go together, no board may be fenced and no standby dropped either. If they go
//! apart, the first boards look dead to the rest, and every guest has a `failover_delay` for that.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::VOTER_SLOTS;
use cluster_proto::state::types::{Operation, Protection};
use cluster_proto::timing::Timing;

use crate::campaign::{HEAL, until_healthy};
use crate::dice::Dice;
use crate::machine::{BOARDS, effective};
use crate::plan::{leader, set_failover_delay};
use crate::violation::{Violation, violation};
use crate::world::{ClusterSpec, World};

/// The outages that one cluster goes through.
pub const OUTAGES_PER_SEED: u64 = 5;
/// How long all links are down at once, in microseconds.
const SHORTEST: u64 = 200_000;
const LONGEST: u64 = 40_000_000;
/// How far apart ports go or return at most, in microseconds.
const SPREAD: u64 = 5_000_000;
/// The failover delay that new guests with firmware get, in milliseconds.
const USUAL_DELAY_MS: u32 = 10_000;
/// A sole voter never loses its quorum, so the delay must cover the whole outage.
const SOLE_VOTER_DELAY_MS: u32 = 60_000;
/// The resolution of the measured times, in microseconds.
const POLL: u64 = 10_000;

/// A healthy cluster of `nodes` boards, the last of which may be a witness, with the voters that `hearth pack` chooses.
/// `disks` has a bit for each board with a journal.
///
/// # Errors
/// The first property that does not hold.
pub fn cluster(seed: u64, nodes: u8, witness: bool, disks: u64) -> Result<World, Violation> {
    let boards = nodes - u8::from(witness);
    let spec = ClusterSpec {
        boards: nodes,
        witness,
        seatless: false,
        disks: disks | u64::from(witness) << boards,
        slow_disks: false,
        drift_ppm: 200,
        pace: Timing::DEFAULT,
        guests: boards.min(5),
        mixed: false,
        mutation: None,
    };
    let mut world = World::new(spec, seed);
    // The largest odd number that fits.
    let voters = (nodes.min(VOTER_SLOTS as u8) - 1) | 1;
    world.non_voters = (voters - u8::from(witness)..boards).map(BoardId).collect();
    (world.disk_fails, world.disk_damages) = (0, 0);
    world.pauses_standby_timers = true;
    (0..nodes.into()).for_each(|board| world.boot(board));
    until_healthy(&mut world, HEAL)?;
    Ok(world)
}

/// Submits an operation to the leader, and waits until the cluster is healthy.
///
/// # Errors
/// The first property that does not hold.
pub fn configure(world: &mut World, operation: Operation) -> Result<(), Violation> {
    world.order(leader(world).unwrap_or(0), operation)?;
    until_healthy(world, HEAL)
}

/// Takes the switch's ports of the boards in `down` down, and all others up.
pub fn set_ports_down(world: &mut World, down: &[usize]) {
    for (from, row) in world.cut.iter_mut().enumerate() {
        for (to, is_cut) in row.iter_mut().enumerate() {
            *is_cut = down.contains(&from) || down.contains(&to);
        }
    }
}

/// True if every guest has effects on some board.
#[must_use]
pub fn all_guests_run(world: &World) -> bool {
    (0..world.cast.guests.into()).all(|guest| {
        let mut machines = world.machines.iter();
        machines.any(|it| effective(it, guest, world.now).is_some())
    })
}

/// Puts the cluster of a seed through [`OUTAGES_PER_SEED`] outages. Returns, for each, the milliseconds from the last
/// link's return until all guests ran.
///
/// # Errors
/// The first property that does not hold.
pub fn run_seed(seed: u64) -> Result<Vec<f64>, Violation> {
    let mut dice = Dice::new(seed ^ 0x0a7a9e);
    let largest = [5, BOARDS as u64][dice.pick(2)];
    let nodes = dice.between(2, largest) as u8;
    let witness = nodes > 2 && dice.chance(400_000);
    let disks = [0, u64::MAX][dice.pick(2)];
    let mut world = cluster(seed, nodes, witness, disks)?;
    let guest = GuestId(u16::from(world.cast.guests.min(3)) - 1);
    let wanted = Protection::Memory;
    configure(&mut world, Operation::Protect { guest, wanted })?;
    let (going_spread, delay_ms) = match nodes {
        2 => (SPREAD, SOLE_VOTER_DELAY_MS),
        _ => [(0, 0), (SPREAD, USUAL_DELAY_MS)][dice.pick(2)],
    };
    for guest in (0..world.cast.guests.into()).filter(|_| delay_ms > 0) {
        configure(&mut world, set_failover_delay(GuestId(guest), delay_ms))?;
    }
    (0..OUTAGES_PER_SEED)
        .map(|_| outage(&mut world, &mut dice, going_spread))
        .collect()
}

fn outage(world: &mut World, dice: &mut Dice, going_spread: u64) -> Result<f64, Violation> {
    let harms: &[&str] = match going_spread {
        0 => &["guest_booted", "fenced", "backup_given_up"],
        _ => &["guest_booted"],
    };
    let before = world.stats.clone();
    // Most mistakes show in short outages and at small distances, so both are drawn on a logarithmic scale.
    let length = SHORTEST + (dice.below(LONGEST - SHORTEST) >> dice.below(10));
    let going_spread = going_spread >> dice.below(6);
    let returning_spread = [0, SPREAD >> dice.below(6), SPREAD][dice.pick(3)];
    let mut down = Vec::new();
    world.run_to(world.now + dice.below(1_000_000))?;
    for (at, board) in port_times(world, dice, going_spread) {
        world.run_to(at)?;
        down.push(board);
        set_ports_down(world, &down);
    }
    world.run_to(world.now + length)?;
    for (at, board) in port_times(world, dice, returning_spread) {
        world.run_to(at)?;
        down.retain(|it| *it != board);
        set_ports_down(world, &down);
    }
    let returned = world.now;
    while !all_guests_run(world) && world.now < returned + HEAL {
        world.run_to(world.now + POLL)?;
    }
    let resume_ms = (world.now - returned) as f64 / 1_000.0;
    until_healthy(world, HEAL)?;
    let has_happened = |harm: &&&str| world.stats.seen.get(**harm) != before.seen.get(**harm);
    if let Some(harm) = harms.iter().find(has_happened) {
        let detail = format!(
            "{harm} in an outage of {length} µs, with ports going within {going_spread} µs and returning within \
             {returning_spread} µs: {:?}",
            world.cast
        );
        return violation("an outage is a pause", detail);
    }
    Ok(resume_ms)
}

/// A time within the next `spread` microseconds for each board, the earliest first.
fn port_times(world: &World, dice: &mut Dice, spread: u64) -> Vec<(u64, usize)> {
    let mut times: Vec<_> = (0..world.machines.len())
        .map(|board| (world.now + dice.between(0, spread), board))
        .collect();
    times.sort_unstable();
    times
}
