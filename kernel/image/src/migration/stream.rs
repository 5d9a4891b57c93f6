//! Both ends of a [bulk stream](cluster_proto::bulk) on this board: frames come from a place's [lane](super::inbox),
//! and leave by the network.

use alloc::boxed::Box;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamKey};
use cluster_proto::bulk::{Chunk, MAX_RING, ReceiveWindow, ReceiverStatus, SendWindow};
use cluster_proto::ids::Span;
use el2_hyp::arch::timer;
use el2_hyp::host::{Host, Network as _};

use super::inbox;
use crate::clock::now;
use crate::net;
use crate::net::datagram::FrameBuffer;
use kernel::net::FrameBatch;

/// Chunks that a turn makes or looks at, with their tags, some 2,700 instructions each: heartbeats wait for a turn.
pub const BATCH: usize = 16;
/// How long the receiving end may be silent.
pub const TIMEOUT: Span = Span::millis(3_000);
/// When the board's card is looked at again that had no room.
const CARD_FULL: Span = Span(250);
/// How often it says that it is there while nothing comes, microseconds.
const TELL_EVERY_US: u64 = 200_000;

/// What either end has.
pub struct Route {
    /// Whose lane it uses.
    pub place: usize,
    pub key: StreamKey,
    peer: Endpoint,
    /// The frame that has come last.
    frame: Box<[u8; MAX_FRAME]>,
    /// Where the frame is made that is sent next.
    to_send: Box<FrameBuffer>,
}

impl Route {
    /// From the lane of a place to `peer`.
    pub fn new(place: usize, key: StreamKey, peer: Endpoint) -> Self {
        Self {
            place,
            key,
            peer,
            frame: Box::new([0; MAX_FRAME]),
            to_send: Box::new(FrameBuffer::EMPTY),
        }
    }

    fn send(&mut self, body: &Body<'_>, view: &impl FrameBatch) {
        view.send_bulk(self.peer, &self.key, body, &mut self.to_send);
    }
}

fn ring() -> Box<[Chunk]> {
    alloc::vec![Chunk::EMPTY; MAX_RING].into_boxed_slice()
}

/// The sending end.
pub struct StreamSender {
    pub way: Route,
    pub out: SendWindow<Box<[Chunk]>>,
    /// The board's card had no room for the last batch.
    is_card_full: bool,
}

impl StreamSender {
    pub fn new(way: Route) -> Self {
        let out = SendWindow::new(ring(), now());
        Self {
            way,
            out,
            is_card_full: false,
        }
    }

    /// Takes in what the other end has said.
    pub fn hear(&mut self) {
        let way = &mut self.way;
        while let Some(length) = inbox::next_frame(way.place, &mut way.frame) {
            if let Some(Body::Seen(seen)) = way.key.read(&way.frame[..length]) {
                self.out.on_ack(now(), &seen);
            }
        }
    }

    /// Whether the other end has not answered for so long.
    pub fn is_silent(&self, timeout: Span) -> bool {
        now().since(self.out.last_heard()) >= timeout
    }

    /// Sends a batch: chunks that were lost, then what there is room for of `bytes`. How many chunks went, and how many
    /// of the bytes.
    pub fn send(&mut self, host: &impl Host, bytes: &[u8]) -> (usize, usize) {
        let Some(network) = net::network() else {
            return (0, 0);
        };
        let (here, _) = (crate::host::CoreHost::current(), host);
        let (view, now) = (network.batch(&here), now());
        if network.has_link() && self.out.has_lost(now) {
            network.report_link_loss(self.way.peer.address);
        }
        let room = BATCH.min(view.stream_capacity(self.way.peer));
        self.is_card_full = room == 0;
        let (mut chunks, mut done) = (0, 0);
        while chunks < room
            && let Some(number) = self.out.next_lost(now)
        {
            self.send_chunk(number, &view);
            chunks += 1;
        }
        while chunks < room && done < bytes.len() && self.out.can_send() {
            let end = bytes.len().min(done + self.out.chunk_length());
            let number = self.out.push(crate::clock::now(), &bytes[done..end]);
            self.send_chunk(number, &view);
            (chunks, done) = (chunks + 1, end);
        }
        view.finish();
        (chunks, done)
    }

    /// Asks the other end how it stands.
    pub fn ask(&mut self, host: &impl Host) {
        if let Some((network, last)) = net::network().zip(self.out.last()) {
            let (here, _) = (crate::host::CoreHost::current(), host);
            let view = network.batch(&here);
            self.send_chunk(last, &view);
            view.finish();
        }
    }

    fn send_chunk(&mut self, number: u32, view: &impl FrameBatch) {
        for body in self.out.frames(number) {
            self.way.send(&body, view);
        }
    }

    /// When there may be more to send, by the counter, and after `most` at the latest.
    pub fn due(&self, most: Span) -> u64 {
        let wait = match self.is_card_full {
            true => CARD_FULL,
            false => self.out.deadline().since(now()).min(most),
        };
        timer::now() + timer::ticks(wait.0)
    }
}

/// The receiving end.
pub struct StreamReceiver {
    pub way: Route,
    pub verdict: ReceiverStatus,
    /// When the other end was told last, and when it was heard, by the counter.
    pub told: u64,
    pub heard: u64,
    /// Frames have come since it was told.
    is_untold: bool,
    into: ReceiveWindow<Box<[Chunk]>>,
}

impl StreamReceiver {
    pub fn new(way: Route) -> Self {
        Self {
            way,
            verdict: ReceiverStatus::Going,
            told: 0,
            heard: timer::now(),
            is_untold: false,
            into: ReceiveWindow::new(ring()),
        }
    }

    /// Looks at a batch of frames. While more is wanted, `deliver` gets their bytes in order.
    ///
    /// # Errors
    /// What `deliver` says: the caller refuses the stream.
    pub fn take<E>(&mut self, mut deliver: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let way = &mut self.way;
        for _ in 0..BATCH {
            let Some(length) = inbox::next_frame(way.place, &mut way.frame) else {
                break;
            };
            self.is_untold = true;
            if let Some(body) = way.key.read(&way.frame[..length]) {
                self.heard = timer::now();
                if self.verdict == ReceiverStatus::Going {
                    self.into.receive(&body, &mut deliver)?;
                }
            }
        }
        Ok(())
    }

    /// Tells the other end what has come, if that is news, or it has not been told for long.
    pub fn tell(&mut self, host: &impl Host) -> inbox::Poll {
        let due = self.told + timer::ticks(TELL_EVERY_US);
        if !self.is_untold && timer::now() < due {
            return inbox::Poll::Until(due);
        }
        (self.told, self.is_untold) = (timer::now(), false);
        if let Some(network) = net::network() {
            let (here, _) = (crate::host::CoreHost::current(), host);
            let view = network.batch(&here);
            self.way
                .send(&Body::Seen(self.into.ack(self.verdict)), &view);
            view.finish();
        }
        inbox::Poll::Busy
    }
}
