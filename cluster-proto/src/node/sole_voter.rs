//! A sole voter needs nobody's agreement, so nothing in Raft stops it if its SD card is from before the cluster grew
//! (`docs/internals/protocol.md`, section 7).
//!
//! It therefore listens for other boards before it leads. If it was cut off then and has run alone, it gives way when
//! it meets the larger cluster.
//!
//! It never loses its quorum either, so it tells an outage from a lost board by the network's other traffic.

use super::Node;
use crate::ids::{BoardId, BoardSet, Era, Index, Micros, Span, Term};
use crate::limits::{LINK_WAIT, SOLE_VOTER_WAIT};
use crate::state::types::Board;
use crate::wire::auth::Authenticator;
use crate::wire::message::{Role, Status};
use crate::wire::note::Note;

/// How long a sole voter takes a silent network for an outage. That covers a switch's restart. Silences that follow
/// each other add up, or a poor link could put a failover off for ever.
const MAX_NETWORK_SILENCE: Span = Span::millis(120_000);

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Says that the board's NIC has no carrier, so that nobody can be heard yet. Call it until there is one.
    pub fn await_link(&mut self, now: Micros) {
        if now.since(self.booted_at) < LINK_WAIT {
            self.listening_since = now;
        }
    }

    /// Says when the board's NIC last received a frame, from anybody. A sole voter that is never told takes every
    /// silent board for lost.
    pub fn note_network_traffic(&mut self, at: Micros) {
        self.traffic_at = Some(at);
    }

    /// When a sole voter last heard another board, if the whole network has been silent since then, and a fence would
    /// cost guests their memory.
    pub(super) fn network_silent_since(&self) -> Option<Micros> {
        let traffic_at = self.traffic_at.filter(|_| self.is_sole_voter())?;
        let heard_at = self
            .peers
            .iter()
            .filter_map(|it| it.detector.last())
            .max()?;
        // An outage begins up to a heartbeat after the last one, and one more may have been lost.
        let is_silent = traffic_at <= heard_at.after(Span(2 * self.heartbeat.0));
        let silence = self.now.since(heard_at).max(self.outage.recent_silence());
        let state = &self.cluster_state;
        let has_guests = |(board, entry): (BoardId, &Board)| {
            board != self.board && entry.tenure.0 != 0 && state.owned_by(board).next().is_some()
        };
        (is_silent && silence < MAX_NETWORK_SILENCE && state.boards().any(has_guests))
            .then_some(heard_at)
    }

    /// True if the membership in force, or else that of the package, has no other board.
    pub(super) fn is_sole_voter(&self) -> bool {
        let voters = match self.cluster_state.index {
            Index(0) => self.configured_membership,
            _ => self.config,
        };
        voters.boards() == BoardSet::of(self.board)
    }

    /// True while a sole voter must neither found a cluster nor rely on its journal. `answered` have been heard.
    pub(super) fn listens_for_others(&self, answered: BoardSet) -> bool {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::SoleVoterHastens) {
            return false;
        }
        let others = self.cluster_state.board_set().without(self.board);
        let has_heard_all = !others.is_empty() && answered.covers(others);
        let has_waited = self.now.since(self.listening_since) >= SOLE_VOTER_WAIT;
        let is_outvoted = |status: &Status| {
            status.era.generation >= self.era.generation && self.is_outvoted_by(status.era)
        };
        self.is_sole_voter()
            && (!has_heard_all && !has_waited || self.live_statuses().any(is_outvoted))
    }

    /// True if this is a sole voter, and another board has a cluster state to return from. Its package may be too old
    /// to name that board.
    pub(super) fn awaits_return(&self) -> bool {
        let has_state = |it: &Status| it.last.0 > 0 && it.memory.0 != 0;
        self.is_sole_voter() && self.live_statuses().any(has_state)
    }

    /// True if this is a sole voter, and `era` is another one with a leader and a further voter.
    pub(super) fn is_outvoted_by(&self, era: Era) -> bool {
        let follows = |it: &Status| {
            it.era == era && it.votes && it.role == Role::Follower && it.leader.is_some()
        };
        era != self.era && self.is_sole_voter() && self.live_statuses().any(follows)
    }

    /// True if a voter with this `status` cannot rightly lead `term`. The leader of a later term has all committed
    /// entries, and it lacks a change of the membership.
    pub(super) fn cannot_lead(&self, status: &Status, term: Term) -> bool {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::OutdatedLeaderFollowed) {
            return false;
        }
        let state = &self.cluster_state;
        status.era == self.era
            && status.votes
            && status.config_at < state.membership_at
            && term >= self.term
            && term > state.term
    }

    /// True if a heartbeat is that of a leader which runs on an old journal.
    pub(super) fn is_outdated_leader(&self, status: &Status) -> bool {
        status.role == Role::Leader && self.cannot_lead(status, status.term)
    }

    /// Tells each such leader to discard its journal, however long its log has grown.
    pub(super) fn outdated_leader_notes(&self) -> impl Iterator<Item = Note> {
        let outdated = self.peers.iter().filter(|it| it.is_outdated_leader);
        outdated.filter_map(|peer| {
            Some(Note::Behind {
                memory: peer.status.as_ref()?.memory,
                index: Index(u64::MAX),
            })
        })
    }
}
