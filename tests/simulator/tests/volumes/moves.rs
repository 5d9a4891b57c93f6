//! Replicas that move to another board, and the incomplete copies that interrupted moves leave.

use simulator::dice::Dice;
use simulator::stats::Stats;
use simulator::volumes::{Plan, Strike, Strikes, run, run_plan};

use crate::sample::{campaign, seed};

/// Runs plans in which the guest has two copies, board 2 has none, and then `strikes` happen.
fn run_with_spare_board(seeds: u64, strikes: impl Fn(&mut Dice) -> Strikes) -> Stats {
    let (mut stats, first) = (Stats::default(), seed());
    for seed in first..first + seeds {
        let mut dice = Dice::new(!seed);
        let mut plan = Plan {
            copies: 3,
            idle_ratio: 1 + dice.below(20),
            strikes: vec![(0, Strike::Resize(2)), (50_000, Strike::Idle(false))],
        };
        plan.strikes.extend(strikes(&mut dice));
        let (run, failure) = run_plan(seed, plan);
        assert!(failure.is_none(), "{failure:#?}");
        stats.add(&run);
    }
    stats
}

#[test]
fn the_guest_runs_from_the_old_copy_if_the_sender_dies_during_a_move() {
    let stats = run_with_spare_board(campaign(6, 300), |dice| {
        vec![
            (0, Strike::MoveReplica(1)),
            (0, Strike::AwaitResync(2)),
            (dice.below(5_000), Strike::Kill(0)),
            (0, Strike::ExpectWrites),
        ]
    });
    assert_eq!(stats.never_seen(&["replica_moved"]), [""; 0]);
}

#[test]
fn a_board_that_learns_late_of_its_copys_removal_keeps_following_after_a_move_to_it() {
    const SEED: u64 = 951_705_649;
    let plan = Plan {
        copies: 3,
        idle_ratio: 15,
        strikes: vec![
            (0, Strike::Resize(2)),
            (0, Strike::MoveReplica(1)),
            (0, Strike::AwaitResync(2)),
            (2_679, Strike::Kill(0)),
            (0, Strike::ExpectWrites),
        ],
    };
    run(SEED, &plan, None)
        .1
        .expect("the new copy stays in sync");
}

#[test]
fn a_forced_incomplete_copy_never_counts() {
    let stats = run_with_spare_board(campaign(6, 300), |dice| {
        vec![
            (0, Strike::Stop(true)),
            (500_000, Strike::Slow(2, 20_000)),
            (0, Strike::MoveReplica(dice.pick(2))),
            (0, Strike::AwaitResync(2)),
            (dice.below(20_000), Strike::ForceIncomplete(2)),
        ]
    });
    assert_eq!(stats.never_seen(&["incomplete_forced"]), [""; 0]);
}

#[test]
fn moves_among_other_faults_lose_nothing() {
    let stats = run_with_spare_board(campaign(10, 2_000), |dice| {
        let mut strikes = Strikes::new();
        for _ in 0..6 {
            let at = dice.pick(3);
            let (fault, end) = match dice.below(5) {
                0 => (Strike::Kill(at), Strike::Boot(at)),
                1 => (Strike::Cut(at, true), Strike::Cut(at, false)),
                2 => (Strike::Stop(true), Strike::Stop(false)),
                3 => (Strike::Fence(at), Strike::Restart),
                _ => (Strike::Move, Strike::MoveReplica(at)),
            };
            strikes.extend([
                (dice.below(200_000), Strike::MoveReplica(dice.pick(3))),
                (dice.below(50_000), fault),
                (dice.below(200_000), end),
            ]);
        }
        strikes
    });
    assert_eq!(stats.never_seen(&["replica_moved"]), [""; 0]);
}
