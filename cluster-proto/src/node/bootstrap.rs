//! How a history begins: founded by all voters together, reformed around one, or joined.

use core::cmp::Reverse;

use super::durable::Announced;
use super::participation::Participation;
use super::state::{BootstrapState, Peer};
use super::{Effect, Node, Sink};
use crate::ids::{BoardId, BoardSet, Era, GENERATION_SHIFT, Index, StorageId, Term};
use crate::state::types::{EventKind, Membership, Origin, Outcome, Phase, Reason, RequestId};
use crate::wire::auth::Authenticator;
use crate::wire::message::{Bootstrap, BootstrapAck, Message, Role, Status};

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Whether this is a voter that remembers nothing, and whose former life's promises have run out. One that has
    /// joined a history is none until that has had no leader for long.
    fn is_blank_voter(&self) -> bool {
        let silence = self.now.since(self.leader_heard);
        (self.era.is_blank() || silence > self.timing.era_timeout())
            && self.has_initial_state
            && self.storage_id != StorageId(0)
            && self.now >= self.old_promises_end
            && self
                .cluster_state
                .membership
                .storage_id(self.board)
                .is_some()
    }

    /// Whether this voter has no entry of any history, and every promise that it may have given has run out.
    fn remembers_nothing(&self) -> bool {
        (self.log.last(), self.cluster_state.index) == (Index(0), Index(0))
            && self.now >= self.old_promises_end
            && self.now >= self.promises.all_free_at()
    }

    /// Proposes a founding, when it is this board's turn and everybody is there.
    pub(super) fn poll_bootstrap(&mut self, out: &mut dyn Sink) {
        if self.bootstrap.reform.is_some() {
            return self.poll_reform(out);
        }
        if self.now < self.heartbeat_at {
            return;
        }
        if !self.is_blank_voter() {
            return self.poll_auto_reform(out);
        }
        if self.participation != Participation::Full {
            return;
        }
        let timeout = self.timing.era_timeout();
        let yielded_at = self.bootstrap.yielded_at;
        if yielded_at.is_some_and(|at| self.now.since(at) < timeout) {
            return;
        }

        let Some(membership) = self.blank_membership() else {
            return;
        };
        let own = self.bootstrap.acks.has(self.board);
        let noted = self.bootstrap.accepted.filter(|_| own);
        let current = noted.filter(|(_, noted)| *noted == membership);
        let era = match current {
            Some((era, _)) => era,
            None => {
                let era = Era {
                    generation: self.newest_generation + 1,
                    nonce: self.random.nonzero(),
                };
                self.bootstrap = BootstrapState {
                    accepted: Some((era, membership)),
                    acks: BoardSet(self.board.bit()),
                    ..BootstrapState::NONE
                };
                era
            }
        };
        let found = Bootstrap {
            era,
            membership,
            manifest: self.manifest,
            edition: self.edition,
        };
        let own = self.board;
        for (_, board, _) in membership.iter().filter(|slot| slot.1 != own) {
            self.send_board(board, &Message::Found(found.clone()), out);
        }
        self.complete_bootstrap(out);
    }

    /// The memories of all configured voters, if each is there, remembers nothing, and has the same package, or may
    /// have an older one.
    fn blank_membership(&self) -> Option<Membership> {
        let listens = self.listens_for_others(self.live_boards());
        if self.hears_existing_cluster()
            || listens
            || self.awaits_return()
            || self.may_miss_a_cluster()
        {
            return None;
        }
        let mut membership = self.cluster_state.membership;
        for (_, board, _) in self.cluster_state.membership.iter() {
            if board == self.board {
                membership = membership.with(board, self.storage_id);
                continue;
            }
            let peer = self.peers.get(board.at())?;
            let status = peer.status.as_ref()?;
            // One that has joined a history and received nothing of it is no wiser than a blank one.
            let may_follow = self.edition > 0;
            let blank = status.last == Index(0)
                && status.leader.is_none()
                && (may_follow || status.manifest == self.manifest)
                && peer.detector.is_alive(self.now);
            if !blank {
                return None;
            }
            membership = membership.with(board, status.memory);
        }
        Some(membership)
    }

    /// Whether a board that takes no part may have a cluster state. One that runs apart may have any. So may one that
    /// is off, if a voter has joined a reformed era and received nothing: the board that reformed it need not be a
    /// voter.
    fn may_miss_a_cluster(&self) -> bool {
        let mut boards = (0..).map(BoardId).take(B);
        let is_reformed = |era: Era, last: Index| era.generation > 1 && last == Index(0);
        let has_joined = is_reformed(self.era, self.log.last())
            || self.live_statuses().any(|it| is_reformed(it.era, it.last));
        let mut others = self.configured_boards.without(self.board).iter();
        boards.any(|it| self.runs_apart(it).is_some())
            || has_joined && others.any(|it| self.live_status(it).is_none())
    }

    /// Whether somebody is heard who remembers a cluster and votes there, or is about to go on with one, whatever this
    /// package says of him: nobody may found another beside that.
    fn hears_existing_cluster(&self) -> bool {
        // Another may still have a lease by what this one's former life has promised, if that cluster was more patient.
        let is_leased = |it: &Status| it.tenure.0 != 0 && it.leaseless_ms == 0;
        self.live_statuses()
            .any(|it| it.reforming || is_leased(it) || it.votes && it.last.0 > 0)
    }

    /// What all say of themselves who are heard.
    pub(super) fn live_statuses(&self) -> impl Iterator<Item = &Status> {
        self.peers
            .iter()
            .filter_map(|peer| self.status_if_live(peer))
    }

    /// What this board says of itself, if it is heard.
    pub(super) fn live_status(&self, board: BoardId) -> Option<&Status> {
        self.peers
            .get(board.at())
            .and_then(|peer| self.status_if_live(peer))
    }

    fn status_if_live<'a>(&self, peer: &'a Peer) -> Option<&'a Status> {
        let is_heard = peer.detector.is_alive(self.now);
        peer.status.as_ref().filter(|_| is_heard)
    }

    /// Takes back the answer that this voter gave to a founding: whoever founds by it counts on a memory that is no
    /// more.
    pub(super) fn withdraw_bootstrap_ack(&mut self, out: &mut dyn Sink) {
        let noted = self.bootstrap.accepted.is_some();
        self.bootstrap = BootstrapState::NONE;
        // One that was given a history since needs its memory there.
        if noted && (self.log.last(), self.cluster_state.index) == (Index(0), Index(0)) {
            let storage_id = self.new_storage_id();
            self.leave_era(storage_id);
            self.restart_journal(out);
        }
    }

    /// Another description counts if it is newer and has the same voters: of two that name others, each could found a
    /// cluster without the other's voters.
    pub(super) fn on_bootstrap(&mut self, board: BoardId, found: &Bootstrap, out: &mut dyn Sink) {
        let is_own_cluster_state = found.manifest == self.manifest;
        // One that was told of a history, and forgot it, has its own package's cluster state no more.
        let follows = found.edition > self.edition || !self.has_initial_state;
        let comes_first = (found.edition, Reverse(board)) > (self.edition, Reverse(self.board))
            || !self.has_initial_state;
        if is_own_cluster_state
            || follows && found.membership.boards() == self.configured_membership.boards()
        {
            self.accept_bootstrap(board, found, (is_own_cluster_state, comes_first), out);
        }
    }

    /// Notes a founding, if this voter remembers nothing, and says so. While this board proposes one itself, it yields
    /// to those only that come first.
    fn accept_bootstrap(
        &mut self,
        board: BoardId,
        found: &Bootstrap,
        (is_own_cluster_state, comes_first): (bool, bool),
        out: &mut dyn Sink,
    ) {
        let names_us = found.membership.storage_id(self.board) == Some(self.storage_id);
        // One that has joined a history, and has a leader there, is about to receive it.
        let is_led = !self.era.is_blank() && self.hears_leader();
        let proposes = self.bootstrap.acks.has(self.board);
        if self.bootstrap.reform.is_some()
            || is_led
            || self.participation != Participation::Full
            || !self.remembers_nothing()
            || !names_us
            || self.hears_existing_cluster()
            || found.era.is_blank()
            || proposes && !comes_first
        {
            return;
        }
        let noted = Some((found.era, found.membership));
        if self.bootstrap.accepted != noted {
            self.bootstrap = BootstrapState {
                accepted: noted,
                yielded_at: self.bootstrap.yielded_at,
                ..BootstrapState::NONE
            };
        }
        self.bootstrap.is_own_cluster_state = is_own_cluster_state;
        if comes_first {
            self.bootstrap.yielded_at = Some(self.now);
        }
        self.send_board(
            board,
            &Message::Noted(BootstrapAck {
                era: found.era,
                memory: self.storage_id,
            }),
            out,
        );
    }

    pub(super) fn on_bootstrap_ack(
        &mut self,
        board: BoardId,
        noted: &BootstrapAck,
        out: &mut dyn Sink,
    ) {
        let Some((era, membership)) = self.bootstrap.accepted else {
            return;
        };
        // Only a founder has answers to collect; its own is the first.
        let own = self.bootstrap.acks.has(self.board);
        if own
            && self.is_blank_voter()
            && noted.era == era
            && membership.storage_id(board) == Some(noted.memory)
        {
            self.bootstrap.acks.set(board, true);
            self.complete_bootstrap(out);
        }
    }

    fn complete_bootstrap(&mut self, out: &mut dyn Sink) {
        let Some((era, membership)) = self.bootstrap.accepted else {
            return;
        };
        let answered = membership
            .iter()
            .all(|(_, board, _)| self.bootstrap.acks.has(board));
        // Whoever is to be reformed around has said so before it counts on this board's being blank.
        if answered && self.blank_membership() == Some(membership) {
            self.begin_era(era, membership, Reason::None, out);
            self.lead_first_term(out);
        }
    }

    /// Begins the history `era` with the cluster state as it stands and these voter slots.
    pub(super) fn begin_era(
        &mut self,
        era: Era,
        membership: Membership,
        reason: Reason,
        out: &mut dyn Sink,
    ) {
        self.era = era;
        self.newest_generation = self.newest_generation.max(era.generation);
        self.bootstrap = BootstrapState::NONE;
        (self.recovery, self.announced) = (None, Announced::NONE);
        self.has_initial_state = false;
        self.cluster_state.index = self.cluster_state.index.next();
        self.cluster_state.term = Term(1);
        self.cluster_state.membership = membership;
        self.cluster_state.membership_at = self.cluster_state.index;
        // Epochs grow from one history to the next, so that nobody obeys what an older one left behind.
        let slots = self.cluster_state.guest_slots();
        for place in &mut self.cluster_state.guests[..slots] {
            place.epoch = place.epoch.max(crate::ids::Epoch(
                u64::from(era.generation) << GENERATION_SHIFT,
            ));
            if let Some(guest) = &mut place.guest {
                // No copy is carried into a new history, nor what one is yet to be made of: that guest is stopped
                // again.
                if matches!(guest.origin, Origin::Restored { .. }) && guest.phase == Phase::Starting
                {
                    guest.phase = Phase::Unowned;
                }
                (guest.origin, guest.moving) = (Origin::Fresh {}, None);
            }
        }
        // All voters found it together, and the first proposed it; in a reform there is no other.
        let founder = membership.members().map(|(_, board, _)| board).min();
        let founder = founder.unwrap_or(self.board);
        self.cluster_state
            .record_event(EventKind::Founded, reason, founder, None);
        self.log.restart(self.cluster_state.index, Term(1));
        self.commit = self.cluster_state.index;
        (self.term, self.voted_for) = (Term(1), None);
        self.find_config();
        self.find_fences();
        self.after_apply();
        self.restart_journal(out);
    }

    /// The founder is the first leader: it votes for itself, and nobody else stands in the first term.
    pub(super) fn lead_first_term(&mut self, out: &mut dyn Sink) {
        self.voted_for = Some(self.board);
        self.persist_vote(out);
        self.role = Role::Leader;
        self.leader = Some(self.board);
        self.led_since = self.now;
        self.start_leading(out);
    }

    /// Whether a leader's message belongs to this board's history; joins it, or leaves the own one for it, by the
    /// rules.
    pub(super) fn check_era(&mut self, era: Era, out: &mut dyn Sink) -> bool {
        if era == self.era {
            return !era.is_blank();
        }
        if era.is_blank() {
            return false;
        }
        if self.era.is_blank() {
            return self.join_era(era, out);
        }
        // Not for one of the same generation: its leader may be dead, and what it sent only late.
        if era.generation > self.era.generation || self.may_yield(era) {
            self.counters.eras_left += 1;
            self.destroy_copies(out);
            // The founders of that one count on the memory that it had.
            let noted = self
                .bootstrap
                .accepted
                .is_some_and(|(noted, _)| noted == era);
            let storage_id = if noted {
                self.storage_id
            } else {
                self.new_storage_id()
            };
            if self.has_initial_state {
                self.leave_era(storage_id);
            } else {
                self.reset_replicated_state(storage_id);
            }
            return self.join_era(era, out);
        }
        false
    }

    /// Whether this board may leave its history for one that is not newer, whose leader speaks: when its own has been
    /// silent for long while the other has been heard. There are two only when the operator reformed around a board
    /// that knew less than others who were off, and has vouched for that.
    fn may_yield(&mut self, era: Era) -> bool {
        let (other, since, last) = self.foreign_era;
        let goes_on = other == era && self.now.since(last) <= self.timing.era_timeout();
        let since = if goes_on { since } else { self.now };
        self.foreign_era = (era, since, self.now);
        let is_silent = !self.lease.holds(self.now)
            && self.now.since(self.era_heard) > self.timing.era_timeout()
            && self.role != Role::Leader;
        let is_outvoted = era.generation == self.era.generation && self.is_outvoted_by(era);
        (is_silent || is_outvoted) && self.now.since(since) > self.timing.era_timeout()
    }

    fn join_era(&mut self, era: Era, out: &mut dyn Sink) -> bool {
        if let Some((noted, membership)) = self.bootstrap.accepted
            && noted == era
            && self.bootstrap.is_own_cluster_state
            && self.has_initial_state
        {
            self.begin_era(era, membership, Reason::None, out);
            return true;
        }
        // A newcomer, or a founder with an older package: the leader will send everything.
        self.bootstrap = BootstrapState::NONE;
        self.era = era;
        if !self.has_initial_state {
            self.cluster_state.clear();
        }
        (self.config, self.config_at, self.newcomer) = (Membership::NONE, Index(0), None);
        self.log.restart(Index(0), Term(0));
        self.commit = Index(0);
        (self.term, self.voted_for) = (Term(0), None);
        self.staging_free();
        self.restart_journal(out);
        true
    }

    /// Tells whoever asked.
    pub(super) fn send_outcome(
        &mut self,
        id: &RequestId,
        outcome: Outcome,
        operator: Option<u8>,
        out: &mut dyn Sink,
    ) {
        match operator {
            None => out.emit(Effect::Answer {
                id: id.clone(),
                outcome,
            }),
            Some(number) => self.send_answer(number, id, outcome, out),
        }
    }
}
