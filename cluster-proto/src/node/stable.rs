//! What of a voter's memory is durable, and what it may say before the rest is.
//!
//! Heartbeats never wait for a disk. Two things do: a vote is given, and the own one counted, when it is on the disk;
//! and entries are acknowledged, and counted as the leader's own, as far as they are there.

use super::{Node, Sink};
use crate::ids::{Index, Micros, Span};
use crate::limits::JOURNAL_GRACE;
use crate::wire::auth::Authenticator;
use crate::wire::message::{Message, Role, VoteResponse};

/// How far the journal has got. All counts are of records from here on, so that two voters whose disks are done are
/// equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Stable {
    /// Records that the driver has, and that are not durable yet.
    waiting: u32,
    /// The log is durable up to here,
    log: Index,
    /// and up to the second of these when the first so many records are; zero: no more is on its way.
    in_flight: (u32, Index),
    /// The vote is durable when the first so many records are.
    vote: u32,
    /// Whether the vote is to be told, or counted, when it is durable.
    owes_vote: bool,
    /// Whether the leader is to be told of entries when they are durable.
    owes_answer: bool,
    /// Whether nothing is written any more.
    lost: bool,
    /// Until then a lost journal is waited for, rather than given up at the cost of a reform.
    awaited_until: Micros,
}

impl Stable {
    pub const NEW: Self = Self {
        waiting: 0,
        log: Index(0),
        in_flight: (0, Index(0)),
        vote: 0,
        owes_vote: false,
        owes_answer: false,
        lost: false,
        awaited_until: Micros(0),
    };

    /// The driver was given a record.
    pub fn on_record(&mut self) {
        self.waiting = self.waiting.saturating_add(1);
    }

    /// Whether every record is durable.
    pub fn is_idle(&self) -> bool {
        self.waiting == 0 && !self.lost
    }

    /// The newest record has the vote.
    pub fn on_vote(&mut self) {
        (self.vote, self.owes_vote) = (self.waiting, false);
    }

    /// The newest record has the entry `last`, or all up to there.
    pub fn on_entry(&mut self, last: Index) {
        if self.in_flight.0 == 0 && last > self.log {
            self.in_flight = (self.waiting, last);
        }
    }

    /// Entries from `from` on are replaced.
    pub fn on_truncate(&mut self, from: Index) {
        self.log = self.log.min(from.previous());
        self.in_flight.1 = self.in_flight.1.min(from.previous());
    }

    /// All up to `last`, and the vote, is being written anew, and nothing before counts.
    pub fn restart(&mut self, last: Index) {
        *self = Self {
            waiting: self.waiting,
            in_flight: (self.waiting, last),
            vote: self.waiting,
            lost: self.lost,
            awaited_until: self.awaited_until,
            ..Self::NEW
        };
    }

    /// Everything up to `last` was read back.
    pub fn on_replay(&mut self, last: Index) {
        self.log = last;
    }

    /// `count` more records are durable, of a log that ends with `last`. Returns whether more of the log is.
    fn persisted(&mut self, count: u32, last: Index) -> bool {
        let before = self.log;
        self.waiting = self.waiting.saturating_sub(count);
        self.vote = self.vote.saturating_sub(count);
        let (records, reached) = self.in_flight;
        self.in_flight.0 = records.saturating_sub(count);
        if records > 0 && self.in_flight.0 == 0 {
            // What was written meanwhile is next.
            self.log = if self.waiting == 0 { last } else { reached };
            self.in_flight = if self.log < last {
                (self.waiting, last)
            } else {
                (0, Index(0))
            };
        }
        self.log > before
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// `count` more of the journal's records are durable, in the order in which they were emitted. To be called by the
    /// driver of a voter with a journal.
    pub fn persisted(&mut self, now: Micros, count: u32, out: &mut dyn Sink) {
        self.advance_clock(now, out);
        let more = self.stable.persisted(count, self.log.last());
        if more && self.stable.owes_answer {
            self.send_durable_ack(Span(0), out);
        }
        if more && self.role == Role::Leader {
            self.advance_commit(out);
        }
        if self.stable.owes_vote && !self.awaits_disk() {
            self.stable.owes_vote = false;
            self.grant_vote(out);
        }
        self.finish_input(out);
    }

    /// The journal cannot be written any more. The voter goes on with its promises, so that nobody's lease ends, but
    /// has no more to say in votes.
    pub fn lose_journal(&mut self, now: Micros, out: &mut dyn Sink) {
        self.advance_clock(now, out);
        self.stable.lost = self.journaled;
        self.abandon_storage_id(out);
        self.finish_input(out);
    }

    /// Like [`lose_journal`](Self::lose_journal), for a disk that may return. Unless the others are a majority, it has
    /// [`JOURNAL_GRACE`] for that, since a reform would restart every guest.
    pub(crate) fn interrupt_journal(&mut self, now: Micros, out: &mut dyn Sink) {
        self.stable.awaited_until = now.after(JOURNAL_GRACE);
        self.lose_journal(now, out);
    }

    /// A [lost](Self::lose_journal) journal can be written again. The driver must not report the records from before as
    /// durable.
    ///
    /// The new journal begins with all that this voter remembers, under whichever storage ID it has now. Until that is
    /// durable a reboot brings back an earlier ID, or what this one had written; from then on it answers as any voter
    /// with a journal.
    pub fn resume_journal(&mut self, now: Micros, out: &mut dyn Sink) {
        let acknowledged = self.durable_log();
        (self.journaled, self.stable) = (true, Stable::NEW);
        if !self.era.is_blank() {
            self.restart_journal(out);
            // An acknowledgement that went back would look like an old journal to the leader.
            self.stable.log = acknowledged;
        }
        self.advance_clock(now, out);
        self.finish_input(out);
    }

    /// Gives up a memory that is not written any more: this voter goes on under another name, and the others let it in
    /// as a newcomer that remembers nothing. Its guests run on. It waits until the others are enough without it. If
    /// they can never be, though all are there, or if there is no leader for want of its vote, the cluster returns as
    /// after a loss of power.
    pub(super) fn abandon_storage_id(&mut self, out: &mut dyn Sink) {
        if !self.stable.lost {
            return;
        }
        let others = || self.config.members().filter(|slot| slot.1 != self.board);
        let heard = || others().filter(|slot| self.hears(self.board, slot.1));
        let is_led = self.role == Role::Leader
            || self.now.since(self.leader_heard) < self.timing.era_timeout();
        let all_are_there = heard().count() == others().count();
        let may_wait = self.now < self.stable.awaited_until || !all_are_there && is_led;
        if !self.are_others_a_majority() && may_wait {
            return;
        }
        self.journaled = false;
        self.stable = Stable::NEW;
        self.storage_id = self.new_storage_id();
        if self.role != Role::Follower {
            self.become_follower(self.term, None, out);
        }
    }

    /// Whether a majority of voters is heard without this one.
    fn are_others_a_majority(&self) -> bool {
        let others = self.config.members().filter(|&(_, board, storage_id)| {
            board != self.board
                && self.hears(self.board, board)
                && self.has_storage_id(board, storage_id)
        });
        others.count() >= self.config.majority()
    }

    /// Whether this board can restart without taking the cluster's quorum away.
    #[must_use]
    pub fn is_dispensable(&self) -> bool {
        !self.has_had_leader() || self.are_others_a_majority()
    }

    /// Up to where this voter's log outlives it, or is all that there is of it.
    pub(super) fn durable_log(&self) -> Index {
        if self.journaled && !self.skips_disk_wait() {
            self.stable.log
        } else {
            self.log.last()
        }
    }

    /// Whether this voter's newest vote is not on its disk yet.
    pub(super) fn awaits_disk(&self) -> bool {
        self.journaled && (self.stable.vote > 0 || self.stable.lost) && !self.skips_disk_wait()
    }

    #[cfg(feature = "mutations")]
    fn skips_disk_wait(&self) -> bool {
        self.mutated(super::Mutation::AnswerBeforeDisk)
    }

    #[cfg(not(feature = "mutations"))]
    #[expect(clippy::unused_self, reason = "a test's build looks at it")]
    fn skips_disk_wait(&self) -> bool {
        false
    }

    /// Answers the leader's entries, or its cluster state: at once, if all that is known to be its own is durable or it
    /// has to wait for a promise; else when more is.
    pub(super) fn acknowledge(&mut self, hold: Span, out: &mut dyn Sink) {
        self.stable.owes_answer = self.durable_log() < self.verified;
        if !self.stable.owes_answer || hold.0 > 0 {
            self.send_durable_ack(hold, out);
        }
    }

    /// Tells the leader how far this log is its own, and durable.
    fn send_durable_ack(&mut self, hold: Span, out: &mut dyn Sink) {
        let matched = self.verified.min(self.durable_log());
        self.stable.owes_answer = matched < self.verified;
        if let Some(leader) = self.leader.filter(|_| self.role == Role::Follower) {
            self.send_append_response(leader, matched, true, hold, out);
        }
    }

    /// Gives the vote that this voter has noted, to itself or another, as soon as it is durable.
    pub(super) fn grant_vote(&mut self, out: &mut dyn Sink) {
        if self.awaits_disk() {
            self.stable.owes_vote = true;
            return;
        }
        match self.voted_for {
            Some(board) if board == self.board => self.count_own_vote(out),
            Some(board) => {
                let vote = VoteResponse {
                    era: self.era,
                    term: self.term,
                    before: false,
                    granted: true,
                    memory: self.storage_id,
                };
                self.send_board(board, &Message::Vote(vote), out);
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes the entries up to `last`, each in a record.
    fn write(stable: &mut Stable, entries: core::ops::RangeInclusive<u64>) {
        for index in entries {
            stable.on_record();
            stable.on_entry(Index(index));
        }
    }

    #[test]
    fn the_log_is_durable_as_far_as_its_records_are() {
        let mut stable = Stable::NEW;
        write(&mut stable, 1..=3);
        assert!(!stable.persisted(0, Index(3)) && stable.log == Index(0));
        assert!(stable.persisted(1, Index(3)) && stable.log == Index(1));
        write(&mut stable, 4..=4);
        assert!(!stable.persisted(1, Index(4)) && stable.log == Index(1));
        assert!(stable.persisted(1, Index(4)) && stable.log == Index(3));
        assert!(stable.persisted(1, Index(4)) && stable.log == Index(4));
        let done = Stable {
            log: Index(4),
            ..Stable::NEW
        };
        assert_eq!(stable, done);
    }

    #[test]
    fn an_entry_that_was_replaced_is_not_taken_for_the_old_one() {
        let mut stable = Stable::NEW;
        write(&mut stable, 1..=4);
        assert!(stable.persisted(1, Index(4)));
        stable.on_record();
        stable.on_truncate(Index(3));
        write(&mut stable, 3..=4);
        assert!(stable.persisted(3, Index(4)) && stable.log == Index(2));
        assert!(stable.persisted(3, Index(4)) && stable.log == Index(4));
    }
}
