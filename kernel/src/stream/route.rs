//! Connects [`cluster_proto::bulk`]'s sender and receiver to the board: frames come from the slot's inbox, are
//! authenticated and decrypted here, and leave through the network. Windows, retransmission and acks are the
//! protocol's job.

use alloc::boxed::Box;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{Body, StreamId, StreamKey, peek};
use cluster_proto::bulk::{
    BATCH, Chunk, MAX_RING, Receiver, ReceiverStatus, Refusal, Sender, Sent, Sink, Transport,
};
use cluster_proto::encryption::Plaintext;
use cluster_proto::ids::Span;
use el2_hyp::host::Network as _;

use super::frame_queue::ReceivedFrame;
use super::{Poll, StreamHost};
use crate::limits::LAP_CHUNKS;
use crate::net::datagram::FrameBuffer;
use crate::net::{BulkHeaders, FrameBatch};
use crate::time::{self, Ticks};

/// How long a sender waits for a receiver that does not answer.
pub(crate) const RECEIVER_TIMEOUT: Span = Span::millis(3_000);

/// The path between a guest slot and the other end of its stream.
pub(crate) struct Route {
    pub slot: usize,
    pub key: StreamKey,
    peer: Endpoint,
    received: ReceivedFrame,
    /// Reused for every frame, so that unchanged packet headers are not written again.
    outgoing: Box<FrameBuffer>,
}

impl Route {
    pub fn new(slot: usize, key: StreamKey, peer: Endpoint) -> Self {
        Self {
            slot,
            key,
            peer,
            received: ReceivedFrame::empty(),
            outgoing: Box::new(FrameBuffer::EMPTY),
        }
    }

    pub fn id(&self) -> StreamId {
        self.key.name()
    }
}

/// A route, for the duration of one batch of frames.
struct RouteTransport<'a, B> {
    route: &'a mut Route,
    batch: &'a B,
    /// The headers of the shortcut to the NIC, if the frames can take it.
    direct: Option<BulkHeaders>,
}

impl<B: FrameBatch> Transport for RouteTransport<'_, B> {
    fn capacity(&mut self) -> usize {
        self.batch.stream_capacity(self.route.peer)
    }

    fn send(&mut self, body: &Body<'_>) {
        let route = &mut *self.route;
        match &self.direct {
            Some(headers) => self
                .batch
                .send_direct(headers, &route.key, body, &mut route.outgoing),
            None => self
                .batch
                .send_bulk(route.peer, &route.key, body, &mut route.outgoing),
        }
    }
}

fn new_ring() -> Box<[Chunk]> {
    alloc::vec![Chunk::EMPTY; MAX_RING].into_boxed_slice()
}

/// The sending end of a stream.
pub(crate) struct StreamSender {
    pub route: Route,
    pub sender: Sender<Box<[Chunk]>>,
}

impl StreamSender {
    pub fn new(route: Route) -> Self {
        Self {
            route,
            sender: Sender::new(new_ring(), time::now_micros()),
        }
    }

    /// Takes any new network outage off the receiver's silence, and returns it.
    #[inline]
    pub fn discount_outage(&mut self, host: &impl StreamHost) -> Option<Span> {
        let outage = host.streams().inboxes.take_outage(self.route.slot)?;
        self.sender.discount_outage(time::now_micros(), outage);
        Some(outage)
    }

    /// Handles all acks in the inbox.
    pub fn receive_acks(&mut self, host: &impl StreamHost) {
        let route = &mut self.route;
        // Acks are never encrypted.
        while host
            .streams()
            .inboxes
            .next_frame(route.slot, &mut route.received)
        {
            if let Some(body) = route.key.read(route.received.bytes()) {
                self.sender.on_frame(time::now_micros(), &body);
            }
        }
    }

    /// Keeps a stream that never ends from running out of chunk numbers. Call it when there are bytes to send.
    #[inline]
    pub fn begin_lap_if_due(&mut self) {
        self.sender
            .begin_lap_if_due(&mut self.route.key, LAP_CHUNKS);
    }

    /// Sends one batch: retransmissions, and then as much of `bytes` as the window allows.
    pub fn send(&mut self, host: &impl StreamHost, mut bytes: &[u8]) -> Sent {
        let (batch, now) = (host.begin_batch(), time::now_micros());
        // Loss may mean that the cluster's dedicated link is down. The main network is then used as well.
        if batch.has_link() && self.sender.has_lost(now) {
            batch.report_link_loss(self.route.peer.address);
        }
        let direct = match self.route.key.is_local() {
            true => None,
            false => batch.direct_route(self.route.peer),
        };
        let mut transport = RouteTransport {
            direct,
            route: &mut self.route,
            batch: &batch,
        };
        let Ok(sent) = self.sender.poll(now, &mut bytes, &mut transport);
        batch.finish();
        sent
    }

    /// When to [send](Self::send) again if no ack arrives: after `max_wait` at the latest.
    pub fn deadline(&self, max_wait: Span) -> Ticks {
        time::after_us(
            self.sender
                .deadline()
                .since(time::now_micros())
                .min(max_wait)
                .0,
        )
    }
}

/// The receiving end of a stream.
pub(crate) struct StreamReceiver {
    pub route: Route,
    pub receiver: Receiver<Box<[Chunk]>>,
    plaintext: Plaintext,
}

impl StreamReceiver {
    pub fn new(route: Route) -> Self {
        Self {
            route,
            receiver: Receiver::new(new_ring(), time::now_micros()),
            plaintext: Plaintext::new(),
        }
    }

    /// Handles one batch of frames from the inbox, and writes their chunks to `sink` in order. A frame takes about
    /// 2,700 instructions, or 13,000 if it is encrypted, and heartbeats wait for the whole batch.
    ///
    /// # Errors
    /// The sink's. The caller then [refuses](Self::refuse) the stream with the matching reason.
    pub fn receive<S: Sink>(
        &mut self,
        host: &impl StreamHost,
        sink: &mut S,
    ) -> Result<(), S::Error> {
        let (route, now) = (&mut self.route, time::now_micros());
        let keyring = Some(host.keyring());
        for _ in 0..BATCH {
            if !host
                .streams()
                .inboxes
                .next_frame(route.slot, &mut route.received)
            {
                break;
            }
            let frame = route.received.bytes();
            if let Some((_, Some(number))) = peek(frame)
                && self.receiver.opens_lap(number)
                && (route.key)
                    .begin_lap_if(|key| self.plaintext.read(keyring, key, frame).is_some())
            {
                self.receiver.begin_lap();
            }
            if let Some(body) = self.plaintext.read(keyring, &route.key, frame) {
                self.receiver.on_frame(now, &body, sink)?;
            }
        }
        Ok(())
    }

    /// Accepts no more chunks. Further acks carry the reason.
    pub fn refuse(&mut self, reason: Refusal) {
        self.receiver.set_status(ReceiverStatus::Refused(reason));
    }

    /// Sends an ack if one is due.
    pub fn acknowledge(&mut self, host: &impl StreamHost) -> Poll {
        let (now, due) = (time::now_micros(), self.receiver.deadline());
        if now < due {
            return Poll::Until(time::after_us(due.since(now).0));
        }
        let batch = host.begin_batch();
        self.receiver.poll(
            now,
            &mut RouteTransport {
                route: &mut self.route,
                batch: &batch,
                direct: None,
            },
        );
        batch.finish();
        Poll::Again
    }
}
