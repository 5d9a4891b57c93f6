//! Boards come to a cluster that runs, and leave it for good. Guests run on, and who votes follows when all are packed
//! anew.

use cluster_proto::ids::BoardId;
use cluster_proto::state::types::Operation;
use cluster_proto::timing::Timing;
use simulator::campaign::until_healthy;
use simulator::oracle::Violation;
use simulator::plan::leader;
use simulator::world::{ClusterSpec, World};

use crate::sample::campaign;

/// After a board came or went, in microseconds.
const WITHIN: u64 = 15_000_000;
/// Seeds of a sample, and of the whole campaign.
const SEEDS: (u64, u64) = (10, 200);

/// Five boards, which were packed from descriptions that name so many.
fn world(packed: [u8; 5], seed: u64) -> World {
    let cast = ClusterSpec {
        boards: 5,
        witness: false,
        seatless: false,
        disks: 0b101,
        slow_disks: false,
        drift_ppm: 200,
        pace: Timing::DEFAULT,
        guests: 3,
        mixed: false,
        mutation: None,
    };
    let mut world = World::new(cast, seed);
    for (package, boards) in world.packed.iter_mut().zip(packed) {
        (package.boards, package.edition) = (boards, boards.into());
    }
    world
}

/// Packs these boards anew from a description that names so many, and starts one after another from that.
fn pack_again(
    world: &mut World,
    boards: impl Iterator<Item = usize>,
    named: u8,
) -> Result<(), Violation> {
    for board in boards {
        let package = &mut world.packed[board];
        (package.boards, package.edition) = (named, named.into());
        world.crash(board);
        world.run_to(world.now + 300_000)?;
        world.boot(board);
        until_healthy(world, WITHIN)?;
    }
    world.run_to(world.now + 2_000_000)
}

/// The boards that have a voter slot, by the leader's cluster state.
pub(crate) fn voters(world: &World) -> Vec<u8> {
    let leads = leader(world).expect("it is whole");
    let membership = world.machines[leads].node.config();
    let mut voters: Vec<_> = membership
        .members()
        .map(|voter_slot| voter_slot.1.0)
        .collect();
    voters.sort_unstable();
    voters
}

/// Gives an order to whoever leads, until it is carried out.
pub(crate) fn order(
    world: &mut World,
    operation: &Operation,
    done: impl Fn(&World, usize) -> bool,
) -> Result<(), Violation> {
    for _ in 0..100 {
        if let Some(leads) = leader(world) {
            if done(world, leads) {
                return Ok(());
            }
            world.order(leads, operation.clone())?;
        }
        world.run_to(world.now + 200_000)?;
    }
    panic!("{operation:?} is not carried out");
}

#[test]
fn a_new_board_needs_its_package_alone_and_votes_when_all_are_packed_so() {
    for seed in 1..=campaign(SEEDS.0, SEEDS.1) {
        let mut world = world([3, 3, 3, 5, 5], seed);
        (0..3).for_each(|board| world.boot(board));
        world.run_to(3_000_000).unwrap();
        (3..5).for_each(|board| world.boot(board));
        world.run_to(6_000_000).unwrap();
        assert_eq!(until_healthy(&mut world, WITHIN), Ok(()), "seed {seed}");
        let leads = leader(&world).expect("it is whole");
        for board in [3, 4].map(BoardId) {
            let entry = world.machines[leads].node.cluster_state().board(board);
            assert!(entry.is_some_and(|it| it.tenure.0 != 0), "seed {seed}");
        }
        assert_eq!(voters(&world), [0, 1, 2], "seed {seed}");
        let packed = pack_again(&mut world, 0..3, 5);
        assert_eq!(packed, Ok(()), "seed {seed}");
        assert_eq!(voters(&world), [0, 1, 2, 3, 4], "seed {seed}");
    }
}

#[test]
fn a_board_that_is_removed_has_no_vote_when_all_are_packed_so() {
    for seed in 1..=campaign(SEEDS.0, SEEDS.1) {
        let mut world = world([5; 5], seed);
        (0..5).for_each(|board| world.boot(board));
        until_healthy(&mut world, WITHIN).unwrap();
        let board = BoardId(4);
        let edition = 9;
        let follow = Operation::Follow { edition };
        let entry = |world: &World, leads: usize| {
            world.machines[leads]
                .node
                .cluster_state()
                .board(board)
                .cloned()
        };
        let steps = (|| {
            order(&mut world, &follow, |world, leads| {
                world.machines[leads].node.cluster_state().settings.edition == edition
            })?;
            let drain = Operation::Drain {
                board,
                on: true,
                downtime: None,
            };
            order(&mut world, &drain, |world, leads| {
                entry(world, leads).is_some_and(|entry| entry.drained)
            })?;
            order(&mut world, &Operation::Dismiss { board }, |world, leads| {
                entry(world, leads).is_none()
            })?;
            // Every second time it stays on, and may lead.
            if seed % 2 == 0 {
                world.crash(4);
            }
            for board in 0..4 {
                world.packed[board].boards = 4;
                world.crash(board);
                world.run_to(world.now + 300_000)?;
                world.boot(board);
                world.run_to(world.now + 3_000_000)?;
            }
            world.run_to(world.now + 3_000_000)
        })();
        assert_eq!(steps, Ok(()), "seed {seed}");
        assert_eq!(voters(&world), [0, 1, 2, 3], "seed {seed}");
        world.crash(4);
        assert_eq!(world.run_to(world.now + 2_000_000), Ok(()), "seed {seed}");
        assert_eq!(
            voters(&world),
            [0, 1, 2, 3],
            "seed {seed}: nobody misses it"
        );
    }
}
