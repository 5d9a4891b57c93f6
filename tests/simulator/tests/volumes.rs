//! Replicated volumes through everything that may happen to them, and that each deliberate fault of theirs is seen.

mod damage;
mod divergence;
mod moves;

use std::num::NonZero;
use std::thread;

use cluster_proto::replication::fault::Mutation;
use simulator::dice::Dice;
use simulator::stats::Stats;
use simulator::volumes::scenes::{
    blank_disk_first, brief_takeover, design, full_pool, given_up, interrupted_resync,
    late_questions, missed_snapshots, outage, replayed_stream, restart_after_reboot,
    silent_destination, stalled_exclusion, stalled_question, third_unmarked, too_few, uneven,
    unheard, unmarked_after_flush,
};
use simulator::volumes::{Plan, RARE, Strike, Strikes, run, run_plan, run_seed};

use crate::sample::{campaign, seed};

/// Seeds that are enough for a change, and the whole campaign.
const SEEDS: (u64, u64) = (150, 10_000);
/// Seeds after which a fault that was not seen counts as missed.
const FAULT_SEEDS: u64 = 3_000;

#[test]
fn what_was_acknowledged_outlives_whatever_happens() {
    let mut stats = Stats::default();
    let first = seed();
    let seeds = first..first + campaign(SEEDS.0, SEEDS.1);
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let live = |core| {
        let mut stats = Stats::default();
        for seed in seeds.clone().skip(core).step_by(cores) {
            let (run, failure) = run_seed(seed);
            assert!(failure.is_none(), "{failure:#?}");
            stats.add(&run);
        }
        stats
    };
    thread::scope(|scope| {
        let live = &live;
        let lives: Vec<_> = (0..cores)
            .map(|core| scope.spawn(move || live(core)))
            .collect();
        for its in lives {
            stats.add(&its.join().expect("all that was acknowledged is there"));
        }
    });
    println!("{stats:#?}");
    // A sample does not meet all that is rare.
    assert_eq!(
        campaign(Vec::new(), stats.never_seen(RARE)),
        Vec::<&str>::new(),
        "what is never seen is not tested"
    );
}

/// The seed's plan with a failover delay and further fences.
fn with_fences(seed: u64) -> Plan {
    let (mut plan, mut dice) = (design(seed), Dice::new(!seed));
    // Two copies do not survive a failing disk together with a lost board.
    plan.strikes.retain(|it| !matches!(it.1, Strike::Fail(..)));
    for _ in 0..8 {
        let fence = (
            dice.below(50_000),
            Strike::Fence(dice.pick(plan.copies.into())),
        );
        plan.strikes
            .insert(dice.pick(plan.strikes.len() + 1), fence);
    }
    // The boards must know of the delay before the first fence.
    let delay = [(1, Strike::DelayFailover), (300_000, Strike::Loss(0))];
    plan.strikes.splice(..0, delay);
    plan
}

#[test]
fn a_rolled_back_copy_wins_after_a_reform_although_its_disk_names_a_dropped_member() {
    const SEED: u64 = 951_705_746;
    run(SEED, &with_fences(SEED), None)
        .1
        .expect("the guest starts");
    for seed in 1..=3 {
        let plan = Plan {
            copies: 3,
            idle_ratio: 16,
            strikes: vec![
                (100_000, Strike::Snapshot),
                (200_000, Strike::Stall(true)),
                (1, Strike::Restart),
                // No owner is left to tell the other disks.
                (500_000, Strike::Resize(1)),
                (1, Strike::Rollback),
                (500_000, Strike::Reform),
            ],
        };
        let (stats, result) = run(seed, &plan, None);
        result.expect("the guest starts");
        assert!(
            stats
                .never_seen(&["resized", "rolled_back", "reform"])
                .is_empty()
        );
    }
}

#[test]
fn a_guest_that_resumes_on_its_fenced_board_loses_no_request() {
    let (mut stats, first) = (Stats::default(), seed());
    for seed in first..first + campaign(20, 1_000) {
        let (run, failure) = run_plan(seed, with_fences(seed));
        assert!(failure.is_none(), "{failure:#?}");
        stats.add(&run);
    }
    assert!(stats.never_seen(&["resumed"]).is_empty());
}

#[test]
fn keepers_lose_nothing_and_bring_the_copies_of_a_stopped_guest_in_sync() {
    let (mut stats, first) = (Stats::default(), seed());
    for seed in first..first + campaign(30, 2_000) {
        let (mut plan, mut dice) = (design(seed), Dice::new(!seed));
        for is_stopped in [true, false, true] {
            let stop = (dice.below(200_000), Strike::Stop(is_stopped));
            plan.strikes.insert(dice.pick(plan.strikes.len() + 1), stop);
        }
        let (run, failure) = run_plan(seed, plan);
        assert!(failure.is_none(), "{failure:#?}");
        stats.add(&run);
    }
    println!("{stats:#?}");
    assert!(
        stats
            .never_seen(&["keeper_named", "kept_in_sync"])
            .is_empty()
    );
}

#[test]
fn a_copy_rejoins_whose_disk_failed_at_the_last_moment() {
    const SEED: u64 = 821_120;
    run(SEED, &design(SEED), None).1.expect("it rejoins");
}

#[test]
fn a_deletion_on_a_failing_disk_is_not_reported_as_done() {
    const SEED: u64 = 24_816;
    run(SEED, &design(SEED), None)
        .1
        .expect("no deleted snapshot returns");
}

/// A member that misses a deletion could take the guest over with the snapshot, so it has to leave the set first.
#[test]
fn a_deletion_waits_for_a_lost_member_to_leave_the_set() {
    for (seed, is_stalled) in (1..=8).zip([true, false].into_iter().cycle()) {
        let plan = Plan {
            copies: 2,
            idle_ratio: 16,
            strikes: vec![
                (100_000, Strike::Snapshot),
                (200_000, Strike::Idle(true)),
                (200_000, Strike::Stall(is_stalled)),
                (1, Strike::Kill(1)),
                (1, Strike::DeleteSnapshot),
                (2_000_000, Strike::Replace(0)),
            ],
        };
        let (stats, result) = run(seed, &plan, None);
        result.expect("no deleted snapshot returns");
        let [is_deleted, is_replaced] =
            ["snapshot_deleted", "disk_replaced"].map(|it| stats.seen.contains_key(it));
        assert_eq!((is_deleted, is_replaced), (!is_stalled, is_stalled));
    }
}

#[test]
fn a_read_of_old_zeros_does_not_complete_a_pending_discard() {
    const SEED: u64 = 273_569;
    run(SEED, &design(SEED), None)
        .1
        .expect("every read is allowed");
}

/// Something is lost, or differs, with a fault, where the worst happens to so many copies to which `scene` leads.
/// Replicas that never come in step do not count: that alone could be slowness.
fn demand(mutation: Mutation, copies: u8, scene: fn(&mut Dice) -> Strikes) {
    let seen = (1..FAULT_SEEDS).find_map(|seed| {
        let strikes = scene(&mut Dice::new(seed));
        let plan = Plan {
            copies,
            idle_ratio: [1, 16, 16][seed as usize % 3],
            strikes,
        };
        let violation = run(seed, &plan, Some(mutation)).1.err()?;
        let is_the_faults = violation.property != "wholeness";
        if is_the_faults {
            let faultless = run(seed, &plan, None).1;
            assert!(
                faultless.is_ok(),
                "without the fault: {faultless:?}, {plan:?}"
            );
        }
        is_the_faults.then_some((seed, violation))
    });
    println!("{mutation:?}: {seen:?}");
    assert!(seen.is_some(), "{mutation:?} was not seen");
}

/// Anything may happen.
fn anything(dice: &mut Dice) -> Strikes {
    let plans = std::iter::repeat_with(|| design(dice.roll()));
    let mut of_two = plans.filter(|it| it.copies == 2);
    of_two.next().expect("there is no end of them").strikes
}

#[test]
fn volumes_write_answered_early_is_seen() {
    demand(Mutation::WriteAnsweredEarly, 2, unheard);
}

#[test]
fn volumes_flush_answered_early_is_seen() {
    demand(Mutation::FlushAnsweredEarly, 2, outage);
}

#[test]
fn volumes_goes_on_unasked_is_seen() {
    demand(Mutation::GoesOnUnasked, 2, stalled_exclusion);
}

#[test]
fn volumes_opens_unasked_is_seen() {
    demand(Mutation::OpensUnasked, 2, brief_takeover);
}

#[test]
fn volumes_late_question_forgotten_is_seen() {
    demand(Mutation::LateQuestionForgotten, 2, stalled_question);
}

#[test]
fn volumes_mark_later_is_seen() {
    demand(Mutation::MarkLater, 2, unmarked_after_flush);
}

#[test]
fn volumes_blank_disk_counts_is_seen() {
    demand(Mutation::BlankDiskCounts, 2, blank_disk_first);
}

#[test]
fn volumes_order_ignored_is_seen() {
    demand(Mutation::OrderIgnored, 2, anything);
}

#[test]
fn volumes_comparison_holds_nothing_is_seen() {
    demand(Mutation::ComparisonHoldsNothing, 2, anything);
}

#[test]
fn volumes_rebooted_is_sound_is_seen() {
    demand(Mutation::RebootedIsSound, 2, restart_after_reboot);
}

#[test]
fn volumes_generation_ignored_is_seen() {
    demand(Mutation::GenerationIgnored, 2, late_questions);
}

#[test]
fn volumes_last_given_up_is_seen() {
    demand(Mutation::LastGivenUp, 2, given_up);
}

#[test]
fn volumes_handed_to_any_is_seen() {
    demand(Mutation::HandedToAny, 2, silent_destination);
}

#[test]
fn volumes_too_few_copies_is_seen() {
    demand(Mutation::TooFewCopies, 2, too_few);
}

#[test]
fn volumes_any_copy_suffices_is_seen() {
    demand(Mutation::AnyCopySuffices, 3, uneven);
}

#[test]
fn volumes_members_unmarked_is_seen() {
    demand(Mutation::MembersUnmarked, 3, third_unmarked);
}

#[test]
fn volumes_shorter_reach_ignored_is_seen() {
    demand(Mutation::ShorterReachIgnored, 2, missed_snapshots);
}

#[test]
fn volumes_follower_changes_ignored_is_seen() {
    demand(Mutation::FollowerChangesIgnored, 2, missed_snapshots);
}

#[test]
fn volumes_resume_limit_ignored_is_seen() {
    demand(Mutation::ResumeLimitIgnored, 2, interrupted_resync);
}

#[test]
fn volumes_snapshots_not_resynced_is_seen() {
    demand(Mutation::SnapshotsNotResynced, 2, missed_snapshots);
}

#[test]
fn volumes_tombstones_untold_is_seen() {
    demand(Mutation::TombstonesUntold, 2, missed_snapshots);
}

#[test]
fn volumes_full_write_dropped_is_seen() {
    demand(Mutation::FullWriteDropped, 2, full_pool);
}

#[test]
fn volumes_old_stream_followed_is_seen() {
    demand(Mutation::OldStreamFollowed, 2, replayed_stream);
}
