//! Where guests are started and moved to while a board is away that nobody is to replace.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{Operation, Origin, Phase};
use simulator::campaign::design;
use simulator::oracle::Violation;
use simulator::plan::leader;
use simulator::world::World;

const SEEDS: u64 = 20;
/// The longest that a guest that crashed once, or is drained, takes to run again, in microseconds.
const BOUND: u64 = 2_000_000;
/// The same while the leader is cut off from one board that all others hear.
const CUT_BOUND: u64 = 5_000_000;

/// So many boards, which all vote, with a leader and two guests that stay apart. The last may be a witness.
fn cluster(boards: u8, witness: bool, seed: u64) -> Result<World, Violation> {
    let (mut cast, _) = design(seed);
    (cast.boards, cast.witness, cast.seatless) = (boards, witness, false);
    (cast.disks, cast.drift_ppm, cast.guests, cast.mixed) = (0, 200, 2, false);
    let mut world = World::new(cast, seed);
    (0..usize::from(boards)).for_each(|board| world.boot(board));
    world.run_to(3_000_000)?;
    Ok(world)
}

/// The owner of a guest, and whether it runs there.
fn place(world: &World, guest: GuestId) -> Option<(usize, bool)> {
    let state = world.machines[leader(world)?].node.cluster_state();
    let entry = state.guest(guest)?;
    let machine = &world.machines[entry.owner.at()];
    let copy = machine.copies[guest.at()].filter(|copy| copy.epoch == state.epoch(guest));
    let runs = entry.phase == Phase::Running && machine.on && copy.is_some();
    (entry.phase != Phase::Unowned).then_some((entry.owner.at(), runs))
}

fn owner(world: &World, guest: u16) -> usize {
    place(world, GuestId(guest)).expect("it has an owner").0
}

fn order(world: &mut World, operation: Operation) -> Result<(), Violation> {
    let leader = leader(world).expect("there is a leader");
    world.order(leader, operation)?;
    world.run_to(world.now + 20_000)
}

fn disarm(board: usize) -> Operation {
    Operation::Disarm {
        board: BoardId(board as u8),
        on: true,
    }
}

fn drain(board: usize) -> Operation {
    Operation::Drain {
        board: BoardId(board as u8),
        on: true,
        downtime: None,
    }
}

/// Whether the guest runs within so many microseconds on a board of which `fits` is true.
fn runs_within(
    bound: u64,
    world: &mut World,
    guest: u16,
    fits: impl Fn(usize) -> bool,
) -> Result<bool, Violation> {
    let end = world.now + bound;
    while world.now < end {
        world.run_to(world.now + 10_000)?;
        if place(world, GuestId(guest)).is_some_and(|(board, runs)| runs && fits(board)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Three boards of which the one that is returned has no guest, and would get guest 0 if that were started anew: of two
/// that are as good, it is the first.
fn three(seed: u64) -> Result<(World, usize), Violation> {
    let mut world = cluster(3, false, seed)?;
    let own = owner(&world, 0);
    let empty = 3 - own - owner(&world, 1);
    if empty < own {
        return Ok((world, empty));
    }
    migrate(&mut world, empty)?;
    Ok((world, own))
}

/// Moves guest 0 there.
fn migrate(world: &mut World, board: usize) -> Result<(), Violation> {
    let there = Operation::Migrate {
        guest: GuestId(0),
        to: Some(BoardId(board as u8)),
        downtime: None,
    };
    order(world, there)?;
    assert!(runs_within(BOUND, world, 0, |at| at == board)?);
    Ok(())
}

#[test]
fn a_disarmed_board_that_is_off_gets_no_guest() -> Result<(), Violation> {
    for seed in 1..=SEEDS {
        let (mut world, empty) = three(seed)?;
        order(&mut world, disarm(empty))?;
        world.crash(empty);
        world.run_to(world.now + 1_000_000)?;
        world.crash_guest(0)?;
        let runs = runs_within(BOUND, &mut world, 0, |board| board != empty)?;
        assert!(runs, "seed {seed}");
    }
    Ok(())
}

#[test]
fn no_drain_waits_for_a_disarmed_board_that_is_off() -> Result<(), Violation> {
    for seed in 1..=SEEDS {
        let mut world = cluster(4, false, seed)?;
        let (away, drained) = (owner(&world, 0), owner(&world, 1));
        order(&mut world, disarm(away))?;
        order(&mut world, drain(away))?;
        // Its guest was on its way.
        world.crash(away);
        world.run_to(world.now + 1_000_000)?;
        order(&mut world, drain(drained))?;
        let left = runs_within(BOUND, &mut world, 1, |board| {
            board != drained && board != away
        })?;
        assert!(left, "seed {seed}");
    }
    Ok(())
}

/// From here on nothing passes between the two.
fn cut(world: &mut World, one: usize, other: usize) {
    (world.cut[one][other], world.cut[other][one]) = (true, true);
}

#[test]
fn a_guest_comes_to_run_on_the_only_board_for_it_though_the_leader_does_not_reach_that()
-> Result<(), Violation> {
    for seed in 1..=SEEDS {
        let mut world = cluster(3, false, seed)?;
        let leads = leader(&world).expect("there is a leader");
        if ![0, 1].map(|guest| owner(&world, guest)).contains(&leads) {
            migrate(&mut world, leads)?;
        }
        // The other guest's board does reach the one that is left.
        let guest = u16::from(owner(&world, 0) == leads);
        let own = owner(&world, guest);
        let empty = 3 - own - leads;
        cut(&mut world, leads, empty);
        order(&mut world, drain(own))?;
        if seed.is_multiple_of(2) {
            // It is started there instead of moved.
            world.crash_guest(usize::from(guest))?;
        }
        let there = runs_within(CUT_BOUND, &mut world, guest, |board| board == empty)?;
        assert!(there, "seed {seed}");
    }
    Ok(())
}

#[test]
fn a_guest_that_crashes_where_the_leader_does_not_hear_of_it_runs_again() -> Result<(), Violation> {
    for seed in 1..=SEEDS {
        // Two boards with a guest each, and a witness.
        let mut world = cluster(3, true, seed)?;
        let leads = leader(&world).expect("there is a leader");
        let guest = u16::from(owner(&world, 0) == leads);
        let board = owner(&world, guest);
        cut(&mut world, leads, board);
        world.crash_guest(usize::from(guest))?;
        let again = runs_within(CUT_BOUND, &mut world, guest, |_| true)?;
        assert!(again, "seed {seed}");
    }
    Ok(())
}

/// All boards have fewer cores than a guest has vCPUs: it runs, is carried on when its board is lost, and leaves a
/// drained one while it runs.
#[test]
fn a_guest_with_more_cpus_than_any_board_has_cores_runs() -> Result<(), Violation> {
    const WIDE: u16 = 2;
    for seed in 1..=SEEDS {
        let mut world = cluster(3, false, seed)?;
        let mut wide = World::new_guest(WIDE as u8);
        wide.definition.vcpus = 8;
        order(&mut world, test_kit::create(wide))?;
        assert!(runs_within(BOUND, &mut world, WIDE, |_| true)?);
        let first = owner(&world, WIDE);
        world.crash(first);
        let again = runs_within(BOUND, &mut world, WIDE, |board| board != first)?;
        assert!(again, "seed {seed}");
        world.boot(first);
        world.run_to(world.now + 2_000_000)?;
        // As the tool does it: boards of the last release know no such move.
        order(&mut world, Operation::Follow { edition: 1 })?;
        let second = owner(&world, WIDE);
        order(&mut world, drain(second))?;
        let left = runs_within(BOUND, &mut world, WIDE, |board| board != second)?;
        assert!(left, "seed {seed}");
        let leads = leader(&world).expect("there is a leader");
        let state = world.machines[leads].node.cluster_state();
        let guest = state.guest(GuestId(WIDE)).expect("it is there");
        assert!(
            matches!(guest.origin, Origin::Arrived { .. }),
            "seed {seed}: {guest:?}"
        );
    }
    Ok(())
}
