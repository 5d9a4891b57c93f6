//! What the node contributes to [encryption](crate::encryption): it carries handshakes, and reports who supports what.

use super::{Node, Sink};
use crate::encryption::Support;
use crate::ids::Micros;
use crate::wire::auth::Authenticator;
use crate::wire::frame::{Party, Recipient};
use crate::wire::message::{Handshake, Message};
use crate::wire::note::Note;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Makes all further frames say what this incarnation supports.
    pub(crate) fn announce_support(&mut self, support: Support) {
        self.sequence = self.sequence.max(support.first_sequence());
    }

    pub(crate) fn heartbeat_at(&self) -> Micros {
        self.heartbeat_at
    }

    pub(crate) fn send_handshake(&mut self, to: Party, message: Handshake, out: &mut dyn Sink) {
        self.send(Recipient::One(to), &Message::Handshake(message), out);
    }

    /// Counts an encrypted frame that no session opens. A tool is challenged, since it may have a session with an
    /// earlier incarnation. A board learns of that from heartbeats.
    pub(crate) fn on_unreadable_frame(
        &mut self,
        now: Micros,
        sender: Party,
        cluster: u32,
        out: &mut dyn Sink,
    ) {
        if !self.keys.has_tag(cluster) {
            self.counters.stranger += 1;
            return;
        }
        self.counters.unknown_life += 1;
        if let Party::Operator(number) = sender {
            self.advance_clock(now, out);
            self.challenge_operator(number, out);
        }
    }

    /// What this board and those that it hears support.
    pub(super) fn encryption_note(&self) -> Note {
        let own = Support::of(self.sequence);
        let mut sets = [0_u32; 3];
        for (at, peer) in self.peers.iter().enumerate().take(u32::BITS as usize) {
            if at == self.board.at() {
                sets[own as usize] |= 1 << at;
            } else if peer.detector.is_alive(self.now) {
                sets[Support::of(peer.highest_sequence) as usize] |= 1 << at;
            }
        }
        let [lacks_entropy, messages, streams] = sets;
        Note::Encryption {
            lacks_entropy,
            messages,
            streams,
        }
    }
}
