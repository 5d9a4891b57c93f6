//! The receiving end of a stream: it delivers chunks to a [`Sink`], and answers with acks and credits.

use super::credit::Credit;
use super::frame::Body;
use super::{Chunk, ReceiveWindow, ReceiverStatus, Refusal, Sink, Transport};
use crate::ids::{Micros, Span};

/// How often an idle receiver repeats its ack, to show that it is alive.
const KEEPALIVE_INTERVAL: Span = Span::millis(200);

/// The receiving end of a stream. `R` is the ring that holds chunks until the sink can take them.
///
/// Nothing is acknowledged before [`poll`](Self::poll), so the caller can handle a batch of frames, check what the sink
/// has made of them, and answer once.
pub struct Receiver<R> {
    window: ReceiveWindow<R>,
    status: ReceiverStatus,
    credit: Credit,
    heard_at: Micros,
    acked_at: Option<Micros>,
    /// True if a frame has arrived, or the status or the credit has changed, since the last ack.
    is_ack_due: bool,
}

impl<R: AsMut<[Chunk]>> Receiver<R> {
    /// Opens a stream.
    ///
    /// # Panics
    /// If `ring` is empty or longer than [`MAX_RING`](super::MAX_RING).
    pub fn new(ring: R, now: Micros) -> Self {
        Self {
            window: ReceiveWindow::new(ring),
            status: ReceiverStatus::Going,
            credit: Credit::UNLIMITED,
            heard_at: now,
            acked_at: None,
            is_ack_due: false,
        }
    }

    /// Handles an authenticated frame from the sender. A chunk that arrives in order reaches `sink` without a copy.
    ///
    /// # Errors
    /// The sink's. The stream is then refused with [`Refusal::Record`], unless the caller [sets](Self::set_status) a
    /// better reason.
    #[inline]
    pub fn on_frame<S: Sink>(
        &mut self,
        now: Micros,
        body: &Body<'_>,
        sink: &mut S,
    ) -> Result<(), S::Error> {
        if let Body::Seen(_) | Body::Word(_) = body {
            // Both directions share a key, so this is one of the receiver's own frames, reflected.
            return Ok(());
        }
        (self.heard_at, self.is_ack_due) = (now, true);
        self.feed(sink, |window, sink| window.receive_into(body, sink))
    }

    /// Whether a chunk with this number can only belong to the sender's next lap. Call [`begin_lap`](Self::begin_lap)
    /// if its frame is [authentic in that lap](super::frame::StreamKey::begin_lap_if).
    #[inline]
    pub fn opens_lap(&self, number: u32) -> bool {
        self.window.opens_lap(number)
    }

    /// Follows the sender into its next lap.
    pub fn begin_lap(&mut self) {
        self.credit.rewind(self.window.begin_lap());
    }

    /// Gives `sink` the chunks that have waited for it, and renews the credit. Call it when the sink's
    /// [capacity](Sink::capacity) has grown.
    ///
    /// # Errors
    /// As for [`on_frame`](Self::on_frame).
    pub fn deliver<S: Sink>(&mut self, sink: &mut S) -> Result<(), S::Error> {
        self.feed(sink, ReceiveWindow::drain)
    }

    /// Runs a `step` that may write to the sink, unless the stream has ended, and updates the status and the credit.
    #[inline]
    fn feed<S: Sink>(
        &mut self,
        sink: &mut S,
        step: impl FnOnce(&mut ReceiveWindow<R>, &mut S) -> Result<(), S::Error>,
    ) -> Result<(), S::Error> {
        if self.status != ReceiverStatus::Going {
            return Ok(());
        }
        step(&mut self.window, sink)
            .inspect_err(|_| self.set_status(ReceiverStatus::Refused(Refusal::Record)))?;
        let limit = self
            .delivered()
            .saturating_add(sink.capacity().unwrap_or(u32::MAX));
        self.is_ack_due |= limit != self.credit.limit;
        self.credit.limit = limit;
        Ok(())
    }

    /// Sends an ack if one is due, and returns whether it did.
    pub fn poll(&mut self, now: Micros, transport: &mut impl Transport) -> bool {
        if now < self.deadline() {
            return false;
        }
        (self.acked_at, self.is_ack_due) = (Some(now), false);
        // The credit goes first, so that the sender knows it when the ack opens its window.
        if self.credit != Credit::UNLIMITED {
            self.credit.sequence += 1;
            transport.send(&Body::Word(&self.credit.to_bytes()));
        }
        transport.send(&Body::Seen(self.window.ack(self.status)));
        true
    }

    /// When to [poll](Self::poll) if nothing else happens. It may be in the past.
    pub fn deadline(&self) -> Micros {
        match self.acked_at {
            Some(at) if !self.is_ack_due => at.after(KEEPALIVE_INTERVAL),
            _ => Micros(0),
        }
    }

    /// The status that acks report.
    pub fn status(&self) -> ReceiverStatus {
        self.status
    }

    /// Sets the status and makes an ack due. Chunks are delivered only while it is [`ReceiverStatus::Going`].
    pub fn set_status(&mut self, status: ReceiverStatus) {
        (self.status, self.is_ack_due) = (status, true);
    }

    /// True once the first ack has been sent.
    pub fn has_acked(&self) -> bool {
        self.acked_at.is_some()
    }

    /// True if no frame has arrived for `timeout`.
    pub fn is_silent(&self, now: Micros, timeout: Span) -> bool {
        now.since(self.heard_at) >= timeout
    }

    /// The number of chunks that the sink has taken.
    pub(crate) fn delivered(&self) -> u32 {
        self.window.ack(self.status).next
    }

    /// Closes the stream, and returns its ring for reuse.
    pub(crate) fn into_ring(self) -> R {
        self.window.into_ring()
    }
}
