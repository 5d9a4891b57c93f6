//! The sending end.

use super::frame::{Body, Part};
use super::{CHUNK, Chunk, DELAY, LEAST_WINDOW, LENGTHS, MAX_RING, SHORT, Seen, Verdict};
use crate::ids::{Micros, Span};

/// So often something that was sent later has come before a chunk that is taken for lost.
const LATE: u8 = 3;
/// So often a long chunk has gone and not come, though the other end answered, before the way is taken not to carry it.
const MISSED: u8 = 2;
/// How long the other end may take to answer, beyond two round trips, before a chunk is taken for lost.
const GRACE: Span = Span::millis(10);
/// A round trip until one was measured.
const GUESS: Span = Span::millis(20);
/// How often the wait doubles while nothing is heard.
const MAX_BACKOFF: u32 = 4;

/// What goes out. `R` keeps what may have to be sent again.
pub struct Outgoing<R> {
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
    shrunk: Micros,
    /// When the other end was heard last.
    heard: Micros,
    /// When something that was sent last turned out to have come, or was sent while nothing was on its way.
    moved: Micros,
    /// How long chunks are to be, and what has come whole is as long, or [`SHORT`].
    length: usize,
    proved: usize,
    /// A chunk that is longer than that: nothing is sent behind it before it is known whether it comes.
    alone: Option<u32>,
    /// When that long chunk was sent which was sent last of those that have come.
    long_sent: Micros,
    /// The other end is to be asked what has come.
    asks: bool,
    verdict: Verdict,
    /// Chunks that were sent again.
    repeats: u64,
}

impl Chunk {
    /// Whether it is taken for lost, where the other end may take so long to answer.
    fn is_lost(&self, now: Micros, timeout: Span) -> bool {
        !self.seen && (self.late >= LATE || now.since(self.sent) >= timeout)
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Outgoing<R> {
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
            round_trip: GUESS,
            backoff: 0,
            shrunk: now,
            heard: now,
            moved: now,
            length: CHUNK,
            proved: SHORT,
            alone: None,
            long_sent: Micros(0),
            asks: false,
            verdict: Verdict::Going,
            repeats: 0,
        }
    }

    fn chunk(&mut self, number: u32) -> &mut Chunk {
        let ring = self.ring.as_mut();
        let length = ring.len();
        &mut ring[number as usize % length]
    }

    /// Whether another chunk may be sent now.
    pub fn has_room(&self) -> bool {
        let capacity = self.ring.as_ref().len() as u32;
        self.alone.is_none() && self.next - self.first < self.window.min(capacity)
    }

    /// Whether all that was sent has come.
    pub fn is_all_seen(&self) -> bool {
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

    /// When the other end was heard last. One that says that it is there, and gets nothing of what it is sent, is not heard.
    pub fn heard(&self) -> Micros {
        if self.first > 0 && !self.is_all_seen() {
            return self.heard.min(self.moved);
        }
        self.heard
    }

    /// How many bytes the next chunk is to have, if there are so many.
    pub fn length(&self) -> usize {
        self.length
    }

    /// How it stands to what it was sent, as last heard.
    pub fn verdict(&self) -> Verdict {
        self.verdict
    }

    /// What a round trip takes lately, and how many chunks were sent again.
    pub fn report(&self) -> (Span, u64) {
        (self.round_trip, self.repeats)
    }

    /// The shortest that a round trip has taken, once one has ended.
    pub fn shortest(&self) -> Option<Span> {
        self.shortest
    }

    /// The next chunk: its number. It is to be sent now.
    ///
    /// # Panics
    /// If there is [no room](Self::has_room), or it is longer than [`CHUNK`].
    pub fn push(&mut self, now: Micros, bytes: &[u8]) -> u32 {
        self.push_both(now, bytes, &[])
    }

    /// As [`push`](Self::push), of what lies in two places.
    ///
    /// # Panics
    /// As there.
    pub fn push_both(&mut self, now: Micros, head: &[u8], rest: &[u8]) -> u32 {
        let length = head.len() + rest.len();
        assert!(self.has_room() && length <= CHUNK);
        if self.is_all_seen() {
            self.moved = now;
        }
        let number = self.next;
        self.next = number.checked_add(1).expect("a stream ends before numbers");
        let chunk = self.chunk(number);
        chunk.put(head, rest);
        (chunk.before, chunk.sent) = (now, now);
        (chunk.seen, chunk.late, chunk.missed) = (false, 0, 0);
        if length > self.proved {
            (self.alone, self.asks) = (Some(number), true);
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
        let is_whole = chunk.parts == 0 || bytes.is_empty();
        // A chunk has few parts.
        let count = if is_whole {
            1
        } else {
            bytes.len().div_ceil(SHORT) as u8
        };
        (0..count).map(move |index| {
            if is_whole {
                return Body::Chunk { number, bytes };
            }
            let start = usize::from(index) * SHORT;
            Body::Part {
                number,
                part: Part { index, count },
                bytes: &bytes[start..bytes.len().min(start + SHORT)],
            }
        })
    }

    /// The other end was heard. What cannot be is passed over: it has not come from this stream.
    pub fn hear(&mut self, now: Micros, seen: &Seen) {
        if seen.next > self.next {
            return;
        }
        self.heard = now;
        self.backoff = 0;
        if self.verdict == Verdict::Going {
            self.verdict = seen.verdict;
        }
        // Old news: it tells nothing of chunks.
        if seen.next < self.first {
            return;
        }
        let mut newly = 0;
        let mut latest = None;
        for number in self.first..self.next {
            let here = number < seen.next
                || number > seen.next && {
                    let behind = number - seen.next - 1;
                    behind < u128::BITS && seen.beyond >> behind & 1 != 0
                };
            let chunk = self.chunk(number);
            if here && !chunk.seen {
                chunk.seen = true;
                newly += 1;
                let (sent, length) = (chunk.sent, usize::from(chunk.length));
                latest = latest.max(Some((sent, chunk.before, chunk.parts == 0)));
                if length > SHORT && chunk.parts == 0 {
                    self.long_sent = self.long_sent.max(sent);
                    self.proved = self.proved.max(length);
                }
                self.alone = self.alone.filter(|alone| *alone != number);
            }
        }
        self.first = seen.next;
        let Some((sent, before, is_whole)) = latest else {
            return;
        };
        self.moved = now;
        for number in self.first..self.next {
            let chunk = self.chunk(number);
            if !chunk.seen && chunk.sent < sent {
                chunk.late = chunk.late.saturating_add(1);
            }
        }
        // Of a chunk that was sent twice it is not known which one came.
        if before == sent {
            self.measure(now, now.since(sent));
        } else if is_whole && self.shortest.is_none() {
            // None has come yet that was sent once: the way may be slower than was guessed, and who goes on sending twice fills it.
            let longer = Span(2 * self.round_trip.0).min(now.since(before));
            self.round_trip = self.round_trip.max(longer);
        }
        if self.window < LEAST_WINDOW {
            self.window = LEAST_WINDOW;
        } else if self.delay() <= DELAY {
            self.window = (self.window + newly).min(MAX_RING as u32);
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
        if self.delay() > DELAY && now.since(self.shrunk) >= self.round_trip {
            self.shrunk = now;
            self.window = (self.window - self.window / 4).max(LEAST_WINDOW);
        }
    }

    fn timeout(&self) -> Span {
        Span((2 * self.round_trip.0 + GRACE.0) << self.backoff)
    }

    /// Whether the way seems to have lost a chunk. The first one also goes again while the other end says that it cannot take it yet.
    pub fn has_lost(&self, now: Micros) -> bool {
        let (ring, timeout) = (self.ring.as_ref(), self.timeout());
        let mut unseen = (self.first..self.next).map(|number| &ring[number as usize % ring.len()]);
        let is_answered = |chunk: &Chunk| self.first == 0 && self.heard > chunk.sent;
        unseen.any(|chunk| chunk.is_lost(now, timeout) && !is_answered(chunk))
    }

    /// A chunk that is taken for lost, and to be sent again now.
    pub fn next_lost(&mut self, now: Micros) -> Option<u32> {
        let timeout = self.timeout();
        for number in self.first..self.next {
            let chunk = self.chunk(number);
            if !chunk.is_lost(now, timeout) {
                continue;
            }
            let silent = now.since(chunk.sent) >= timeout;
            self.judge(number);
            let chunk = self.chunk(number);
            (chunk.before, chunk.sent, chunk.late) = (chunk.sent, now, 0);
            self.repeats += 1;
            if silent && now.since(self.shrunk) >= timeout {
                self.shrunk = now;
                self.backoff = (self.backoff + 1).min(MAX_BACKOFF);
                self.window = (self.window / 2).max(LEAST_WINDOW.min(self.window));
            }
            return Some(number);
        }
        let asks = core::mem::take(&mut self.asks);
        self.first.checked_sub(1).filter(|_| asks)
    }

    /// A chunk is taken for lost: is it too long for the way?
    fn judge(&mut self, number: u32) {
        let (heard, long_sent) = (self.heard, self.long_sent);
        let chunk = self.chunk(number);
        let length = usize::from(chunk.length);
        if length <= SHORT || chunk.parts != 0 {
            return;
        }
        if long_sent > chunk.sent {
            chunk.missed = 0;
            return;
        }
        if heard > chunk.sent {
            chunk.missed = chunk.missed.saturating_add(1);
        }
        let is_missed = chunk.missed >= MISSED;
        self.asks = true;
        if !is_missed {
            return;
        }
        // Under its own number: it may still be on its way, and its bytes are to come once.
        self.chunk(number).parts = 1;
        let shorter = LENGTHS.into_iter().find(|shorter| *shorter < length);
        self.length = self.length.min(shorter.unwrap_or(SHORT));
        self.proved = SHORT;
    }

    /// The last chunk, to be sent again so that the other end says how it stands.
    pub fn last(&self) -> Option<u32> {
        self.next.checked_sub(1)
    }

    /// When [`next_lost`](Self::next_lost) may have one.
    pub fn deadline(&self) -> Micros {
        if self.asks {
            return Micros(0);
        }
        let ring = self.ring.as_ref();
        let unseen = (self.first..self.next).map(|number| &ring[number as usize % ring.len()]);
        let oldest = unseen
            .filter(|chunk| !chunk.seen)
            .map(|chunk| chunk.sent)
            .min();
        oldest.map_or(Micros(u64::MAX), |sent| sent.after(self.timeout()))
    }
}
