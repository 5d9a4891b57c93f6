//! Power fails: whoever remembers, forgets or is away, the cluster is whole soon after its last voter is back, and
//! nobody helps it.

use cluster_proto::ids::{BoardId, StorageId};
use cluster_proto::state::types::Operation;
use cluster_proto::timing::Timing;
use simulator::campaign::{design, until_healthy};
use simulator::plan::leader;
use simulator::world::{ClusterSpec, World};

use crate::sample::campaign;

/// After the return of the last voter, in microseconds.
const WITHIN: u64 = 15_000_000;
/// How long a voter is away.
const AWAY: u64 = 3_000_000;
/// Voters of a sample, and of the whole campaign.
const VOTERS: (u8, u8) = (4, 7);

/// How a voter fares when the power fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// It has a battery.
    Stays,
    /// It loses power for a moment.
    Restarts,
    /// It loses power for long.
    Leaves,
}

/// Every way in which so many voters can fare.
fn fates(voters: u8) -> impl Iterator<Item = Vec<Fate>> {
    let all = [Fate::Stays, Fate::Restarts, Fate::Leaves];
    (0..3_usize.pow(voters.into())).map(move |mut number| {
        let one = |_| {
            let fate = all[number % 3];
            number /= 3;
            fate
        };
        (0..voters).map(one).collect()
    })
}

/// So many voters, of which these keep a journal; the last one may be a witness.
fn power_fails(voters: u8, disks: u64, witness: bool) {
    for (seed, fates) in (1..).zip(fates(voters)) {
        let (mut cast, _) = design(seed);
        (cast.boards, cast.witness, cast.seatless) = (voters, witness, false);
        (cast.disks, cast.drift_ppm, cast.guests) = (disks, 200, 2);
        let mut world = World::new(cast, seed);
        // One that fails just then has all begin anew, and what is asked here is who waits for whom.
        world.disk_fails = 0;
        let boards = || 0..usize::from(voters);
        let result = (|| {
            boards().for_each(|board| world.boot(board));
            until_healthy(&mut world, WITHIN)?;
            let struck = boards().filter(|&board| fates[board] != Fate::Stays);
            struck.for_each(|board| world.crash(board));
            let back = boards().filter(|&board| fates[board] == Fate::Restarts);
            back.for_each(|board| world.boot(board));
            world.run_to(world.now + AWAY)?;
            let waits = leader(&world).is_none();
            boards().for_each(|board| world.boot(board));
            until_healthy(&mut world, WITHIN)?;
            Ok(waits)
        })();
        let complete = !fates.contains(&Fate::Leaves);
        match result {
            Ok(waits) => assert!(!(waits && complete), "{fates:?}: for whom does it wait?"),
            Err::<_, simulator::oracle::Violation>(violation) => {
                panic!("{fates:?}, disks {disks:b}, witness {witness}: {violation:?}")
            }
        }
    }
}

#[test]
fn boards_without_disks_come_back() {
    for voters in 2..=campaign(VOTERS.0, VOTERS.1) {
        power_fails(voters, 0, false);
    }
}

#[test]
fn boards_of_which_some_have_disks_come_back() {
    for voters in 2..=campaign(VOTERS.0, VOTERS.1) {
        for disks in [0b1, 0b10_1010, 0b111_1111] {
            power_fails(voters, disks, false);
        }
    }
}

#[test]
fn boards_with_a_witness_come_back() {
    for voters in 3..=campaign(VOTERS.0, VOTERS.1) {
        power_fails(voters, 1 << (voters - 1), true);
    }
}

/// So many boards that forget with their power, but for those with a disk.
fn cast(boards: u8, disks: u64) -> ClusterSpec {
    ClusterSpec {
        boards,
        witness: disks != 0,
        seatless: false,
        disks,
        slow_disks: false,
        drift_ppm: 200,
        pace: Timing::DEFAULT,
        guests: 2,
        mixed: false,
        mutation: None,
    }
}

/// Cuts what `from` sends to each of these, or joins it again.
fn cut(world: &mut World, from: usize, to: &[usize], on: bool) {
    to.iter().for_each(|to| world.cut[from][*to] = on);
}

/// A founder whose word has come to one voter alone goes on with a new history; the others had noted the founding, and
/// could make that one lead it.
#[test]
fn a_founding_that_was_noted_is_not_entered_beside_a_return() {
    for seed in 1..=40 {
        let founded = |world: &World| {
            let mut machines = world.machines.iter();
            machines.position(|machine| !machine.node.era().is_blank())
        };
        let boot = || {
            let mut world = World::new(cast(5, 0), seed);
            (0..5).for_each(|board| world.boot(board));
            world
        };
        let (mut dry, mut events) = (boot(), 0);
        while founded(&dry).is_none() {
            dry.next_event().unwrap();
            events += 1;
        }
        let founder = founded(&dry).unwrap();
        let entered = (founder + 1) % 5;
        let rest: Vec<_> = (0..5)
            .filter(|it| ![founder, entered].contains(it))
            .collect();

        let mut world = boot();
        (1..events).for_each(|_| world.next_event().unwrap());
        for from in [founder, entered] {
            cut(&mut world, from, &rest, true);
        }
        world.run_to(world.now + 1_300_000).unwrap();
        // A heartbeat of the founder gets through, and no more.
        cut(&mut world, founder, &rest, false);
        let era = world.machines[founder].node.era();
        let until = world.now + 55_000;
        while world.now < until && world.machines[founder].node.era() == era {
            world.next_event().unwrap();
        }
        cut(&mut world, founder, &[0, 1, 2, 3, 4], true);
        world.run_to(world.now + 300_000).unwrap();
        cut(&mut world, entered, &rest, false);
        let result = world.run_to(world.now + 3_000_000);
        assert_eq!(result, Ok(()), "seed {seed}");
    }
}

/// It may be called as in a former life, so nobody counts on what it remembers.
#[test]
fn a_board_without_random_numbers_runs_guests_and_does_not_vote() {
    for nameless in 0..3 {
        let mut world = World::new(cast(3, 0), 5);
        world.nameless = Some(nameless);
        (0..3).for_each(|board| world.boot(board));
        let whole = until_healthy(&mut world, WITHIN);
        assert_eq!(whole, Ok(()), "board {nameless}");
        world.crash(nameless);
        world.run_to(world.now + 1_000_000).unwrap();
        world.boot(nameless);
        let whole = until_healthy(&mut world, WITHIN);
        assert_eq!(whole, Ok(()), "board {nameless}");
        let leads = leader(&world).expect("it is whole");
        let mut voters = world.machines[leads].node.config().members();
        assert!(voters.all(|voter_slot| voter_slot.1 != BoardId(nameless as u8)));
        let membership = world.machines[leads].node.config();
        assert_eq!(membership.taken(), 2, "board {nameless}");
    }
}

/// A leader that is cut off has a configuration in its log that nobody else has. The others have agreed to more since,
/// and then forget it but for one.
#[test]
fn a_newer_configuration_in_an_older_log_keeps_nobody_waiting() {
    for seed in 1..=100 {
        let reboot_a_follower = || {
            let mut world = World::new(cast(5, 0), seed);
            (0..5).for_each(|board| world.boot(board));
            until_healthy(&mut world, WITHIN).unwrap();
            let first = leader(&world).expect("it is whole");
            let others: Vec<_> = (0..5).filter(|board| *board != first).collect();
            world.crash(others[3]);
            world.run_to(world.now + 1_000_000).unwrap();
            world.boot(others[3]);
            (world, first, others)
        };
        let (mut dry, first, others) = reboot_a_follower();
        let newcomer = others[3];
        let has_vacated = |world: &World, board: usize| {
            let membership = world.machines[board].node.config();
            membership.storage_id(BoardId(newcomer as u8)) == Some(StorageId(0))
        };
        let (until, mut events) = (dry.now + WITHIN, 0);
        while !has_vacated(&dry, first) {
            assert!(dry.now < until, "seed {seed}: the voter slot stays taken");
            dry.next_event().unwrap();
            events += 1;
        }

        // The cut comes just before the event in which the leader vacates the newcomer's voter slot.
        let (mut world, ..) = reboot_a_follower();
        (1..events).for_each(|_| world.next_event().unwrap());
        cut(&mut world, first, &others, true);
        world.run_to(world.now + 5_000).unwrap();
        assert!((0..5).filter(|it| has_vacated(&world, *it)).eq([first]));
        world.crash(newcomer);
        others
            .iter()
            .for_each(|other| world.cut[*other][first] = true);
        world.run_to(world.now + 3_000_000).unwrap();
        let second = leader(&world).expect("three of five voters elect one");
        let forget = others.iter().filter(|other| **other != second);
        forget.for_each(|other| world.crash(*other));
        world.run_to(world.now + 1_000_000).unwrap();
        world.cut = Default::default();
        (0..5).for_each(|board| world.boot(board));
        assert_eq!(until_healthy(&mut world, WITHIN), Ok(()), "seed {seed}");
    }
}

/// A witness was said to be lost, and comes back with a history of a higher generation while the leader of the living
/// one is cut off for a moment.
#[test]
fn an_old_history_does_not_end_a_living_one() {
    for seed in 1..=60 {
        let mut world = World::new(cast(3, 0b100), seed);
        // A disk that fails and works again would bring back an even older one, in which the witness may be all voters
        // that there are.
        world.disk_fails = 0;
        (0..3).for_each(|board| world.boot(board));
        until_healthy(&mut world, WITHIN).unwrap();
        for _ in 0..3 {
            (0..2).for_each(|board| world.crash(board));
            world.run_to(world.now + 500_000).unwrap();
            (0..2).for_each(|board| world.boot(board));
            until_healthy(&mut world, WITHIN).unwrap();
        }
        (0..3).for_each(|board| world.crash(board));
        let disk = world.machines[2].disk.take();
        // Nobody is blamed for what only the operator could know.
        world.oracle.forgot(world.machines[2].node.storage_id());
        (0..2).for_each(|board| world.boot(board));
        world.run_to(world.now + 1_500_000).unwrap();
        world.reform(0).unwrap();
        world.run_to(world.now + 3_000_000).unwrap();
        world.machines[2].disk = disk;
        let leads = leader(&world).expect("it was reformed");
        let era = world.machines[leads].node.era();

        world.boot(2);
        world.run_to(world.now + 100_000 + seed * 3_000).unwrap();
        (world.cut[0][1], world.cut[1][0]) = (true, true);
        world.run_to(world.now + 1_000_000).unwrap();
        world.cut = Default::default();
        world.run_to(world.now + 8_000_000).unwrap();
        let eras = [0, 1].map(|board| world.machines[board].node.era());
        assert_eq!(eras, [era; 2], "seed {seed}");
    }
}

/// Some were packed anew when the power failed: the newest description founds the cluster, and the others take it over.
#[test]
fn nobody_remembers_and_the_newest_description_counts() {
    for newest in 1..0b111 {
        let mut world = World::new(cast(3, 0), newest);
        for board in (0..3).filter(|board| newest >> board & 1 == 1) {
            let package = &mut world.packed[board];
            (package.edition, package.guests) = (2, 3);
        }
        (0..3).for_each(|board| world.boot(board));
        let whole = until_healthy(&mut world, WITHIN);
        assert_eq!(whole, Ok(()), "{newest:b}");
        let leader = leader(&world).unwrap();
        let guests = world.machines[leader].node.cluster_state().guests().count();
        assert_eq!(guests, 3, "{newest:b}");
    }
}

/// A witness was removed and let in again. When the power fails its journal has the new voter slot, and not yet that it
/// was agreed.
#[test]
fn a_witness_whose_seat_only_its_log_names_keeps_what_it_remembers() {
    let (witness, board) = (2, BoardId(2));
    let mut met = 0;
    for seed in 1..=60 {
        let mut world = World::new(cast(3, 0b100), seed);
        world.disk_fails = 0;
        (0..3).for_each(|board| world.boot(board));
        until_healthy(&mut world, WITHIN).unwrap();
        // One that leads may be let in again before it has lost its voter slot.
        if leader(&world) == Some(witness) {
            continue;
        }
        let on = !world.machines[0].node.cluster_state().settings.balances;
        world.order(0, Operation::Balance { on }).unwrap();
        world.order(0, Operation::Dismiss { board }).unwrap();
        let memory = world.machines[witness].node.storage_id();
        let has_voter_slot = |world: &World| {
            let state = world.machines[witness].node.cluster_state();
            state.membership.votes(board, memory)
        };
        let until = world.now + WITHIN;
        for seated in [false, true] {
            while has_voter_slot(&world) != seated {
                assert!(world.now < until, "seed {seed}: its seat stays as it is");
                world.next_event().unwrap();
            }
        }
        (0..3).for_each(|board| world.crash(board));
        world.boot(witness);
        let node = &world.machines[witness].node;
        if node.cluster_state().board(board).is_some() || !node.config().votes(board, memory) {
            continue;
        }
        met += 1;
        // Long enough for it to expect no leader any more.
        world.run_to(world.now + AWAY).unwrap();
        (0..3).for_each(|board| world.boot(board));
        assert_eq!(until_healthy(&mut world, WITHIN), Ok(()), "seed {seed}");
        let kept = world.machines[0].node.cluster_state().settings.balances;
        assert_eq!(kept, on, "seed {seed}: an order was forgotten");
    }
    assert!(met > 10, "it was met {met} times");
}
