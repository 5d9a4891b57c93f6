//! A network outage is a pause, a guest can wait for its board, and a board that keeps dropping out is avoided.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::{STEADY, UNSTEADY_DROPOUTS};
use cluster_proto::state::types::{Operation, PowerOffAction, Protection};
use simulator::campaign::{HEAL, until_healthy};
use simulator::figures::percentile;
use simulator::oracle::Violation;
use simulator::outages::{
    OUTAGES_PER_SEED, all_guests_run, cluster, configure, run_seed, set_ports_down,
};
use simulator::plan::{leader, set_failover_delay};
use simulator::world::{FAIR, NetworkConditions, World};

use crate::sample::{campaign, seed};

type Verdict = Result<(), Violation>;

const ALL: &[usize] = &[0, 1, 2];
/// The guest that may share a board with any other.
const GUEST: GuestId = GuestId(2);

/// Runs a scenario on three boards, with seeds that elect different leaders.
fn on_three_boards(disks: u64, scenario: impl Fn(&mut World) -> Verdict) -> Verdict {
    (0..8).try_for_each(|seed| scenario(&mut cluster(seed, 3, false, disks)?))
}

fn pass(world: &mut World, down: &[usize], ms: u64) -> Verdict {
    set_ports_down(world, down);
    world.run_to(world.now + ms * 1_000)
}

fn count(world: &World, what: &str) -> u64 {
    world.stats.seen.get(what).copied().unwrap_or(0)
}

/// The epoch in which the guest was last started. Resuming a frozen copy is no start.
fn started_in(world: &World) -> u64 {
    world.started[GUEST.at()].2.0
}

/// Where the guest was last started.
fn home(world: &World) -> usize {
    world.started[GUEST.at()].1
}

fn is_in(world: &World, board: usize) -> bool {
    let node = &world.machines[leader(world).expect("a leader")].node;
    node.cluster_state().tenure(BoardId(board as u8)).0 != 0
}

#[test]
fn no_outage_reboots_a_guest() {
    let first = seed();
    let mut resume_ms = Vec::new();
    for seed in first..first + campaign(200, 10_000) / OUTAGES_PER_SEED {
        resume_ms.extend(run_seed(seed).unwrap_or_else(|it| panic!("seed {seed}: {it:?}")));
    }
    resume_ms.sort_by(f64::total_cmp);
    let [median, worst] = [50, 100].map(|percent| percentile(&resume_ms, percent));
    println!(
        "{} outages; all guests ran after {median} ms (median), {worst} ms at worst",
        resume_ms.len()
    );
    assert!(median <= 600.0);
}

/// Lost heartbeats give each peer a timeout of its own, so that some are suspected well before others.
#[test]
fn an_outage_after_packet_loss_fences_nobody() -> Verdict {
    for seed in 0..campaign(60, 1_000) {
        let world = &mut cluster(seed, 3 + seed as u8 % 3, seed % 2 == 0, 0)?;
        world.weather = NetworkConditions {
            loss: 10_000,
            ..FAIR
        };
        pass(world, &[], 3_000 + seed)?;
        world.weather = FAIR;
        pass(world, &[], 100)?;
        pass(world, &[0, 1, 2, 3, 4], 1_000)?;
        pass(world, &[], 1_000)?;
        assert_eq!(count(world, "fenced"), 0, "seed {seed}");
    }
    Ok(())
}

#[test]
fn a_board_that_stays_silent_is_fenced_after_the_grace() -> Verdict {
    for grace_ms in [None, Some(3_000)] {
        on_three_boards(0, |world| {
            if let Some(grace_ms) = grace_ms {
                configure(world, Operation::SetRejoinGrace { grace_ms })?;
            }
            let silent = home(world);
            pass(world, ALL, 20_000)?;
            pass(
                world,
                &[silent],
                u64::from(grace_ms.unwrap_or(15_000)) - 100,
            )?;
            assert!(is_in(world, silent));
            pass(world, &[silent], 500)?;
            assert!(!is_in(world, silent) && all_guests_run(world));
            Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn a_board_that_is_heard_at_the_last_moment_has_time_for_its_lease() -> Verdict {
    on_three_boards(0, |world| {
        pass(world, ALL, 1_000)?;
        pass(world, &[2], 14_950)?;
        pass(world, &[], 2_000)?;
        assert_eq!(count(world, "fenced"), 0);
        Ok(())
    })
}

#[test]
fn repeated_outages_do_not_put_a_failover_off_for_ever() -> Verdict {
    on_three_boards(0, |world| {
        for _ in 0..4 {
            pass(world, ALL, 1_000)?;
            pass(world, &[2], 5_000)?;
        }
        assert!(!is_in(world, 2));
        Ok(())
    })
}

#[test]
fn a_board_that_returns_deaf_is_fenced() -> Verdict {
    on_three_boards(0, |world| {
        pass(world, ALL, 2_000)?;
        set_ports_down(world, &[]);
        (world.cut[0][2], world.cut[1][2]) = (true, true);
        world.run_to(world.now + 16_000_000)?;
        assert!(!is_in(world, 2));
        Ok(())
    })
}

#[test]
fn a_board_that_has_returned_gets_no_further_grace() -> Verdict {
    on_three_boards(0, |world| {
        pass(world, ALL, 2_000)?;
        pass(world, &[], 3_000)?;
        world.crash(2);
        pass(world, &[], 600)?;
        assert!(!is_in(world, 2));
        Ok(())
    })
}

#[test]
fn a_power_cut_of_the_boards_gives_no_grace() -> Verdict {
    for (seed, witness) in (0..8).zip([false, true].into_iter().cycle()) {
        let world = &mut cluster(seed, 3, witness, 0b111)?;
        let boards = 3 - usize::from(witness);
        (0..boards).for_each(|board| world.crash(board));
        pass(world, &[], 3_000)?;
        (1..boards).for_each(|board| world.boot(board));
        // Restarted voters listen for five seconds first.
        pass(world, &[], 10_000)?;
        assert!(!is_in(world, 0), "seed {seed}");
    }
    Ok(())
}

#[test]
fn a_witness_that_restarts_with_the_switch_learns_of_the_grace() -> Verdict {
    for seed in 0..12 {
        let world = &mut cluster(seed, 3, true, 0)?;
        world.crash(2);
        pass(world, ALL, 3_000)?;
        world.boot(2);
        pass(world, &[1], 12_000)?;
        pass(world, &[], 2_000)?;
        assert_eq!(count(world, "fenced"), 0, "seed {seed}");
    }
    Ok(())
}

/// Gives the guest a delay of ten seconds, and returns its board.
fn delay(world: &mut World) -> Result<usize, Violation> {
    configure(world, set_failover_delay(GUEST, 10_000))?;
    Ok(home(world))
}

#[test]
fn a_guest_resumes_in_a_new_epoch_when_its_cable_is_replugged() -> Verdict {
    on_three_boards(0, |world| {
        let board = delay(world)?;
        let epoch = started_in(world);
        pass(world, &[board], 9_000)?;
        assert!(!is_in(world, board));
        pass(world, &[], 600)?;
        assert!(all_guests_run(world));
        let copy = world.machines[board].copies[GUEST.at()].expect("its copy");
        assert_eq!((started_in(world), copy.epoch.0), (epoch, epoch + 1));
        Ok(())
    })
}

#[test]
fn the_delay_counts_only_time_with_quorum() -> Verdict {
    on_three_boards(0, |world| {
        configure(world, Operation::SetRejoinGrace { grace_ms: 0 })?;
        let board = delay(world)?;
        pass(world, &[board], 4_000)?;
        pass(world, ALL, 30_000)?;
        pass(world, &[board], 5_500)?;
        assert_eq!(home(world), board);
        pass(world, &[board], 1_000)?;
        assert_ne!(home(world), board);
        pass(world, &[], 1_000)?;
        assert_eq!(world.machines[board].copies[GUEST.at()], None);
        Ok(())
    })
}

fn drain(board: usize) -> Operation {
    Operation::Drain {
        board: BoardId(board as u8),
        on: true,
        downtime: None,
    }
}

#[test]
fn a_drained_board_has_its_grace_until_that_is_lowered() -> Verdict {
    on_three_boards(0, |world| {
        world.order(0, drain(2))?;
        pass(world, &[], 2_000)?;
        pass(world, ALL, 1_000)?;
        pass(world, &[2], 5_000)?;
        assert!(is_in(world, 2));
        world.order(0, Operation::SetRejoinGrace { grace_ms: 2_000 })?;
        pass(world, &[2], 4_000)?;
        assert!(!is_in(world, 2));
        Ok(())
    })
}

#[test]
fn a_shutdown_of_the_cluster_does_not_wait_out_a_long_grace() -> Verdict {
    on_three_boards(0, |world| {
        configure(world, Operation::SetRejoinGrace { grace_ms: 600_000 })?;
        let silent = home(world);
        pass(world, ALL, 1_000)?;
        pass(world, &[silent], 2_000)?;
        let shutdown = Operation::ShutDownCluster {
            force_after_s: 60,
            wake_after_s: None,
        };
        world.order((silent + 1) % 3, shutdown)?;
        pass(world, &[silent], 4_500)?;
        assert_eq!(count(world, "fenced"), 0);
        pass(world, &[silent], 1_500)?;
        assert!(count(world, "fenced") > 0);
        Ok(())
    })
}

#[test]
fn a_guest_with_a_local_volume_waits_beyond_its_delay() -> Verdict {
    const PINNED: GuestId = GuestId(3);
    let world = &mut cluster(1, 5, false, 0)?;
    configure(world, set_failover_delay(PINNED, 1_000))?;
    let epoch = world.started[PINNED.at()].2;
    pass(world, &[0], 10_000)?;
    pass(world, &[], 2_000)?;
    assert!(all_guests_run(world));
    assert_eq!(world.started[PINNED.at()].2, epoch);
    Ok(())
}

#[test]
fn a_guest_with_a_local_volume_waits_without_a_delay_unless_its_board_reboots() -> Verdict {
    const PINNED: GuestId = GuestId(3);
    let world = &mut cluster(1, 5, false, 0)?;
    let epoch = world.started[PINNED.at()].2;
    pass(world, &[0], 5_000)?;
    assert!(!is_in(world, 0));
    pass(world, &[], 2_000)?;
    assert!(all_guests_run(world));
    assert_eq!(world.started[PINNED.at()].2, epoch);
    world.crash(0);
    pass(world, &[], 1_000)?;
    world.boot(0);
    pass(world, &[], 2_000)?;
    assert!(all_guests_run(world));
    assert!(world.started[PINNED.at()].2 > epoch);
    Ok(())
}

/// Lets the guest wait for its fenced board, because the others are drained. Returns that board.
fn strand(world: &mut World) -> Result<usize, Violation> {
    let board = home(world);
    for other in ALL.iter().filter(|it| **it != board) {
        configure(world, drain(*other))?;
    }
    pass(world, &[board], 5_000)?;
    assert!(!is_in(world, board));
    Ok(board)
}

#[test]
fn a_guest_with_nowhere_to_go_resumes() -> Verdict {
    on_three_boards(0, |world| {
        let epoch = started_in(world);
        let board = strand(world)?;
        pass(world, &[], 2_000)?;
        assert!(all_guests_run(world));
        assert_eq!((home(world), started_in(world)), (board, epoch));
        Ok(())
    })
}

#[test]
fn a_guest_with_nowhere_to_go_fails_over_once_a_board_has_room() -> Verdict {
    on_three_boards(0, |world| {
        let board = strand(world)?;
        let other = (board + 1) % 3;
        let undrain = Operation::Drain {
            board: BoardId(other as u8),
            on: false,
            downtime: None,
        };
        world.order(other, undrain)?;
        pass(world, &[board], 1_000)?;
        assert_eq!(home(world), other);
        Ok(())
    })
}

#[test]
fn a_board_that_has_rebooted_ends_the_delay() -> Verdict {
    on_three_boards(0, |world| {
        let board = delay(world)?;
        let epoch = started_in(world);
        world.crash(board);
        pass(world, &[], 1_000)?;
        world.boot(board);
        pass(world, &[], 2_000)?;
        assert!(all_guests_run(world));
        assert_eq!(started_in(world), epoch + 1);
        Ok(())
    })
}

#[test]
fn a_forced_shutdown_ends_the_delay() -> Verdict {
    on_three_boards(0, |world| {
        let board = delay(world)?;
        pass(world, &[board], 1_000)?;
        let shutdown = Operation::Shutdown {
            guest: GUEST,
            then: PowerOffAction::Restart,
            timeout_s: 1,
            force: true,
        };
        world.order((board + 1) % 3, shutdown)?;
        pass(world, &[board], 1_500)?;
        assert_ne!(home(world), board);
        Ok(())
    })
}

#[test]
fn a_guest_with_a_ready_standby_does_not_wait() -> Verdict {
    on_three_boards(0, |world| {
        let board = delay(world)?;
        let (guest, wanted) = (GUEST, Protection::Memory);
        configure(world, Operation::Protect { guest, wanted })?;
        pass(world, &[board], 600)?;
        assert!(all_guests_run(world));
        assert_eq!(count(world, "guest_continued"), 1);
        Ok(())
    })
}

/// Makes the guest's board drop out until it counts as unsteady, and returns it. It is then the only empty board.
fn make_unsteady(world: &mut World) -> Result<usize, Violation> {
    let board = home(world);
    for _ in 0..UNSTEADY_DROPOUTS {
        world.crash(board);
        pass(world, &[], 2_000)?;
        world.boot(board);
        until_healthy(world, HEAL)?;
    }
    Ok(board)
}

#[test]
fn an_unsteady_board_gets_no_guest_or_standby_until_it_has_been_steady() -> Verdict {
    let world = &mut cluster(1, 3, false, 0)?;
    let unsteady = make_unsteady(world)?;
    let (guest, wanted) = (GUEST, Protection::Memory);
    configure(world, Operation::Restart { guest })?;
    assert_ne!(home(world), unsteady);
    configure(world, Operation::Protect { guest, wanted })?;
    let state = world.machines[0].node.cluster_state();
    let standby = state.protection_state(guest).backup.expect("a standby");
    assert_ne!(standby.board.at(), unsteady);
    world.run_to(world.now + STEADY.0)?;
    configure(world, Operation::Restart { guest })?;
    assert_eq!(home(world), unsteady);
    Ok(())
}

#[test]
fn an_unsteady_board_takes_what_fits_nowhere_else() -> Verdict {
    on_three_boards(0, |world| {
        let unsteady = make_unsteady(world)?;
        // The first two guests must stay apart.
        world.crash(world.started[0].1);
        pass(world, &[], 1_000)?;
        assert_eq!(world.started[0].1, unsteady);
        Ok(())
    })
}
