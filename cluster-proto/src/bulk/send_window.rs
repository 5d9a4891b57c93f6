//! The send window: retransmission, congestion control and path probing.
//!
//! **Congestion control.** Heartbeats must not queue behind a stream, so the window follows delay, like LEDBAT (RFC
//! 6817). It grows while the round trip stays within [`TARGET_DELAY`] of the shortest one, and shrinks otherwise.
//!
//! **Path probing.** A path may drop long packets silently. A chunk that is longer than any acknowledged one is
//! therefore sent alone, as a probe. If the receiver answers but does not get it, it is sent again in
//! [fragments](Fragment), and later chunks use the next of [`PROBE_LENGTHS`]. The same happens if the path narrows
//! later.

use super::frame::{Body, Fragment};
use super::lap::{LAP_START, MIN_LAP_CHUNKS};
use super::{
    Ack, CHUNK, Chunk, MAX_RING, MIN_WINDOW, PROBE_LENGTHS, ReceiverStatus, SAFE_CHUNK,
    TARGET_DELAY,
};
use crate::ids::{Micros, Span};

/// A chunk counts as lost once this many acks have reported later chunks without it.
const REORDER_THRESHOLD: u8 = 3;
/// A chunk counts as too long for the path after this many losses during which the receiver kept answering.
const MAX_PROBE_LOSSES: u8 = 2;
/// What the retransmission timeout adds to two round trips.
const GRACE: Span = Span::millis(10);
/// The round-trip time that is assumed before the first sample.
const INITIAL_ROUND_TRIP: Span = Span::millis(20);
/// How often the retransmission timeout doubles while the receiver is silent.
const MAX_BACKOFF: u32 = 4;
/// The timeout to which an outage cuts the backoff, so that the stream continues soon after the network returns.
const OUTAGE_TIMEOUT: Span = Span::millis(100);

/// The chunks in flight. `R` is the ring that holds them for retransmission.
pub struct SendWindow<R> {
    pub(crate) ring: R,
    /// The first chunk that no cumulative ack has covered.
    first: u32,
    /// The number of the next new chunk.
    next: u32,
    /// No chunk from this number on was sent again or overtaken.
    orderly_from: u32,
    /// The congestion window, in chunks.
    window: u32,
    /// The shortest round trip so far. `round_trip` is the smoothed one.
    shortest: Option<Span>,
    round_trip: Span,
    backoff: u32,
    /// When the window last shrank.
    shrunk_at: Micros,
    /// When the last ack arrived.
    heard_at: Micros,
    /// When a chunk was last newly acknowledged, or sent into an empty window.
    progress_at: Micros,
    /// Where outages have moved the start of the receiver's silence.
    discounted_until: Micros,
    /// The length of new chunks. `proven_length` is the longest that the path is known to carry.
    length: usize,
    proven_length: usize,
    /// A chunk in flight that exceeds `proven_length`. Nothing follows it until it is acknowledged.
    probe: Option<u32>,
    /// The latest send time of any long chunk that has arrived unfragmented.
    long_chunk_sent_at: Micros,
    /// True if an ack has to be requested, to tell a dropped probe from a dead receiver.
    wants_ack: bool,
    status: ReceiverStatus,
    /// The number of chunks that were sent again.
    retransmissions: u64,
}

impl Chunk {
    /// True if the chunk has been overtaken too often, or has not been acknowledged within `timeout`.
    fn is_lost(&self, now: Micros, timeout: Span) -> bool {
        !self.is_acked
            && (self.overtaken >= REORDER_THRESHOLD || now.since(self.sent_at) >= timeout)
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> SendWindow<R> {
    /// An empty window.
    ///
    /// # Panics
    /// If `ring` is empty or longer than [`MAX_RING`].
    pub fn new(ring: R, now: Micros) -> Self {
        assert!((1..=MAX_RING).contains(&ring.as_ref().len()));
        Self {
            ring,
            first: 0,
            next: 0,
            orderly_from: 0,
            // Only one chunk is sent until the receiver has accepted the stream.
            window: 1,
            shortest: None,
            round_trip: INITIAL_ROUND_TRIP,
            backoff: 0,
            shrunk_at: now,
            heard_at: now,
            progress_at: now,
            discounted_until: now,
            length: CHUNK,
            proven_length: SAFE_CHUNK,
            probe: None,
            long_chunk_sent_at: Micros(0),
            wants_ack: false,
            status: ReceiverStatus::Going,
            retransmissions: 0,
        }
    }

    fn chunk(&mut self, number: u32) -> &mut Chunk {
        let ring = self.ring.as_mut();
        let length = ring.len();
        &mut ring[number as usize % length]
    }

    /// The chunks among which the next one to count as lost is. Without loss or reordering, that is the oldest.
    fn suspects(&self) -> core::ops::Range<u32> {
        match self.first >= self.orderly_from {
            true => self.first..self.next.min(self.first.saturating_add(1)),
            false => self.first..self.next,
        }
    }

    /// Whether another chunk may be sent now.
    pub fn can_send(&self) -> bool {
        let capacity = self.ring.as_ref().len() as u32;
        self.probe.is_none() && self.next - self.first < self.window.min(capacity)
    }

    /// Whether every chunk sent so far has been acknowledged.
    pub fn is_all_acked(&self) -> bool {
        self.first == self.next
    }

    /// The first chunk that no cumulative ack has covered.
    pub fn first_missing(&self) -> u32 {
        self.first
    }

    /// The number of the next chunk.
    pub fn next(&self) -> u32 {
        self.next
    }

    /// Whether a lap of `lap_chunks` has ended.
    #[inline]
    pub(crate) fn is_lap_over(&self, lap_chunks: u32) -> bool {
        self.next >= lap_chunks && self.next >= MIN_LAP_CHUNKS
    }

    /// Begins the next [lap](super::lap), and returns by how much the numbers have gone back. All chunks must be
    /// acknowledged.
    pub(crate) fn begin_lap(&mut self) -> u32 {
        assert!(self.is_all_acked());
        let rewound = self.next - LAP_START;
        self.first = LAP_START;
        self.next = LAP_START;
        self.orderly_from = 0;
        rewound
    }

    /// When the receiver last showed that the stream is alive. While chunks are in flight, only an ack that reports
    /// progress counts, so that a path which carries nothing but acks times out.
    pub fn last_heard(&self) -> Micros {
        let heard_at = match self.first > 0 && !self.is_all_acked() {
            true => self.heard_at.min(self.progress_at),
            false => self.heard_at,
        };
        heard_at.max(self.discounted_until)
    }

    /// The most bytes that the next chunk should have.
    pub fn chunk_length(&self) -> usize {
        self.length
    }

    /// The receiver's status, as last reported.
    pub fn status(&self) -> ReceiverStatus {
        self.status
    }

    /// The smoothed round-trip time, and the number of retransmissions.
    pub fn report(&self) -> (Span, u64) {
        (self.round_trip, self.retransmissions)
    }

    /// The shortest round-trip time, once one has been measured.
    pub fn shortest(&self) -> Option<Span> {
        self.shortest
    }

    /// Adds a chunk and returns its number. The caller sends its [frames](Self::frames) at once.
    ///
    /// # Panics
    /// If the window is [full](Self::can_send), or the chunk is longer than [`CHUNK`].
    pub fn push(&mut self, now: Micros, bytes: &[u8]) -> u32 {
        self.push_both(now, bytes, &[])
    }

    /// Like [`push`](Self::push), for the concatenation of two slices.
    ///
    /// # Panics
    /// As for `push`.
    pub fn push_both(&mut self, now: Micros, head: &[u8], rest: &[u8]) -> u32 {
        let length = head.len() + rest.len();
        assert!(self.can_send() && length <= CHUNK);
        if self.is_all_acked() {
            self.progress_at = now;
        }
        let number = self.next;
        self.next = number.checked_add(1).expect("a stream ends before numbers");
        let chunk = self.chunk(number);
        chunk.put(head, rest);
        (chunk.previously_sent_at, chunk.sent_at) = (now, now);
        (chunk.is_acked, chunk.overtaken, chunk.probe_losses) = (false, 0, 0);
        if length > self.proven_length {
            (self.probe, self.wants_ack) = (Some(number), true);
        }
        number
    }

    /// The frame of a chunk, or its fragments. An acknowledged chunk is sent empty, as a request for an ack.
    #[inline]
    pub fn frames(&self, number: u32) -> impl Iterator<Item = Body<'_>> {
        let ring = self.ring.as_ref();
        let chunk = &ring[number as usize % ring.len()];
        let bytes = if number < self.first {
            &[]
        } else {
            chunk.bytes()
        };
        let is_whole = chunk.fragments == 0 || bytes.is_empty();
        // A chunk has at most `MAX_FRAGMENTS`.
        let count = if is_whole {
            1
        } else {
            bytes.len().div_ceil(SAFE_CHUNK) as u8
        };
        (0..count).map(move |index| {
            if is_whole {
                return Body::Chunk { number, bytes };
            }
            let start = usize::from(index) * SAFE_CHUNK;
            Body::Part {
                number,
                part: Fragment { index, count },
                bytes: &bytes[start..bytes.len().min(start + SAFE_CHUNK)],
            }
        })
    }

    /// Handles an ack. One that covers chunks which were never sent is ignored.
    pub fn on_ack(&mut self, now: Micros, ack: &Ack) {
        if ack.next > self.next {
            return;
        }
        self.heard_at = now;
        self.backoff = 0;
        if self.status == ReceiverStatus::Going {
            self.status = ack.verdict;
        }
        // A later ack has overtaken this one.
        if ack.next < self.first {
            return;
        }
        let mut newly_acked = 0;
        let mut latest = None;
        let mut end = ack.next;
        if ack.beyond != 0 {
            (end, self.orderly_from) = (self.next, self.next);
        }
        for number in self.first..end {
            let here = number < ack.next
                || number > ack.next && {
                    let behind = number - ack.next - 1;
                    behind < u128::BITS && ack.beyond >> behind & 1 != 0
                };
            let chunk = self.chunk(number);
            if here && !chunk.is_acked {
                chunk.is_acked = true;
                newly_acked += 1;
                let (sent, length) = (chunk.sent_at, usize::from(chunk.length));
                latest = latest.max(Some((sent, chunk.previously_sent_at, chunk.fragments == 0)));
                if length > SAFE_CHUNK && chunk.fragments == 0 {
                    self.long_chunk_sent_at = self.long_chunk_sent_at.max(sent);
                    self.proven_length = self.proven_length.max(length);
                }
                self.probe = self.probe.filter(|probe| *probe != number);
            }
        }
        self.first = ack.next;
        let Some((sent, before, is_whole)) = latest else {
            return;
        };
        self.progress_at = now;
        for number in self.suspects() {
            let chunk = self.chunk(number);
            if !chunk.is_acked && chunk.sent_at < sent {
                chunk.overtaken = chunk.overtaken.saturating_add(1);
            }
        }
        // Karn's rule: the ack of a retransmitted chunk is ambiguous, and yields no sample.
        if before == sent {
            self.measure(now, now.since(sent));
        } else if is_whole && self.shortest.is_none() {
            // There is no sample yet. The path may be slower than assumed, and sending everything twice would congest
            // it.
            let longer = Span(2 * self.round_trip.0).min(now.since(before));
            self.round_trip = self.round_trip.max(longer);
        }
        if self.window < MIN_WINDOW {
            self.window = MIN_WINDOW;
        } else if self.delay() <= TARGET_DELAY {
            self.window = (self.window + newly_acked).min(MAX_RING as u32);
        }
    }

    /// Restarts the timers of the chunks in flight. Time spent waiting for a full sink is neither a loss, nor a round
    /// trip, nor a sign that the path is narrow.
    pub(super) fn restart_timers(&mut self, now: Micros) {
        (self.heard_at, self.progress_at) = (now, now);
        for number in self.first..self.next {
            let chunk = self.chunk(number);
            (chunk.sent_at, chunk.overtaken, chunk.probe_losses) = (now, 0, 0);
        }
    }

    /// Takes `outage`, which has just passed, off the receiver's silence. It is no sign of congestion either.
    pub(crate) fn discount_outage(&mut self, now: Micros, outage: Span) {
        self.discounted_until = self.last_heard().after(outage).min(now);
        while self.backoff > 0 && self.timeout() > OUTAGE_TIMEOUT {
            self.backoff -= 1;
        }
        // A NIC without a link may keep these chunks until the outage ends, so their acks yield no round-trip sample.
        for number in self.first..self.next {
            let chunk = self.chunk(number);
            let just_before = Micros(chunk.sent_at.0.saturating_sub(1));
            chunk.previously_sent_at = chunk.previously_sent_at.min(just_before);
        }
    }

    pub(super) fn into_ring(self) -> R {
        self.ring
    }

    /// The queueing delay that the stream causes.
    fn delay(&self) -> Span {
        let shortest = self.shortest.unwrap_or(self.round_trip);
        Span(self.round_trip.0.saturating_sub(shortest.0))
    }

    fn measure(&mut self, now: Micros, took: Span) {
        let first = self.shortest.is_none();
        self.shortest = Some(Span(
            self.shortest.map_or(took.0, |least| least.0.min(took.0)),
        ));
        self.round_trip = if first {
            took
        } else {
            Span((self.round_trip.0 * 7 + took.0) / 8)
        };
        if self.delay() > TARGET_DELAY && now.since(self.shrunk_at) >= self.round_trip {
            self.shrunk_at = now;
            self.window = (self.window - self.window / 4).max(MIN_WINDOW);
        }
    }

    #[inline(always)]
    fn timeout(&self) -> Span {
        Span((2 * self.round_trip.0 + GRACE.0) << self.backoff)
    }

    /// Whether the path seems to have lost a chunk. The first chunk does not count while the receiver answers that it
    /// is not ready for it.
    pub fn has_lost(&self, now: Micros) -> bool {
        let (ring, timeout) = (self.ring.as_ref(), self.timeout());
        let mut unacked = self
            .suspects()
            .map(|number| &ring[number as usize % ring.len()]);
        let is_answered = |chunk: &Chunk| self.first == 0 && self.heard_at > chunk.sent_at;
        unacked.any(|chunk| chunk.is_lost(now, timeout) && !is_answered(chunk))
    }

    /// Has [`next_lost`](Self::next_lost) return a request for an ack.
    pub(super) fn request_ack(&mut self) {
        self.wants_ack = true;
    }

    /// The next chunk whose [frames](Self::frames) the caller has to send again: a lost one, or an acknowledged one as
    /// a request for an ack.
    pub fn next_lost(&mut self, now: Micros) -> Option<u32> {
        let timeout = self.timeout();
        for number in self.suspects() {
            let chunk = self.chunk(number);
            if !chunk.is_lost(now, timeout) {
                continue;
            }
            let silent = now.since(chunk.sent_at) >= timeout;
            self.check_path(number);
            let chunk = self.chunk(number);
            (chunk.previously_sent_at, chunk.sent_at, chunk.overtaken) = (chunk.sent_at, now, 0);
            self.retransmissions += 1;
            self.orderly_from = self.next;
            if silent && now.since(self.shrunk_at) >= timeout {
                self.shrunk_at = now;
                self.backoff = (self.backoff + 1).min(MAX_BACKOFF);
                self.window = (self.window / 2).max(MIN_WINDOW.min(self.window));
            }
            return Some(number);
        }
        let wants_ack = core::mem::take(&mut self.wants_ack);
        self.first.checked_sub(1).filter(|_| wants_ack)
    }

    /// Decides whether a lost chunk is too long for the path. If so, fragments it and shortens later chunks.
    fn check_path(&mut self, number: u32) {
        let (heard, long_chunk_sent_at) = (self.heard_at, self.long_chunk_sent_at);
        let chunk = self.chunk(number);
        let length = usize::from(chunk.length);
        if length <= SAFE_CHUNK || chunk.fragments != 0 {
            return;
        }
        if long_chunk_sent_at > chunk.sent_at {
            chunk.probe_losses = 0;
            return;
        }
        if heard > chunk.sent_at {
            chunk.probe_losses = chunk.probe_losses.saturating_add(1);
        }
        let is_missed = chunk.probe_losses >= MAX_PROBE_LOSSES;
        self.wants_ack = true;
        if !is_missed {
            return;
        }
        // Fragments keep the chunk's number, so that a chunk which was only delayed is still delivered once.
        self.chunk(number).fragments = 1;
        let shorter = PROBE_LENGTHS.into_iter().find(|shorter| *shorter < length);
        self.length = self.length.min(shorter.unwrap_or(SAFE_CHUNK));
        self.proven_length = SAFE_CHUNK;
    }

    /// The newest chunk. Sending it again makes the receiver answer.
    pub fn last(&self) -> Option<u32> {
        self.next.checked_sub(1)
    }

    /// When [`next_lost`](Self::next_lost) may next return a chunk.
    pub fn deadline(&self) -> Micros {
        if self.wants_ack {
            return Micros(0);
        }
        let ring = self.ring.as_ref();
        let unacked = self
            .suspects()
            .map(|number| &ring[number as usize % ring.len()]);
        let oldest = unacked
            .filter(|chunk| !chunk.is_acked)
            .map(|chunk| chunk.sent_at)
            .min();
        oldest.map_or(Micros(u64::MAX), |sent| sent.after(self.timeout()))
    }
}
