//! What a witness does to the world: it sends and remembers, and runs nothing.

use std::io;
use std::net::SocketAddrV4;

use cluster_proto::agent::peers::Destination;
use cluster_proto::agent::{AgentHost, JournalLost, NoGuests};
use cluster_proto::encryption::Keyring;
use cluster_proto::limits::{BOARDS, GUESTS, VOLUMES};
use cluster_proto::node::Journal as Place;
use hearth_common::wire::Wire;

use super::journal::Journal;

/// The hands of a witness.
pub struct Host {
    /// Its way to boards.
    pub wire: Box<dyn Wire>,
    /// Where everybody is reached.
    pub everyone: Vec<SocketAddrV4>,
    /// Its session keys.
    pub keyring: Keyring,
    /// Its memory.
    pub journal: Journal,
    /// Records that were written there, and of which its node does not know yet.
    pub written: u32,
    /// What went wrong. From then on nothing is sent: it might follow from what is not remembered.
    pub broken: Option<io::Error>,
}

impl Host {
    fn keep(&mut self, result: io::Result<()>) {
        if let (Err(error), None) = (result, &self.broken) {
            self.broken = Some(error);
        }
    }
}

impl NoGuests for Host {}

impl AgentHost<BOARDS, GUESTS, VOLUMES> for Host {
    fn send(&mut self, to: Destination, frame: &[u8]) {
        if self.broken.is_some() {
            return;
        }
        match to {
            Destination::Everyone => {
                for at in 0..self.everyone.len() {
                    let sent = self.wire.send(self.everyone[at], frame);
                    self.keep(sent);
                }
            }
            Destination::One(there) => {
                let there = SocketAddrV4::new(there.address.into(), there.port);
                // An address that this machine cannot send to concerns one board. A wire that is broken shows when all
                // are spoken to, or heard.
                drop(self.wire.send(there, frame));
            }
        }
    }

    fn keyring(&self) -> Option<&Keyring> {
        Some(&self.keyring)
    }

    fn persist(&mut self, place: Place, record: &[u8]) {
        if self.broken.is_none() {
            let written = self.journal.write(place, record);
            self.keep(written);
            self.written += 1;
        }
    }

    fn persisted(&mut self) -> Result<u32, JournalLost> {
        // What could not be written is not said: the witness ends.
        let written = std::mem::take(&mut self.written);
        Ok(if self.broken.is_none() { written } else { 0 })
    }
}
