//! A reform: the cluster goes on around one voter after the memory of a majority is gone. It does so by itself when all
//! voters are back, around the one that remembers most. While some are missing the operator can order it, and vouches
//! for those; whatever else would make it wrong this board sees for itself, once when it begins and again before it is
//! done (`docs/internals/protocol.md`, section 7).

use super::state::{Reform, ReformRequest};
use super::{Node, Sink};
use crate::ids::{BoardId, BoardSet, Era, Micros, StorageId};
use crate::limits::{RETURN_PAUSE, VOTER_SLOTS};
use crate::state::types::{CompletedRequest, Denied, Outcome, Reason, RequestId};
use crate::wire::auth::Authenticator;
use crate::wire::message::{Role, Status};

/// What is known of a voter's memory.
enum VoterState<'a> {
    /// It is off and remembers nothing: the operator says so, and nobody is heard who says otherwise.
    Lost,
    /// It says so itself.
    Heard(&'a Status),
    /// Nothing.
    Missing,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Orders a reform around this board: at once no promises any more, and when the last has run out and every voter
    /// has spoken since, the founding.
    pub(super) fn request_reform(
        &mut self,
        id: RequestId,
        lost: BoardSet,
        operator: Option<u8>,
        out: &mut dyn Sink,
    ) {
        if let Some(answered) = self.cluster_state.answer(&id) {
            let outcome = answered.outcome.clone();
            return self.send_outcome(&id, outcome, operator, out);
        }
        let order = ReformRequest { id, operator };
        if let Some(waiting) = &mut self.bootstrap.reform {
            let Some(ordered) = &mut waiting.request else {
                // It has begun by itself.
                (waiting.request, waiting.lost) = (Some(order), lost);
                return;
            };
            if ordered.id == order.id {
                ordered.operator = operator;
                return;
            }
            return self.send_outcome(
                &order.id,
                Outcome::Refused { why: Denied::Busy },
                operator,
                out,
            );
        }
        if let Some(why) = self.reform_denied(lost, None) {
            return self.send_outcome(&order.id, Outcome::Refused { why }, operator, out);
        }
        self.begin_reform(Some(order), lost);
    }

    /// Begins a reform when all voters are here, too few of them remember to agree to anything, and nobody remembers
    /// more than this one.
    pub(super) fn poll_auto_reform(&mut self, out: &mut dyn Sink) {
        if self.is_last_to_remember() {
            self.destroy_copies(out);
            // As one that has joined that history and received nothing of it.
            let (era, storage_id) = (self.era, self.new_storage_id());
            self.reset_replicated_state(storage_id);
            self.era = era;
            return;
        }
        if self.now < self.heartbeat_at {
            return;
        }
        if !self.could_reform() || self.auto_reform_denied(None).is_some() {
            self.returns_since = None;
            return;
        }
        let since = *self.returns_since.get_or_insert(self.now);
        if self.now.since(since) >= self.timing.scaled(RETURN_PAUSE) {
            self.begin_reform(None, BoardSet(0));
        }
    }

    /// Whether this is the board to go on from, and a reform that names nobody as lost would be carried out here.
    pub(super) fn could_reform(&self) -> bool {
        let knows = self.cluster_state.index.0 > 0 && !self.is_outranked();
        knows && self.reform_denied(BoardSet(0), None).is_none()
    }

    /// Whether another board of this history is the one to go on from: it votes, or remembers more, or as much and has
    /// a voter slot, or comes first.
    fn is_outranked(&self) -> bool {
        let has_voter_slot =
            |board: BoardId| self.cluster_state.membership.storage_id(board).is_some();
        let log = (self.log.last_term(), self.log.last());
        let own = (self.may_vote(), log, has_voter_slot(self.board));
        self.known_boards().iter().any(|board| {
            let peer = self.peers.get(board.at()).filter(|_| board != self.board);
            let status = peer.and_then(|peer| peer.status.as_ref());
            status.is_some_and(|status| {
                let log = (status.last_term, status.last);
                #[cfg(feature = "mutations")]
                let log = if self.mutated(super::Mutation::OlderState) {
                    own.1
                } else {
                    log
                };
                let other = (status.votes, log, has_voter_slot(board));
                // A board without a storage ID cannot be the one, and has never acknowledged anything.
                let knows = status.era == self.era && status.last.0 > 0 && status.memory.0 != 0;
                knows && (other > own || other == own && board < self.board)
            })
        })
    }

    /// The boards that this one's cluster state knows, or that have a voter slot there or in its newest configuration.
    pub(super) fn known_boards(&self) -> BoardSet {
        self.cluster_state.board_set() | self.voter_boards()
    }

    /// Whether this board was removed from the cluster, and every voter is there and remembers nothing of its history:
    /// what it knows is nobody's any more, and would only keep them from founding a cluster anew.
    fn is_last_to_remember(&self) -> bool {
        let is_removed = self.cluster_state.index.0 > 0
            && self.cluster_state.board(self.board).is_none()
            && !self.is_voter(self.board, self.storage_id);
        let blank = |board: BoardId| match self.voter_state(board, BoardSet(0), None) {
            VoterState::Heard(status) => {
                // Whoever has taken a voter slot's board since, without its memory, does not vote by that.
                let votes = self.is_voter(board, status.memory);
                let knows = status.era > self.era || status.era == self.era && votes;
                !(knows && status.last.0 > 0 || status.reforming)
            }
            VoterState::Lost | VoterState::Missing => false,
        };
        let led = self.now.since(self.leader_heard) < self.timing.era_timeout();
        is_removed && !led && self.voter_boards().without(self.board).iter().all(blank)
    }

    /// The boards with a voter slot in the cluster state, or in the newest configuration: that may have been agreed
    /// without this board's learning of it.
    pub(super) fn voter_boards(&self) -> BoardSet {
        self.cluster_state.membership.boards() | self.config.boards()
    }

    /// Whether `storage_id` of `board` votes by either of these.
    fn is_voter(&self, board: BoardId, storage_id: StorageId) -> bool {
        self.cluster_state.membership.votes(board, storage_id)
            || self.config.votes(board, storage_id)
    }

    /// Who has to be heard before the cluster goes on around this board: every voter. If this one has no voter slot,
    /// its newest configuration may be an old one: then every board that it knows, since one of them votes as long as
    /// not all of them were replaced.
    fn required_boards(&self) -> BoardSet {
        let boards =
            match (self.cluster_state.membership.boards() & self.config.boards()).has(self.board) {
                true => self.voter_boards(),
                false => self.known_boards(),
            };
        boards.without(self.board)
    }

    fn begin_reform(&mut self, order: Option<ReformRequest>, lost: BoardSet) {
        let due = self
            .promises
            .all_free_at()
            .max(self.now.after(self.promise_span));
        self.bootstrap.reform = Some(Reform {
            request: order,
            lost,
            begun_at: self.now,
            due,
        });
    }

    /// Does what was ordered, when it is time; or says why not.
    pub(super) fn poll_reform(&mut self, out: &mut dyn Sink) {
        let Some(reform) = self.bootstrap.reform.clone() else {
            return;
        };
        if self.now < reform.due {
            return;
        }
        let denied = if self.now.since(reform.due).0 > 2 * self.heartbeat.0 {
            // It slept over the moment, and what the operator vouched for may be over.
            Some(Denied::Busy)
        } else {
            let since = Some(reform.begun_at);
            let unordered = || {
                self.auto_reform_denied(since)
                    .filter(|_| reform.request.is_none())
            };
            self.reform_denied(reform.lost, since).or_else(unordered)
        };
        match denied {
            None => self.complete_reform(&reform, out),
            Some(Denied::Unaccounted)
                if self.now.since(reform.begun_at) < self.timing.era_timeout() =>
            {
                if let Some(waiting) = &mut self.bootstrap.reform {
                    waiting.due = self.now.after(self.heartbeat);
                }
            }
            Some(why) => {
                self.bootstrap.reform = None;
                if let Some(order) = reform.request {
                    self.send_outcome(&order.id, Outcome::Refused { why }, order.operator, out);
                }
            }
        }
    }

    /// Why a reform around this board would be wrong, as far as it can know. With `since`, what others say must have
    /// been said after they heard what this board sent then.
    fn reform_denied(&self, lost: BoardSet, since: Option<Micros>) -> Option<Denied> {
        // Its cluster state may not know yet what its log says of it.
        let is_known = self.may_vote() || self.known_boards().has(self.board);
        if !is_known || self.storage_id == StorageId(0) {
            return Some(Denied::Invalid);
        }
        let led = since.is_some_and(|since| self.leader_heard >= since);
        let followed =
            self.leader.is_some() && self.now.since(self.leader_heard) < self.quorum_timeout();
        // One whose history is not newer than this one is still somebody's.
        let (foreign, _, heard) = self.foreign_era;
        let called = !foreign.is_blank() && self.now.since(heard) <= self.timing.era_timeout();
        // The leader of another history may be out of this board's reach, and not of theirs who follow it.
        let told = self
            .live_statuses()
            .any(|it| it.votes && it.leader.is_some() && it.era != self.era);
        if led || followed || called || told || self.role == Role::Leader {
            return Some(Denied::NotAlone);
        }
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::ReformUnasked) {
            return None;
        }
        let member = self.may_vote();
        // Voters that this one does not know may know that it was removed.
        let mut voters = self.live_statuses().filter(|it| it.votes);
        let others = voters.find_map(|status| self.objection_from(status, true));
        if others.is_some() {
            return others;
        }
        // With voters lost, a board that this one does not know may be the only one with their entries.
        let is_ahead = |it: &Status| self.objection_from(it, member) == Some(Denied::Behind);
        if !lost.is_empty()
            && self
                .live_statuses()
                .any(|it| it.era == self.era && is_ahead(it))
        {
            return Some(Denied::Behind);
        }
        let mut remember = usize::from(member);
        for board in self.required_boards().iter() {
            let status = match self.voter_state(board, lost, since) {
                VoterState::Lost => continue,
                #[cfg(feature = "mutations")]
                VoterState::Missing if self.mutated(super::Mutation::MissingIgnored) => continue,
                VoterState::Missing => return Some(Denied::Unaccounted),
                VoterState::Heard(status) => status,
            };
            if let Some(why) = self.objection_from(status, member) {
                return Some(why);
            }
            let seated = status.era == self.era && self.config.votes(board, status.memory);
            // One that a newer configuration leaves out neither stands nor backs anybody who lacks that.
            let left_out = !status.votes && status.config_at > self.config_at;
            remember += usize::from(seated && !left_out);
        }
        // No voter here has a newer log. If even this one lacks a committed entry, none of them can be elected.
        let can_elect =
            remember >= self.config.majority() && !self.lacks_announced(self.log.last());
        (member && can_elect).then_some(Denied::NotAlone)
    }

    fn voter_state(&self, board: BoardId, lost: BoardSet, since: Option<Micros>) -> VoterState<'_> {
        let peer = self.peers.get(board.at());
        let heard = peer.filter(|peer| peer.incarnation.0 != 0 && peer.detector.is_alive(self.now));
        let Some(peer) = heard else {
            // A board that runs apart from this one is not off, whatever the operator says.
            return if lost.has(board) && self.runs_apart(board).is_none() {
                VoterState::Lost
            } else {
                VoterState::Missing
            };
        };
        match &peer.status {
            Some(status) if since.is_none_or(|since| peer.echoed >= since) => {
                VoterState::Heard(status)
            }
            _ => VoterState::Missing,
        }
    }

    /// Why a voter that says `status` is the reason not to reform here. A voter that votes remembers; among those who
    /// do the one that remembers most is to be chosen, and nobody else while there is one.
    fn objection_from(&self, status: &Status, member: bool) -> Option<Denied> {
        if status.reforming || (status.role == Role::Leader && status.era == self.era) {
            return Some(Denied::NotAlone);
        }
        if status.era > self.era && status.last.0 > 0 {
            return Some(Denied::Behind);
        }
        let own = (self.log.last_term(), self.log.last());
        let more = (status.last_term, status.last) > own;
        #[cfg(feature = "mutations")]
        let more = more && !self.mutated(super::Mutation::OlderState);
        let is_better = match (status.votes, member) {
            (true, false) => true,
            (false, true) => false,
            // After a conversion nobody has a vote, and the logs alone decide.
            (true, true) | (false, false) => more && status.memory.0 != 0,
        };
        (status.era == self.era && is_better).then_some(Denied::Behind)
    }

    fn complete_reform(&mut self, reform: &Reform, out: &mut dyn Sink) {
        // What stands in the log may have been agreed by those who are gone: it is kept.
        self.commit_to(self.log.last(), out);
        let mut membership = self.cluster_state.membership;
        let others = self.cluster_state.membership;
        for (_, board, _) in others.iter() {
            let storage_id = if board == self.board {
                self.storage_id
            } else {
                StorageId(0)
            };
            membership = membership.with(board, storage_id);
        }
        if membership.taken() == 0 {
            // It had none, and leaves it to a voter that comes back.
            if membership.iter().count() == VOTER_SLOTS {
                let first = membership.iter().next().map(|slot| slot.1);
                membership = membership.without(first.unwrap_or(self.board));
            }
            let buffer = membership.add(self.board);
            assert!(buffer, "there is a place for it");
            membership = membership.with(self.board, self.storage_id);
        }
        self.cluster_state.reform(self.board);
        let outcome = Outcome::Done {
            number: crate::state::types::NO_NUMBER,
        };
        if let Some(order) = &reform.request {
            self.cluster_state.answers.push(CompletedRequest {
                id: order.id.clone(),
                outcome: outcome.clone(),
            });
        }
        // A board that remembers nothing cannot know of the first founding; that its generation was 1 is likely.
        let era = Era {
            generation: self.newest_generation.max(self.era.generation).max(1) + 1,
            nonce: self.random.nonzero(),
        };
        let reason = match reform.request {
            Some(_) => Reason::Operator,
            None => Reason::Rebooted,
        };
        self.begin_era(era, membership, reason, out);
        self.lead_first_term(out);
        if let Some(order) = &reform.request {
            self.send_outcome(&order.id, outcome, order.operator, out);
        }
    }
}
