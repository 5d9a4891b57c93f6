//! A cluster grows from one board to three, and shrinks back. Trial boots fail, old SD cards come back, and journals
//! are kept across packages.

use cluster_proto::ids::{BoardId, BoardSet, Epoch, GuestId};
use cluster_proto::node::Mutation;
use cluster_proto::state::types::Operation;
use cluster_proto::timing::Timing;
use simulator::campaign::until_healthy;
use simulator::dice::Dice;
use simulator::machine::Disk;
use simulator::oracle::Violation;
use simulator::plan::{Act, leader, perform};
use simulator::world::{ClusterSpec, Packed, World};

use crate::changes::{order, voters};
use crate::sample::campaign;

/// After a change, in microseconds.
const SETTLED: u64 = 5_000_000;
/// Seeds of a sample, and of the whole campaign.
const SEEDS: (u64, u64) = (8, 300);
/// The guest that is made by a command, after the package's own.
const MADE: GuestId = GuestId(1);

type Played<T = ()> = Result<T, Violation>;
/// Takes the cluster to so many boards.
type Resize = fn(&mut World, u8) -> Played;

/// One running board of three, with a guest from its package.
fn one_board(seed: u64, mutation: Option<Mutation>) -> Played<World> {
    let cast = ClusterSpec {
        boards: 3,
        witness: false,
        seatless: false,
        disks: 0b111,
        slow_disks: false,
        drift_ppm: 200,
        pace: Timing::DEFAULT,
        guests: 1,
        mixed: false,
        mutation,
    };
    let mut world = World::new(cast, seed);
    (world.disk_fails, world.disk_damages, world.has_odd_voters) = (0, 0, true);
    world.packed[0].boards = 1;
    world.boot(0);
    settle(&mut world).map(|()| world)
}

fn settle(world: &mut World) -> Played {
    world.run_to(world.now + SETTLED)
}

/// The next edition, which names so many boards.
fn package(world: &World, boards: u8) -> Packed {
    let newest = world.packed.iter().map(|it| it.edition).max();
    Packed {
        boards,
        edition: newest.unwrap_or(0) + 1,
        ..world.packed[0]
    }
}

/// Adds the next board as `hearth board add` does: the running ones get their packages first.
fn grow(world: &mut World, boards: u8) -> Played {
    let (package, new) = (package(world, boards), usize::from(boards) - 1);
    (0..new).for_each(|board| world.install(board, package));
    world.packed[new] = package;
    world.boot(new);
    settle(world)
}

/// Removes the last board as `hearth board remove` does: the others get their packages afterwards.
fn shrink(world: &mut World, boards: u8) -> Played {
    let (package, board) = (package(world, boards), BoardId(boards));
    let edition = package.edition;
    order(world, &Operation::Follow { edition }, |world, leads| {
        world.machines[leads].node.cluster_state().settings.edition == edition
    })?;
    let (on, downtime) = (true, None);
    let drain = Operation::Drain {
        board,
        on,
        downtime,
    };
    order(world, &drain, |world, leads| {
        let state = world.machines[leads].node.cluster_state();
        state.board(board).is_some_and(|it| it.drained) && state.owned_by(board).next().is_none()
    })?;
    order(world, &Operation::Dismiss { board }, |world, leads| {
        world.machines[leads]
            .node
            .cluster_state()
            .board(board)
            .is_none()
    })?;
    (0..boards).for_each(|board| world.install(board.into(), package));
    settle(world)?;
    world.crash(board.at());
    settle(world)
}

fn make_guest(world: &mut World) -> Played {
    let create = test_kit::create(World::new_guest(2));
    order(world, &create, |world, leads| {
        world.machines[leads]
            .node
            .cluster_state()
            .guest(MADE)
            .is_some()
    })?;
    settle(world)
}

/// True if there is one leader, and it knows the guest that a command has made.
fn has_made_guest(world: &World) -> bool {
    let mut running = world.machines.iter().filter(|it| it.on);
    leader(world).is_some() && running.all(|it| it.node.cluster_state().guest(MADE).is_some())
}

fn power_cut(world: &mut World, boards: BoardSet) -> Played {
    boards.iter().for_each(|it| world.crash(it.at()));
    world.run_to(world.now + 300_000)?;
    boards.iter().for_each(|it| world.boot(it.at()));
    settle(world)?;
    settle(world)
}

#[test]
fn a_cluster_grows_and_shrinks_without_a_pause() {
    // With these seeds, the first board's disk is slow while the second loses its vote.
    for seed in (1..=campaign(SEEDS.0, SEEDS.1)).chain([76, 81]) {
        let mut world = one_board(seed, None).unwrap();
        let first: Epoch = world.started[0].2;
        let steps: [(Resize, u8, &[u8]); 4] = [
            (grow, 2, &[0]),
            (grow, 3, &[0, 1, 2]),
            (shrink, 2, &[0]),
            (shrink, 1, &[0]),
        ];
        for (step, boards, expected) in steps {
            assert_eq!(step(&mut world, boards), Ok(()), "seed {seed}");
            assert_eq!(voters(&world), expected, "seed {seed}, {boards} boards");
        }
        let freezes = world.machines[0].node.counters().freezes;
        assert_eq!((world.started[0].2, freezes), (first, 0), "seed {seed}");
    }
}

#[test]
fn the_cluster_state_outlives_every_package_and_power_cut() {
    for seed in 1..=campaign(SEEDS.0, SEEDS.1) {
        let (mut world, mut dice) = (one_board(seed, None).unwrap(), Dice::new(seed));
        make_guest(&mut world).unwrap();
        let steps: [(Resize, u8); 4] = [(grow, 2), (grow, 3), (shrink, 2), (shrink, 1)];
        for (step, boards) in steps {
            let cut = BoardSet(dice.between(1, (1 << boards) - 1));
            let played = step(&mut world, boards).and_then(|()| power_cut(&mut world, cut));
            assert_eq!(played, Ok(()), "seed {seed}, {boards} boards");
            assert!(has_made_guest(&world), "seed {seed}, {boards} boards");
        }
    }
}

#[test]
fn a_second_board_waits_until_no_package_would_run_the_first_alone() {
    let has_joined =
        |world: &World| world.machines[0].node.cluster_state().tenure(BoardId(1)).0 != 0;
    for mutation in [None, Some(Mutation::LonePackageIgnored)] {
        let mut world = one_board(1, mutation).unwrap();
        let both = package(&world, 2);
        world.packed[1] = both;
        world.boot(1);
        settle(&mut world).unwrap();
        assert_eq!(has_joined(&world), mutation.is_some());

        world.boot_on_trial(0, both);
        settle(&mut world).unwrap();
        assert_eq!(has_joined(&world), mutation.is_some());

        world.machines[0].node.confirm_package(true);
        settle(&mut world).unwrap();
        assert!(has_joined(&world));
    }
}

/// The old image is of a release that discards the journal, and it comes back before the switch does.
#[test]
fn a_vote_that_follows_a_failed_trial_is_seen() {
    let play = |seed, mutation| {
        let mut world = one_board(seed, mutation)?;
        grow(&mut world, 2)?;
        let (old, new) = (world.packed[0], package(&world, 3));
        world.install(1, new);
        world.packed[2] = new;
        world.boot(2);
        world.boot_on_trial(0, new);
        settle(&mut world)?;

        world.retire(0);
        world.packed[0] = old;
        perform(&mut world, &Act::Isolate(0))?;
        world.boot(0);
        settle(&mut world)
    };
    for seed in 1..=3 {
        assert_eq!(play(seed, None), Ok(()), "seed {seed}");
        assert!(
            play(seed, Some(Mutation::TrialCounts)).is_err(),
            "seed {seed}"
        );
    }
}

#[test]
fn a_sole_voter_with_a_new_card_gets_the_state_back_from_the_other_board() {
    for seed in 1..=campaign(SEEDS.0, SEEDS.1) {
        let mut world = one_board(seed, None).unwrap();
        grow(&mut world, 2).unwrap();
        make_guest(&mut world).unwrap();
        world.retire(0);
        assert_eq!(power_cut(&mut world, BoardSet(1)), Ok(()), "seed {seed}");
        assert!(has_made_guest(&world), "seed {seed}");
        assert_eq!(voters(&world), [0], "seed {seed}");
    }
}

#[test]
fn sd_cards_that_move_to_other_hardware_keep_the_state() {
    for boards in 1..=3 {
        let mut world = one_board(boards.into(), None).unwrap();
        (2..=boards).for_each(|count| grow(&mut world, count).unwrap());
        make_guest(&mut world).unwrap();
        (0..boards).for_each(|board| world.crash(board.into()));
        (0..boards).for_each(|board| world.boot_on_other_hardware(board.into()));
        assert_eq!(
            world.run_to(world.now + 2 * SETTLED),
            Ok(()),
            "{boards} boards"
        );
        assert!(has_made_guest(&world), "{boards} boards");
    }
}

/// Three boards with a guest by command, of which the first is off and has a card from when it was alone: as it was
/// then, or as it was flashed.
fn with_old_card(seed: u64, mutation: Option<Mutation>, has_journal: bool) -> Played<World> {
    let mut world = one_board(seed, mutation)?;
    let package = world.packed[0];
    let card = if has_journal {
        world.disk_image(0)
    } else {
        Disk::default()
    };
    grow(&mut world, 2)?;
    grow(&mut world, 3)?;
    make_guest(&mut world)?;
    world.put_back(0, card);
    world.packed[0] = package;
    settle(&mut world).map(|()| world)
}

#[test]
fn an_old_card_that_runs_its_guests_beside_the_grown_cluster_is_seen() {
    for (seed, has_journal) in (1..=campaign(SEEDS.0, SEEDS.1)).zip([true, false].repeat(1_000)) {
        let mut world = with_old_card(seed, None, has_journal).unwrap();
        world.boot(0);
        assert_eq!(
            until_healthy(&mut world, 3 * SETTLED),
            Ok(()),
            "seed {seed}"
        );
        assert!(has_made_guest(&world), "seed {seed}");

        // Its first heartbeats are lost, as while a port comes up.
        for mutation in [None, Some(Mutation::SoleVoterHastens)] {
            let mut world = with_old_card(seed, mutation, has_journal).unwrap();
            // A slow write could hold the hasty board back until it hears the others.
            world.has_slow_writes = mutation.is_none();
            perform(&mut world, &Act::Isolate(0)).unwrap();
            world.boot(0);
            let played = world.run_to(world.now + 600_000).and_then(|()| {
                world.cut = Default::default();
                settle(&mut world)
            });
            assert_eq!(
                played.is_err(),
                mutation.is_some(),
                "seed {seed}: {played:?}"
            );
        }
    }
}

#[test]
fn the_first_image_of_a_card_finds_the_state_on_the_second_board() {
    for seed in 1..=campaign(SEEDS.0, SEEDS.1) {
        let mut world = one_board(seed, None).unwrap();
        let package = world.packed[0];
        grow(&mut world, 2).unwrap();
        make_guest(&mut world).unwrap();
        world.put_back(0, Disk::default());
        world.packed[0] = package;
        perform(&mut world, &Act::Isolate(0)).unwrap();
        world.boot(0);
        world.run_to(world.now + 600_000).unwrap();
        world.cut = Default::default();
        world.run_to(world.now + 3 * SETTLED).unwrap();
        assert!(has_made_guest(&world), "seed {seed}");
    }
}

/// Nothing can stop a board that is cut off and whose card says that it is alone. But its history must not survive.
#[test]
fn an_old_card_that_has_run_alone_gives_way() {
    let survives = |seed, mutation, has_journal| {
        let mut world = with_old_card(seed, mutation, has_journal).unwrap();
        world.is_judged = false;
        perform(&mut world, &Act::Isolate(0)).unwrap();
        world.boot(0);
        settle(&mut world).unwrap();
        // Its log outgrows what it had announced before its card was put back.
        for _ in 0..40 {
            world
                .order(0, Operation::Restart { guest: GuestId(0) })
                .unwrap();
            world.run_to(world.now + 300_000).unwrap();
        }
        world.cut = Default::default();
        world.run_to(world.now + 3 * SETTLED).unwrap();
        has_made_guest(&world) && voters(&world) == [0, 1, 2]
    };
    for seed in 1..=campaign(SEEDS.0, SEEDS.1) {
        assert!(survives(seed, None, true), "seed {seed}");
        assert!(survives(seed, None, false), "seed {seed}");
    }
    assert!(!survives(1, Some(Mutation::OutdatedLeaderFollowed), true));
}
