//! The owner's end of the stream to another replica: records in chunks, and what of them has come.

use heapless::Deque;

use super::queue::ENTRIES;
use super::record::{EXTENDED, HEAD, Record};
use super::{BLOCKS, Board};
use crate::bulk::frame::Body;
use crate::bulk::{Ack, Chunk, SAFE_CHUNK, SendWindow};
use crate::ids::{Incarnation, Micros, Span};

/// Chunks that one turn makes, with their tags.
const BATCH: usize = 16;
/// The number of a chunk with which a stream is over, and another one begins.
const LAST_CHUNK: u32 = 1 << 31;
/// How often the other end is asked how it stands, when it has all and has yet to answer.
const STATUS_INTERVAL: Span = Span::millis(10);
/// The longest payload that goes with its head.
const MAX_INLINE: usize = BLOCKS * super::record::DIGEST;
const _: () = assert!(HEAD + MAX_INLINE <= SAFE_CHUNK);

/// What a record belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordOrigin {
    /// The entry with that number.
    Entry(u64),
    /// What the entry with that number found to differ; whether it is the last of that.
    Repair(u64, bool),
    /// Nothing in the order.
    Other,
}

/// A record that is being sent.
struct Sending {
    head: [u8; HEAD + MAX_INLINE],
    length: usize,
    /// Where the rest of it is in the ring, and how much is left.
    at: usize,
    left: usize,
    has_begun: bool,
    origin: RecordOrigin,
}

/// The stream to a life of another replica's board.
pub(super) struct Link<R> {
    pub to: Incarnation,
    window: SendWindow<R>,
    sending: Option<Sending>,
    /// What is on its way, with the number of its first chunk.
    sent: Deque<(u32, RecordOrigin), { ENTRIES + BLOCKS }>,
    status_requested_at: Micros,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Link<R> {
    /// A stream that begins now, to volumes with so many sectors.
    pub fn new(ring: R, now: Micros, to: Incarnation, sizes: &[u64]) -> Self {
        let mut link = Self {
            to,
            window: SendWindow::new(ring, now),
            sending: None,
            sent: Deque::new(),
            status_requested_at: now,
        };
        let mut payload = [0; MAX_INLINE];
        let bytes = size_of_val(sizes);
        for (to, size) in payload.as_chunks_mut().0.iter_mut().zip(sizes) {
            *to = size.to_le_bytes();
        }
        let hello = Record::Hello {
            incarnation: to,
            // A guest has a few disks.
            volumes: sizes.len() as u8,
        };
        link.begin(&hello, &payload[..bytes], 0, RecordOrigin::Other);
        link.extend(EXTENDED);
        link
    }

    /// Whether it has to end before its chunks run out of numbers.
    pub fn is_exhausted(&self) -> bool {
        self.window.next() >= LAST_CHUNK
    }

    /// Whether all has come that was sent.
    pub fn is_all_acked(&self) -> bool {
        self.window.is_all_acked()
    }

    /// Whether the next record may begin.
    pub fn is_free(&self) -> bool {
        self.sending.is_none() && !self.sent.is_full()
    }

    /// Begins a record: its payload is `inline`, or as many bytes of the ring's memory as its head says, from `at` on.
    pub fn begin(&mut self, record: &Record, inline: &[u8], at: usize, origin: RecordOrigin) {
        debug_assert!(self.is_free());
        let mut head = [0; HEAD + MAX_INLINE];
        head[..HEAD].copy_from_slice(&record.to_bytes());
        head[HEAD..HEAD + inline.len()].copy_from_slice(inline);
        self.sending = Some(Sending {
            head,
            length: HEAD + inline.len(),
            at,
            left: record.payload() - inline.len(),
            has_begun: false,
            origin,
        });
    }

    /// Gives the record that has just begun an [extension](Record::extension).
    pub fn extend(&mut self, extension: u32) {
        if let Some(sending) = &mut self.sending {
            Record::extend(&mut sending.head, extension);
        }
    }

    /// Sends what is lost, and more of the record that has begun; how many chunks there may still be in this turn, of
    /// so many.
    pub fn send(
        &mut self,
        now: Micros,
        board: &mut impl Board,
        mut budget: usize,
        send: &mut dyn FnMut(&Body<'_>),
    ) -> usize {
        while budget > 0 && self.window.can_send() {
            let Some(sending) = &mut self.sending else {
                break;
            };
            let head = if sending.has_begun { 0 } else { sending.length };
            let rest = sending.left.min(self.window.chunk_length() - head);
            let bytes: &[u8] = match rest {
                0 => &[],
                _ => board.memory(sending.at, rest),
            };
            let number = self.window.push_both(now, &sending.head[..head], bytes);
            sending.at += rest;
            sending.left -= rest;
            let (first, origin) = (!sending.has_begun, sending.origin);
            sending.has_begun = true;
            if sending.left == 0 {
                self.sending = None;
            }
            if first {
                let room = self.sent.push_back((number, origin)).is_ok();
                assert!(room, "nothing begins without a place for it");
            }
            self.window.frames(number).for_each(|body| send(&body));
            budget -= 1;
        }
        budget
    }

    /// Whether the way seems to have lost something.
    pub fn has_lost(&self, now: Micros) -> bool {
        self.window.has_lost(now)
    }

    /// Sends again what is taken for lost, and asks the other end if it has been silent for long. How many chunks there
    /// may still be in this turn.
    pub fn retransmit(&mut self, now: Micros, send: &mut dyn FnMut(&Body<'_>)) -> usize {
        let mut budget = BATCH;
        while budget > 0
            && let Some(number) = self.window.next_lost(now)
        {
            self.window.frames(number).for_each(|body| send(&body));
            budget -= 1;
        }
        if now.since(self.status_requested_at) >= STATUS_INTERVAL
            && let Some(last) = self.window.last().filter(|_| self.window.is_all_acked())
        {
            self.status_requested_at = now;
            self.window.frames(last).for_each(|body| send(&body));
        }
        budget
    }

    /// The other end has said which chunks have come.
    pub fn on_ack(&mut self, now: Micros, ack: &Ack) {
        self.window.on_ack(now, ack);
    }

    /// The next thing of which all has come.
    pub fn next_acked(&mut self) -> Option<RecordOrigin> {
        let mut records = self.sent.iter();
        let (_, origin) = *records.next()?;
        let end = match records.next() {
            Some((next, _)) => *next,
            None if self.sending.as_ref().is_some_and(|it| it.has_begun) => return None,
            None => self.window.next(),
        };
        if self.window.first_missing() < end {
            return None;
        }
        self.sent.pop_front();
        Some(origin)
    }

    /// When it has to send again, or to ask.
    pub fn deadline(&self, awaits_status: bool) -> Micros {
        let ask_at = if awaits_status && self.window.is_all_acked() {
            self.status_requested_at.after(STATUS_INTERVAL)
        } else {
            Micros(u64::MAX)
        };
        self.window.deadline().min(ask_at)
    }
}
