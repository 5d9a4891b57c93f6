//! Delivers frames to the switch's ports on one core.
//!
//! Doorbells and interrupts are expensive. A [`Batch`] only notes which NICs it has used, and notifies each of them
//! once when it is finished.

use core::cell::Cell;

use cluster_proto::node::Path;
use el2_hyp::frame::{self, Frame, MAX_WIRE, Mac, Malformed, coalesce};
use el2_hyp::gate::Permit;
use el2_hyp::host;
use el2_hyp::switch::{Delivery, Forwarded, Loss, MAX_GUEST_NICS, OwnFrame, PortId, Ports};

use super::{NetHost, Network, bulk_headers, datagram};
use crate::guests::GuestSlot;
use crate::time::now;

/// The doorbell of the NIC behind the switch.
pub(super) const UPLINK_DOORBELL: u8 = 1;
/// The doorbell of the NIC on the cluster link.
pub(super) const LINK_DOORBELL: u8 = 2;

/// One core's access to the ports. It must be ended with [`finish`](host::Network::finish).
pub struct Batch<'a, H: NetHost> {
    pub(super) network: &'static Network<H::Nic>,
    pub(super) host: &'a H,
    /// The guest NICs that may need an interrupt, a bit each.
    touched: Cell<u64>,
    /// The doorbells to ring.
    doorbells: Cell<u8>,
    must_wake_station: Cell<bool>,
}

const _: () = assert!(MAX_GUEST_NICS <= u64::BITS as usize);

impl<'a, H: NetHost> Batch<'a, H> {
    pub(super) fn new(network: &'static Network<H::Nic>, host: &'a H) -> Self {
        Self {
            network,
            host,
            touched: Cell::new(0),
            doorbells: Cell::new(0),
            must_wake_station: Cell::new(false),
        }
    }

    /// A guest's frame may be scattered, and may still need its checksum or its segmentation.
    #[inline(never)]
    fn deliver_segments(&self, frame: &Frame, deliver: fn(&Self, &[u8]) -> Delivery) -> Delivery {
        let mut buffer = [0; MAX_WIRE];
        let mut segments = frame.finish();
        let mut delivery = Delivery::Done;
        while let Some(length) = segments.write_next(&mut buffer) {
            if deliver(self, &buffer[..length]) != Delivery::Done {
                delivery = Delivery::Lost(Loss::NoBuffers);
            }
        }
        delivery
    }

    /// Sorts a frame that is addressed to the board.
    #[inline(never)]
    pub(super) fn deliver_to_board(&self, frame: &[u8]) -> Delivery {
        let network = self.network;
        let is_member = network.is_member();
        let inbox = match datagram::port_of(frame) {
            // No wake-up is needed: only the housekeeping core delivers these, and it runs the agent next.
            Some(datagram::PORT) if is_member => network.queues.cluster(Path::Network),
            Some(datagram::BULK_PORT) if is_member => {
                network.receive_bulk(self.host, Path::Network, frame);
                return Delivery::Done;
            }
            Some(datagram::LINK_PORT | datagram::LINK_BULK_PORT) => {
                network.report_crossed_cables(Path::Network);
                return Delivery::Done;
            }
            _ => {
                network.arp_cache.lock().learn(frame);
                self.must_wake_station.set(true);
                &network.queues.station_inbox
            }
        };
        match inbox.lock().push(frame) {
            true => Delivery::Done,
            false => Delivery::Lost(Loss::NoBuffers),
        }
    }

    /// Returns the guest and the virtio slot behind a port, and marks that NIC for the end of the batch.
    #[inline(always)]
    pub(super) fn touch(&self, port: PortId) -> Option<(&'static GuestSlot, usize)> {
        let nic = self.network.owners.find(port)?;
        self.touched
            .set(self.touched.get() | 1 << port.nic_index()?);
        Some((self.host.guests().find(nic.guest)?, nic.device))
    }

    #[inline(always)]
    pub(super) fn ring_later(&self, doorbell: u8) {
        self.doorbells.set(self.doorbells.get() | doorbell);
    }

    #[inline]
    pub(crate) fn ring_doorbells(&self) {
        if self.doorbells.get() & UPLINK_DOORBELL != 0
            && let Some(nic) = &self.network.nic
        {
            nic.uplink.lock().flush();
        }
        if self.doorbells.get() & LINK_DOORBELL != 0
            && let Some(link) = &self.network.link
        {
            link.nic.uplink.lock().flush();
        }
    }

    fn notify_all(&self) {
        if self.doorbells.get() != 0 {
            self.ring_doorbells();
        }
        let mut left = self.touched.get();
        while left != 0 {
            let port = PortId::nic(left.trailing_zeros() as usize).expect("a guest's port");
            left &= left - 1;
            if let Some(nic) = self.network.owners.find(port)
                && let Some(slot) = self.host.guests().find(nic.guest)
            {
                slot.guest.finish_receive(self.host, nic.device);
            }
        }
        if self.must_wake_station.get() {
            self.network.wake_station();
        }
    }
}

/// Frames from a guest into the switch.
impl<H: NetHost> host::Network for Batch<'_, H> {
    #[inline(always)]
    fn forward(
        &self,
        guest: usize,
        from: PortId,
        frame: Result<&Frame<'_>, Malformed>,
    ) -> Forwarded {
        match frame {
            Ok(frame) => match self.host.guests().gate(guest).clear() {
                Some(cleared) => self
                    .network
                    .switch
                    .forward(from, frame, &cleared, now(), self),
                None => self.host.buffer_outbound(guest, from, frame, self),
            },
            Err(malformed) => self.network.switch.refuse(from, malformed),
        }
    }

    fn forget(&self, port: PortId) {
        self.network.cancel_wait(port);
    }

    fn finish(self) {
        self.notify_all();
    }
}

/// TCP segments from the wire into the switch.
impl<H: NetHost> coalesce::Receiver for Batch<'_, H> {
    fn max_segments(&self, to: Mac, network: frame::Network) -> usize {
        let port = self.network.switch.find_home(to);
        // Touched, because a look at its queue can make the NIC fail, of which its driver must hear.
        match port.and_then(|port| self.touch(port)) {
            // Frames that wait for a paused guest are kept as single segments.
            Some((slot, device)) if !self.host.diverts_inbound(slot.guest.id) => {
                slot.guest.max_segments(device, network)
            }
            _ => 0,
        }
    }

    fn deliver(&self, frame: &Frame) {
        self.network.switch.receive(frame, now(), self);
    }
}

/// Frames from the switch to a guest, the wire or the board.
impl<H: NetHost> Ports for Batch<'_, H> {
    #[inline]
    fn guest(&self, to: PortId, frame: &Frame) -> Delivery {
        let Some((slot, device)) = self.touch(to) else {
            return Delivery::Lost(Loss::Down);
        };
        if !self.host.diverts_inbound(slot.guest.id) {
            match slot.guest.receive_frame(self.host, device, frame) {
                // The guest may have been paused for a checkpoint since the test above.
                Delivery::Lost(Loss::Down) => {}
                delivery => return delivery,
            }
        }
        self.host.buffer_inbound(slot.guest.id, to, frame, self)
    }

    #[inline]
    fn uplink(&self, from: PortId, frame: &Frame) -> Delivery {
        let Some(nic) = &self.network.nic else {
            return Delivery::Lost(Loss::Down);
        };
        let Some(sender) = self.network.owners.find(from) else {
            return Delivery::Lost(Loss::Down);
        };
        self.ring_later(UPLINK_DOORBELL);
        let mut uplink = nic.uplink.lock();
        // Interrupts are masked, so nothing can delay this core between the lease check and the doorbell.
        let permit = self.host.guests().gate(sender.guest).permit();
        uplink.send(&permit, now(), from, frame).into()
    }

    fn uplink_service(&self, permit: &Permit, from: PortId, frame: &Frame) -> Delivery {
        let Some(nic) = &self.network.nic else {
            return Delivery::Lost(Loss::Down);
        };
        self.ring_later(UPLINK_DOORBELL);
        nic.uplink.lock().send(permit, now(), from, frame).into()
    }

    fn uplink_own(&self, frame: &OwnFrame) -> Delivery {
        let Some(nic) = &self.network.nic else {
            return Delivery::Lost(Loss::Down);
        };
        self.ring_later(UPLINK_DOORBELL);
        match nic.send_own(frame.bytes()) {
            true => Delivery::Done,
            false => Delivery::Wait,
        }
    }

    #[inline(never)]
    fn board(&self, frame: &Frame) -> Delivery {
        let Some(bytes) = frame.whole() else {
            return self.deliver_segments(frame, Self::deliver_to_board);
        };
        if let Some(local) = &self.network.local
            && let Some((from, payload)) = bulk_headers::read(bytes, local)
            && self.network.is_member()
        {
            self.host.receive_stream(from, payload);
            return Delivery::Done;
        }
        self.deliver_to_board(bytes)
    }

    fn board_from_guest(&self, frame: &Frame) -> Delivery {
        self.deliver_segments(frame, |batch, bytes| batch.network.queue_from_guest(bytes))
    }

    fn board_own(&self, frame: &OwnFrame) -> Delivery {
        // The board sends itself nothing but the stream of a guest that is copied to another of its slots.
        let Some(payload) = datagram::loopback_payload(frame.bytes(), datagram::BULK_PORT) else {
            return Delivery::Lost(Loss::Back);
        };
        self.host.receive_loopback(payload);
        Delivery::Done
    }
}
