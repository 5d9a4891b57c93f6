//! A voter is cut off while the voter slots go to other boards. When the voters that it knows come back blank, it must
//! not return by itself beside the living cluster.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::node::Mutation;
use cluster_proto::state::types::Operation;
use cluster_proto::timing::Timing;
use cluster_proto::wire::note::Note;
use simulator::campaign::{heal, until_healthy};
use simulator::oracle::Violation;
use simulator::plan::{Act, leader, perform};
use simulator::world::{ClusterSpec, World};

use crate::changes::order;

/// A cluster is whole after this long, in microseconds.
const WITHIN: u64 = 15_000_000;
/// Much longer than a return takes.
const LONG: u64 = 8_000_000;
/// The voter that is cut off, the two that it knows, and the boards that get the voter slots.
const STALE: usize = 0;
const FORMER: [usize; 2] = [1, 2];
const LATER: [usize; 3] = [3, 4, 5];

/// Six boards without disks, of which the first three vote. The later ones are in the cluster only if `are_known`.
fn cluster(seed: u64, are_known: bool, mutation: Option<Mutation>) -> Result<World, Violation> {
    let cast = ClusterSpec {
        boards: 6,
        witness: false,
        seatless: false,
        disks: 0,
        slow_disks: false,
        drift_ppm: 200,
        pace: Timing::DEFAULT,
        guests: 2,
        mixed: false,
        mutation,
    };
    let mut world = World::new(cast, seed);
    for board in 0..3 {
        world.packed[board].boards = 3;
        world.boot(board);
    }
    world.run_to(3_000_000)?;
    if are_known {
        LATER.into_iter().for_each(|board| world.boot(board));
        until_healthy(&mut world, WITHIN)?;
        world.run_to(world.now + 2_000_000)?;
    }
    Ok(world)
}

/// Cuts the stale voter off, and gives all three voter slots to the later boards by removing one former voter after
/// another.
fn move_voter_slots(world: &mut World) -> Result<(), Violation> {
    perform(world, &Act::Isolate(STALE))?;
    LATER.into_iter().for_each(|board| world.boot(board));
    world.run_to(world.now + 4_000_000)?;
    // The board that is cut off may still take itself for the leader until here.
    order(world, &Operation::Follow { edition: 2 }, |world, leads| {
        world.machines[leads].node.cluster_state().settings.edition == 2
    })?;
    for board in (0..3).map(BoardId) {
        let (on, downtime) = (true, None);
        order(
            world,
            &Operation::Drain {
                board,
                on,
                downtime,
            },
            |world, leads| {
                world.machines[leads]
                    .node
                    .cluster_state()
                    .owned_by(board)
                    .next()
                    .is_none()
            },
        )?;
        order(world, &Operation::Dismiss { board }, |world, leads| {
            world.machines[leads]
                .node
                .cluster_state()
                .board(board)
                .is_none()
        })?;
        world.run_to(world.now + 3_000_000)?;
    }
    assert!(
        LATER
            .iter()
            .all(|board| world.machines[*board].node.votes())
    );
    Ok(())
}

/// The former voters restart on the stale voter's side of the cut.
fn restart_beside_stale(world: &mut World) {
    for former in FORMER {
        world.crash(former);
        for (other, is_cut) in [(STALE, false), (3, true), (4, true), (5, true)] {
            (world.cut[former][other], world.cut[other][former]) = (is_cut, is_cut);
        }
        world.boot(former);
    }
}

fn blocked(unheard: &[usize], newer: &[usize]) -> Option<Note> {
    let set =
        |boards: &[usize]| -> BoardSet { boards.iter().map(|it| BoardId(*it as u8)).collect() };
    let (unheard, newer) = (set(unheard), set(newer));
    Some(Note::ReturnBlocked { unheard, newer })
}

/// The scene ends well, and with the deliberate fault in a second history.
fn play(mutation: Mutation, scene: fn(u64, Option<Mutation>) -> Result<(), Violation>) {
    for seed in 1..=5 {
        assert_eq!(scene(seed, None), Ok(()), "seed {seed}");
        let seen = scene(seed, Some(mutation)).map_err(|it| it.property);
        assert_eq!(seen, Err("memory"), "seed {seed}");
    }
}

#[test]
fn a_return_without_the_boards_that_have_the_seats_now_is_seen() {
    play(Mutation::NonVotersUnheard, |seed, mutation| {
        let mut world = cluster(seed, true, mutation)?;
        move_voter_slots(&mut world)?;
        restart_beside_stale(&mut world);
        world.run_to(world.now + LONG)?;
        let note = world.machines[STALE].node.return_blocked_note();
        assert_eq!(note, blocked(&LATER, &[]));
        heal(&mut world)
    });
}

#[test]
fn a_return_from_a_state_that_is_older_than_a_package_is_seen() {
    play(Mutation::NewerPackageIgnored, |seed, mutation| {
        let mut world = cluster(seed, false, mutation)?;
        move_voter_slots(&mut world)?;
        for former in FORMER {
            (world.packed[former].boards, world.packed[former].edition) = (6, 2);
        }
        restart_beside_stale(&mut world);
        world.run_to(world.now + LONG)?;
        let note = world.machines[STALE].node.return_blocked_note();
        assert_eq!(note, blocked(&[], &FORMER));
        world.cut = Default::default();
        world.run_to(world.now + LONG)
    });
}

/// The former voters hear both sides, and follow the living cluster without a vote.
#[test]
fn a_return_beside_boards_that_follow_a_leader_is_seen() {
    play(Mutation::FollowerIgnored, |seed, mutation| {
        let mut world = cluster(seed, false, mutation)?;
        move_voter_slots(&mut world)?;
        for former in FORMER {
            (world.cut[former][STALE], world.cut[STALE][former]) = (false, false);
        }
        world.run_to(world.now + LONG)?;
        heal(&mut world)
    });
}

/// A board without a vote is dead when the power comes back. The cluster waits, and goes on when the operator says so.
#[test]
fn an_operator_has_the_cluster_go_on_without_a_dead_board() {
    let mut world = cluster(1, true, None).unwrap();
    FORMER
        .into_iter()
        .chain([5])
        .for_each(|board| world.crash(board));
    FORMER.into_iter().for_each(|board| world.boot(board));
    world.run_to(world.now + LONG).unwrap();
    assert_eq!(leader(&world), None);
    let note = world.machines[STALE].node.return_blocked_note();
    assert_eq!(note, blocked(&[5], &[]));
    world.reform_with_all(STALE).unwrap();
    world.run_to(world.now + 2_000_000).unwrap();
    assert!(leader(&world).is_some());
}
