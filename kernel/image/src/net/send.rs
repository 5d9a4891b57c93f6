//! How the board's own datagrams leave: by which card, and to which station.

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamKey};
use el2_hyp::arch::timer;
use el2_hyp::host::Host;
use el2_hyp::switch::OwnFrame;

use super::link::LinkRoute;
use super::ports::Batch;
use super::{Network, Nic, datagram, neighbours};

impl Network {
    /// Sends a datagram to the cluster. One that finds no room is lost, as frames are. `view` is finished by the
    /// caller.
    pub fn send_datagram(&self, to: Destination, bytes: &[u8], view: &Batch<'_, impl Host>) {
        let Some(own) = self.own else { return };
        let mut room = datagram::FrameBuffer::EMPTY;
        let fill = |room: &mut [u8; datagram::MAX_BYTES]| {
            room[..bytes.len()].copy_from_slice(bytes);
            bytes.len()
        };
        if let Some(link) = &self.link
            && let Some(way) = link.route(to, bytes)
        {
            let from = (own, datagram::PORT);
            if link.send(way, from, to, (&mut room, view), fill) {
                return;
            }
        }
        self.send_from((own, datagram::PORT), to, (&mut room, view), fill);
    }

    /// For how many frames of a bulk stream to that end the card has room by which they go.
    pub fn stream_capacity(&self, to: Endpoint) -> usize {
        if to.station == self.itself.mac {
            return usize::MAX;
        }
        let room = |wire: &Nic| wire.uplink.lock().stream_capacity();
        let usual = || self.wire.as_deref().map_or(0, room);
        let link = self.link.as_ref();
        match link.and_then(|link| Some((link, link.stream_route(to.address, false)?))) {
            Some((link, LinkRoute::LinkOnly(_))) => room(&link.wire),
            Some((link, LinkRoute::Both(_))) => room(&link.wire).max(usual()),
            None => usual(),
        }
    }

    /// Sends a frame of the bulk stream with that key to its other end, as [`send_datagram`](Self::send_datagram) does.
    /// It is made in `room`.
    pub fn send_bulk(
        &self,
        to: Endpoint,
        (key, body): (&StreamKey, &Body<'_>),
        room: &mut datagram::FrameBuffer,
        view: &Batch<'_, impl Host>,
    ) {
        const { assert!(MAX_FRAME <= datagram::MAX_BYTES) };
        let fill = |room: &mut [u8; datagram::MAX_BYTES]| {
            key.write(body, room.first_chunk_mut().expect("a datagram has room"))
        };
        let is_short = matches!(body, Body::Seen(_) | Body::Word(_));
        if let Some((link, own)) = self.link.as_ref().zip(self.own)
            && let Some(way) = link.stream_route(to.address, is_short)
        {
            let from = (own, datagram::BULK_PORT);
            if link.send(way, from, Destination::One(to), (room, view), fill) {
                return;
            }
        }
        let is_own = to.station == self.itself.mac;
        if let Some(own) = self.own.or(is_own.then_some(self.itself)) {
            let from = (own, datagram::BULK_PORT);
            self.send_from(from, Destination::One(to), (room, view), fill);
        }
    }

    fn send_from(
        &self,
        (own, port): (datagram::LocalAddress, u16),
        to: Destination,
        (room, view): (&mut datagram::FrameBuffer, &Batch<'_, impl Host>),
        fill: impl FnOnce(&mut [u8; datagram::MAX_BYTES]) -> usize,
    ) {
        let to = match to {
            Destination::One(one) => self.resolve(own, one, view).map(Destination::One),
            Destination::Everyone => Some(to),
        };
        let Some(to) = to else { return };
        if let Ok(frame) = OwnFrame::new(datagram::write(to, port, own, room, fill)) {
            self.switch.send_own(&frame, view);
        }
    }

    /// `to` with the station that takes its frames. One that is not known is asked for, and what was for it is lost.
    fn resolve(
        &self,
        own: datagram::LocalAddress,
        to: Endpoint,
        view: &Batch<'_, impl Host>,
    ) -> Option<Endpoint> {
        let hop = self.place.and_then(|place| neighbours::next_hop(place, to));
        let Some(hop) = hop else { return Some(to) };
        let now_us = timer::microseconds(timer::now());
        let (found, asks) = self.neighbours.lock().find(hop, now_us);
        if asks && let Ok(question) = OwnFrame::new(&neighbours::arp_request(own, hop)) {
            self.switch.send_own(&question, view);
        }
        let heard = (to.station != neighbours::UNKNOWN_MAC).then_some(to.station);
        let station = found.or(heard)?;
        Some(Endpoint { station, ..to })
    }
}
