//! Who lives now: frames from bytes to messages, replay windows, challenges; and the way out.

use super::keys::{KeyAge, KeyContext};
use super::operators::{Freshness, Tool};
use super::other_version::PRESENCE;
use super::paths::{Path, PathHistories};
use super::state::Peer;
use super::{Effect, Node, Sink};
use crate::ids::{BoardId, Incarnation};
use crate::limits::{HELLO_GAP, MAX_FRAME, TWIN_SILENCE};
use crate::timing::Timing;
use crate::wire::auth::{Authenticator, IncarnationKey};
use crate::wire::codec::Writer;
use crate::wire::frame::{self, Envelope, HEADER, Party, Recipient, Refusal, View};
use crate::wire::message::{Hello, KIND_HELLO, Message};
use crate::wire::replay::accept_sequence;

impl Peer {
    /// Forgets the former life, if there was one, and begins a session with this one.
    fn begin_session(
        &mut self,
        timing: Timing,
        incarnation: Incarnation,
        life: IncarnationKey,
        sequence: u64,
    ) {
        let (hello_at, join_at) = (self.hello_at, self.join_at);
        *self = Self {
            incarnation,
            incarnation_key: life,
            highest_sequence: sequence,
            // What it sent before was for a former life of this board.
            window: u64::MAX,
            histories: PathHistories::starting_after(sequence),
            hello_at,
            join_at,
            ..Self::new(timing)
        };
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Takes a datagram in that came by `path`. Returns whether it was authentic and fresh.
    pub(super) fn on_datagram(&mut self, path: Path, datagram: &[u8], out: &mut dyn Sink) -> bool {
        let (view, age) = match self.keys.view(datagram) {
            Ok(view) => view,
            Err(refusal) => {
                match refusal {
                    Refusal::Noise => self.counters.noise += 1,
                    Refusal::Version(version) => self.on_other_version(version, datagram, out),
                    Refusal::Stranger => self.counters.stranger += 1,
                    Refusal::Address => self.counters.address += 1,
                }
                return false;
            }
        };
        let for_us = match view.recipient {
            Recipient::All => true,
            Recipient::One(party) => party == Party::Board(self.board),
        };
        if view.sender == Party::Board(self.board) && view.incarnation != self.incarnation {
            let auth = &self.keys.of(age).auth;
            let life = auth.life(self.board.0, view.incarnation);
            let authentic = auth.check(&life, view.covered, view.tag);
            self.counters.twin += u64::from(authentic);
            self.counters.forged += u64::from(!authentic);
            return false;
        }
        if !for_us || view.sender == Party::Board(self.board) {
            self.counters.address += 1;
            return false;
        }
        match view.sender {
            Party::Board(_) if self.stands_aside() => false,
            Party::Board(board) => self.on_board_frame(board, path, &view, age, out),
            // Tools speak on the network.
            Party::Operator(_) if path == Path::Link => {
                self.counters.address += 1;
                false
            }
            Party::Operator(number) => self.on_operator_frame(number, &view, age, out),
        }
    }

    fn on_board_frame(
        &mut self,
        board: BoardId,
        path: Path,
        view: &View<'_>,
        age: KeyAge,
        out: &mut dyn Sink,
    ) -> bool {
        let Some(peer) = self.peers.get_mut(board.at()) else {
            self.counters.address += 1;
            return false;
        };
        let known = peer.incarnation == view.incarnation;
        if known && (age, peer.key) == (KeyAge::Former, KeyAge::Present) {
            // It says the same under the new key.
            return false;
        }
        let auth = &self.keys.of(age).auth;
        let life = if known && age == peer.key {
            peer.incarnation_key
        } else {
            auth.life(board.0, view.incarnation)
        };
        if !auth.check(&life, view.covered, view.tag) {
            self.counters.forged += 1;
            return false;
        }
        if known {
            (peer.incarnation_key, peer.key) = (life, age);
        }
        #[cfg(feature = "mutations")]
        let known = known
            || (self.mutation == Some(super::Mutation::CounterOnly)
                && peer.incarnation.0 != 0
                && view.sequence > peer.highest_sequence);
        if known {
            let is_fresh =
                accept_sequence(&mut peer.highest_sequence, &mut peer.window, view.sequence);
            let numbers = (view.sequence, peer.highest_sequence);
            let is_first = peer.histories.on_frame(path, numbers, self.now);
            if is_first && path == Path::Network && view.recipient == Recipient::All {
                peer.unicast.multicast_at = self.now;
            }
            if !is_fresh {
                let counter = match is_first {
                    true => &mut self.counters.twice,
                    false => &mut self.counters.replayed,
                };
                *counter += 1;
                return false;
            }
        } else if view.kind != KIND_HELLO {
            self.counters.unknown_life += 1;
            self.challenge(board, out);
            return false;
        }
        let Ok(message) = Message::get(view.kind, view.body) else {
            self.counters.malformed += 1;
            return false;
        };
        if let Message::Hello(hello) = message {
            if hello == PRESENCE {
                self.note_apart(board, frame::VERSION);
                return false;
            }
            return self.on_hello(board, view, life, age, &hello, out);
        }
        self.counters.accepted += 1;
        self.on_message(board, message, out);
        true
    }

    fn on_hello(
        &mut self,
        board: BoardId,
        view: &View<'_>,
        life: IncarnationKey,
        age: KeyAge,
        hello: &Hello,
        out: &mut dyn Sink,
    ) -> bool {
        let Some(peer) = self.peers.get_mut(board.at()) else {
            return false;
        };
        let answered = hello.answer != 0 && hello.answer == peer.challenge;
        let silent_at = peer
            .detector
            .last()
            .map(|last| last.after(self.timing.scaled(TWIN_SILENCE)));
        if answered
            && peer.incarnation != view.incarnation
            && let Some(due) = silent_at.filter(|due| self.now < *due)
        {
            // The life that is known still speaks. This one is asked again when that could be over.
            (peer.challenge, peer.hello_at) = (0, due);
            return false;
        }
        if answered && peer.incarnation != view.incarnation {
            peer.begin_session(self.timing, view.incarnation, life, view.sequence);
            peer.key = age;
            self.counters.accepted += 1;
            self.dirty = true;
        } else if answered {
            peer.challenge = 0;
        }
        let fresh = self
            .peers
            .get(board.at())
            .is_some_and(|peer| peer.incarnation == view.incarnation);
        if hello.challenge != 0 {
            let challenge = if fresh { 0 } else { self.challenge_for(board) };
            self.send_board(
                board,
                &Message::Hello(Hello {
                    challenge,
                    answer: hello.challenge,
                }),
                out,
            );
        }
        answered && fresh
    }

    /// The challenge that `board` has to answer. It stays until it is answered, and is never used again.
    fn challenge_for(&mut self, board: BoardId) -> u64 {
        let fresh = self.random.nonzero();
        match self.peers.get_mut(board.at()) {
            Some(peer) if peer.challenge == 0 => {
                peer.challenge = fresh;
                fresh
            }
            Some(peer) => peer.challenge,
            None => 0,
        }
    }

    /// Asks `board` to prove that it lives, not too often.
    fn challenge(&mut self, board: BoardId, out: &mut dyn Sink) {
        let now = self.now;
        let Some(peer) = self.peers.get_mut(board.at()) else {
            return;
        };
        if now < peer.hello_at {
            return;
        }
        peer.hello_at = now.after(HELLO_GAP);
        let challenge = self.challenge_for(board);
        self.send_board(
            board,
            &Message::Hello(Hello {
                challenge,
                answer: 0,
            }),
            out,
        );
    }

    fn on_operator_frame(
        &mut self,
        number: u8,
        view: &View<'_>,
        age: KeyAge,
        out: &mut dyn Sink,
    ) -> bool {
        let auth = &self.keys.of(age).auth;
        let life = auth.life(number, view.incarnation);
        if !auth.check(&life, view.covered, view.tag) {
            self.counters.forged += 1;
            return false;
        }
        let tool = Tool {
            number,
            incarnation: view.incarnation,
        };
        let freshness = self.operators.check(self.now, tool, view.sequence);
        if freshness == Freshness::Replayed {
            self.counters.replayed += 1;
            return false;
        }
        let known = freshness != Freshness::Unproved;
        if !known && view.kind != KIND_HELLO {
            self.counters.unknown_life += 1;
            self.challenge_operator(number, out);
            return false;
        }
        let Ok(message) = Message::get(view.kind, view.body) else {
            self.counters.malformed += 1;
            return false;
        };
        match message {
            Message::Hello(hello) => {
                let operators = &mut self.operators;
                let proves = operators.admit(self.now, tool, age, view.sequence, hello.answer);
                if !proves && !known {
                    self.challenge_operator(number, out);
                    return false;
                }
                // A greeting without an answer means that ours was lost. One with a stale answer may have been
                // provoked by a replayed frame, and gets no reply.
                if !proves && hello.answer != 0 {
                    return false;
                }
                self.answer_operator(number, &hello, out);
                self.counters.accepted += 1;
                return true;
            }
            Message::Request(request) => self.on_request(number, request, out),
            Message::Parcel(bytes) => out.emit(Effect::Parcel {
                from: Party::Operator(number),
                bytes,
            }),
            // The agent takes it from the frame.
            Message::Handshake(_) => {}
            _ => return false,
        }
        if freshness == Freshness::Renew {
            self.challenge_operator(number, out);
        }
        self.counters.accepted += 1;
        true
    }

    /// Returns the challenge of a tool that has proved that it lives.
    fn answer_operator(&mut self, number: u8, greeting: &Hello, out: &mut dyn Sink) {
        let hello = Hello {
            challenge: 0,
            answer: greeting.challenge,
        };
        let tool = Recipient::One(Party::Operator(number));
        self.send(tool, &Message::Hello(hello), out);
    }

    /// Asks a tool to prove that it is live.
    pub(super) fn challenge_operator(&mut self, number: u8, out: &mut dyn Sink) {
        if let Some(challenge) = self.operators.challenge(self.now, &mut self.random) {
            let hello = Hello {
                challenge,
                answer: 0,
            };
            let tool = Recipient::One(Party::Operator(number));
            self.send(tool, &Message::Hello(hello), out);
        }
    }

    /// Whether there is a session with `board`.
    pub(super) fn has_session(&self, board: BoardId) -> bool {
        self.peers
            .get(board.at())
            .is_some_and(|peer| peer.incarnation.0 != 0)
    }

    /// Sends to one board.
    pub(super) fn send_board(&mut self, board: BoardId, message: &Message<'_>, out: &mut dyn Sink) {
        self.send(Recipient::One(Party::Board(board)), message, out);
    }

    /// Seals a message and sends it. One that does not fit a frame is not sent; none does not, by the limits.
    pub(super) fn send(&mut self, to: Recipient, message: &Message<'_>, out: &mut dyn Sink) {
        let is_for_tool = matches!(to, Recipient::One(Party::Operator(_)));
        if self.stands_aside() && !is_for_tool && *message != Message::Hello(PRESENCE) {
            return;
        }
        let mut buffer = [0; MAX_FRAME];
        let mut body = Writer::new(&mut buffer[HEADER..MAX_FRAME - crate::wire::auth::TAG]);
        if message.put(&mut body).is_err() {
            debug_assert!(false, "a message outgrew its frame");
            return;
        }
        let used = body.used();
        for age in [KeyAge::Present, KeyAge::Former] {
            if !self.is_sent_under(age, to, message) {
                continue;
            }
            self.sequence += 1;
            let KeyContext {
                auth,
                cluster,
                own_key: own_life,
            } = self.keys.of(age);
            let envelope = Envelope {
                cluster: *cluster,
                kind: message.kind(),
                sender: Party::Board(self.board),
                recipient: to,
                incarnation: self.incarnation,
                sequence: self.sequence,
            };
            let length = frame::seal(&mut buffer, used, &envelope, |covered| {
                auth.tag(own_life, covered)
            });
            out.emit(Effect::Send {
                to,
                frame: &buffer[..length],
            });
        }
    }

    fn on_message(&mut self, board: BoardId, message: Message<'_>, out: &mut dyn Sink) {
        match message {
            Message::Heartbeat(status, echoes) => self.on_heartbeat(board, status, echoes, out),
            Message::Ask(ask) => self.on_request_vote(board, &ask, out),
            Message::Vote(vote) => self.on_vote_response(board, &vote, out),
            Message::Append(head, entries) => self.on_append(board, &head, entries, out),
            Message::Appended(reply) => self.on_append_response(board, &reply, out),
            Message::Page(head, page) => self.on_page(board, &head, page, out),
            Message::PageAck(ack) => self.on_page_ack(board, &ack, out),
            Message::Found(found) => self.on_bootstrap(board, &found, out),
            Message::Noted(noted) => self.on_bootstrap_ack(board, &noted, out),
            Message::JoinMe(join) => self.on_join(board, &join, out),
            Message::Report(report) => self.on_report(&report, out),
            Message::ServiceProposal(proposal) => self.on_service_proposal(&proposal, out),
            Message::HandOver(question) => self.on_hand_over(&question, out),
            Message::Forward(forward) => {
                self.propose_operation(forward.id, forward.operation, out);
            }
            Message::Parcel(bytes) => out.emit(Effect::Parcel {
                from: Party::Board(board),
                bytes,
            }),
            // Boards ask no questions, a Hello was looked at before, and handshakes are the agent's.
            Message::Hello(_)
            | Message::Handshake(_)
            | Message::Answer(_)
            | Message::Request(_)
            | Message::Shown(..)
            | Message::Peers(..) => {}
        }
    }
}
