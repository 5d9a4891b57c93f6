//! Tells an outage of the network from the loss of a board (`docs/internals/outages.md`).
//!
//! Silence says something about a board only while the others hear each other. So every node tracks its own contact
//! with a quorum, and after a loss of contact it *awaits* each board: it would not fence it, if it led, until the board
//! has its lease back or has used up `rejoin_grace`. This only delays fences, so safety does not depend on it.

use super::Node;
use super::last_outage::LastOutage;
use crate::ids::{BoardId, BoardSet, Micros, Span};
use crate::limits::{LEASELESS_TIMEOUT, STEADY};
use crate::state::membership::reached_by_majority;
use crate::wire::auth::Authenticator;
use crate::wire::note::Note;

/// The longest grace while the cluster shuts down, probably on a battery. It still covers ports that return apart.
const SHUTDOWN_REJOIN_GRACE: Span = Span::millis(5_000);

/// One node's view of outages. Its timers advance only while it has contact with a quorum.
#[derive(Clone, Debug, Hash)]
pub(super) struct Outage<const B: usize> {
    updated_at: Micros,
    /// When the contact with a quorum ends, unless further heartbeats arrive.
    contact_until: Micros,
    /// When there last was no contact. Earlier heartbeats do not show that a board is back.
    lost_at: Micros,
    /// The time spent in outages up to `updated_at`.
    total: Span,
    /// A sole voter's outage may well be a lost board, so the timeouts of its own guests' copies keep running.
    is_sole_voter: bool,
    /// The time that a sole voter has spent without contact, since it last had contact for [`STEADY`].
    recent_silence: Span,
    /// The boards that have some grace left.
    awaited: BoardSet,
    /// The boards that have been heard since `lost_at`.
    heard: BoardSet,
    grace_left: [Span; B],
    /// How long each board has been fenced or awaited since it last had a lease.
    absent_for: [Span; B],
    last: LastOutage,
}

impl<const B: usize> Outage<B> {
    pub const fn new(now: Micros) -> Self {
        Self {
            updated_at: now,
            contact_until: Micros(0),
            lost_at: now,
            total: Span(0),
            is_sole_voter: false,
            recent_silence: Span(0),
            awaited: BoardSet(0),
            heard: BoardSet(0),
            grace_left: [Span(0); B],
            absent_for: [Span(0); B],
            last: LastOutage::NONE,
        }
    }

    /// True if the contact with a quorum is known to last until `now`.
    pub fn has_contact(&self, now: Micros) -> bool {
        now < self.contact_until
    }

    pub fn awaited(&self) -> BoardSet {
        self.awaited
    }

    pub fn recent_silence(&self) -> Span {
        self.recent_silence
    }

    pub fn last_outage_note(&self, now: Micros) -> Option<Note> {
        self.last.note(now)
    }

    pub fn absent_for(&self, board: BoardId) -> Span {
        self.absent_for.get(board.at()).copied().unwrap_or(Span(0))
    }

    /// How much of the time since the last update had contact with a quorum.
    fn time_with_quorum(&self, now: Micros) -> Span {
        now.min(self.contact_until).since(self.updated_at)
    }

    fn total_at(&self, now: Micros) -> Span {
        if self.is_sole_voter {
            return self.total;
        }
        let undisturbed = match self.awaited.is_empty() {
            true => self.time_with_quorum(now),
            false => Span(0),
        };
        Span(self.total.0 + now.since(self.updated_at).0 - undisturbed.0)
    }

    /// Runs the timers up to `now`. `present` are the boards that hold a lease, and `fenced` those without a tenure.
    fn advance(&mut self, now: Micros, contact_until: Micros, present: BoardSet, fenced: BoardSet) {
        if self.has_contact(self.updated_at) {
            self.contact_until = self.contact_until.max(contact_until);
        }
        let elapsed = self.time_with_quorum(now);
        self.total = self.total_at(now);
        self.recent_silence.0 = match self.is_sole_voter && now.since(self.lost_at) < STEADY {
            true => self.recent_silence.0 + now.since(self.updated_at).0 - elapsed.0,
            false => 0,
        };
        (self.updated_at, self.contact_until) = (now, contact_until);
        for (board, absent_for) in (0..).map(BoardId).zip(&mut self.absent_for) {
            if present.has(board) {
                absent_for.0 = 0;
            } else if (fenced | self.awaited).has(board) {
                absent_for.0 += elapsed.0;
            }
        }
        for board in self.awaited.iter() {
            let left = &mut self.grace_left[board.at()];
            left.0 = left.0.saturating_sub(elapsed.0);
            self.awaited.set(board, left.0 > 0);
        }
    }

    /// Awaits each of `boards` for at least `grace`.
    fn grant(&mut self, boards: BoardSet, grace: Span) {
        for board in boards.iter() {
            let left = &mut self.grace_left[board.at()];
            *left = grace.max(*left);
            self.awaited.set(board, left.0 > 0);
        }
    }

    /// Lets a lowered setting apply to the graces that are running.
    fn limit_grace(&mut self, grace: Span) {
        for left in &mut self.grace_left {
            *left = grace.min(*left);
        }
    }

    fn stop_awaiting(&mut self, boards: BoardSet) {
        for board in (self.awaited & boards).iter() {
            self.grace_left[board.at()] = Span(0);
            self.awaited.set(board, false);
        }
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// True while this board has no contact with a quorum, and afterwards until each other board has its lease back,
    /// was fenced, or has used up `rejoin_grace`.
    #[must_use]
    pub fn is_in_outage(&self) -> bool {
        !self.outage.has_contact(self.now) || !self.outage.awaited.is_empty()
    }

    /// How long this board has been [in outages](Self::is_in_outage) since it booted, as of its last input. A sole
    /// voter's do not count.
    #[must_use]
    pub fn outage_time(&self) -> Span {
        self.outage.total_at(self.now)
    }

    /// Brings the view of outages up to date. This must run before any input that arrives without contact, since a
    /// heartbeat hides the gap before it.
    #[inline(never)]
    pub(super) fn poll_outage(&mut self) {
        let had_contact = self.outage.has_contact(self.outage.updated_at);
        let expected = self.expected_boards();
        let present = self.boards_with_lease();
        let contact_until = self.quorum_contact_until(expected);
        let fenced = self.cluster_state.boards().filter(|it| it.1.tenure.0 == 0);
        let fenced = fenced.map(|it| it.0).collect();
        self.outage
            .advance(self.now, contact_until, present, fenced);
        self.outage.is_sole_voter = self.is_sole_voter();
        let time_for_lease = self.timing.scaled(LEASELESS_TIMEOUT);
        let grace = self.cluster_state.rejoin_grace();
        let grace = match self.cluster_state.is_shutting_down() {
            true => grace.min(SHUTDOWN_REJOIN_GRACE),
            false => grace,
        };
        let grace = grace.max(time_for_lease);
        let has_contact = self.outage.has_contact(self.now);
        if self.has_had_leader() {
            self.outage.last.observe(self.now, has_contact);
        }
        if !has_contact {
            (self.outage.lost_at, self.outage.heard) = (self.now, BoardSet(0));
            if self.has_had_leader() {
                // A running grace does not start over, or a poor link could put a failover off for ever.
                self.outage.grant(expected - self.outage.awaited, grace);
            }
            return;
        }
        let awaited = self.outage.awaited;
        if awaited.is_empty() {
            return;
        }
        if !had_contact && self.has_witnessed_power_cut(expected) {
            return self.outage.stop_awaiting(awaited);
        }
        let lost_at = Some(self.outage.lost_at);
        let is_heard = |board: &BoardId| self.peers[board.at()].detector.last() > lost_at;
        let heard: BoardSet = awaited.iter().filter(is_heard).collect();
        self.outage.grant(heard - self.outage.heard, time_for_lease);
        self.outage.heard = heard;
        self.outage.limit_grace(grace);
        self.outage
            .stop_awaiting((heard & present) | (awaited - expected));
    }

    /// Ends the grace of a board for an operator, unless it is heard again.
    pub(super) fn end_grace(&mut self, board: BoardId) {
        let silent = self.outage.awaited - self.live_boards();
        self.outage
            .stop_awaiting(silent.iter().filter(|it| *it == board).collect());
    }

    /// False after a boot until the cluster works. That wait is a power cut, and no outage.
    pub(super) fn has_had_leader(&self) -> bool {
        self.confirmed != Micros(0)
    }

    /// The other boards that are in, or whose guests wait for them.
    fn expected_boards(&self) -> BoardSet {
        let state = &self.cluster_state;
        let expected = state.boards().filter(|(board, entry)| {
            entry.tenure.0 != 0 || !entry.witness && state.owned_by(*board).next().is_some()
        });
        let expected: BoardSet = expected.map(|it| it.0).collect();
        expected.without(self.board)
    }

    /// The boards that are heard, and hold a lease in their current tenure.
    fn boards_with_lease(&self) -> BoardSet {
        let present = self.cluster_state.boards().filter(|(board, entry)| {
            if *board == self.board {
                return self.lease.holds(self.now);
            }
            let status = self.live_status(*board);
            status.is_some_and(|it| it.tenure == entry.tenure && it.leaseless_ms == 0)
        });
        present.map(|it| it.0).collect()
    }

    /// Until when the heartbeats so far show contact with a majority. It ends as soon as the majority's silence would
    /// be long enough to suspect one of the `expected` boards.
    fn quorum_contact_until(&self, expected: BoardSet) -> Micros {
        let timeout = |board: BoardId| {
            self.peers[board.at()]
                .detector
                .timeout()
                .min(self.quorum_timeout())
        };
        let shortest = expected
            .iter()
            .map(timeout)
            .fold(self.quorum_timeout(), Span::min);
        if let Some(since) = self.network_silent_since() {
            return since.after(shortest);
        }
        // A witness is often on a worse link than the boards, and its usual gaps are no outage.
        self.majority_heard_until(&|voter| match self.is_witness(voter) {
            true => timeout(voter),
            false => shortest,
        })
    }

    /// True if a majority was heard just now, so that a board's silence is its own. Contact alone does not show that,
    /// since the timeouts of the voters end at different moments.
    pub(super) fn has_fresh_contact(&self) -> bool {
        self.now < self.majority_heard_until(&|_| Span(2 * self.heartbeat.0))
    }

    /// Until when a majority counts as heard, if each voter that hears this node may be silent for its `timeout`.
    fn majority_heard_until(&self, timeout: &dyn Fn(BoardId) -> Span) -> Micros {
        let deadlines = self.config.members().map(|(_, board, storage_id)| {
            let peer = self.peers.get(board.at());
            let heard_at = match peer.filter(|it| it.hears.has(self.board)) {
                _ if board == self.board => self.may_vote().then_some(self.now),
                Some(peer) if self.has_storage_id(board, storage_id) => peer.detector.last(),
                _ => None,
            };
            heard_at.map_or(Micros(0), |at| at.after(timeout(board)))
        });
        reached_by_majority(deadlines)
    }

    /// True if this is a witness, and all boards that it hears have rebooted. Their power has failed, not the network.
    fn has_witnessed_power_cut(&self, expected: BoardSet) -> bool {
        let heard = expected & self.live_boards();
        let has_rebooted = |board: BoardId| {
            let entry = self.cluster_state.board(board);
            entry.is_some_and(|it| it.incarnation != self.peers[board.at()].incarnation)
        };
        self.is_witness(self.board) && !heard.is_empty() && heard.iter().all(has_rebooted)
    }

    fn is_witness(&self, board: BoardId) -> bool {
        self.cluster_state.board(board).is_some_and(|it| it.witness)
    }

    /// A note for each board that is awaited, or whose guests wait for it. The others that were fenced come last, since
    /// they only tell an operator when their copies are replaced.
    pub(super) fn absence_notes(&self) -> impl Iterator<Item = Note> {
        let millis = |span: Span| u32::try_from(span.0.div_ceil(1_000)).unwrap_or(u32::MAX);
        let is_absent = |board: &BoardId| {
            self.outage.awaited.has(*board) || self.cluster_state.tenure(*board).0 == 0
        };
        let (expected, state) = (self.expected_boards(), &self.cluster_state);
        let hosts = state
            .boards()
            .filter(|it| !it.1.witness && it.1.incarnation.0 != 0);
        let others = hosts
            .map(|it| it.0)
            .collect::<BoardSet>()
            .without(self.board)
            - expected;
        let absent = expected.iter().chain(others.iter()).filter(is_absent);
        absent.map(move |board| Note::Absent {
            board,
            grace_ms: millis(self.outage.grace_left[board.at()]),
            absent_ms: millis(self.outage.absent_for(board)),
        })
    }

    /// A voter that has booted during an outage may be elected, so it takes the grace over from a board that saw it.
    pub(super) fn on_absence_note(&mut self, sender: BoardId, board: BoardId, grace_ms: u32) {
        if !self.has_had_leader() && !self.is_witness(sender) && board.at() < B {
            let grace = Span::millis(grace_ms.into()).min(self.cluster_state.rejoin_grace());
            self.poll_outage();
            self.outage
                .grant(BoardSet::of(board).without(self.board), grace);
        }
    }
}
