//! The time of day: which of those who tell it is to be believed, and who else is to know.
//!
//! A board has no clock of its own that says what day it is. It is told by an NTP server, by a witness, whose machine
//! has one, or by an operator's tool; its own counter goes on from there. The best that is known is kept alone
//! (`Clock::offer`), since whoever knows better says so again:
//!
//! - A better [`Source`] is believed at once, and keeps those behind it out for as long as it says something
//!   ([`FRESH`]).
//! - Of sources of one kind, and once the better one is silent, the newest word counts. One that contradicts what is
//!   known is believed when it has been said twice: so one wrong clock, or one wrong packet, changes nothing.
//!
//! Everybody tells the leader what they know, and the leader tells everybody, so that the next leader knows it, too
//! ([`PASS_ON`]); who has just booted asks it. What is told on keeps its age, so it goes no second round.
//!
//! Nothing rests on any of it but the dates of events.

use super::{Agent, AgentHost};
use crate::ids::{BoardId, Micros, Span};
use crate::service::ServiceMessage;
use crate::service::time::{Source, TimeOfDay, is_time};
use crate::wire::auth::Authenticator;
use crate::wire::frame::Party;

/// So long a source's word keeps worse sources out: an NTP server may miss nine requests in a row.
pub const FRESH: Span = Span::millis(600_000);
/// What is known is told on after so long, and at once to a new leader or when it is news.
pub const PASS_ON: Span = Span::millis(60_000);
/// Who knows nothing asks the leader again after so long.
const RETRY_INTERVAL: Span = Span::millis(10_000);
/// What differs by less contradicts nothing. More is allowed with age: see [`DRIFT`].
const TOLERANCE_MS: u64 = 5_000;
/// The counter by which the time goes on may be wrong by one part in so many.
const DRIFT: u64 = 2_000;
/// What contradicts has to be said again, so much later.
const CONFIRM_AFTER: Span = Span::millis(5_000);
/// Less than that is no difference in age: the way from board to board takes some time.
const AGE_TOLERANCE: Span = Span::millis(1_000);
/// A board that has not been told the time for so long does not wait for it any longer: see [`Agent::poll_timestamps`].
const WAIT_TIMEOUT: Span = Span::millis(60_000);
/// Between two looks whether events can be dated.
const POLL_PERIOD: Span = Span::millis(1_000);

/// What somebody said.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TimeSample {
    /// What it was, and how old it was then.
    time: TimeOfDay,
    /// When it came, by this board's clock.
    received_at: Micros,
}

impl TimeSample {
    /// The same now: later and older.
    fn at(&self, now: Micros) -> TimeOfDay {
        let passed = now.since(self.received_at);
        TimeOfDay {
            unix_ms: self.time.unix_ms.saturating_add(passed.0 / 1_000),
            source: self.time.source,
            age: Span(self.time.age.0.saturating_add(passed.0)),
        }
    }
}

/// How good what was said is; less is better.
fn rank(time: &TimeOfDay) -> u8 {
    if time.age <= FRESH {
        time.source as u8
    } else {
        u8::MAX
    }
}

/// Whether two say the same, so far as `older` can be right after so long.
fn agree(older: &TimeOfDay, newer: &TimeOfDay) -> bool {
    let drift = older.age.0 / 1_000 / DRIFT;
    older.unix_ms.abs_diff(newer.unix_ms) <= TOLERANCE_MS.saturating_add(drift)
}

/// What a board knows of the time of day.
#[derive(Debug)]
pub(super) struct Clock {
    known: Option<TimeSample>,
    /// What contradicts that, and was said once.
    unconfirmed: Option<TimeSample>,
    /// When what is known is told on.
    due: Micros,
    /// Who led when it was told last.
    leader: Option<BoardId>,
    /// When to look next whether events can be dated.
    poll_at: Micros,
    /// Since when this board waits for the time.
    waiting_since: Option<Micros>,
}

impl Clock {
    /// Nobody has said anything.
    pub(super) const fn new() -> Self {
        Self {
            known: None,
            unconfirmed: None,
            due: Micros(0),
            leader: None,
            poll_at: Micros(0),
            waiting_since: None,
        }
    }

    /// Takes in what somebody says; whether it counts from now on.
    fn offer(&mut self, now: Micros, said: TimeOfDay) -> bool {
        if !is_time(said.unix_ms) {
            return false;
        }
        let sample = TimeSample {
            time: said,
            received_at: now,
        };
        let Some(known) = self.known.map(|known| known.at(now)) else {
            self.accept(sample);
            self.due = now;
            return true;
        };
        let is_newer = said.age.0.saturating_add(AGE_TOLERANCE.0) < known.age.0;
        if rank(&said) > rank(&known) || (rank(&said) == rank(&known) && !is_newer) {
            return false;
        }
        let is_better = (said.source as u8) < known.source as u8;
        let agrees = agree(&known, &said);
        if !is_better && !agrees && !self.is_repeated(now, sample) {
            return false;
        }
        let is_news = is_better || !agrees;
        self.accept(sample);
        if is_news {
            self.due = now;
        }
        true
    }

    fn accept(&mut self, sample: TimeSample) {
        (self.known, self.unconfirmed) = (Some(sample), None);
    }

    /// Whether what contradicts was said before, and not just now. If not, it is kept for the next time.
    fn is_repeated(&mut self, now: Micros, sample: TimeSample) -> bool {
        let before = self.unconfirmed.map(|before| before.at(now));
        let before = before.filter(|before| {
            before.source == sample.time.source
                && agree(before, &sample.time)
                && before.age <= FRESH
        });
        match before {
            Some(before) => before.age.0 >= sample.time.age.0.saturating_add(CONFIRM_AFTER.0),
            None => {
                self.unconfirmed = Some(sample);
                false
            }
        }
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// A source of this board's own says that it is `unix_ms` milliseconds after 1970 (UTC).
    pub fn set_time(&mut self, now: Micros, source: Source, unix_ms: u64) {
        let age = Span(0);
        let said = TimeOfDay {
            unix_ms,
            source,
            age,
        };
        self.on_time(now, said);
    }

    /// How late it is, as far as this board knows.
    #[must_use]
    pub fn time_of_day(&self, now: Micros) -> Option<TimeOfDay> {
        self.clock.known.map(|known| known.at(now))
    }

    fn on_time(&mut self, now: Micros, said: TimeOfDay) {
        if self.clock.offer(now, said) {
            self.node.set_time(now, said.unix_ms);
        }
    }

    /// Somebody says how late it is, or asks.
    pub(super) fn on_time_message<H: AgentHost<B, G, D>>(
        &mut self,
        from: Party,
        message: &ServiceMessage<'_>,
        host: &mut H,
    ) {
        match *message {
            ServiceMessage::Time {
                time: Some(mut time),
            } => {
                if let Party::Operator(_) = from {
                    // It is asked for nobody else's.
                    time.source = Source::Tool;
                }
                self.on_time(self.now, time);
            }
            ServiceMessage::AskTime {} => {
                let time = self.time_of_day(self.now);
                self.send_message(from, &ServiceMessage::Time { time }, host);
            }
            _ => {}
        }
    }

    /// Tells those who are to know how late it is, when that is due.
    pub(super) fn share_time<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        if self.now >= self.clock.poll_at {
            self.clock.poll_at = self.now.after(POLL_PERIOD);
            self.poll_timestamps();
        }
        let (own, leader) = (self.node.board(), self.node.leader());
        if self.now < self.clock.due && leader == self.clock.leader {
            return;
        }
        let leads = leader == Some(own);
        let time = self.time_of_day(self.now);
        let pause = if time.is_some() {
            PASS_ON
        } else {
            RETRY_INTERVAL
        };
        (self.clock.due, self.clock.leader) = (self.now.after(pause), leader);

        let message = match time {
            Some(_) => ServiceMessage::Time { time },
            None if leads => return,
            None => ServiceMessage::AskTime {},
        };
        for at in 0..B {
            // B is at most 64.
            let board = BoardId(at as u8);
            let is_to_know = if leads {
                self.node.peer(board).is_some_and(|peer| peer.heard)
            } else {
                leader == Some(board)
            };
            if is_to_know && board != own {
                self.send_message(Party::Board(board), &message, host);
            }
        }
    }

    /// A leader gives the time to all events that have none, once it can. Those that are old by then must not get it:
    /// while nobody says how late it is, the node is told a time that is none, and
    /// gives that.
    fn poll_timestamps(&mut self) {
        let now = self.now;
        let time = self.time_of_day(now);
        let untold = self.clock.waiting_since.unwrap_or(now);
        self.clock.waiting_since = time.is_none().then_some(untold);
        let is_untold = time.is_none() && now.since(untold) >= WAIT_TIMEOUT;
        if is_untold {
            self.node.set_time(now, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::time::{END_MS, FIRST_MS};

    /// Some day of 2026, milliseconds since 1970.
    const DAY: u64 = 1_797_818_400_000;
    const HOUR: u64 = 3_600_000;

    fn said(source: Source, unix_ms: u64, age_ms: u64) -> TimeOfDay {
        TimeOfDay {
            unix_ms,
            source,
            age: Span::millis(age_ms),
        }
    }

    fn at(ms: u64) -> Micros {
        Micros(ms * 1_000)
    }

    /// A clock that was told at zero that it is [`DAY`].
    fn told(source: Source) -> Clock {
        let mut clock = Clock::new();
        assert!(clock.offer(at(0), said(source, DAY, 0)));
        clock
    }

    #[test]
    fn a_better_source_is_believed_at_once_and_keeps_others_out_while_it_speaks() {
        let mut clock = told(Source::Tool);
        assert!(clock.offer(at(1), said(Source::Witness, DAY + HOUR, 0)));
        assert!(clock.offer(at(2), said(Source::Ntp, DAY, 0)));
        assert!(!clock.offer(at(60_000), said(Source::Witness, DAY + 60_000, 0)));
        assert!(clock.offer(at(64_000), said(Source::Ntp, DAY + 64_000, 0)));
        let later = 64_000 + FRESH.0 / 1_000 + 1;
        assert!(clock.offer(at(later), said(Source::Witness, DAY + later, 0)));
        let known = clock.known.expect("just told").at(at(later + 500));
        assert_eq!(known, said(Source::Witness, DAY + later + 500, 500));
    }

    #[test]
    fn what_contradicts_has_to_be_said_twice() {
        for source in [Source::Ntp, Source::Tool] {
            let mut clock = told(source);
            let wrong = |ms| said(source, DAY + HOUR + ms, 0);
            assert!(!clock.offer(at(10_000), wrong(10_000)));
            // The same word by way of another board.
            let echo = said(source, DAY + HOUR + 12_000, 2_000);
            assert!(!clock.offer(at(12_000), echo));
            assert!(clock.offer(at(16_000), wrong(16_000)), "{source:?}");
        }
        // The right one in between counts, and the wrong one begins anew.
        let mut clock = told(Source::Tool);
        assert!(!clock.offer(at(10_000), said(Source::Tool, DAY - HOUR, 0)));
        assert!(clock.offer(at(20_000), said(Source::Tool, DAY + 20_500, 0)));
        assert!(!clock.offer(at(30_000), said(Source::Tool, DAY - HOUR + 20_000, 0)));
    }

    #[test]
    fn a_clock_that_was_never_set_is_none() {
        let mut clock = Clock::new();
        for wrong in [0, FIRST_MS - 1, END_MS, u64::MAX] {
            assert!(!clock.offer(at(1), said(Source::Ntp, wrong, 0)));
        }
        assert!(clock.offer(at(1), said(Source::Ntp, END_MS - 1, 0)));
        // A board may run on for long after the last word, and ages may be any number.
        let end = clock.known.expect("just told").at(Micros(u64::MAX));
        assert!(end.unix_ms >= END_MS && end.age.0 > 0);
        let old = TimeOfDay {
            age: Span(u64::MAX),
            ..said(Source::Ntp, DAY, 0)
        };
        assert!(!clock.offer(at(2), old));
    }
}
