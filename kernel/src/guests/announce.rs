//! Telling the network's switches that a guest is now on this board.
//!
//! A switch forwards to the port where it last saw an address. So after a start, a migration or a failover, the board
//! broadcasts a reverse ARP request (RFC 903) from each of the guest's addresses, as QEMU does. It repeats that a few
//! times, since frames may be lost.

use core::iter;

use el2_hyp::frame::vlan::HeaderBuffer;
use el2_hyp::frame::{self, Frame, Mac, Vlan};
use el2_hyp::host::{Host, Network as _};
use el2_hyp::switch::{PortId, Stations};

use super::slot::GuestSlot;
use crate::time::{self, Ticks};

/// When announcements are sent, counted from the guest's start.
const SCHEDULE_MS: [u64; 5] = [0, 50, 150, 250, 350];

/// A guest's position in the schedule.
pub(super) struct Announcements {
    started_at: Ticks,
    sent: usize,
}

impl Announcements {
    pub const NONE: Self = Self {
        started_at: Ticks(0),
        sent: SCHEDULE_MS.len(),
    };

    pub fn start() -> Self {
        Self {
            started_at: time::now(),
            sent: 0,
        }
    }

    pub fn next_due(&self) -> Option<Ticks> {
        let delay_ms = SCHEDULE_MS.get(self.sent)?;
        Some(self.started_at.after(time::ticks(delay_ms * 1000)))
    }

    /// Returns whether an announcement is due, and counts it as sent.
    pub fn take_due(&mut self) -> bool {
        let is_due = self.next_due().is_some_and(|due| due <= time::now());
        self.sent += usize::from(is_due);
        is_due
    }
}

/// Announces each NIC and the stations behind it. The frames pass the guest's own port and gate, so a board without
/// a lease sends none. A full queue drops them.
pub(super) fn send(
    host: &impl Host,
    slot: &GuestSlot,
    stations_behind: impl Fn(PortId) -> Stations,
) {
    let network = host.network();
    for (nic, &port) in slot.source.guest.nics.iter().zip(slot.ports()) {
        for station in iter::once(Mac(nic.mac.octets()).into()).chain(stations_behind(port)) {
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
