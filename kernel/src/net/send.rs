//! Sends on behalf of the board: chooses the NIC and the next hop of its datagrams, and releases buffered frames.

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamKey};
use el2_hyp::balancer::{ProbeOutcome, ProbeRequest};
use el2_hyp::frame::{Frame, Mac};
use el2_hyp::gate::Cleared;
use el2_hyp::switch::{Delivery, Forwarded, Loss, OwnFrame, PortId};

use super::batch::{Batch, LINK_DOORBELL, UPLINK_DOORBELL};
use super::datagram::{self, BULK_PORT, FrameBuffer, LocalAddress, MAX_BYTES, PORT};
use super::link::{LinkRoute, Payload};
use super::neighbours::{self, UNKNOWN_MAC};
use super::nic::Nic;
use super::{BulkHeaders, FrameBatch, NetHost};
use crate::time::{now, now_micros};

/// Probes for guests' own checks.
impl<H: NetHost> Batch<'_, H> {
    pub(crate) fn begin_probe(&self, port: PortId, request: ProbeRequest, now_ms: u64) {
        self.network.switch.begin_probe(port, request, now_ms, self);
    }

    pub(crate) fn poll_probe(&self, port: PortId, now_ms: u64) -> Option<ProbeOutcome> {
        self.network.switch.poll_probe(port, now_ms, self)
    }
}

impl<H: NetHost> FrameBatch for Batch<'_, H> {
    #[inline(never)]
    fn forward_buffered(&self, from: PortId, frame: &Frame, cleared: &Cleared) -> Forwarded {
        self.network
            .switch
            .forward(from, frame, cleared, now(), self)
    }

    #[inline(never)]
    fn deliver_buffered(&self, to: PortId, frame: &Frame) -> Delivery {
        match self.touch(to) {
            Some((slot, device)) => slot.guest.receive_frame(self.host, device, frame),
            None => Delivery::Lost(Loss::Down),
        }
    }

    fn port_of(&self, frame: &Frame) -> Option<PortId> {
        self.network.switch.port_of(frame.destination())
    }

    fn is_full(&self, port: PortId) -> bool {
        self.touch(port)
            .is_some_and(|(slot, device)| slot.guest.is_nic_full(device))
    }

    fn poll_services(&self, now_ms: u64) {
        self.network.switch.poll_services(now(), now_ms, self);
    }

    fn send_datagram(&self, to: Destination, frame: &[u8]) {
        let Some(local) = self.network.local else {
            return;
        };
        let mut buffer = FrameBuffer::EMPTY;
        let length = frame.len();
        buffer.payload()[..length].copy_from_slice(frame);
        if let Some(link) = &self.network.link
            && let Some(route) = link.route(to, frame)
        {
            link.send(route, to, PORT, local, &mut buffer, length);
            self.ring_later(LINK_DOORBELL);
            if let LinkRoute::LinkOnly(_) = route {
                return;
            }
        }
        self.send_by_switch(to, PORT, local, &mut buffer, length);
    }

    fn send_bulk(&self, to: Endpoint, key: &StreamKey, body: &Body<'_>, buffer: &mut FrameBuffer) {
        const { assert!(MAX_FRAME <= MAX_BYTES) };
        let network = self.network;
        let Some(frame) = network.keyring.prepare_stream(key, body) else {
            return;
        };
        // The frame stays in the buffer, also if it leaves on both networks.
        let length = frame.write(buffer.payload().first_chunk_mut().expect("a frame fits"));
        let payload = match body {
            Body::Seen(_) | Body::Word(_) => Payload::Ack,
            _ => Payload::Data,
        };
        if let Some((link, local)) = network.link.as_ref().zip(network.local)
            && let Some(route) = link.stream_route(to.address, payload)
        {
            link.send(
                route,
                Destination::One(to),
                BULK_PORT,
                local,
                buffer,
                length,
            );
            self.ring_later(LINK_DOORBELL);
            if let LinkRoute::LinkOnly(_) = route {
                return;
            }
        }
        let is_loopback = to.station == network.loopback.mac;
        if let Some(local) = network.local.or(is_loopback.then_some(network.loopback)) {
            self.send_by_switch(Destination::One(to), BULK_PORT, local, buffer, length);
        }
    }

    fn direct_route(&self, to: Endpoint) -> Option<BulkHeaders> {
        let network = self.network;
        let local = network.local.filter(|_| network.link.is_none())?;
        let is_direct = neighbours::next_hop(network.subnet?, to).is_none()
            && network.switch.is_remote(Mac(to.station));
        is_direct.then(|| BulkHeaders::new(to, local))
    }

    #[inline]
    fn send_direct(
        &self,
        route: &BulkHeaders,
        key: &StreamKey,
        body: &Body<'_>,
        buffer: &mut FrameBuffer,
    ) {
        let Some(nic) = &self.network.nic else { return };
        let Some(frame) = self.network.keyring.prepare_stream(key, body) else {
            return;
        };
        self.ring_later(UPLINK_DOORBELL);
        if !frame.is_sealed() {
            return self.put_direct(nic, route, |to| frame.write(to));
        }
        // Sealing takes long, and other cores would wait for the uplink meanwhile.
        let sealed = buffer.payload().first_chunk_mut().expect("a frame fits");
        let length = frame.write(sealed);
        self.put_direct(nic, route, |to| {
            to[..length].copy_from_slice(&sealed[..length]);
            length
        });
    }

    fn stream_capacity(&self, to: Endpoint) -> usize {
        if to.station == self.network.loopback.mac {
            return usize::MAX;
        }
        let capacity = |nic: &Nic<H::Nic>| nic.uplink.lock().stream_capacity();
        let by_switch = || self.network.nic.as_deref().map_or(0, capacity);
        let link = self.network.link.as_ref();
        match link.and_then(|link| Some((link, link.stream_route(to.address, Payload::Data)?))) {
            Some((link, LinkRoute::LinkOnly(_))) => capacity(&link.nic),
            Some((link, LinkRoute::Both(_))) => capacity(&link.nic).max(by_switch()),
            None => by_switch(),
        }
    }

    fn has_link(&self) -> bool {
        self.network.has_link()
    }

    fn report_link_loss(&self, board: [u8; 4]) {
        self.network.report_link_loss(board);
    }
}

impl<H: NetHost> Batch<'_, H> {
    /// Has `write` make a stream's frame in the NIC's own buffer.
    #[inline(always)]
    fn put_direct(
        &self,
        nic: &Nic<H::Nic>,
        route: &BulkHeaders,
        write: impl FnOnce(&mut [u8; MAX_FRAME]) -> usize,
    ) {
        nic.uplink.lock().send_own(
            #[inline(always)]
            |slot| {
                let (headers, payload) = slot.split_first_chunk_mut().expect("a frame fits");
                let bytes = write(payload.first_chunk_mut().expect("a frame fits"));
                route.write(headers, bytes as u16);
                self.network.switch.count_own(headers.len() + bytes);
                headers.len() + bytes
            },
        );
    }

    fn send_by_switch(
        &self,
        to: Destination,
        port: u16,
        local: LocalAddress,
        buffer: &mut FrameBuffer,
        length: usize,
    ) {
        let to = match to {
            Destination::One(peer) => self.resolve(local, peer).map(Destination::One),
            Destination::Everyone => Some(to),
        };
        let Some(to) = to else { return };
        if let Ok(frame) = OwnFrame::new(datagram::add_headers(to, port, local, buffer, length)) {
            self.network.switch.send_own(&frame, self);
        }
    }

    /// Returns `to` with the Ethernet address of its next hop, or `None` while ARP has not found that.
    fn resolve(&self, local: LocalAddress, to: Endpoint) -> Option<Endpoint> {
        let network = self.network;
        let Some(hop) = network
            .subnet
            .and_then(|subnet| neighbours::next_hop(subnet, to))
        else {
            return Some(to);
        };
        let lookup = network.arp_cache.lock().look_up(hop, now_micros());
        if lookup.is_request_due
            && let Ok(request) = OwnFrame::new(&neighbours::arp_request(local, hop))
        {
            network.switch.send_own(&request, self);
        }
        if network.relays.lock().is_alive(to.station, now_micros()) {
            return Some(to);
        }
        let last_seen = (to.station != UNKNOWN_MAC).then_some(to.station);
        let station = lookup.mac.or(last_seen)?;
        Some(Endpoint { station, ..to })
    }
}
