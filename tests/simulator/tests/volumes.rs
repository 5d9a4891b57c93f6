//! Replicated volumes through everything that may happen to them, and that each deliberate fault of theirs is seen.

use std::num::NonZero;
use std::thread;

use cluster_proto::replication::fault::Mutation;
use simulator::dice::Dice;
use simulator::stats::Stats;
use simulator::volumes::{
    Plan, RARE, design, given_up, late_questions, outage, run, run_seed, silence,
    silent_destination, slow_flush, too_few, unheard, unmarked,
};
use system::{campaign, seed};

/// Seeds that are enough for a change, and the whole campaign.
const SEEDS: (u64, u64) = (60, 4_000);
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

/// Something is lost, or differs, with a fault, where the worst happens to which `plan` leads. Replicas that never come in step do not count: that alone could be slowness.
fn demand(mutation: Mutation, plan: fn(&mut Dice) -> Plan) {
    let seen = (1..FAULT_SEEDS).find_map(|seed| {
        let plan = plan(&mut Dice::new(seed));
        let violation = run(seed, &plan, Some(mutation)).1.err()?;
        (violation.property != "wholeness").then_some((seed, violation))
    });
    println!("{mutation:?}: {seen:?}");
    assert!(seen.is_some(), "{mutation:?} was not seen");
}

/// Anything may happen.
fn anything(dice: &mut Dice) -> Plan {
    design(dice.roll())
}

#[test]
fn volumes_write_answered_early_is_seen() {
    demand(Mutation::WriteAnsweredEarly, anything);
}

#[test]
fn volumes_flush_answered_early_is_seen() {
    demand(Mutation::FlushAnsweredEarly, outage);
}

#[test]
fn volumes_goes_on_unasked_is_seen() {
    demand(Mutation::GoesOnUnasked, silence);
}

#[test]
fn volumes_opens_unasked_is_seen() {
    demand(Mutation::OpensUnasked, anything);
}

#[test]
fn volumes_late_question_forgotten_is_seen() {
    demand(Mutation::LateQuestionForgotten, late_questions);
}

#[test]
fn volumes_mark_later_is_seen() {
    demand(Mutation::MarkLater, unmarked);
}

#[test]
fn volumes_blank_disk_counts_is_seen() {
    demand(Mutation::BlankDiskCounts, anything);
}

#[test]
fn volumes_order_ignored_is_seen() {
    demand(Mutation::OrderIgnored, anything);
}

#[test]
fn volumes_comparison_holds_nothing_is_seen() {
    demand(Mutation::ComparisonHoldsNothing, anything);
}

#[test]
fn volumes_rebooted_is_sound_is_seen() {
    demand(Mutation::RebootedIsSound, late_questions);
}

#[test]
fn volumes_generation_ignored_is_seen() {
    demand(Mutation::GenerationIgnored, late_questions);
}

#[test]
fn volumes_last_given_up_is_seen() {
    demand(Mutation::LastGivenUp, given_up);
}

#[test]
fn volumes_handed_to_any_is_seen() {
    demand(Mutation::HandedToAny, silent_destination);
}

#[test]
fn volumes_own_disk_first_is_seen() {
    demand(Mutation::OwnDiskFirst, unheard);
}

#[test]
fn volumes_turn_ends_at_once_is_seen() {
    demand(Mutation::TurnEndsAtOnce, slow_flush);
}

#[test]
fn volumes_too_few_copies_is_seen() {
    demand(Mutation::TooFewCopies, too_few);
}
