//! The announcer's claim to an address: ARP, and conflict detection after RFC 5227 at the pace of a failover.

use core::net::Ipv4Addr;

use super::config::Frontend;
use crate::frame::Mac;
use crate::frame::build::Arp;

/// Probes that must go unanswered before the address is used, and the milliseconds between them.
const FIRST_PROBES: u8 = 3;
const FIRST_PROBE_GAP_MS: u64 = 50;
/// Later probes find new conflicts, and correct a switch that has missed the first ones.
const PROBE_GAP_MS: u64 = 2_000;
/// A conflict is over when the other station has not answered three probes.
const CONFLICT_MS: u64 = 3 * PROBE_GAP_MS + PROBE_GAP_MS / 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Probing { sent: u8 },
    Held,
    Conflict { rival: Mac, until_ms: u64 },
}

/// An address that this board announces.
pub(super) struct Claim {
    pub frontend: Frontend,
    state: State,
    due_ms: u64,
}

impl Claim {
    pub const fn new(frontend: Frontend) -> Self {
        Self {
            frontend,
            state: State::Probing { sent: 0 },
            due_ms: 0,
        }
    }

    /// The other station that uses the address, if there is one.
    pub fn rival(&self) -> Option<Mac> {
        match self.state {
            State::Conflict { rival, .. } => Some(rival),
            State::Probing { .. } | State::Held => None,
        }
    }

    /// The probe or announcement that is to be broadcast now, if any.
    pub fn poll(&mut self, now_ms: u64) -> Option<Arp> {
        if matches!(self.state, State::Conflict { until_ms, .. } if until_ms <= now_ms) {
            *self = Self::new(self.frontend);
        }
        if now_ms < self.due_ms {
            return None;
        }
        let mut sender = Ipv4Addr::UNSPECIFIED;
        self.due_ms = now_ms + PROBE_GAP_MS;
        match &mut self.state {
            State::Probing { sent: FIRST_PROBES } => {
                self.state = State::Held;
                sender = self.frontend.address;
            }
            State::Probing { sent } => {
                *sent += 1;
                self.due_ms = now_ms + FIRST_PROBE_GAP_MS;
            }
            State::Held | State::Conflict { .. } => {}
        }
        Some(Arp {
            is_request: true,
            sender_mac: self.frontend.mac,
            sender,
            target: self.frontend.address,
        })
    }

    /// Takes in an ARP packet from the address' VLAN, and returns the reply if it deserves one.
    pub fn hear(&mut self, arp: &Arp, now_ms: u64) -> Option<Arp> {
        if arp.sender_mac == self.frontend.mac || arp.sender_mac.is_group() {
            return None;
        }
        if arp.sender == self.frontend.address {
            self.state = State::Conflict {
                rival: arp.sender_mac,
                until_ms: now_ms + CONFLICT_MS,
            };
        }
        let is_asked = arp.is_request && arp.target == self.frontend.address;
        (is_asked && self.state == State::Held).then_some(Arp {
            is_request: false,
            sender_mac: self.frontend.mac,
            sender: self.frontend.address,
            target: arp.sender,
        })
    }
}
