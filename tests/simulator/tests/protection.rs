//! Guests with a standby: losses and orders at each step, and among all other faults.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{Guest, Operation, Protection, Standby};
use cluster_proto::timing::Timing;
use simulator::campaign::{design, heal, run, until_healthy};
use simulator::dice::Dice;
use simulator::oracle::Violation;
use simulator::plan::{Act, leader, perform, protections};
use simulator::steps::everywhere;
use simulator::world::{ClusterSpec, World};

use crate::sample::campaign;

pub const GUEST: GuestId = GuestId(0);
pub const SECOND: u64 = 1_000_000;

pub type Held<T = ()> = Result<T, Violation>;

/// Boards with one guest that runs.
pub fn cluster(seed: u64, boards: u8, prepare: impl FnOnce(&mut World)) -> Held<World> {
    let disks = if seed.is_multiple_of(4) { u64::MAX } else { 0 };
    let cast = ClusterSpec {
        boards,
        witness: false,
        seatless: false,
        disks,
        slow_disks: false,
        drift_ppm: 200,
        pace: Timing::DEFAULT,
        guests: 1,
        mixed: false,
        mutation: None,
    };
    let mut world = World::new(cast, seed);
    world.disk_fails = 0;
    prepare(&mut world);
    heal(&mut world)?;
    Ok(world)
}

fn leading(world: &World) -> usize {
    leader(world).expect("a leader")
}

pub fn guest(world: &World) -> &Guest {
    world.machines[leading(world)]
        .node
        .cluster_state()
        .guest(GUEST)
        .expect("nobody deletes it")
}

fn standby(world: &World) -> Option<Standby> {
    world.machines[leading(world)]
        .node
        .cluster_state()
        .protection_state(GUEST)
        .backup
}

pub fn went_on(world: &World) -> bool {
    world.stats.seen.contains_key("guest_continued")
}

fn order(world: &mut World, operation: Operation) -> Held {
    world.order(leading(world), operation)
}

pub fn settle(world: &mut World, operation: Operation) -> Held {
    order(world, operation)?;
    until_healthy(world, 5 * SECOND)
}

fn protect(wanted: Protection) -> Operation {
    Operation::Protect {
        guest: GUEST,
        wanted,
    }
}

fn migrate(to: Option<BoardId>) -> Operation {
    Operation::Migrate {
        guest: GUEST,
        to,
        downtime: None,
    }
}

pub fn drain(board: usize, on: bool) -> Operation {
    Operation::Drain {
        board: BoardId(board as u8),
        on,
        downtime: None,
    }
}

/// Protects the guest; returns its owner and its standby.
pub fn backed(world: &mut World) -> Held<(usize, usize)> {
    settle(world, protect(Protection::Memory))?;
    Ok((
        guest(world).owner.at(),
        standby(world).expect("room").board.at(),
    ))
}

/// Five boards, whose guest has just been given a standby. With odd seeds its owner does not lead.
fn named(seed: u64) -> Held<(World, usize, usize)> {
    let mut world = cluster(seed, 5, |_| {})?;
    let to = (leading(&world) + seed as usize % 2) % 5;
    settle(&mut world, migrate(Some(BoardId(to as u8))))?;
    order(&mut world, protect(Protection::Memory))?;
    let end = world.now + SECOND;
    loop {
        if let Some(backup) = standby(&world) {
            return Ok((world, to, backup.board.at()));
        }
        assert!(world.now < end, "no backup is named");
        world.next_event()?;
    }
}

/// After how many events what `sees` shows is something else, within so many microseconds.
fn steps<T: PartialEq>(mut world: World, span: u64, sees: impl Fn(&World) -> T) -> Vec<usize> {
    let (mut steps, mut events, end) = (vec![0], 0, world.now + span);
    while world.now < end {
        let before = sees(&world);
        world.next_event().expect("nothing goes wrong");
        events += 1;
        if sees(&world) != before {
            steps.push(events);
        }
    }
    steps
}

/// How far each board is with the guest.
fn progress(world: &World) -> impl PartialEq + use<> {
    let each = world.machines.iter().map(|it| {
        (
            it.node.cluster_state().index,
            it.copies[0].map(|copy| copy.gate),
            it.standbys[0],
        )
    });
    each.collect::<Vec<_>>()
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Who {
    Owner,
    Standby,
    Leader,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Loss {
    Dies,
    Reboots,
    IsCutOff,
    Sleeps,
}

fn troubles(victims: &[Who]) -> Vec<(Who, Loss)> {
    let losses = [Loss::Dies, Loss::Reboots, Loss::IsCutOff, Loss::Sleeps];
    victims
        .iter()
        .flat_map(|who| losses.map(|loss| (*who, loss)))
        .collect()
}

/// Returns whom it struck, two seconds later.
pub fn strike(
    world: &mut World,
    (owner, kept): (usize, usize),
    (who, loss): (Who, Loss),
) -> Held<usize> {
    let board = match who {
        Who::Owner => owner,
        Who::Standby => kept,
        Who::Leader => leader(world).unwrap_or(owner),
    };
    match loss {
        Loss::Dies => world.crash(board),
        Loss::Reboots => {
            world.crash(board);
            world.boot(board);
        }
        Loss::IsCutOff => perform(world, &Act::Isolate(board))?,
        Loss::Sleeps => world.pause(board, SECOND),
    }
    world.run_to(world.now + 2 * SECOND)?;
    Ok(board)
}

#[test]
fn a_loss_at_any_step_of_the_first_checkpoints_undoes_nothing() {
    let steps = |seed| steps(named(seed).expect("no trouble").0, SECOND / 4, progress);
    let troubles = troubles(&[Who::Owner, Who::Standby, Who::Leader]);
    everywhere(
        1..campaign(3, 13),
        &troubles,
        steps,
        |seed, place, trouble| {
            let (mut world, owner, kept) = named(seed)?;
            (0..place).try_for_each(|_| world.next_event())?;
            let (was_ready, started) =
                (standby(&world).is_some_and(|it| it.ready), world.started[0]);
            let struck = strike(&mut world, (owner, kept), trouble)?;
            let case = format!("seed {seed}, event {place}: {trouble:?}");
            if struck != owner {
                assert_eq!(world.started[0], started, "{case}");
            } else if was_ready {
                assert!(went_on(&world) && world.started[0].1 == kept, "{case}");
            }
            heal(&mut world)?;
            assert!(standby(&world).is_some_and(|it| it.ready), "{case}");
            Ok(())
        },
    );
}

#[test]
fn a_second_loss_at_any_step_of_a_takeover_undoes_nothing() {
    let lost = |seed| -> Held<_> {
        let (mut world, owner, kept) = named(seed)?;
        world.run_to(world.now + SECOND)?;
        world.crash(owner);
        Ok((world, owner, kept))
    };
    let steps = |seed| steps(lost(seed).expect("no trouble").0, SECOND / 2, progress);
    let troubles = troubles(&[Who::Standby, Who::Leader]);
    everywhere(
        1..campaign(3, 13),
        &troubles,
        steps,
        |seed, place, trouble| {
            let (mut world, owner, kept) = lost(seed)?;
            (0..place).try_for_each(|_| world.next_event())?;
            let struck = strike(&mut world, (owner, kept), trouble)?;
            heal(&mut world)?;
            assert!(
                struck == kept || went_on(&world),
                "seed {seed}, event {place}: {trouble:?}"
            );
            Ok(())
        },
    );
}

#[test]
fn a_drained_backup_stays_until_another_board_can_take_its_place() -> Held {
    let mut world = cluster(1, 3, |_| {})?;
    let (owner, kept) = backed(&mut world)?;
    let (third, before) = (3 - owner - kept, standby(&world));
    settle(&mut world, drain(third, true))?;
    settle(&mut world, drain(kept, true))?;
    assert_eq!(standby(&world), before);
    settle(&mut world, drain(third, false))?;
    assert_eq!(standby(&world).map(|it| it.board.at()), Some(third));
    Ok(())
}

/// The next standby is named while the owner may have asked for the hand-over, which begins another epoch.
#[test]
fn a_move_that_is_cancelled_at_any_step_leaves_a_backup_that_works() {
    let moving = |seed| -> Held<World> {
        let (mut world, ..) = named(seed)?;
        order(&mut world, migrate(None))?;
        Ok(world)
    };
    let sees = |world: &World| -> Vec<_> {
        let each = world.machines.iter();
        each.map(|it| {
            (
                it.arrived[0],
                it.node.is_handing_over(GUEST),
                it.node.cluster_state().epoch(GUEST),
            )
        })
        .collect()
    };
    let steps = |seed| steps(moving(seed).expect("no trouble"), SECOND / 2, sees);
    everywhere(1..7, &[0, 30_000], steps, |seed, place, unheard| {
        let mut world = moving(seed)?;
        (0..place).try_for_each(|_| world.next_event())?;
        let (owner, leads) = (guest(&world).owner.at(), leading(&world));
        world.cut[owner][leads] = true;
        order(&mut world, Operation::CancelMove { guest: GUEST })?;
        world.run_to(world.now + unheard)?;
        heal(&mut world)?;
        world.crash(guest(&world).owner.at());
        world.run_to(world.now + SECOND)?;
        assert!(went_on(&world), "seed {seed}, event {place}");
        Ok(())
    });
}

#[test]
fn protected_guests_hold_among_all_faults() {
    let mut continued = 0;
    for seed in 1..campaign(150, 3_000) {
        let (cast, mut plan) = design(seed);
        protections(&mut Dice::new(seed), &cast, &mut plan);
        let (stats, result) = run(seed, &cast, &plan);
        assert_eq!(result, Ok(()), "seed {seed}");
        continued += stats.seen.get("guest_continued").unwrap_or(&0);
    }
    assert!(continued > 50, "{continued} takeovers");
}
