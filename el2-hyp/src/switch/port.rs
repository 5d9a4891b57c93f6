//! Ports of the switch: their names, what it knows of each, and their ends.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU16, AtomicU64};

use super::behind::NestedStations;
use super::counters::{Counters, Loss};
use super::dhcp::DhcpLease;
use super::nic_rules::Sources;
use super::storm;
use super::uplink::Sending;
use crate::frame::{Frame, Malformed};
use crate::gate::Permit;
use crate::lock::Mutex;
pub use crate::port_id::{MAX_GUEST_NICS, MAX_PORTS, PortId};

/// The address of a port that does not exist: none has so high a number.
pub(super) const NOBODY: u64 = u64::MAX;

/// Stands above the address of a card that is in one VLAN, so that no frame of its guest passes for one of the untagged
/// network.
pub(super) const IN_VLAN: u64 = 1 << 48;

/// A port as the switch knows it.
pub(super) struct Port {
    /// Its address, as a number, with [`IN_VLAN`] if that is so.
    pub mac: AtomicU64,
    /// In which VLANs it is: [`Vlans`](super::Vlans) as a word.
    pub vlans: AtomicU16,
    pub counters: Counters,
    pub floods: storm::Bucket,
    /// From where it may send besides its own address.
    pub sources: Mutex<Sources>,
    pub behind: NestedStations,
    pub lease: Mutex<Option<Box<DhcpLease>>>,
}

impl Port {
    pub const fn new() -> Self {
        Self {
            mac: AtomicU64::new(NOBODY),
            vlans: AtomicU16::new(0),
            counters: Counters::new(),
            floods: storm::Bucket::new(),
            sources: Mutex::new(Sources::Own),
            behind: NestedStations::new(),
            lease: Mutex::new(None),
        }
    }
}

/// What a port did with a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It has it.
    Done,
    /// It has no room now, and nothing has happened. Only the uplink says so; from another port it is a loss.
    Wait,
    /// It is lost.
    Lost(Loss),
}

impl From<Sending> for Delivery {
    fn from(sending: Sending) -> Self {
        match sending {
            Sending::Sent => Self::Done,
            Sending::Wait => Self::Wait,
            Sending::Shut => Self::Lost(Loss::Gate),
            Sending::TooManyParts => Self::Lost(Loss::TooManyParts),
            Sending::Down => Self::Lost(Loss::Down),
        }
    }
}

/// The ends of the ports.
pub trait Ports {
    /// Hands a frame to a guest's network card.
    fn guest(&self, to: PortId, frame: &Frame) -> Delivery;

    /// Hands a guest's frame to the uplink: `Uplink::send`, which asks for a permit.
    fn uplink(&self, from: PortId, frame: &Frame) -> Delivery;

    /// Hands a frame from a service's MAC address to the uplink, under the announcer's permit. It takes slots on the
    /// account of `from`, the port by which the client's frame came in. A board without services need not have this.
    fn uplink_service(&self, _permit: &Permit, _from: PortId, _frame: &Frame) -> Delivery {
        Delivery::Lost(Loss::Down)
    }

    /// Hands a frame of the board itself to the uplink: `Uplink::send_own`.
    fn uplink_own(&self, frame: &OwnFrame) -> Delivery;

    /// Hands a frame to the board.
    fn board(&self, frame: &Frame) -> Delivery;

    /// Hands the board a frame for the cluster's ports from a [granted](super::Switch::grant) NIC, on the guest's core.
    fn board_from_guest(&self, frame: &Frame) -> Delivery {
        self.board(frame)
    }

    /// Hands a frame of the board itself back to it.
    fn board_own(&self, frame: &OwnFrame) -> Delivery;
}

/// A finished frame of the board's own. A guest's frame cannot become one.
pub struct OwnFrame<'a> {
    bytes: &'a [u8],
    frame: Frame<'a>,
}

impl<'a> OwnFrame<'a> {
    /// The frame that the board's stack has put into `bytes`.
    ///
    /// # Errors
    /// As [`Frame::finished`].
    pub fn new(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let frame = Frame::finished(bytes)?;
        Ok(Self { bytes, frame })
    }

    pub(super) fn frame(&self) -> &Frame<'a> {
        &self.frame
    }

    /// All of it.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }
}
