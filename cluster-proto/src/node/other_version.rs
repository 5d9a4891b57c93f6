//! Frames of this cluster that have another protocol version. Their bodies are never read.
//!
//! A tool gets a challenge back, whose header tells it this board's version. A board is remembered for a while, because
//! it may be running guests in a cluster that this one cannot hear.

use super::{Node, Sink};
use crate::ids::{BoardId, Span};
use crate::wire::auth::Authenticator;
use crate::wire::frame::Party;

/// How long a board of another version counts as running after its last frame.
const MEMORY: Span = Span::millis(5_000);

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
            Party::Board(board) => {
                if let Some(peer) = self.peers.get_mut(board.at()) {
                    peer.other_version = Some((version, self.now));
                }
            }
        }
    }

    /// The protocol version of `board`, if it is running with another one than this board's.
    #[must_use]
    pub fn other_version(&self, board: BoardId) -> Option<u8> {
        let (version, heard_at) = self.peers.get(board.at())?.other_version?;
        let is_running = self.now.since(heard_at) < MEMORY && self.live_status(board).is_none();
        is_running.then_some(version)
    }
}
