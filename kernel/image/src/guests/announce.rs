//! A guest that has come is made known to the network.
//!
//! The switches outside deliver to where a station was heard last. So a frame goes out from each of the guest's
//! addresses, through its own port and gate: a reverse ARP request for itself (RFC 903), to all, as QEMU announces
//! guests that have moved. More follow in case some are lost.

use core::iter;

use el2_hyp::arch::timer;
use el2_hyp::frame::vlan::HeaderBuffer;
use el2_hyp::frame::{self, Frame, Mac, Vlan};
use el2_hyp::host::{Host, Network as _};

use super::slots::GuestSlot;
use crate::net;

/// When announcements go out, milliseconds after the guest has come.
const ANNOUNCE_AT_MS: [u64; 5] = [0, 50, 150, 250, 350];

/// Which announcement is next.
pub struct Announcements {
    since: u64,
    next: usize,
}

impl Announcements {
    /// None.
    pub const NONE: Self = Self {
        since: 0,
        next: ANNOUNCE_AT_MS.len(),
    };

    /// The first, now.
    pub fn now() -> Self {
        Self {
            since: timer::now(),
            next: 0,
        }
    }

    /// When the next is due, by the counter.
    pub fn due(&self) -> Option<u64> {
        let after = ANNOUNCE_AT_MS.get(self.next)?;
        Some(self.since + timer::ticks(after * 1000))
    }

    /// The next has gone, or was not to go.
    pub fn advance(&mut self) {
        self.next += 1;
    }
}

/// Sends a frame from each of a guest's addresses, and from each station behind its cards. What finds no room is lost,
/// as frames are.
pub fn announce(host: &impl Host, slot: &GuestSlot) {
    let network = host.network();
    for (nic, &port) in slot.source.guest.nics.iter().zip(&slot.resources.ports) {
        let own = Mac(nic.mac.octets());
        for station in iter::once(own.into()).chain(net::learned_stations(port)) {
            let bytes = frame::announcement(station.mac);
            if let Ok(frame) = Frame::finished(&bytes) {
                let tag = (station.vlan != Vlan::NONE).then_some(station.vlan);
                network.forward(
                    slot.guest.id,
                    port,
                    Ok(&frame.retagged(tag, &mut HeaderBuffer::new())),
                );
            }
        }
    }
    network.finish();
}
