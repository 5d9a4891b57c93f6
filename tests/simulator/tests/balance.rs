//! Weeks of a cluster that balances itself, with troubles and lies, and with each of its rules broken.

use cluster_proto::balance::Rule;
use simulator::load::{Kind, Outcome, RunOptions, Violation, Week};

use crate::sample::campaign;

/// Of all cores, what guests want on the average.
const LOAD: f64 = 0.3;
/// The same where boards are to be short of cores often.
const HEAVY: f64 = 0.5;
/// The seed of the first week. They are always the same: what is asked is how good the rules are, not whether they
/// hold.
const FIRST: u64 = 2_000;
const KINDS: [Kind; 3] = [Kind::Steady, Kind::Daily, Kind::Bursts];

const BALANCED: RunOptions = RunOptions {
    balances: true,
    troubles: false,
    lies: false,
    broken: None,
};

fn week(at: u64, load: f64) -> Week {
    Week::new(FIRST + at, 3 + at as usize % 4, load, &KINDS)
}

/// What becomes of these weeks, added up.
fn live(weeks: u64, load: f64, way: RunOptions) -> Outcome {
    let mut all = Outcome::default();
    for at in 0..weeks {
        all += week(at, load).live(way);
    }
    eprintln!("{way:?}: {all:?}");
    all
}

#[test]
fn guests_wait_for_a_third_as_long_and_hardly_any_move_is_regretted() {
    let weeks = campaign(4, 40);
    let without = live(weeks, LOAD, RunOptions::default());
    let with = live(weeks, LOAD, BALANCED);
    assert_eq!(with.violation, None);
    assert!(with.waited * 3.0 <= without.waited);
    assert!(with.moves > 0 && with.most_moves <= 4);
    assert!(with.regretted * 10 <= with.moves);
    assert!(with.returned * 10 <= with.moves, "they go to and fro");
}

#[test]
fn no_trouble_and_no_order_has_a_guest_moved_against_the_rules() {
    let troubles = true;
    let way = RunOptions {
        troubles,
        ..BALANCED
    };
    let with = live(campaign(4, 40), HEAVY, way);
    assert_eq!(with.violation, None);
    assert!(with.moves > 0 && with.returned * 10 <= with.moves);
    assert!(with.scaled > 0);
}

/// It can have guests moved that need not move, and no more than that.
#[test]
fn a_board_that_lies_has_nobody_moved_against_the_rules() {
    let weeks = campaign(2, 40);
    let lies = true;
    let without = live(weeks, HEAVY, RunOptions::default());
    let with = live(weeks, HEAVY, RunOptions { lies, ..BALANCED });
    assert_eq!(with.violation, None);
    assert!(with.most_moves <= 4);
    assert!(with.waited <= without.waited);
    let way = RunOptions {
        lies,
        troubles: true,
        ..BALANCED
    };
    assert_eq!(live(weeks, HEAVY, way).violation, None);
}

/// Weeks after which a fault that was not seen counts as missed.
const WEEKS: u64 = 20;

/// Breaks a rule, and demands that just this is seen, in these words. It is looked for from the week on in which it was
/// seen last.
fn demand(rule: Rule, first: u64, words: &str) {
    let way = RunOptions {
        troubles: true,
        // Honest boards have no other reason for these.
        lies: matches!(rule, Rule::Busy | Rule::Waiting | Rule::MovesADay),
        broken: Some(rule),
        ..BALANCED
    };
    let seen = (first..first + WEEKS).find_map(|at| {
        let violation = week(at, HEAVY).live(way).violation;
        let violation = violation.filter(|it| it.rule == rule && it.detail.ends_with(words));
        Some((at, violation?))
    });
    let Some((at, Violation { detail, .. })) = seen else {
        panic!("{rule:?} was not seen in {WEEKS} weeks");
    };
    println!("{rule:?}: week {at}: {detail}");
    let broken = None;
    let sound = week(at, HEAVY).live(RunOptions { broken, ..way });
    assert_eq!(sound.violation, None, "without the fault nothing is wrong");
}

#[test]
fn an_impatient_cluster_is_seen() {
    demand(Rule::Patience, 0, "its board was not busy for long");
}

#[test]
fn moves_from_a_board_with_time_left_are_seen() {
    demand(Rule::Busy, 1, "its board was not busy");
}

#[test]
fn moves_for_evenness_are_seen() {
    demand(Rule::Waiting, 4, "nobody waited there");
}

#[test]
fn a_guest_without_rest_is_seen() {
    demand(Rule::Rest, 3, "it has just been moved");
}

#[test]
fn a_fifth_move_in_a_day_is_seen() {
    demand(Rule::MovesADay, 2, "it was moved four times today");
}

#[test]
fn stale_loads_that_are_believed_are_seen() {
    demand(Rule::Fresh, 0, "a board has said nothing for long");
}

#[test]
fn balancing_during_a_drain_is_seen() {
    demand(Rule::Calm, 15, "a board is drained");
}

#[test]
fn balancing_while_a_board_is_away_is_seen() {
    demand(Rule::Calm, 0, "a board is away");
}

#[test]
fn balancing_without_a_voter_is_seen() {
    demand(Rule::Calm, 4, "a voter is away");
}

#[test]
fn two_moves_at_once_are_seen() {
    demand(Rule::Calm, 10, "a guest is on its way");
}

#[test]
fn a_cap_that_is_taken_away_is_seen() {
    demand(Rule::Caps, 0, "caps could not be kept");
}

#[test]
fn a_greater_share_at_the_expense_of_others_is_seen() {
    demand(Rule::Caps, 8, "others were promised that");
}

#[test]
fn a_share_beyond_the_owners_maximum_is_seen() {
    demand(Rule::Limits, 0, "its owner does not allow that");
}

#[test]
fn a_share_that_goes_up_and_down_is_seen() {
    demand(Rule::Quiet, 0, "it has just needed more");
}

#[test]
fn a_guest_that_was_to_stay_is_seen() {
    demand(Rule::Stay, 0, "it is to stay");
}

#[test]
fn an_operators_move_that_is_undone_is_seen() {
    demand(Rule::Orders, 0, "an operator has just moved it");
}

#[test]
fn balancing_that_was_turned_off_is_seen() {
    demand(Rule::Off, 5, "balancing is off");
}

/// Nothing forbids such a move; there are only far too many.
#[test]
fn moves_that_do_not_pay_are_seen() {
    let broken = Some(Rule::Gain);
    let with = live(3, LOAD, RunOptions { broken, ..BALANCED });
    assert!(with.regretted * 10 > with.moves, "{with:?}");
}
