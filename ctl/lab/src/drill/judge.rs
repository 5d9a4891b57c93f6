//! What a client outside saw, and whether that may be.
//!
//! The client numbers its questions, and asks one every few milliseconds whatever becomes of those before. Each answer
//! carries the identity that the guest has drawn when it booted, and how many questions it has answered since. The
//! lab's switch notes each time that the guest's card is heard on another link than before. From these alone:
//!
//! - **One copy at a time.** Once an answer of a newer identity has come, no question that is asked after that is
//!   answered by an older one. No two answers of one identity have the same count, unless they are one answer that came
//!   twice. The card is not heard on more links, one after the other, than the guest had owners: two copies would make
//!   it jump to and fro. A frame that the card of a paused board still held, and that leaves when the board wakes, is
//!   told apart by what it is: an answer to a question that was asked before the pause.
//! - **Nothing goes back.** A question that is asked after an answer has come gets a greater count from the same
//!   identity.
//! - **The longest stall** is the longest time without an answer between the first one and the end of the watch.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::connections::verdict::{ConnectionLimits, ConnectionVerdict};
use super::trace::{Observation, Record, Timestamp, board_that};
use crate::protocol::{LINK_IS_UP, PAUSED, STARTS, STARVED};

/// Violations of one kind that are told one by one.
const MAX_TOLD: usize = 10;
/// What a board says when its lease has ended.
const LAPSED: &str = "cluster: this board has no lease";

/// What may not happen besides, as the drill says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The longest stall may be this long, microseconds.
    pub stall: Option<u64>,
    /// A stall in which boards start counts from the last of these starts: until then the drill kept them in the dark.
    pub from_power: bool,
    /// The guest boots so often, its first boot included.
    pub boots: Option<usize>,
    /// Neither owner nor leader changes.
    pub steady: bool,
    /// For the TCP clients of a service.
    pub connections: ConnectionLimits,
}

/// A guest's boot, as the client saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boot {
    /// Its identity.
    pub identity: String,
    /// When its first answer came, microseconds after the first record.
    pub first_us: u64,
    /// When its last answer came.
    pub last_us: u64,
    /// How many answers came.
    pub answers: u64,
}

/// A time without answers, or without questions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// When the one before it was, microseconds after the first record.
    pub from_us: u64,
    /// How long.
    pub length_us: u64,
}

/// What is found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// What may not be; empty if all is well.
    pub violations: Vec<String>,
    /// Questions that were asked.
    pub asked: u64,
    /// Questions that were answered.
    pub answered: u64,
    /// The longest stall.
    pub stall: Stall,
    /// The longest time between two questions. What of it is more than the client wanted is how long this machine kept
    /// it from a core, and so perhaps the boards.
    #[serde(default)]
    pub unasked: Stall,
    /// The guest's boots.
    pub boots: Vec<Boot>,
    /// Boards that owned the guest, one after the other; one that owned it again is there again.
    pub owners: Vec<String>,
    /// Boards that led, one after the other; one that led in another term is there again.
    pub leaders: Vec<String>,
    /// Links on which the guest's card was heard, one after the other.
    pub links: Vec<String>,
    /// Answers that were in the card of a board when it was paused, and left it when it woke.
    #[serde(default)]
    pub late: usize,
    /// How often boards said that their lease had ended, those that did.
    pub lapses: BTreeMap<String, usize>,
    /// How long this machine kept boards from a core at a time, at the most, milliseconds; those that it kept for long.
    /// They were silent meanwhile.
    #[serde(default)]
    pub starved: BTreeMap<String, u64>,
    /// What the TCP clients of a service saw.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections: Option<ConnectionVerdict>,
}

/// An answer with the moments of its question and of itself.
#[derive(Clone, Copy, Debug)]
struct Answer {
    number: u64,
    asked: Timestamp,
    came: Timestamp,
    boot: usize,
    counter: u64,
}

/// Judges what was seen; records are in the order of their moments.
pub fn judge(records: &[Record], limits: &Limits) -> Verdict {
    let mut verdict = Verdict::default();
    let start = records.first().map_or(0, |record| record.at);
    let (asked, answers) = answers(records, start, &mut verdict);
    verdict.connections = ConnectionVerdict::of(records);
    match &verdict.connections {
        Some(connections) => verdict
            .violations
            .extend(connections.violations(&limits.connections, limits.stall)),
        None => one_identity_at_a_time(&answers, &mut verdict),
    }
    counts_go_up(&answers, &mut verdict);
    (verdict.stall, verdict.unasked) = longest_times(records, &answers, start, limits);
    check_placement(records, &asked, &mut verdict);
    keep_limits(limits, &mut verdict);
    verdict
}

/// When each question was asked, by its number.
type Questions = HashMap<u64, Timestamp>;

/// All questions and answers, with their boots numbered in the order in which they were first heard.
fn answers(
    records: &[Record],
    start: Timestamp,
    verdict: &mut Verdict,
) -> (Questions, Vec<Answer>) {
    let mut asked = Questions::new();
    let mut answered = HashMap::new();
    let mut boots: HashMap<&str, usize> = HashMap::new();
    let mut answers = Vec::new();
    for record in records {
        match &record.what {
            Observation::Asked { number } => drop(asked.insert(*number, record.at)),
            Observation::Answered {
                number,
                boot,
                counter,
            } => {
                let Some(question) = asked.get(number) else {
                    let what = format!("an answer to question {number}, which was not asked");
                    verdict.violations.push(what);
                    continue;
                };
                let next = boots.len();
                let place = *boots.entry(boot).or_insert(next);
                let at = record.at - start;
                if place == next {
                    verdict.boots.push(Boot {
                        identity: boot.clone(),
                        first_us: at,
                        last_us: at,
                        answers: 0,
                    });
                }
                verdict.boots[place].last_us = at;
                verdict.boots[place].answers += 1;
                answered.insert(*number, ());
                answers.push(Answer {
                    number: *number,
                    asked: *question,
                    came: record.at,
                    boot: place,
                    counter: *counter,
                });
            }
            _ => {}
        }
    }
    verdict.asked = asked.len() as u64;
    verdict.answered = answered.len() as u64;
    (asked, answers)
}

/// Adds violations of a kind, the first few by their words.
fn report_violations(verdict: &mut Verdict, kind: &str, found: Vec<String>) {
    let more = found.len().saturating_sub(MAX_TOLD);
    verdict.violations.extend(
        found
            .into_iter()
            .take(MAX_TOLD)
            .map(|it| format!("{kind}: {it}")),
    );
    if more > 0 {
        verdict.violations.push(format!("{kind}: {more} more"));
    }
}

/// An older identity answers nothing that is asked after a newer one has answered.
fn one_identity_at_a_time(answers: &[Answer], verdict: &mut Verdict) {
    // When each identity first answered. They are numbered in that order.
    let mut first: Vec<Timestamp> = Vec::new();
    let mut found = Vec::new();
    for answer in answers {
        if answer.boot == first.len() {
            first.push(answer.came);
        }
        let newer = first.get(answer.boot + 1);
        if newer.is_some_and(|newer| answer.asked > *newer) {
            let [older, newer] =
                [answer.boot, answer.boot + 1].map(|at| &verdict.boots[at].identity);
            found.push(format!(
                "question {} was asked after {newer} had answered, and answered by {older}",
                answer.number
            ));
        }
    }
    report_violations(verdict, "two copies at once", found);
}

/// Within one identity, counts go up from an answer to a later question, and no count is given twice.
fn counts_go_up(answers: &[Answer], verdict: &mut Verdict) {
    let mut lost = Vec::new();
    let mut twice = Vec::new();
    for (boot, identity) in verdict.boots.iter().map(|it| &it.identity).enumerate() {
        let mut own: Vec<_> = answers.iter().filter(|it| it.boot == boot).collect();
        let mut counts: HashMap<u64, u64> = HashMap::new();
        for answer in &own {
            let number = *counts.entry(answer.counter).or_insert(answer.number);
            if number != answer.number {
                twice.push(format!(
                    "{identity} gave the count {} to questions {number} and {}",
                    answer.counter, answer.number
                ));
            }
        }
        // In the order of the questions, with the greatest count that had come before each was asked.
        let mut came: Vec<_> = own.clone();
        came.sort_by_key(|answer| answer.came);
        own.sort_by_key(|answer| answer.asked);
        let mut before = came.iter().peekable();
        let mut greatest = None;
        for answer in own {
            while let Some(earlier) = before.next_if(|it| it.came < answer.asked) {
                greatest = greatest.max(Some(earlier.counter));
            }
            if greatest.is_some_and(|greatest| answer.counter <= greatest) {
                lost.push(format!(
                    "{identity} answered question {} with count {}, after {} had come",
                    answer.number,
                    answer.counter,
                    greatest.unwrap_or_default()
                ));
            }
        }
    }
    report_violations(verdict, "an acknowledged answer is lost", lost);
    report_violations(verdict, "two copies of one identity", twice);
}

/// Without an answer, and without a question.
fn longest_times(
    records: &[Record],
    answers: &[Answer],
    start: Timestamp,
    limits: &Limits,
) -> (Stall, Stall) {
    let is_start =
        |record: &&Record| matches!(&record.what, Observation::Lab { what } if is_power_up(what));
    let powered = records
        .iter()
        .filter(|it| limits.from_power && is_start(it));
    let powered: Vec<_> = powered.map(|record| record.at).collect();
    let asked = records
        .iter()
        .filter(|record| matches!(record.what, Observation::Asked { .. }))
        .map(|record| record.at);
    // The watch ends with its last question: what comes after it only completes that.
    let came = answers.iter().map(|answer| answer.came);
    let stall = longest(came.chain(asked.clone().next_back()), &powered, start);
    (stall, longest(asked, &[], start))
}

/// Whether an event of the lab says that a board has started, or that a link has come up.
fn is_power_up(what: &str) -> bool {
    board_that(what, STARTS).is_some() || what.starts_with("link ") && what.ends_with(LINK_IS_UP)
}

/// The longest time between two moments; at each of `again` the count begins again.
fn longest(
    moments: impl Iterator<Item = Timestamp>,
    again: &[Timestamp],
    start: Timestamp,
) -> Stall {
    let mut longest = Stall::default();
    let mut before: Option<Timestamp> = None;
    for moment in moments {
        if let Some(before) = before {
            let begun = again.iter().filter(|at| **at <= moment);
            let before = begun.fold(before, |last, at| last.max(*at));
            let length_us = moment.saturating_sub(before);
            if length_us > longest.length_us {
                longest = Stall {
                    from_us: before - start,
                    length_us,
                };
            }
        }
        before = Some(moment);
    }
    longest
}

/// Owners, leaders and links, leases that ended, and whether the card was heard in more places than it had owners.
fn check_placement(records: &[Record], asked: &Questions, verdict: &mut Verdict) {
    // The first and the last epoch of each history.
    let mut epochs: HashMap<u64, (u64, u64)> = HashMap::new();
    let (mut led, mut owned) = (None, None);
    // When boards were paused last.
    let mut paused = HashMap::new();
    for record in records {
        match &record.what {
            Observation::View(view) => {
                note(&mut verdict.leaders, &mut led, &view.leader, view.term);
                note(&mut verdict.owners, &mut owned, &view.owner, view.epoch);
                if view.owner.is_some() {
                    let epoch = view.epoch;
                    let (first, last) = epochs.entry(view.era).or_insert((epoch, epoch));
                    *first = (*first).min(epoch);
                    *last = (*last).max(epoch);
                }
            }
            Observation::Lab { what } => {
                if let Some(board) = board_that(what, PAUSED) {
                    paused.insert(board, record.at);
                }
                if let Some((board, wait)) = starved_board(what) {
                    let longest = verdict.starved.entry(board.into()).or_default();
                    *longest = wait.max(*longest);
                }
            }
            Observation::Frame { link, answers } if verdict.links.last() != Some(link) => {
                let question = answers.and_then(|number| asked.get(&number));
                let moments = question.zip(paused.get(link.as_str()));
                match moments.is_some_and(|(asked, paused)| asked < paused) {
                    true => verdict.late += 1,
                    false => verdict.links.push(link.clone()),
                }
            }
            Observation::Said { board, line } if line == LAPSED => {
                *verdict.lapses.entry(board.clone()).or_default() += 1;
            }
            _ => {}
        }
    }
    let owners: u64 = epochs.values().map(|(first, last)| last - first + 1).sum();
    if owners > 0 && verdict.links.len() as u64 > owners {
        verdict.violations.push(format!(
            "two copies at once: the guest had {owners} owners, and was heard on {}",
            verdict.links.join(", then ")
        ));
    }
}

/// The board that the lab says had no core, and for how many milliseconds.
fn starved_board(what: &str) -> Option<(&str, u64)> {
    let (board, wait) = what.strip_prefix("board ")?.split_once(STARVED)?;
    let wait = wait.trim().strip_suffix(" ms")?.parse().ok()?;
    Some((board.trim_end(), wait))
}

/// Adds a name if it, or the number of its time, is another than before; who is not known changes nothing.
fn note(names: &mut Vec<String>, before: &mut Option<u64>, name: &Option<String>, number: u64) {
    let Some(name) = name else {
        return;
    };
    if names.last() != Some(name) || *before != Some(number) {
        names.push(name.clone());
    }
    *before = Some(number);
}

fn keep_limits(limits: &Limits, verdict: &mut Verdict) {
    if verdict.answered == 0 {
        verdict.violations.push("the service never answered".into());
    }
    if verdict.connections.is_none() && limits.connections != ConnectionLimits::default() {
        let help =
            "no connections were held: --failover, --failed and --lost need `watch --connections`";
        verdict.violations.push(help.into());
    }
    let stall = verdict.stall.length_us;
    if let Some(limit) = limits.stall.filter(|limit| stall > *limit) {
        verdict.violations.push(format!(
            "the client had no answer for {} ms, which is more than {} ms",
            stall / 1000,
            limit / 1000
        ));
    }
    for (what, names) in [
        ("owned the guest", &verdict.owners),
        ("led", &verdict.leaders),
    ] {
        if limits.steady && names.len() != 1 {
            let names = match names.is_empty() {
                true => "nobody".into(),
                false => names.join(", then "),
            };
            let said = format!("expected the same board throughout, but {names} {what}");
            verdict.violations.push(said);
        }
    }
    if let Some(wanted) = limits.boots.filter(|it| *it != verdict.boots.len()) {
        verdict.violations.push(format!(
            "the guest's boots: {}, instead of {wanted}",
            verdict.boots.len()
        ));
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for violation in &self.violations {
            writeln!(f, "VIOLATION: {violation}")?;
        }
        writeln!(
            f,
            "{} of {} questions answered, the longest stall {} ms, after {:.1} s",
            self.answered,
            self.asked,
            self.stall.length_us / 1000,
            self.stall.from_us as f64 / 1e6
        )?;
        writeln!(
            f,
            "the client had {} ms between two questions at the most, after {:.1} s",
            self.unasked.length_us / 1000,
            self.unasked.from_us as f64 / 1e6
        )?;
        if let Some(connections) = &self.connections {
            connections.fmt(f)?;
        }
        for (what, list) in [
            (
                "boots",
                &self.boots.iter().map(|it| it.identity.clone()).collect(),
            ),
            ("owners", &self.owners),
            ("leaders", &self.leaders),
            ("heard on", &self.links),
        ] {
            if !list.is_empty() {
                writeln!(f, "{what}: {}", one_after_another(list))?;
            }
        }
        if self.late > 0 {
            writeln!(
                f,
                "answers that left a NIC late, when its board woke: {}",
                self.late
            )?;
        }
        let list = |each: Vec<String>| match each.is_empty() {
            true => "none".into(),
            false => each.join(", "),
        };
        let lapses = self.lapses.iter();
        let lapses = lapses.map(|(board, times)| format!("{board} {times}"));
        writeln!(f, "leases that lapsed: {}", list(lapses.collect()))?;
        let starved = self.starved.iter();
        let starved = starved.map(|(board, wait)| format!("{board} for {wait} ms"));
        writeln!(
            f,
            "boards that this machine kept from a core: {}",
            list(starved.collect())
        )
    }
}

/// The names in their order; of a long list the middle is only counted.
fn one_after_another(names: &[String]) -> String {
    if names.len() <= 2 * MAX_TOLD {
        return names.join(", then ");
    }
    let (first, others) = names.split_at(MAX_TOLD);
    let (between, last) = others.split_at(others.len() - MAX_TOLD);
    let [first, last] = [first, last].map(|names| names.join(", then "));
    let between = between.len();
    format!("{first}, then {between} more, then {last}")
}

#[cfg(test)]
#[path = "judge_tests.rs"]
mod tests;
