//! A resync keeps a copy that has diverged, and no other.

use cluster_proto::replication::fault::Mutation;
use simulator::dice::Dice;
use simulator::stats::Stats;
use simulator::volumes::{Plan, Strike, Strikes, run, run_plan};

use crate::sample::{campaign, seed};

/// Seeds for each scene in a usual run, and in the whole campaign.
const SEEDS: (u64, u64) = (8, 300);
/// Microseconds in which the guest writes a good deal, and in which a resync ends.
const BUSY: u64 = 600_000;

/// Microseconds in which the slowest leader fences a board and lets it join, or a guest starts and all are in sync.
const RECOVERY: u64 = 5_000_000;

fn plan(seed: u64, scene: fn(&mut Dice, usize) -> Strikes) -> Plan {
    let mut dice = Dice::new(seed);
    let copies = 2 + dice.pick(2);
    Plan {
        copies: copies as u8,
        idle_ratio: [4, 16][dice.pick(2)],
        strikes: scene(&mut dice, copies),
    }
}

fn holds(scene: fn(&mut Dice, usize) -> Strikes) -> Stats {
    let (mut stats, first) = (Stats::default(), seed());
    for seed in first..first + campaign(SEEDS.0, SEEDS.1) {
        let (run, failure) = run_plan(seed, plan(seed, scene));
        assert!(failure.is_none(), "{failure:#?}");
        stats.add(&run);
    }
    stats
}

/// The guest is forced to a copy that was off. That is rolled back and restarted before the others return.
fn force_of_an_older_copy(dice: &mut Dice, copies: usize) -> Strikes {
    let older = dice.pick(copies);
    let mut strikes = vec![
        (BUSY / 8, Strike::Snapshot),
        (BUSY / 4, Strike::Kill(older)),
        (BUSY / 2 + dice.below(BUSY), Strike::Outage),
        (1, Strike::Boot(older)),
        (BUSY, Strike::Force(older)),
    ];
    for _ in 0..dice.below(8) {
        match dice.below(3) {
            0 => strikes.push((BUSY / 2, Strike::Rollback)),
            1 => strikes.push((BUSY / 2, Strike::Restart)),
            _ => strikes.extend([(BUSY / 2, Strike::Kill(older)), (1, Strike::Boot(older))]),
        }
    }
    // The resyncs of the returning copies may be interrupted.
    for at in (0..copies).filter(|at| *at != older) {
        strikes.push((BUSY / 2, Strike::Boot(at)));
        strikes.push((dice.below(BUSY / 4), Strike::Kill(at)));
    }
    strikes
}

/// One board is off, while the guest fails over between the other two, is restarted, and is rolled back.
fn long_absence(dice: &mut Dice, copies: usize) -> Strikes {
    let absent = dice.pick(copies);
    let mut strikes = vec![
        (BUSY / 8, Strike::Snapshot),
        (BUSY / 4, Strike::Kill(absent)),
        // If that was the owner, a follower may be ahead of the next one. Only an owner that has not restarted can
        // prove that those writes were never acknowledged, so it gets the time to resync that follower.
        (1, Strike::Idle(true)),
        (RECOVERY, Strike::Idle(false)),
    ];
    for round in 0..8 {
        let lost = (absent + 1 + round % 2) % copies;
        match copies {
            2 => strikes.push((BUSY / 2, Strike::Restart)),
            _ => strikes.extend([
                (BUSY / 4, Strike::Kill(lost)),
                (1, Strike::Idle(true)),
                (BUSY / 2, Strike::Boot(lost)),
                (RECOVERY, Strike::Idle(false)),
            ]),
        }
    }
    strikes.extend((dice.below(2) == 0).then_some((BUSY, Strike::Rollback)));
    strikes.push((BUSY, Strike::Boot(absent)));
    strikes
}

/// The power fails again and again under load, and all boards have joined before the guest starts.
fn repeated_outages(dice: &mut Dice, copies: usize) -> Strikes {
    let mut strikes = Vec::new();
    for _ in 0..4 {
        strikes.extend([
            (dice.below(BUSY / 2), Strike::Outage),
            (1, Strike::Stall(true)),
            (1, Strike::Idle(true)),
        ]);
        strikes.extend((0..copies).map(|at| (1, Strike::Boot(at))));
        strikes.extend([
            (RECOVERY, Strike::Stall(false)),
            (RECOVERY, Strike::Idle(false)),
        ]);
    }
    strikes
}

#[test]
fn power_cuts_leave_no_snapshot_if_all_boards_return() {
    assert_eq!(
        holds(repeated_outages).never_seen(&["diverged"]),
        ["diverged"]
    );
}

#[test]
fn a_forced_copy_never_destroys_flushed_writes() {
    let stats = holds(force_of_an_older_copy);
    assert!(
        stats
            .never_seen(&["forced_older_copy", "diverged"])
            .is_empty()
    );
    let finds_the_fault = (1..=SEEDS.1).any(|seed| {
        let plan = plan(seed, force_of_an_older_copy);
        let result = run(seed, &plan, Some(Mutation::DivergedCopyOverwritten)).1;
        result.is_err_and(|it| it.property == "a diverged copy is kept")
    });
    assert!(finds_the_fault);
}

#[test]
fn a_copy_that_was_off_for_long_is_an_ancestor() {
    assert_eq!(holds(long_absence).never_seen(&["diverged"]), ["diverged"]);
}
