//! The sending end of a stream: it cuts a [`Source`] into chunks and sends them as the window and the credit allow.
//!
//! The *window* tracks the unacknowledged chunks. The *credit* is flow control: the receiver names the first chunk for
//! which its *sink*, the consumer of the bytes, has no room.

use super::credit::Credit;
use super::frame::{Body, StreamKey};
use super::{BATCH, Chunk, ReceiverStatus, SendWindow, Source, Transport};
use crate::ids::{Micros, Span};

/// How often a sender that waits only for a credit, or for the receiver's final status, asks for it.
const ACK_REQUEST_INTERVAL: Span = Span::millis(20);
/// How soon a full transmit queue is tried again, in microseconds.
const TRANSPORT_RETRY: Span = Span(250);
/// The number of chunks after which a stream without laps has to be replaced, well before the numbers wrap: about 6 TB.
const MAX_CHUNKS: u32 = u32::MAX - (1 << 16);

/// What one [`Sender::poll`] has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sent {
    /// The number of chunks, including retransmissions.
    pub chunks: usize,
    /// The number of bytes consumed from the source.
    pub bytes: usize,
}

/// What a sender has measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SenderStats {
    /// The smoothed round-trip time.
    pub round_trip: Span,
    /// The shortest round-trip time, once one has been measured.
    pub shortest_round_trip: Option<Span>,
    /// The number of chunks that were sent again.
    pub retransmissions: u64,
}

/// The sending end of a stream. `R` is the ring that holds unacknowledged chunks.
pub struct Sender<R> {
    window: SendWindow<R>,
    credit: Credit,
    is_finished: bool,
    /// When a chunk or a request for an ack was last sent.
    sent_at: Micros,
    /// When to try again, if the transmit queue was full at the last poll.
    retry_at: Option<Micros>,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Sender<R> {
    /// Opens a stream.
    ///
    /// # Panics
    /// If `ring` is empty or longer than [`MAX_RING`](super::MAX_RING).
    pub fn new(ring: R, now: Micros) -> Self {
        Self {
            window: SendWindow::new(ring, now),
            credit: Credit::UNLIMITED,
            is_finished: false,
            sent_at: now,
            retry_at: None,
        }
    }

    /// Handles an authenticated frame from the receiver.
    pub fn on_frame(&mut self, now: Micros, body: &Body<'_>) {
        match body {
            Body::Seen(ack) => self.window.on_ack(now, ack),
            // Any reply other than an ack.
            Body::Word(bytes) => {
                if let Some(credit) = Credit::from_bytes(bytes) {
                    self.on_credit(now, credit);
                }
            }
            Body::Chunk { .. } | Body::Part { .. } => {}
        }
    }

    fn on_credit(&mut self, now: Micros, credit: Credit) {
        if credit.sequence <= self.credit.sequence {
            return;
        }
        let was_blocked = self.is_blocked();
        self.credit = credit;
        if was_blocked || self.is_blocked() {
            self.window.restart_timers(now);
        }
    }

    /// True if the sink is full. Unacknowledged chunks then wait in the receiver's ring, and do not count as lost.
    fn is_blocked(&self) -> bool {
        self.credit.limit <= self.window.first_missing()
    }

    /// Sends up to [`BATCH`] chunks: first those that were lost, then new ones from `source`.
    ///
    /// Poll again at once if any were sent. Otherwise wait for a frame, for more bytes or for the
    /// [deadline](Self::deadline).
    ///
    /// # Errors
    /// The source's.
    pub fn poll<S: Source>(
        &mut self,
        now: Micros,
        source: &mut S,
        transport: &mut impl Transport,
    ) -> Result<Sent, S::Error> {
        let budget = BATCH.min(transport.capacity());
        self.retry_at = (budget == 0).then(|| now.after(TRANSPORT_RETRY));
        let mut sent = Sent::default();
        while sent.chunks < budget
            && !self.is_blocked()
            && let Some(number) = self.window.next_lost(now)
        {
            self.transmit(now, number, transport);
            sent.chunks += 1;
        }
        while sent.chunks < budget
            && self.window.can_send()
            && self.window.next() < self.credit.limit
        {
            let max = self.window.chunk_length();
            let bytes = source.peek(max)?;
            let length = bytes.len().min(max);
            if length == 0 {
                break;
            }
            // Loss detection orders chunks by their timestamps, so those of one batch must differ.
            let stamp = now.after(Span(sent.chunks as u64));
            let number = self.window.push(stamp, &bytes[..length]);
            source.consume(length);
            self.transmit(now, number, transport);
            sent.chunks += 1;
            sent.bytes += length;
        }
        if budget > 0 && self.ack_request_at().is_some_and(|at| at <= now) {
            // An acknowledged chunk is sent without its bytes, and the receiver answers it like any duplicate.
            self.transmit(now, self.window.first_missing() - 1, transport);
        }
        Ok(sent)
    }

    fn transmit(&mut self, now: Micros, number: u32, transport: &mut impl Transport) {
        self.sent_at = now;
        for body in self.window.frames(number) {
            transport.send(&body);
        }
    }

    /// When to ask for an ack, if the sender waits for something that no retransmission would bring.
    fn ack_request_at(&self) -> Option<Micros> {
        let is_waiting = self.is_blocked() || self.is_finished && self.is_all_acked();
        // `Going` means that the receiver has not given its final status yet.
        (is_waiting && self.is_accepted() && self.status() == ReceiverStatus::Going)
            .then(|| self.sent_at.after(ACK_REQUEST_INTERVAL))
    }

    /// Returns true if an accepted stream has sent nothing for `interval`. The next [poll](Self::poll) then asks for an
    /// ack, which shows the receiver that the sender is alive.
    pub fn keep_alive(&mut self, now: Micros, interval: Span) -> bool {
        let is_due = self.is_accepted() && now.since(self.sent_at) >= interval;
        if is_due {
            self.window.request_ack();
        }
        is_due
    }

    /// Declares that the source has ended. From now on, polling asks for the receiver's final [status](Self::status).
    pub fn finish(&mut self) {
        self.is_finished = true;
    }

    /// When to [poll](Self::poll) if nothing else happens. It may be in the past, and is `u64::MAX` for never.
    pub fn deadline(&self) -> Micros {
        self.retry_at.unwrap_or_else(|| {
            let request_at = self.ack_request_at().unwrap_or(Micros(u64::MAX));
            if self.is_blocked() {
                request_at
            } else {
                request_at.min(self.window.deadline())
            }
        })
    }

    /// The receiver's status, as last reported.
    pub fn status(&self) -> ReceiverStatus {
        self.window.status()
    }

    /// True once the receiver has acknowledged the first chunk, and thereby accepted the stream.
    pub fn is_accepted(&self) -> bool {
        self.window.first_missing() > 0
    }

    /// True if the receiver's sink has taken every chunk sent so far.
    pub fn is_all_acked(&self) -> bool {
        self.window.is_all_acked()
    }

    /// True if the receiver has not answered for `timeout`, or has answered without getting any of the chunks in
    /// flight. One that reports a full sink is not silent.
    pub fn is_silent(&self, now: Micros, timeout: Span) -> bool {
        now.since(self.window.last_heard()) >= timeout
    }

    /// Takes a network `outage`, which has just passed, off the receiver's [silence](Self::is_silent).
    #[cold]
    pub fn discount_outage(&mut self, now: Micros, outage: Span) {
        self.window.discount_outage(now, outage);
    }

    /// True if the path seems to have lost a chunk. A board with two networks then uses both for a while.
    pub fn has_lost(&self, now: Micros) -> bool {
        !self.is_blocked() && self.window.has_lost(now)
    }

    /// Begins the next lap, also for the stream's `key`, if `lap_chunks` have been sent and all are acknowledged. Call
    /// it just before sending more, since the receiver's acks are rejected until it has had a chunk of that lap.
    #[inline]
    pub fn begin_lap_if_due(&mut self, key: &mut StreamKey, lap_chunks: u32) {
        if self.window.is_lap_over(lap_chunks) && self.window.is_all_acked() {
            self.credit.rewind(self.window.begin_lap());
            key.begin_lap();
        }
    }

    /// True if the stream is running out of chunk numbers, and has to be replaced by a new one.
    pub fn is_exhausted(&self) -> bool {
        self.window.next() >= MAX_CHUNKS
    }

    /// What has been measured so far.
    pub fn stats(&self) -> SenderStats {
        let (round_trip, retransmissions) = self.window.report();
        SenderStats {
            round_trip,
            shortest_round_trip: self.window.shortest(),
            retransmissions,
        }
    }

    /// Closes the stream, and returns its ring for reuse.
    pub(crate) fn into_ring(self) -> R {
        self.window.into_ring()
    }
}
