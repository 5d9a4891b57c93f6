//! An image sent over a [bulk stream](crate::bulk): the request, and both ends.
//!
//! The board that wants an image sends a [`StreamRequest`] to a board or tool that has it, which answers with an
//! [`ImageSender`] if it can. The board [fetches pieces](super::fetch) until the stream flows, and again if it stalls,
//! so a request needs no refusal and no retransmission.

use core::cell::RefCell;
use core::convert::Infallible;
use core::ops::Range;

use super::fetch::{self, Fetch, State, Store};
use crate::bulk::frame::{Addressee, Body, StreamId, StreamKey, StreamSecret};
use crate::bulk::{
    BATCH, CHUNK, Chunk, Receiver, ReceiverStatus, Refusal, SAFE_CHUNK, Sender, Sent, Sink, Source,
    Transport,
};
use crate::ids::{BoardId, Epoch, Era, Micros, MigrationId, Span};
use crate::state::types::Digest;
use crate::wire::auth::FrameKey;
use crate::wire::codec::record;

/// A stream that delivers nothing for this long is replaced by a new one.
const STALL_TIMEOUT: Span = Span::millis(700);
const _: () = assert!(
    2 * STALL_TIMEOUT.0 < fetch::TIMEOUT.0,
    "a source gets more than one request"
);

/// The most chunks that are hashed between two polls. One retransmission can release a whole ring of them, and
/// heartbeats wait meanwhile.
const DELIVERY_BUDGET: usize = 2 * BATCH;

record! {
    /// Asks for the rest of an image as a stream.
    #[derive(Copy)]
    StreamRequest {
        /// The image.
        digest: Digest,
        /// The offset of the stream's first byte in the image.
        offset: u32,
        /// Distinguishes this stream from all others of the same image.
        nonce: u64,
        /// The [tag](FrameKey::cluster) of the cluster key to use. There are two while the key is being changed.
        cluster: u32,
    }
}

impl StreamRequest {
    fn stream_key(&self, key: &FrameKey) -> StreamKey {
        // A board without random numbers repeats its nonces after a reboot, so the contents are part of the id.
        let [a, b, c, d, e, f, g, h, ..] = self.digest;
        let contents = u64::from_le_bytes([a, b, c, d, e, f, g, h]) ^ u64::from(self.offset);
        let id = StreamId {
            guest: StreamId::NO_GUEST,
            epoch: Epoch(self.nonce),
            id: MigrationId::of_file(contents),
        };
        StreamSecret::new(&key.key, key.cluster).stream(Era::BLANK, id)
    }
}

/// What an [`ImageSender`] needs from the board or tool on which it runs.
pub trait ImageIo {
    /// Why the image could not be read.
    type Error;

    /// Fills `buffer` with the image's bytes from `offset` on.
    ///
    /// # Errors
    /// The image could not be read.
    fn read(&mut self, offset: u32, buffer: &mut [u8]) -> Result<(), Self::Error>;

    /// How many chunks fit into the transmit queue now.
    fn capacity(&mut self) -> usize {
        usize::MAX
    }

    /// Sends a frame to the board that has asked for the image.
    fn send(&mut self, key: &StreamKey, body: &Body<'_>);
}

/// Answers one [`StreamRequest`]. `R` is the stream's ring.
pub struct ImageSender<R> {
    key: StreamKey,
    sender: Sender<R>,
    /// The bytes of the image that have yet to be sent.
    unsent: Range<u32>,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> ImageSender<R> {
    /// Opens the stream for an image of `length` bytes. `key` is the cluster key that the request names.
    pub fn new(request: &StreamRequest, length: u32, key: &FrameKey, ring: R, now: Micros) -> Self {
        Self {
            key: request.stream_key(key),
            sender: Sender::new(ring, now),
            unsent: request.offset..length,
        }
    }

    /// Names the board that has asked, for [encryption](crate::encryption).
    #[must_use]
    pub fn to(mut self, board: BoardId) -> Self {
        self.key = self.key.to(Addressee::Board(board));
        self
    }

    /// Handles a frame from the bulk port: an ack or a credit, which are never encrypted. Returns whether it belongs to
    /// this stream.
    pub fn on_frame(&mut self, now: Micros, frame: &[u8]) -> bool {
        let body = self.key.read(frame);
        body.inspect(|body| self.sender.on_frame(now, body))
            .is_some()
    }

    /// Sends a batch, like [`Sender::poll`].
    ///
    /// # Errors
    /// The image could not be read.
    pub fn poll<I: ImageIo>(&mut self, now: Micros, io: &mut I) -> Result<Sent, I::Error> {
        // The sender never calls its source and its transport at the same time.
        let io = &RefCell::new(io);
        // Path probing needs one acknowledged chunk to start from, so the first has to pass any network.
        let length = if self.sender.is_accepted() {
            CHUNK
        } else {
            SAFE_CHUNK
        };
        let mut source = ImageSource {
            io,
            unsent: &mut self.unsent,
            buffer: &mut [0; CHUNK][..length],
        };
        self.sender
            .poll(now, &mut source, &mut ImageTransport { io, key: &self.key })
    }

    /// When to [poll](Self::poll) if the last poll has sent nothing. It may be in the past.
    pub fn deadline(&self) -> Micros {
        self.sender.deadline()
    }

    /// The offset in the image up to which bytes have been sent.
    pub fn offset(&self) -> u32 {
        self.unsent.start
    }

    /// True if the receiver has closed the stream or fallen silent.
    pub fn is_over(&self, now: Micros) -> bool {
        self.sender.status() != ReceiverStatus::Going || self.sender.is_silent(now, fetch::TIMEOUT)
    }

    pub(crate) fn has_lost(&self, now: Micros) -> bool {
        self.sender.is_accepted() && self.sender.has_lost(now)
    }

    pub(crate) fn into_ring(self) -> R {
        self.sender.into_ring()
    }
}

struct ImageSource<'a, 'io, I> {
    io: &'a RefCell<&'io mut I>,
    unsent: &'a mut Range<u32>,
    buffer: &'a mut [u8],
}

impl<I: ImageIo> Source for ImageSource<'_, '_, I> {
    type Error = I::Error;

    fn peek(&mut self, max: usize) -> Result<&[u8], I::Error> {
        let length = max.min(self.buffer.len()).min(self.unsent.len());
        let buffer = &mut self.buffer[..length];
        if length > 0 {
            self.io.borrow_mut().read(self.unsent.start, buffer)?;
        }
        Ok(buffer)
    }

    fn consume(&mut self, count: usize) {
        self.unsent.start += count as u32;
    }
}

struct ImageTransport<'a, 'io, I> {
    io: &'a RefCell<&'io mut I>,
    key: &'a StreamKey,
}

impl<I: ImageIo> Transport for ImageTransport<'_, '_, I> {
    fn capacity(&mut self) -> usize {
        self.io.borrow_mut().capacity()
    }

    fn send(&mut self, body: &Body<'_>) {
        self.io.borrow_mut().send(self.key, body);
    }
}

/// Receives the stream of one [`StreamRequest`] into a [`Fetch`].
pub(crate) struct ImageReceiver<R> {
    key: StreamKey,
    receiver: Receiver<R>,
    /// The offset in the image of the stream's next byte.
    offset: u32,
    /// When the stream was requested, or last delivered a chunk.
    progress_at: Micros,
    /// What is left of [`DELIVERY_BUDGET`].
    budget: usize,
    has_backlog: bool,
}

impl<R: AsMut<[Chunk]>> ImageReceiver<R> {
    pub fn new(request: &StreamRequest, key: &FrameKey, ring: R, now: Micros) -> Self {
        Self {
            key: request.stream_key(key),
            receiver: Receiver::new(ring, now),
            offset: request.offset,
            progress_at: now,
            budget: DELIVERY_BUDGET,
            has_backlog: false,
        }
    }

    /// The key with which to read the stream's frames.
    pub fn key(&self) -> &StreamKey {
        &self.key
    }

    /// Handles the `body` of a frame, or without one continues with the [backlog](Self::has_backlog). The sender
    /// may have `credit` chunks in flight. Returns the state of the fetch if the stream has advanced.
    pub fn receive(
        &mut self,
        now: Micros,
        body: Option<&Body<'_>>,
        credit: u32,
        fetch: &mut Fetch,
        store: &mut impl Store,
    ) -> Option<State> {
        let mut sink = ImageSink {
            fetch,
            store,
            offset: &mut self.offset,
            budget: &mut self.budget,
            now,
            credit,
            state: None,
        };
        let Ok(()) = match body {
            Some(body) => self.receiver.on_frame(now, body, &mut sink),
            None => self.receiver.deliver(&mut sink),
        };
        self.has_backlog = !sink.is_ready();
        sink.state.inspect(|_| self.progress_at = now)
    }

    /// True if chunks may be waiting in the ring because the budget ran out.
    pub fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    /// True once the source has sent a chunk. One that has no free stream is sent no acks.
    pub fn is_answered(&self) -> bool {
        self.receiver.delivered() > 0
    }

    /// True once frames have passed in both directions: the second chunk is sent only after an ack of the first.
    pub fn is_flowing(&self) -> bool {
        self.receiver.delivered() > 1
    }

    pub fn is_stalled(&self, now: Micros) -> bool {
        now.since(self.progress_at) >= STALL_TIMEOUT
    }

    /// When an ack or the backlog is due, or the stream counts as stalled. It is never before `now`.
    pub fn deadline(&self, now: Micros) -> Micros {
        if self.has_backlog {
            return now;
        }
        let mut due = self.progress_at.after(STALL_TIMEOUT);
        if self.is_answered() {
            due = due.min(self.receiver.deadline());
        }
        due.max(now)
    }

    /// Sends an ack if one is due, and renews the budget.
    pub fn poll(&mut self, now: Micros, mut send: impl FnMut(&StreamKey, &Body<'_>)) {
        self.budget = DELIVERY_BUDGET;
        if self.is_answered() {
            self.receiver
                .poll(now, &mut |body: &Body<'_>| send(&self.key, body));
        }
    }

    /// Tells the sender to stop, and returns the ring. A sender that misses this times out.
    pub fn close(mut self, now: Micros, send: impl FnMut(&StreamKey, &Body<'_>)) -> R {
        self.receiver
            .set_status(ReceiverStatus::Refused(Refusal::Unawaited));
        self.poll(now, send);
        self.receiver.into_ring()
    }
}

struct ImageSink<'a, S> {
    fetch: &'a mut Fetch,
    store: &'a mut S,
    offset: &'a mut u32,
    budget: &'a mut usize,
    now: Micros,
    credit: u32,
    /// The state of the fetch after the last chunk that was written.
    state: Option<State>,
}

impl<S: Store> Sink for ImageSink<'_, S> {
    type Error = Infallible;

    fn capacity(&self) -> Option<u32> {
        Some(self.credit)
    }

    fn is_ready(&self) -> bool {
        *self.budget > 0
    }

    fn write(&mut self, chunk: &[u8]) -> Result<(), Infallible> {
        *self.budget -= 1;
        if self.state.is_none_or(|state| state == State::Going) {
            self.state = Some(self.fetch.append(*self.offset, chunk, self.now, self.store));
            *self.offset = self.offset.saturating_add(chunk.len() as u32);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bulk::MAX_RING;

    struct Discard;

    impl Store for Discard {
        fn write(&mut self, _: &Digest, _: u32, _: &[u8]) {}
        fn read(&self, _: &Digest, _: u32, _: &mut [u8]) -> bool {
            false
        }
    }

    #[test]
    fn chunks_behind_a_gap_are_hashed_in_bounded_steps() {
        let (now, key) = (Micros(0), FrameKey::new([9; 32], "home"));
        let request = StreamRequest {
            digest: [7; 32],
            offset: 0,
            nonce: 1,
            cluster: key.cluster,
        };
        let mut fetch = Fetch::new(request.digest, 1_000, now);
        let mut receiver =
            ImageReceiver::new(&request, &key, std::vec![Chunk::EMPTY; MAX_RING], now);
        for number in (0..88).rev() {
            let bytes = &[1];
            let body = Body::Chunk { number, bytes };
            receiver.receive(now, Some(&body), 88, &mut fetch, &mut Discard);
        }
        for received in [32, 64, 88] {
            assert_eq!(fetch.received(), received);
            receiver.poll(now, |_, _| {});
            assert_eq!(receiver.deadline(now) == now, received < 88);
            receiver.receive(now, None, 88, &mut fetch, &mut Discard);
        }
    }
}
