//! The switch's ports, as one core reaches them for a batch of frames.
//!
//! Interrupts for guests that got frames, and the card's doorbell, come once, at the end of the batch.

use core::cell::Cell;
use core::sync::atomic::{AtomicU16, Ordering};

use cluster_proto::node::Path;
use el2_hyp::frame::{Frame, MAX_WIRE, Malformed};
use el2_hyp::gate::{Cleared, Permit};
use el2_hyp::host::{self, Host};
use el2_hyp::switch::{Delivery, Forwarded, Loss, MAX_GUEST_NICS, OwnFrame, PortId, Ports};

use super::{Network, datagram, now, station};
use crate::guests::{self, GuestSlot};
use crate::migration::inbox;
use crate::protection::traffic;

/// Whose card each guest's port is.
pub struct PortOwners([AtomicU16; MAX_GUEST_NICS]);

/// No card.
const NOBODY: u16 = u16::MAX;

impl PortOwners {
    /// None yet.
    pub const fn new() -> Self {
        Self([const { AtomicU16::new(NOBODY) }; MAX_GUEST_NICS])
    }

    /// Says whose a port is.
    pub fn set(&self, port: PortId, guest: usize, slot: usize) {
        let card = port.nic_index().expect("a guest's port");
        self.0[card].store((guest << 8 | slot) as u16, Ordering::Release);
    }

    /// Says that a port is nobody's.
    pub fn clear(&self, port: PortId) {
        let card = port.nic_index().expect("a guest's port");
        self.0[card].store(NOBODY, Ordering::Release);
    }

    /// The guest and its slot.
    #[inline]
    pub fn find(&self, port: PortId) -> Option<(usize, usize)> {
        let card = self.0[port.nic_index()?].load(Ordering::Acquire);
        (card != NOBODY).then_some((usize::from(card >> 8), usize::from(card & 0xff)))
    }
}

/// Frames wait for the doorbell of the card behind the switch.
const SENT: u8 = 1;
/// Frames wait for that of the card on the cluster's own link.
const LINKED: u8 = 2;

/// The ports.
pub struct Batch<'a, H> {
    network: &'static Network,
    host: &'a H,
    /// Guests' cards that got something, a bit each.
    touched: Cell<u64>,
    /// By which of the board's cards something was sent: [`SENT`], [`LINKED`].
    sent: Cell<u8>,
    called: Cell<bool>,
}

const _: () = assert!(MAX_GUEST_NICS <= u64::BITS as usize);

impl<'a, H: Host> Batch<'a, H> {
    pub(super) fn new(network: &'static Network, host: &'a H) -> Self {
        Self {
            network,
            host,
            touched: Cell::new(0),
            sent: Cell::new(0),
            called: Cell::new(false),
        }
    }

    /// A frame for the board.
    fn take(&self, frame: &[u8]) -> Delivery {
        // The core that takes frames from the wire looks after the cluster's right away; for the others the station is
        // called.
        let member = self.network.is_member();
        let inbox = match datagram::port_of(frame) {
            Some(datagram::PORT) if member => station::inbox(Path::Network),
            Some(datagram::BULK_PORT) if member => {
                self.network.take_bulk(Path::Network, frame);
                return Delivery::Done;
            }
            Some(datagram::LINK_PORT | datagram::LINK_BULK_PORT) => {
                self.network.note_crossed(Path::Network);
                return Delivery::Done;
            }
            _ => {
                self.network.neighbours.lock().learn(frame);
                self.called.set(true);
                &station::INBOX
            }
        };
        let put = frame.len() <= datagram::FRAME_BYTES
            && inbox.lock().put(|bytes| {
                bytes[..frame.len()].copy_from_slice(frame);
                frame.len()
            });
        match put {
            true => Delivery::Done,
            false => Delivery::Lost(Loss::NoBuffers),
        }
    }

    /// Forwards a guest's frame that has waited.
    #[inline(never)]
    pub fn forward_buffered(&self, from: PortId, frame: &Frame, cleared: &Cleared) -> Forwarded {
        self.network
            .switch
            .forward(from, frame, cleared, now(), self)
    }

    /// Gives a guest a frame that has waited for it.
    #[inline(never)]
    pub fn deliver_buffered(&self, to: PortId, frame: &Frame) -> Delivery {
        match self.touch(to) {
            Some((found, slot)) => found.guest.receive_frame(self.host, slot, frame),
            None => Delivery::Lost(Loss::Down),
        }
    }

    /// Lets the balancer send what is due.
    pub fn poll_services(&self, now_ms: u64) {
        self.network.switch.poll_services(now(), now_ms, self);
    }

    /// The port on this board for which a frame is.
    pub fn port_of(&self, frame: &Frame) -> Option<PortId> {
        self.network.switch.port_of(frame.destination())
    }

    /// Whether that is a guest's port whose card has no buffer now.
    pub fn is_full(&self, port: PortId) -> bool {
        let card = self.touch(port);
        card.is_some_and(|(found, slot)| found.guest.is_nic_full(slot))
    }

    /// The guest and the slot of a port's card, which is looked at when the batch is over.
    #[inline(always)]
    fn touch(&self, port: PortId) -> Option<(&'static GuestSlot, usize)> {
        let (guest, slot) = self.network.cards.find(port)?;
        self.touched
            .set(self.touched.get() | 1 << port.nic_index()?);
        Some((guests::find(guest)?, slot))
    }

    /// Something was sent by the cluster's own link.
    pub(super) fn note_linked(&self) {
        self.sent.set(self.sent.get() | LINKED);
    }

    /// The doorbells of the cards by which something was sent.
    #[inline]
    fn ring(&self) {
        if self.sent.get() & SENT != 0
            && let Some(wire) = &self.network.wire
        {
            wire.uplink.lock().flush();
        }
        if self.sent.get() & LINKED != 0
            && let Some(link) = &self.network.link
        {
            link.flush();
        }
    }

    /// The batch is over: doorbell, interrupts, and the board's station.
    fn end(&self) {
        if self.sent.get() != 0 {
            self.ring();
        }
        let mut left = self.touched.get();
        while left != 0 {
            let card = left.trailing_zeros() as usize;
            left &= left - 1;
            let port = PortId::nic(card).expect("a card");
            if let Some((guest, slot)) = self.network.cards.find(port)
                && let Some(found) = guests::find(guest)
            {
                found.guest.finish_receive(self.host, slot);
            }
        }
        if self.called.get() {
            self.network.call_station();
        }
    }
}

impl<H: Host> host::Network for Batch<'_, H> {
    #[inline(always)]
    fn forward(
        &self,
        guest: usize,
        from: PortId,
        frame: Result<&Frame<'_>, Malformed>,
    ) -> Forwarded {
        match frame {
            Ok(frame) => match guests::gate(guest).clear() {
                Some(cleared) => self
                    .network
                    .switch
                    .forward(from, frame, &cleared, now(), self),
                None => traffic::send(guest, from, frame, self),
            },
            Err(malformed) => self.network.switch.refuse(from, malformed),
        }
    }

    fn forget(&self, port: PortId) {
        if let Some(wire) = &self.network.wire {
            wire.uplink.lock().forget(port);
        }
    }

    fn finish(self) {
        self.end();
    }
}

impl<H: Host> Ports for Batch<'_, H> {
    #[inline]
    fn guest(&self, to: PortId, frame: &Frame) -> Delivery {
        let Some((found, slot)) = self.touch(to) else {
            return Delivery::Lost(Loss::Down);
        };
        if !traffic::diverts(found.guest.id) {
            match found.guest.receive_frame(self.host, slot, frame) {
                // It may have been stopped for a checkpoint just now.
                Delivery::Lost(Loss::Down) => {}
                delivery => return delivery,
            }
        }
        traffic::receive(found.guest.id, to, frame, self)
    }

    #[inline]
    fn uplink(&self, from: PortId, frame: &Frame) -> Delivery {
        let Some(wire) = &self.network.wire else {
            return Delivery::Lost(Loss::Down);
        };
        let Some((guest, _)) = self.network.cards.find(from) else {
            return Delivery::Lost(Loss::Down);
        };
        self.sent.set(self.sent.get() | SENT);
        let mut uplink = wire.uplink.lock();
        // From here to the doorbell, at the end of the batch, nothing comes in between: interrupts are masked.
        let permit = guests::gate(guest).permit();
        uplink.send(&permit, now(), from, frame).into()
    }

    fn uplink_service(&self, permit: &Permit, from: PortId, frame: &Frame) -> Delivery {
        let Some(wire) = &self.network.wire else {
            return Delivery::Lost(Loss::Down);
        };
        self.sent.set(self.sent.get() | SENT);
        wire.uplink.lock().send(permit, now(), from, frame).into()
    }

    fn uplink_own(&self, frame: &OwnFrame) -> Delivery {
        let Some(wire) = &self.network.wire else {
            return Delivery::Lost(Loss::Down);
        };
        self.sent.set(self.sent.get() | SENT);
        let bytes = frame.bytes();
        let sent = wire.uplink.lock().send_own(|slot| {
            slot[..bytes.len()].copy_from_slice(bytes);
            bytes.len()
        });
        if sent { Delivery::Done } else { Delivery::Wait }
    }

    fn board(&self, frame: &Frame) -> Delivery {
        if let Some(bytes) = frame.whole() {
            return self.take(bytes);
        }
        let mut room = [0; MAX_WIRE];
        let mut finished = frame.finish();
        let mut delivery = Delivery::Done;
        while let Some(length) = finished.write_next(&mut room) {
            if self.take(&room[..length]) != Delivery::Done {
                delivery = Delivery::Lost(Loss::NoBuffers);
            }
        }
        delivery
    }

    fn board_own(&self, frame: &OwnFrame) -> Delivery {
        // The board has nothing to say to itself but what a guest is that moves within it.
        let Some(bytes) = datagram::loopback_payload(frame.bytes(), datagram::BULK_PORT) else {
            return Delivery::Lost(Loss::Back);
        };
        inbox::receive_loopback(bytes);
        Delivery::Done
    }
}
