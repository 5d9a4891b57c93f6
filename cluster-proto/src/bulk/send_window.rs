//! The sending end.

use super::frame::{Body, Fragment};
use super::{
    Ack, CHUNK, Chunk, MAX_RING, MIN_WINDOW, PROBE_LENGTHS, ReceiverStatus, SAFE_CHUNK,
    TARGET_DELAY,
};
use crate::ids::{Micros, Span};

/// So often something that was sent later has come before a chunk that is taken for lost.
const REORDER_THRESHOLD: u8 = 3;
/// So often a long chunk has gone and not come, though the other end answered, before the way is taken not to carry it.
const MAX_PROBE_LOSSES: u8 = 2;
/// How long the other end may take to answer, beyond two round trips, before a chunk is taken for lost.
const GRACE: Span = Span::millis(10);
/// A round trip until one was measured.
const INITIAL_ROUND_TRIP: Span = Span::millis(20);
/// How often the wait doubles while nothing is heard.
const MAX_BACKOFF: u32 = 4;

/// What goes out. `R` keeps what may have to be sent again.
pub struct SendWindow<R> {
    ring: R,
    /// The first chunk that has not come, as far as is known.
    first: u32,
    /// The next to be sent.
    next: u32,
    /// Chunks that may be on their way.
    window: u32,
    /// The shortest round trip so far, and what they take lately.
    shortest: Option<Span>,
    round_trip: Span,
    backoff: u32,
    /// When the window was made smaller.
    shrunk_at: Micros,
    /// When the other end was heard last.
    heard_at: Micros,
    /// When something that was sent last turned out to have come, or was sent while nothing was on its way.
    progress_at: Micros,
    /// How long chunks are to be, and what has come whole is as long, or [`SAFE_CHUNK`].
    length: usize,
    proven_length: usize,
    /// A chunk that is longer than that: nothing is sent behind it before it is known whether it comes.
    probe: Option<u32>,
    /// When that long chunk was sent which was sent last of those that have come.
    long_chunk_sent_at: Micros,
    /// The other end is to be asked what has come.
    wants_ack: bool,
    status: ReceiverStatus,
    /// Chunks that were sent again.
    retransmissions: u64,
}

impl Chunk {
    /// Whether it is taken for lost, where the other end may take so long to answer.
    fn is_lost(&self, now: Micros, timeout: Span) -> bool {
        !self.is_acked
            && (self.overtaken >= REORDER_THRESHOLD || now.since(self.sent_at) >= timeout)
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> SendWindow<R> {
    /// A stream that begins now.
    ///
    /// # Panics
    /// If `ring` has no chunk, or more than [`MAX_RING`].
    pub fn new(ring: R, now: Micros) -> Self {
        assert!((1..=MAX_RING).contains(&ring.as_ref().len()));
        Self {
            ring,
            first: 0,
            next: 0,
            // The first chunk asks whether anybody is there.
            window: 1,
            shortest: None,
            round_trip: INITIAL_ROUND_TRIP,
            backoff: 0,
            shrunk_at: now,
            heard_at: now,
            progress_at: now,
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

    /// Whether another chunk may be sent now.
    pub fn can_send(&self) -> bool {
        let capacity = self.ring.as_ref().len() as u32;
        self.probe.is_none() && self.next - self.first < self.window.min(capacity)
    }

    /// Whether all that was sent has come.
    pub fn is_all_acked(&self) -> bool {
        self.first == self.next
    }

    /// The first chunk that has not come, as far as is known.
    pub fn first_missing(&self) -> u32 {
        self.first
    }

    /// The number of the next chunk.
    pub fn next(&self) -> u32 {
        self.next
    }

    /// When the other end was heard last. One that says that it is there, and gets nothing of what it is sent, is not
    /// heard.
    pub fn last_heard(&self) -> Micros {
        if self.first > 0 && !self.is_all_acked() {
            return self.heard_at.min(self.progress_at);
        }
        self.heard_at
    }

    /// How many bytes the next chunk is to have, if there are so many.
    pub fn chunk_length(&self) -> usize {
        self.length
    }

    /// How it stands to what it was sent, as last heard.
    pub fn status(&self) -> ReceiverStatus {
        self.status
    }

    /// What a round trip takes lately, and how many chunks were sent again.
    pub fn report(&self) -> (Span, u64) {
        (self.round_trip, self.retransmissions)
    }

    /// The shortest that a round trip has taken, once one has ended.
    pub fn shortest(&self) -> Option<Span> {
        self.shortest
    }

    /// The next chunk: its number. It is to be sent now.
    ///
    /// # Panics
    /// If there is [no room](Self::can_send), or it is longer than [`CHUNK`].
    pub fn push(&mut self, now: Micros, bytes: &[u8]) -> u32 {
        self.push_both(now, bytes, &[])
    }

    /// As [`push`](Self::push), of what lies in two places.
    ///
    /// # Panics
    /// As there.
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

    /// The frames by which a chunk goes: one, or its parts. One that has come goes empty: it only asks.
    pub fn frames(&self, number: u32) -> impl Iterator<Item = Body<'_>> {
        let ring = self.ring.as_ref();
        let chunk = &ring[number as usize % ring.len()];
        let bytes = if number < self.first {
            &[]
        } else {
            chunk.bytes()
        };
        let is_whole = chunk.fragments == 0 || bytes.is_empty();
        // A chunk has few parts.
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

    /// The other end was heard. What cannot be is passed over: it has not come from this stream.
    pub fn on_ack(&mut self, now: Micros, ack: &Ack) {
        if ack.next > self.next {
            return;
        }
        self.heard_at = now;
        self.backoff = 0;
        if self.status == ReceiverStatus::Going {
            self.status = ack.verdict;
        }
        // Old news: it tells nothing of chunks.
        if ack.next < self.first {
            return;
        }
        let mut newly_acked = 0;
        let mut latest = None;
        for number in self.first..self.next {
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
        for number in self.first..self.next {
            let chunk = self.chunk(number);
            if !chunk.is_acked && chunk.sent_at < sent {
                chunk.overtaken = chunk.overtaken.saturating_add(1);
            }
        }
        // Of a chunk that was sent twice it is not known which one came.
        if before == sent {
            self.measure(now, now.since(sent));
        } else if is_whole && self.shortest.is_none() {
            // None has come yet that was sent once: the way may be slower than was guessed, and who goes on sending
            // twice fills it.
            let longer = Span(2 * self.round_trip.0).min(now.since(before));
            self.round_trip = self.round_trip.max(longer);
        }
        if self.window < MIN_WINDOW {
            self.window = MIN_WINDOW;
        } else if self.delay() <= TARGET_DELAY {
            self.window = (self.window + newly_acked).min(MAX_RING as u32);
        }
    }

    /// What the stream adds to a round trip.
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

    fn timeout(&self) -> Span {
        Span((2 * self.round_trip.0 + GRACE.0) << self.backoff)
    }

    /// Whether the way seems to have lost a chunk. The first one also goes again while the other end says that it
    /// cannot take it yet.
    pub fn has_lost(&self, now: Micros) -> bool {
        let (ring, timeout) = (self.ring.as_ref(), self.timeout());
        let mut unacked = (self.first..self.next).map(|number| &ring[number as usize % ring.len()]);
        let is_answered = |chunk: &Chunk| self.first == 0 && self.heard_at > chunk.sent_at;
        unacked.any(|chunk| chunk.is_lost(now, timeout) && !is_answered(chunk))
    }

    /// A chunk that is taken for lost, and to be sent again now.
    pub fn next_lost(&mut self, now: Micros) -> Option<u32> {
        let timeout = self.timeout();
        for number in self.first..self.next {
            let chunk = self.chunk(number);
            if !chunk.is_lost(now, timeout) {
                continue;
            }
            let silent = now.since(chunk.sent_at) >= timeout;
            self.check_path(number);
            let chunk = self.chunk(number);
            (chunk.previously_sent_at, chunk.sent_at, chunk.overtaken) = (chunk.sent_at, now, 0);
            self.retransmissions += 1;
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

    /// A chunk is taken for lost: is it too long for the way?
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
        // Under its own number: it may still be on its way, and its bytes are to come once.
        self.chunk(number).fragments = 1;
        let shorter = PROBE_LENGTHS.into_iter().find(|shorter| *shorter < length);
        self.length = self.length.min(shorter.unwrap_or(SAFE_CHUNK));
        self.proven_length = SAFE_CHUNK;
    }

    /// The last chunk, to be sent again so that the other end says how it stands.
    pub fn last(&self) -> Option<u32> {
        self.next.checked_sub(1)
    }

    /// When [`next_lost`](Self::next_lost) may have one.
    pub fn deadline(&self) -> Micros {
        if self.wants_ack {
            return Micros(0);
        }
        let ring = self.ring.as_ref();
        let unacked = (self.first..self.next).map(|number| &ring[number as usize % ring.len()]);
        let oldest = unacked
            .filter(|chunk| !chunk.is_acked)
            .map(|chunk| chunk.sent_at)
            .min();
        oldest.map_or(Micros(u64::MAX), |sent| sent.after(self.timeout()))
    }
}
