//! Networks that do not carry what is for everybody: the cluster finds itself, and loses nothing, without being told.

use cluster_proto::ids::GuestId;
use cluster_proto::timing::Timing;
use simulator::campaign::until_healthy;
use simulator::machine::BOARDS;
use simulator::plan::leader;
use simulator::steps::three_boards;
use simulator::world::{ClusterSpec, FAIR, NetworkConditions, World};

/// When a cluster with multicast is founded and runs its guests, and so one without, in microseconds.
const WITHIN: u64 = 3_000_000;
/// From a board's death to the order to start its guests elsewhere, at most, in microseconds.
const FAILOVER: u64 = 500_000;

fn cast(boards: u8, witness: bool) -> ClusterSpec {
    ClusterSpec {
        boards,
        witness,
        seatless: false,
        disks: 0,
        slow_disks: false,
        drift_ppm: 200,
        pace: Timing::DEFAULT,
        guests: 2,
        mixed: false,
        mutation: None,
    }
}

/// Copies that all boards have sent.
fn copies(world: &World) -> u64 {
    let sent = |machine: &simulator::machine::Machine| machine.node.counters().copies;
    world.machines.iter().map(sent).sum()
}

#[test]
fn boards_that_never_had_multicast_find_and_replace_one_another() {
    for seed in 1..=40 {
        // Guests stay apart, so there is one board more than guests.
        let witness = seed % 4 == 0;
        let boards = 3 + (seed % 3) as u8 + u8::from(witness);
        let mut world = World::new(cast(boards, witness), seed);
        world.no_multicast = [[true; BOARDS]; BOARDS];
        (0..usize::from(boards)).for_each(|board| world.boot(board));
        assert_eq!(until_healthy(&mut world, WITHIN), Ok(()), "seed {seed}");

        let leads = leader(&world).expect("it is whole");
        let guest = world.machines[leads].node.cluster_state().guest(GuestId(0));
        let owner = usize::from(guest.expect("a guest").owner.0);
        let died = world.now;
        world.crash(owner);
        world.run_to(died + 1_500_000).expect("safe");
        let (ordered, at, _) = world.started[0];
        assert!(at != owner && ordered > died, "seed {seed}");
        assert!(
            ordered - died <= FAILOVER,
            "seed {seed}: {}",
            ordered - died
        );

        world.boot(owner);
        assert_eq!(until_healthy(&mut world, WITHIN), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_switch_that_cuts_the_group_costs_nobody_anything() {
    for seed in 1..=200 {
        let (mut world, _) = three_boards(seed, None).expect("safe");
        world.run_to(5_000_000 + seed * 1_000).expect("safe");
        let state = |world: &World| {
            let node = &world.machines[leader(world).expect("a leader")].node;
            let epochs = node.cluster_state().guests().map(|(_, epoch, _)| epoch.0);
            let freezes = world.machines.iter().map(|it| it.node.counters().freezes);
            (node.term(), epochs.sum::<u64>(), freezes.sum::<u64>())
        };
        let before = state(&world);
        // All links, one board's, or one direction of one link.
        match seed % 3 {
            0 => world.no_multicast = [[true; BOARDS]; BOARDS],
            1 => world.no_multicast[0] = [true; BOARDS],
            _ => world.no_multicast[1][2] = true,
        }
        world.run_to(world.now + 20_000_000).expect("safe");
        assert_eq!(state(&world), before, "seed {seed}");

        // It comes back, and copies end.
        world.no_multicast = [[false; BOARDS]; BOARDS];
        world.run_to(world.now + 2_500_000).expect("safe");
        let sent = copies(&world);
        world.run_to(world.now + 20_000_000).expect("safe");
        assert_eq!(
            (state(&world), copies(&world)),
            (before, sent),
            "seed {seed}"
        );
    }
}

#[test]
fn a_sound_network_carries_no_copies() {
    for seed in 1..=20 {
        let (mut world, _) = three_boards(seed, None).expect("safe");
        for (delay_min, delay_max) in [(100, 200), (900, 1_100), (5_000, 8_000), (40_000, 40_500)] {
            world.weather = NetworkConditions {
                delay_min,
                delay_max,
                ..FAIR
            };
            world.run_to(world.now + 3_000_000).expect("safe");
            let before = copies(&world);
            world.run_to(world.now + 60_000_000).expect("safe");
            let sent = copies(&world) - before;
            assert!(sent == 0, "seed {seed}, {delay_max} us: {sent}");
        }
    }
}
