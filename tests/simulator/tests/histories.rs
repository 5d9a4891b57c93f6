//! Founding a cluster anew and going on with one that somebody remembers exclude each other, also where some do not
//! hear others; and neither waits for who is no more.

use cluster_proto::ids::BoardId;
use cluster_proto::state::types::Operation;
use cluster_proto::timing::Timing;
use cluster_proto::wire::message::Role;
use simulator::campaign::until_healthy;
use simulator::machine::Disk;
use simulator::oracle::Violation;
use simulator::plan::leader;
use simulator::world::{ClusterSpec, World};

use crate::changes::order;

/// A cluster is whole again after this long, in microseconds.
const WITHIN: u64 = 40_000_000;
/// A limit for what a test waits for before it goes on.
const SOON: u64 = 10_000_000;
/// The description that the cluster follows once a board was removed: who comes back with an older package is not let
/// in.
const NEWER: u32 = 9;

/// Boards of which the last one has no voter slot, if that is told; these have a disk.
fn world(boards: u8, disks: u64, seatless: bool, seed: u64) -> World {
    let cast = ClusterSpec {
        boards,
        witness: false,
        seatless,
        disks,
        slow_disks: false,
        drift_ppm: 200,
        pace: Timing::DEFAULT,
        guests: 2,
        mixed: false,
        mutation: None,
    };
    World::new(cast, seed)
}

/// Boots all and waits until the cluster is whole.
fn begin(mut world: World) -> World {
    (0..world.machines.len()).for_each(|board| world.boot(board));
    until_healthy(&mut world, WITHIN).expect("nothing has gone wrong");
    world
}

/// Cuts the links between one board and others in both directions, or joins them.
fn link(world: &mut World, one: usize, others: &[usize], cut: bool) {
    for &other in others {
        world.cut[one][other] = cut;
        world.cut[other][one] = cut;
    }
}

/// Goes on until that is so, or for [`SOON`].
fn until(world: &mut World, so: impl Fn(&World) -> bool) -> Result<(), Violation> {
    let limit = world.now + SOON;
    while !so(world) && world.now < limit {
        world.next_event()?;
    }
    Ok(())
}

/// Takes a board out of the cluster; another one has its voter slot then.
fn remove(world: &mut World, board: usize) -> Result<(), Violation> {
    let board = BoardId(board as u8);
    let follow = Operation::Follow { edition: NEWER };
    order(world, &follow, |world, leads| {
        world.machines[leads].node.cluster_state().settings.edition == NEWER
    })?;
    let drain = Operation::Drain {
        board,
        on: true,
        downtime: None,
    };
    order(world, &drain, |world, leads| {
        let state = world.machines[leads].node.cluster_state();
        state.guests().all(|it| it.2.owner != board)
    })?;
    order(world, &Operation::Dismiss { board }, |world, leads| {
        world.machines[leads]
            .node
            .cluster_state()
            .board(board)
            .is_none()
    })?;
    world.run_to(world.now + 3_000_000)
}

/// All that vote by the packages have forgotten the cluster; board 3, which has the voter slot of the removed board 0,
/// remembers it, and the two do not hear each other.
#[test]
fn a_removed_board_founds_nothing_beside_the_one_that_remembers() {
    for seed in 1..=20 {
        let mut world = begin(world(4, 0, true, seed));
        remove(&mut world, 0).unwrap();
        (0..3).for_each(|board| world.crash(board));
        link(&mut world, 0, &[3], true);
        for at in 0..3 {
            world.boot((at + seed as usize) % 3);
            world.run_to(world.now + seed * 37_000 % 400_000).unwrap();
        }
        assert_eq!(world.run_to(world.now + 5_000_000), Ok(()), "seed {seed}");
        let leads = leader(&world).expect("it has returned");
        let edition = world.machines[leads].node.cluster_state().settings.edition;
        assert_eq!(edition, NEWER, "seed {seed}: what was remembered counts");
    }
}

/// The same, while board 3 is heard by nobody at first: the founding is completed just before the others hear that it
/// is about to be reformed around.
#[test]
fn a_founding_is_not_completed_beside_a_return() {
    /// After so many events, if that is told, board 3 is heard, and board 0 by nobody. Whether there was a founder, and
    /// after how many events.
    fn scene(seed: u64, heard_after: Option<usize>) -> Result<Option<usize>, Violation> {
        let mut world = world(5, 0, false, seed);
        for (package, boards) in world.packed.iter_mut().zip([3, 3, 3, 5, 5]) {
            (package.boards, package.edition) = (boards, boards.into());
        }
        (0..5).for_each(|board| world.boot(board));
        world.run_to(6_000_000)?;
        remove(&mut world, 0)?;
        world.crash(0);
        if !world.machines[3].node.votes() {
            return Ok(None);
        }
        [1, 2, 4].into_iter().for_each(|at| world.crash(at));
        world.run_to(world.now + 1_000_000)?;
        link(&mut world, 0, &[1, 2, 3, 4], true);
        (0..5).for_each(|at| world.boot(at));
        world.run_to(world.now + 150_000)?;
        (1..3).for_each(|at| world.cut[3][at] = true);
        until(&mut world, |world| world.machines[3].node.is_reforming())?;
        link(&mut world, 0, &[1, 2], false);
        let limit = world.now + 1_500_000;
        for events in 0.. {
            let leads = |at: usize| world.machines[at].node.role() == Role::Leader;
            if heard_after.is_none() && (0..3).any(leads) {
                return Ok(Some(events));
            }
            if heard_after.is_some_and(|after| events + 1 >= after) || world.now > limit {
                break;
            }
            world.next_event()?;
        }
        if heard_after.is_some() {
            (1..3).for_each(|at| (world.cut[0][at], world.cut[3][at]) = (true, false));
            world.run_to(world.now + 5_000_000)?;
        }
        Ok(None)
    }
    let mut met = 0;
    for seed in 1..=10 {
        let Some(events) = scene(seed, None).unwrap() else {
            continue;
        };
        met += 1;
        assert_eq!(scene(seed, Some(events)), Ok(None), "seed {seed}");
    }
    assert!(met > 0, "there was never a founder");
}

/// Board 3 has no voter slot. It is cut off, and the leader that it follows is no more; meanwhile the cluster has gone
/// on in a newer history, and loses its majority again.
#[test]
fn a_board_that_follows_a_dead_leader_keeps_nobody_waiting() {
    for seed in 1..=10 {
        let mut world = begin(world(4, 0, true, seed));
        link(&mut world, 3, &[0, 1, 2], true);
        (0..2).for_each(|board| world.crash(board));
        world.run_to(world.now + 500_000).unwrap();
        (0..2).for_each(|board| world.boot(board));
        world.run_to(world.now + 3_000_000).unwrap();
        // By itself the cluster would wait for board 3.
        world.reform_with_all(2).unwrap();
        world.run_to(world.now + 5_000_000).unwrap();
        let leads = leader(&world).expect("it was reformed");
        let rest: Vec<_> = (0..3).filter(|it| *it != leads).collect();
        rest.iter().for_each(|board| world.crash(*board));
        world.run_to(world.now + 1_000_000).unwrap();
        link(&mut world, 3, &[0, 1, 2], false);
        rest.iter().for_each(|board| world.boot(*board));
        assert_eq!(until_healthy(&mut world, WITHIN), Ok(()), "seed {seed}");
    }
}

/// A voter with a journal has taken back its answer to a founding, and restarts: its next life knows nothing of what
/// this one notes after that, so it may not have its memory's name.
#[test]
fn a_blank_memory_does_not_outlive_its_notes() {
    let mut taken_back = 0;
    for seed in 1..=20 {
        let mut world = world(4, 0b0010, true, seed);
        world.disk_fails = 0;
        let mut world = begin(world);
        remove(&mut world, 0).unwrap();
        (0..3).for_each(|board| world.crash(board));
        world.machines[1].disk = Some(Disk::default());
        world.run_to(world.now + 1_000_000).unwrap();
        link(&mut world, 3, &[0], true);
        (1..3).for_each(|board| world.boot(board));
        world.run_to(world.now + 150_000).unwrap();
        // Board 1 does not hear board 3 for a while, and notes the founding that 0 proposes; 2 does not.
        world.cut[3][1] = true;
        world.boot(0);
        until(&mut world, |world| world.machines[3].node.is_reforming()).unwrap();
        let first = world.machines[1].node.storage_id();
        world.cut[3][1] = false;
        world.run_to(world.now + 70_000).unwrap();
        let node = &world.machines[1].node;
        if !node.era().is_blank() || node.storage_id() == first {
            continue;
        }
        taken_back += 1;
        world.run_to(world.now + 60_000).unwrap();
        let memory = world.machines[1].node.storage_id();
        world.crash(1);
        world.boot(1);
        assert_ne!(world.machines[1].node.storage_id(), memory, "seed {seed}");
    }
    assert!(taken_back > 0, "no answer was taken back");
}

/// Board 1 has joined a history of which it has nothing yet, and notes a founding while nobody leads it there. That
/// comes to nothing, and it is given its history and a voter slot. Board 5, which remembers as much, is about to be
/// reformed around, and is lost before that is done.
#[test]
fn who_remembers_forgets_nothing_for_a_founding_that_it_noted_once() {
    let mut met = 0;
    for seed in 1..=20 {
        let mut world = begin(world(6, 0, true, seed));
        remove(&mut world, 0).unwrap();
        (0..5).for_each(|board| world.crash(board));
        world.run_to(world.now + 1_000_000).unwrap();
        (1..5).for_each(|board| world.boot(board));
        // Board 5 goes on with a new history, and 1 hears its name alone.
        let named = |world: &World| {
            let leads = world.machines[5].node.role() == Role::Leader;
            leads && !world.machines[1].node.era().is_blank()
        };
        until(&mut world, named).unwrap();
        link(&mut world, 5, &[0, 1, 2, 3, 4], true);
        world.run_to(world.now + 5_000).unwrap();
        let node = &world.machines[1].node;
        if node.log_end().1.0 != 0 || node.era().is_blank() {
            continue;
        }
        // The others forget even that, and board 4 hears of no founding.
        (2..5).for_each(|board| world.crash(board));
        world.run_to(world.now + 500_000).unwrap();
        (2..5).for_each(|board| world.boot(board));
        world.boot(0);
        world.run_to(world.now + 120_000).unwrap();
        (0..4).for_each(|from| world.cut[from][4] = true);
        world.run_to(world.now + 4_000_000).unwrap();
        world.crash(0);
        world.cut = Default::default();
        let all_vote = |world: &World| {
            leader(world).is_some() && (1..6).all(|at| world.machines[at].node.votes())
        };
        until(&mut world, all_vote).unwrap();
        if !all_vote(&world) {
            continue;
        }
        // It remembers a little less than board 5.
        link(&mut world, 1, &[0, 2, 3, 4, 5], true);
        world.run_to(world.now + 1_000_000).unwrap();
        (2..5).for_each(|board| world.crash(board));
        world.run_to(world.now + 1_000_000).unwrap();
        world.cut = Default::default();
        (2..5).for_each(|board| world.boot(board));
        until(&mut world, |world| world.machines[5].node.is_reforming()).unwrap();
        if !world.machines[5].node.is_reforming() {
            continue;
        }
        met += 1;
        let memory = world.machines[1].node.storage_id();
        world.run_to(world.now + 100_000).unwrap();
        assert_eq!(world.machines[1].node.storage_id(), memory, "seed {seed}");
        world.crash(5);
        world.run_to(world.now + 1_000_000).unwrap();
        (0..6).for_each(|board| world.boot(board));
        world.run_to(world.now + 15_000_000).unwrap();
        let leads = leader(&world).expect("it has returned");
        let edition = world.machines[leads].node.cluster_state().settings.edition;
        assert_eq!(edition, NEWER, "seed {seed}: what was agreed is there");
    }
    assert!(met > 0, "it was never met");
}
