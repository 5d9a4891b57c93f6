//! Parties of this cluster that a node cannot work with: those of another protocol version, whose bodies are never
//! read, and boards that stand aside.
//!
//! A tool gets a challenge back, whose header tells it this board's version. A board is remembered for a while, because
//! it may have a newer state, or be running guests in a cluster that this one cannot hear.

use super::{Node, Sink};
use crate::ids::{BoardId, Span};
use crate::wire::auth::Authenticator;
use crate::wire::frame::{Party, Recipient, VERSION};
use crate::wire::message::{Hello, Message};

/// How long such a board counts as running after its last frame.
const MEMORY: Span = Span::millis(5_000);
/// What a board that stands aside sends instead of heartbeats. Any other greeting has a challenge or an answer.
pub(super) const PRESENCE: Hello = Hello {
    challenge: 0,
    answer: 0,
};

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    #[cold]
    pub(super) fn on_other_version(&mut self, version: u8, datagram: &[u8], out: &mut dyn Sink) {
        let Some(sender) = self.keys.authenticate(version, datagram) else {
            self.counters.stranger += 1;
            return;
        };
        self.counters.version += 1;
        match sender {
            Party::Operator(number) => self.challenge_operator(number, out),
            Party::Board(board) => self.note_apart(board, version),
        }
    }

    pub(super) fn note_apart(&mut self, board: BoardId, version: u8) {
        if let Some(peer) = self.peers.get_mut(board.at()) {
            peer.apart = Some((version, self.now));
        }
    }

    /// Tells the other boards that this one is running, although it stands aside. Not every network has multicast.
    #[cold]
    pub(super) fn send_presence(&mut self, out: &mut dyn Sink) {
        self.send(Recipient::All, &Message::Hello(PRESENCE), out);
        for board in self.configured_boards.without(self.board).iter() {
            self.send_board(board, &Message::Hello(PRESENCE), out);
        }
    }

    /// The protocol version of `board`, if it is running apart from this board's cluster.
    pub(super) fn runs_apart(&self, board: BoardId) -> Option<u8> {
        let (version, heard_at) = self.peers.get(board.at())?.apart?;
        let is_running = self.now.since(heard_at) < MEMORY && self.live_status(board).is_none();
        is_running.then_some(version)
    }

    /// The protocol version of `board`, if it is running with another one than this board's.
    #[must_use]
    pub fn other_version(&self, board: BoardId) -> Option<u8> {
        self.runs_apart(board).filter(|it| *it != VERSION)
    }
}
