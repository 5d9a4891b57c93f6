//! After a restart a voter listens to the others before it relies on its journal (`docs/internals/protocol.md`, section
//! 8).
//!
//! The journal may be older than the votes and acknowledgements that the voter gave. Each of those that counted is
//! known to another voter, so the terms and logs of the others say what this one must not contradict.

use super::{Node, Sink};
use crate::ids::{BoardId, BoardSet, Index, Micros, Span, Term};
use crate::limits::{RECOVERY_TIMEOUT, TERM_SKIP, TWIN_SILENCE};
use crate::wire::auth::Authenticator;

/// The state of a voter that has read its journal, and does not take part fully yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Recovery {
    /// True until enough boards have answered. After that it takes entries, and votes for logs that reach the floor.
    is_listening: bool,
    /// The boards that have echoed this incarnation.
    answered: BoardSet,
    /// Since when enough voters have answered to go on without the rest.
    could_proceed_since: Option<Micros>,
    /// The end of the newest log that a voter had when it answered.
    floor: (Term, Index),
    /// When the listening ended, or a voter was last heard that reaches the floor and has committed more than this one.
    floor_heard: Micros,
}

impl Recovery {
    pub const NEW: Self = Self {
        is_listening: true,
        answered: BoardSet(0),
        could_proceed_since: None,
        floor: (Term(0), Index(0)),
        floor_heard: Micros(0),
    };
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Whether this voter still waits for answers, and takes no entries.
    pub(super) fn is_listening(&self) -> bool {
        self.recovery.as_ref().is_some_and(|it| it.is_listening)
    }

    /// Whether recovery allows a vote for a candidate whose log ends at `log_end`.
    pub(super) fn recovery_allows_vote(&self, log_end: (Term, Index)) -> bool {
        let allows = |it: &Recovery| !it.is_listening && log_end >= it.floor;
        self.recovery.as_ref().is_none_or(allows)
    }

    /// Learns from the heartbeat of `board` that was just taken in, if that echoes this incarnation.
    pub(super) fn on_recovery_answer(&mut self, board: BoardId, out: &mut dyn Sink) {
        #[cfg(feature = "mutations")]
        let mutation = self.mutation;
        let Some(recovery) = &mut self.recovery else {
            return;
        };
        let peer = self.peers.get(board.at());
        let peer = peer.filter(|peer| peer.hears.has(self.board));
        let Some(status) = peer.and_then(|peer| peer.status.as_ref()) else {
            return;
        };
        let is_first = !recovery.answered.has(board);
        recovery.answered.set(board, true);
        let (is_same_era, term) = (status.era == self.era, status.term);
        // A board without a voter slot cannot be elected, so a floor that only it reaches would stop all elections.
        let sets_floor = is_same_era && status.votes;
        #[cfg(feature = "mutations")]
        let sets_floor = sets_floor && mutation != Some(super::Mutation::FloorIgnored);
        let log_end = (status.last_term, status.last);
        if sets_floor && log_end >= recovery.floor {
            // Entries that are not known to be committed hold elections up for a limited time only.
            if is_first || status.commit > self.log.last() {
                recovery.floor_heard = self.now;
            }
            if is_first {
                recovery.floor = log_end;
            }
        }
        let may_have_voted = is_first && is_same_era && term >= self.term;
        #[cfg(feature = "mutations")]
        let may_have_voted = may_have_voted && mutation != Some(super::Mutation::VoteRepeated);
        if may_have_voted {
            if term > self.term {
                self.become_follower(term, None, out);
            }
            // A vote for itself is one that no candidate gets. The next incarnation asks again, so it need not be
            // saved.
            self.voted_for.get_or_insert(self.board);
        }
        self.poll_recovery(out);
    }

    /// Ends the listening, and then the recovery, when their conditions are met or their time is up.
    pub(super) fn poll_recovery(&mut self, out: &mut dyn Sink) {
        let Some(mut recovery) = self.recovery.take() else {
            return;
        };
        if recovery.is_listening {
            if self.could_proceed(recovery.answered) {
                recovery.could_proceed_since.get_or_insert(self.now);
            }
            recovery.floor_heard = self.now;
            let since = recovery.could_proceed_since;
            if self.listens_for_others(recovery.answered) {
                recovery.could_proceed_since = None;
            } else if self.intersects_all_quorums(recovery.answered) {
                recovery.is_listening = false;
                if self.is_sole_voter() && recovery.answered.is_empty() {
                    self.skip_terms(out);
                }
            } else if since.is_some_and(|since| self.now.since(since) >= self.recovery_timeout()) {
                recovery.is_listening = false;
                self.skip_terms(out);
            }
        }
        if recovery.is_listening {
            self.recovery = Some(recovery);
        } else if self.log_end() < recovery.floor {
            match self.now.since(recovery.floor_heard) < self.recovery_timeout() {
                true => self.recovery = Some(recovery),
                false => self.skip_terms(out),
            }
        }
    }

    /// How long an answer is waited for. A board that ran on meets a new incarnation only after the old one's silence.
    fn recovery_timeout(&self) -> Span {
        Span(RECOVERY_TIMEOUT.0 + self.timing.scaled(TWIN_SILENCE).0)
    }

    /// Whether the boards that have `answered` include a member of every majority that this voter was part of.
    fn intersects_all_quorums(&self, answered: BoardSet) -> bool {
        if answered.covers(self.config.boards().without(self.board)) {
            return true;
        }
        // Without a leader nothing is gained by haste, and all answers together also expose several old journals.
        let votes = |board: &BoardId| {
            let status = self.live_status(*board);
            status.is_some_and(|status| status.era == self.era && status.votes)
        };
        let voters = answered.iter().filter(votes).count();
        self.hears_leader() && voters + self.config.majority() > self.config.taken()
    }

    /// Whether there is a leader to follow, or enough voters have `answered` to elect one.
    fn could_proceed(&self, answered: BoardSet) -> bool {
        let is_here = |board| board == self.board || answered.has(board);
        let here = self.config.members().filter(|slot| is_here(slot.1));
        self.hears_leader() || here.count() >= self.config.majority()
    }

    /// A voter that is not heard may have entries of later terms than any that is known here. With other terms, a
    /// leader's entries are never taken for those.
    fn skip_terms(&mut self, out: &mut dyn Sink) {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::TermsUnskipped) {
            return;
        }
        if !self.hears_leader() {
            let term = Term(self.term.0 + 1 + self.random.below(TERM_SKIP));
            self.become_follower(term, None, out);
        }
    }
}
