//! Raft's leader election, with pre-vote, check-quorum and leadership transfer.
//!
//! Votes are counted by [storage id](crate::ids::StorageId) rather than by board, so a board that has rebooted without
//! its state cannot vote twice. In messages, `before` marks a pre-vote; [`Role::Asking`] is a pre-candidate.

use super::state::VoteTally;
use super::sweep::PlacementPass;
use super::{Node, Sink};
use crate::ids::{BoardId, BoardSet, Index, Micros, Span, Term};
use crate::limits::{ELECTION_ROUND, ELECTION_SPREAD, LEADER_TRANSFER_DELAY};
use crate::state::membership::reached_by_majority;
use crate::state::types::Command;
use crate::wire::auth::Authenticator;
use crate::wire::frame::{Party, Recipient};
use crate::wire::message::{Message, RequestVote, Role, VoteResponse};

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Starts a pre-vote when the election timer expires. As leader, steps down if a majority no longer answers.
    pub(super) fn poll_election(&mut self, out: &mut dyn Sink) {
        if self.role == Role::Leader {
            if self.now.since(self.led_since) > self.quorum_timeout()
                && self.now.since(self.last_quorum_contact()) > self.quorum_timeout()
            {
                self.counters.stepped_down += 1;
                self.become_follower(self.term, None, out);
            } else {
                self.transfer_if_better_connected(out);
            }
            return;
        }
        if self.now < self.election_at || !self.may_vote() {
            return;
        }
        if !self.hears_leader() {
            // A voter that starts no election would otherwise name its lost leader for ever.
            self.leader = None;
        }
        // A newer term would waste the vote that is being written, and a log that may be outdated must not win.
        if self.awaits_disk() || self.recovery.is_some() || self.lacks_announced(self.log.last()) {
            self.reset_round_timer();
            return;
        }
        // A candidate goes back to the pre-vote, since the others may have a leader by now. Late votes for its current
        // term can still elect it.
        self.role = Role::Asking;
        self.leader = None;
        self.pre_votes = VoteTally::NONE;
        self.reset_round_timer();
        self.request_votes(Term(self.term.0 + 1), true, out);
        self.count_pre_vote(self.board, self.storage_id, out);
    }

    /// Transfers leadership to a voter that has reached more boards for a while, because a leader's entries do not get
    /// to the boards that it cannot reach.
    fn transfer_if_better_connected(&mut self, out: &mut dyn Sink) {
        let Some(next) = self.better_connected_voter() else {
            self.best_connected_at = self.now;
            return;
        };
        if self.now.since(self.best_connected_at) > self.timing.scaled(LEADER_TRANSFER_DELAY) {
            self.transfer_leadership(next, out);
        }
    }

    /// Steps down in favour of `next`.
    pub(super) fn transfer_leadership(&mut self, next: BoardId, out: &mut dyn Sink) {
        self.counters.stepped_down += 1;
        self.become_follower(self.term, Some(next), out);
        self.leader_heard = self.now;
        self.reset_election_timer();
        // The next heartbeat names the successor, which starts an election when it receives that.
        self.heartbeat_at = self.now;
    }

    /// A voter that reaches every board that this leader reaches, and at least one more. A voter that needs a snapshot
    /// is left out, since it could not win.
    fn better_connected_voter(&self) -> Option<BoardId> {
        let own = self.reached_by(self.board);
        let keeps_up = |board: BoardId| {
            let peer = self.peers.get(board.at());
            peer.is_some_and(|peer| peer.progress.matched >= self.log.base())
        };
        let better = |board: BoardId| {
            let reached = self.reached_by(board);
            reached != own && reached.covers(own)
        };
        let others = self.config.members().filter(|slot| slot.1 != self.board);
        others
            .filter(|&(_, board, storage_id)| {
                self.has_storage_id(board, storage_id) && keeps_up(board)
            })
            .map(|(_, board, _)| board)
            .find(|&board| self.hears(self.board, board) && better(board))
    }

    /// The joined boards that exchange heartbeats with `board` in both directions.
    fn reached_by(&self, board: BoardId) -> BoardSet {
        let mut reached = BoardSet(0);
        for (other, entry) in self.cluster_state.boards() {
            let linked = || self.hears(board, other) && self.hears(other, board);
            reached.set(other, entry.tenure.0 != 0 && (other == board || linked()));
        }
        reached
    }

    /// True if `board` receives the heartbeats of `other`. A board that is not heard here is assumed to hear all.
    pub(super) fn hears(&self, board: BoardId, other: BoardId) -> bool {
        let heard_here = |board: BoardId| {
            let peer = self.peers.get(board.at());
            peer.filter(|peer| peer.detector.is_alive(self.now))
        };
        if board == self.board {
            return heard_here(other).is_some();
        }
        heard_here(board).is_none_or(|peer| peer.hears.has(other))
    }

    /// Handles a leader that has stepped down and named `next` as its successor.
    pub(super) fn expect_leader(&mut self, next: BoardId) {
        if next == self.board {
            self.leader = None;
            self.election_at = self.now;
        } else {
            self.leader = Some(next);
        }
    }

    /// When this board sent the newest heartbeat that a majority has echoed. Voters that lost their state do not count.
    pub(super) fn last_quorum_contact(&self) -> Micros {
        let stamp = |(_, board, storage_id): (usize, BoardId, crate::ids::StorageId)| {
            if board == self.board {
                return self.now;
            }
            let peer = self
                .peers
                .get(board.at())
                .filter(|_| self.has_storage_id(board, storage_id));
            peer.map_or(Micros(0), |peer| peer.echoed)
        };
        let uncounted = self.uncounted();
        let members = self.config.members();
        reached_by_majority(members.filter(|slot| Some(slot.1) != uncounted).map(stamp))
    }

    /// True if the last heartbeat of `board` showed this era and that storage id.
    pub(super) fn has_storage_id(&self, board: BoardId, storage_id: crate::ids::StorageId) -> bool {
        let status = self
            .peers
            .get(board.at())
            .and_then(|peer| peer.status.as_ref());
        status.is_some_and(|status| status.memory == storage_id && status.era == self.era)
    }

    /// How long the leader may be silent before this board suspects it.
    fn leader_timeout(&self) -> Span {
        let peer = self.leader.and_then(|leader| self.peers.get(leader.at()));
        peer.map_or(self.quorum_timeout(), |peer| peer.detector.timeout())
    }

    /// Postpones the next election, with a random spread, because the leader was heard.
    pub(super) fn reset_election_timer(&mut self) {
        let spread = self.random.below(self.timing.scaled(ELECTION_SPREAD).0);
        self.election_at = self.now.after(Span(self.leader_timeout().0 + spread));
    }

    fn reset_round_timer(&mut self) {
        let round = self.timing.scaled(ELECTION_ROUND).0;
        let spread = round + self.timing.scaled(ELECTION_SPREAD).0;
        self.election_at = self.now.after(Span(round + self.random.below(spread)));
    }

    pub(super) fn hears_leader(&self) -> bool {
        match self.role {
            Role::Leader => self.now.since(self.last_quorum_contact()) <= self.quorum_timeout(),
            _ => {
                self.leader.is_some() && self.now.since(self.leader_heard) <= self.leader_timeout()
            }
        }
    }

    fn request_votes(&mut self, term: Term, before: bool, out: &mut dyn Sink) {
        let request = Message::Ask(RequestVote {
            era: self.era,
            term,
            before,
            last: self.log.last(),
            last_term: self.log.last_term(),
        });
        let (voters, own) = (self.config, self.board);
        for (_, board, _) in voters.members().filter(|&(_, board, _)| board != own) {
            self.send(Recipient::One(Party::Board(board)), &request, out);
        }
    }

    /// Counts the pre-vote of `board`, and starts the election once a majority has given one.
    fn count_pre_vote(
        &mut self,
        board: BoardId,
        storage_id: crate::ids::StorageId,
        out: &mut dyn Sink,
    ) {
        if let Some(slot) = self.config.slot_of(board) {
            self.pre_votes.granted[slot] = storage_id;
            if self.pre_votes.wins(&self.config) {
                self.become_candidate(out);
            }
        }
    }

    pub(super) fn count_own_vote(&mut self, out: &mut dyn Sink) {
        let (board, storage_id) = (self.board, self.storage_id);
        self.count_vote(board, storage_id, out);
    }

    /// Counts the vote of `board`. The candidate's own vote must be durable before it takes office, or it could lead
    /// the same term again after a reboot.
    fn count_vote(
        &mut self,
        board: BoardId,
        storage_id: crate::ids::StorageId,
        out: &mut dyn Sink,
    ) {
        if let Some(slot) = self.config.slot_of(board) {
            self.votes.granted[slot] = storage_id;
            let is_candidate = matches!(self.role, Role::Candidate | Role::Asking);
            if is_candidate && !self.awaits_disk() && self.votes.wins(&self.config) {
                self.become_leader(out);
            }
        }
    }

    fn become_candidate(&mut self, out: &mut dyn Sink) {
        self.role = Role::Candidate;
        self.term = Term(self.term.0 + 1);
        self.voted_for = Some(self.board);
        self.verified = Index(0);
        self.votes = VoteTally::NONE;
        self.reset_round_timer();
        self.persist_vote(out);
        self.request_votes(self.term, false, out);
        self.grant_vote(out);
    }

    fn become_leader(&mut self, out: &mut dyn Sink) {
        self.counters.elected += 1;
        self.role = Role::Leader;
        self.leader = Some(self.board);
        self.led_since = self.now;
        self.to_fence = BoardSet(0);
        self.start_leading(out);
    }

    /// Appends the term's no-op entry, and announces the leadership at once.
    pub(super) fn start_leading(&mut self, out: &mut dyn Sink) {
        let next = self.log.last().next();
        for peer in &mut self.peers {
            peer.progress = super::state::Progress {
                next,
                ..super::state::Progress::NEW
            };
        }
        self.staging_free();
        self.term_start = next;
        self.placement_pass = PlacementPass::NEW;
        (self.leader_poll_at, self.best_connected_at) = (self.now, self.now);
        self.propose(Command::Begin {}, out);
        if self.begins_cluster() {
            // This comes before all other entries, so that the next leader can tell from the log whether it is still
            // needed.
            self.propose(Command::Balance {}, out);
        }
        self.heartbeat_at = self.heartbeat_at.max(self.now.after(self.heartbeat));
        self.announce_leadership(out);
    }

    /// Becomes a follower in `term`. `leader` is `None` if it is not known yet.
    pub(super) fn become_follower(
        &mut self,
        term: Term,
        leader: Option<BoardId>,
        out: &mut dyn Sink,
    ) {
        if term > self.term {
            self.term = term;
            self.voted_for = None;
            self.persist_vote(out);
        }
        if self.role == Role::Leader {
            self.staging_free();
        }
        self.role = Role::Follower;
        self.leader = leader;
        self.verified = Index(0);
        self.to_fence = BoardSet(0);
        if leader.is_none() {
            // Wait a full round before the next election, so that the newer term's leader can be heard.
            let round = self.timing.scaled(ELECTION_ROUND).0;
            let spread = self.random.below(self.timing.scaled(ELECTION_SPREAD).0);
            let next = self.now.after(Span(round + spread));
            self.election_at = self.election_at.max(next);
        }
    }

    pub(super) fn on_request_vote(
        &mut self,
        board: BoardId,
        request: &RequestVote,
        out: &mut dyn Sink,
    ) {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::AmnesiacCounts)
            && self.era.is_blank()
            && !request.era.is_blank()
        {
            self.check_era(request.era, out);
        }
        if self.log.last() == Index(0)
            && request.era != self.era
            && self
                .bootstrap
                .accepted
                .is_some_and(|(noted, _)| noted == request.era)
        {
            // A candidate proves that the bootstrap has completed. The founder may have died before telling this board.
            self.check_era(request.era, out);
        }
        // A new voter may be asked before it has the entry that admits it. It answers anyway: a non-voter's vote is not
        // counted.
        if request.era != self.era || self.era.is_blank() {
            return;
        }
        // The candidate need not be a voter here, since it may know a newer membership. Only its log matters.
        let theirs = (request.last_term, request.last);
        let is_up_to_date = theirs >= self.log_end()
            && self.recovery_allows_vote(theirs)
            && !self.lacks_announced(request.last);
        if self.hears_leader() && self.leader != Some(board) {
            self.send_vote_response(board, request, false, out);
            return;
        }
        if request.before {
            // Refuse while a vote of this term is being written, since that election may still succeed.
            let granted = is_up_to_date && request.term > self.term && !self.awaits_disk();
            self.send_vote_response(board, request, granted, out);
            return;
        }
        if request.term > self.term {
            self.become_follower(request.term, None, out);
        }
        let free = self.voted_for.is_none_or(|voted| voted == board) && self.role == Role::Follower;
        #[cfg(feature = "mutations")]
        let free =
            free || (self.mutated(super::Mutation::VoteForgotten) && self.role != Role::Leader);
        let granted = is_up_to_date && request.term == self.term && free;
        if granted && self.voted_for != Some(board) {
            self.voted_for = Some(board);
            self.persist_vote(out);
        }
        if granted {
            self.reset_round_timer();
            self.grant_vote(out);
        } else {
            self.send_vote_response(board, request, false, out);
        }
    }

    fn send_vote_response(
        &mut self,
        board: BoardId,
        request: &RequestVote,
        granted: bool,
        out: &mut dyn Sink,
    ) {
        let term = if granted { request.term } else { self.term };
        let vote = VoteResponse {
            era: self.era,
            term,
            before: request.before,
            granted,
            memory: self.storage_id,
        };
        self.send_board(board, &Message::Vote(vote), out);
    }

    pub(super) fn on_vote_response(
        &mut self,
        board: BoardId,
        vote: &VoteResponse,
        out: &mut dyn Sink,
    ) {
        if vote.era != self.era {
            return;
        }
        if !vote.granted {
            if vote.term > self.term {
                self.become_follower(vote.term, None, out);
            }
            return;
        }
        let is_candidate = match self.role {
            Role::Candidate => true,
            Role::Asking => self.voted_for == Some(self.board),
            Role::Follower | Role::Leader => return,
        };
        let is_pre_vote =
            vote.before && self.role == Role::Asking && vote.term.0 == self.term.0 + 1;
        let votes = !vote.before && is_candidate && vote.term == self.term;
        if is_pre_vote || votes {
            #[cfg(feature = "mutations")]
            let storage_id = self.counted_storage_id(&self.config, board, vote.memory);
            #[cfg(not(feature = "mutations"))]
            let storage_id = vote.memory;
            if is_pre_vote {
                self.count_pre_vote(board, storage_id, out);
            } else {
                self.count_vote(board, storage_id, out);
            }
        }
    }
}
