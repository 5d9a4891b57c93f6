//! Guests that fail again and again: a pause before each new try, which is forgotten when they have run for long, and
//! which the loss of a board never brings.

use cluster_proto::ids::GuestId;
use cluster_proto::limits::{BACKOFF_MAX, STEADY};
use cluster_proto::state::types::{Operation, Phase, Wanted};
use simulator::campaign::design;
use simulator::oracle::Violation;
use simulator::plan::leader;
use simulator::world::World;

/// The longest from a loss to every guest running elsewhere, as in `losses.rs`.
const BOUND: u64 = 600_000;
const GUEST: GuestId = GuestId(0);

/// Three boards that agree, with one guest.
fn cluster(seed: u64) -> Result<World, Violation> {
    let (mut cast, _) = design(seed);
    (cast.boards, cast.witness, cast.seatless, cast.mixed) = (3, false, false, false);
    (cast.disks, cast.drift_ppm, cast.guests) = (0, 200, 1);
    let mut world = World::new(cast, seed);
    (0..3).for_each(|board| world.boot(board));
    world.run_to(3_000_000)?;
    Ok(world)
}

/// How often the guest failed, where it is, and whether it runs, as the leader has it.
fn guest(world: &World) -> Option<(u8, usize, bool)> {
    let node = &world.machines[leader(world)?].node;
    let guest = node.cluster_state().guest(GUEST)?;
    let runs = guest.phase == Phase::Running;
    Some((guest.failures, guest.owner.at(), runs))
}

fn runs(world: &World) -> bool {
    guest(world).is_some_and(|guest| guest.2)
}

/// Ends the guest from inside so often, each time when it runs again.
fn crash(world: &mut World, times: u8) -> Result<(), Violation> {
    for _ in 0..times {
        world.crash_guest(GUEST.at())?;
        world.run_to(world.now + 20_000)?;
        while !runs(world) {
            world.run_to(world.now + 20_000)?;
        }
    }
    Ok(())
}

#[test]
fn a_guest_that_failed_before_does_not_wait_when_its_board_is_lost() -> Result<(), Violation> {
    let mut led = 0;
    for seed in 1..=20 {
        let mut world = cluster(seed)?;
        crash(&mut world, 8)?;
        let Some((failures, owner, _)) = guest(&world) else {
            panic!("seed {seed}: nobody leads");
        };
        assert_eq!(failures, 8, "seed {seed}");
        // A new leader has not seen the pauses that are over.
        led += u32::from(leader(&world) == Some(owner));
        world.crash(owner);
        let lost = world.now;
        while !runs(&world) || guest(&world).is_some_and(|guest| guest.1 == owner) {
            assert!(
                world.now - lost < BOUND,
                "seed {seed}: not elsewhere after {BOUND} us"
            );
            world.run_to(world.now + 1_000)?;
        }
    }
    assert!(led > 0, "its board led in none of the runs");
    Ok(())
}

#[test]
fn what_failed_is_forgotten_when_a_guest_has_run_for_long() -> Result<(), Violation> {
    let mut world = cluster(1)?;
    crash(&mut world, 3)?;
    world.run_to(world.now + STEADY.0 / 2)?;
    assert_eq!(guest(&world).map(|guest| guest.0), Some(3));
    world.run_to(world.now + STEADY.0 / 2 + 1_000_000)?;
    assert_eq!(guest(&world).map(|guest| guest.0), Some(0));
    // It is said once.
    let index =
        |world: &World| leader(world).map(|at| world.machines[at].node.cluster_state().index);
    let before = index(&world);
    world.run_to(world.now + 2 * STEADY.0)?;
    assert_eq!(index(&world), before);
    Ok(())
}

#[test]
fn a_guest_that_cannot_start_pauses_however_often_it_has_failed() -> Result<(), Violation> {
    let mut world = cluster(1)?;
    world.start_fails = 1_000_000;
    world.crash_guest(GUEST.at())?;
    // More often than the cluster state can count.
    let often = u64::from(u8::MAX) + 10;
    world.run_to(world.now + often * BACKOFF_MAX.0)?;
    assert_eq!(guest(&world).map(|guest| guest.0), Some(u8::MAX));
    let last = world.started[GUEST.at()].2;
    world.run_to(world.now + 10 * BACKOFF_MAX.0)?;
    let tries = world.started[GUEST.at()].2.0 - last.0;
    assert!((8..=10).contains(&tries), "{tries} in ten pauses");
    // An operator who says that it is to run wants it now.
    world.start_fails = 0;
    let wanted = Wanted::Running;
    let order = Operation::Want {
        guest: GUEST,
        wanted,
    };
    let Some(at) = leader(&world) else {
        panic!("nobody leads");
    };
    world.order(at, order)?;
    world.run_to(world.now + BOUND)?;
    assert!(runs(&world));
    Ok(())
}
