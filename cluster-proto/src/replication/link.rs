//! The owner's end of the stream to one follower. It cuts [records](super::record) into chunks, and reports each record
//! when all its chunks have been acknowledged.

use super::numbered::Numbered;
use super::record::{DIGEST, HEAD, Record};
use super::tombstones::Tombstones;
use super::{BLOCKS, Board};
use crate::bulk::credit::Credit;
use crate::bulk::frame::{Body, StreamKey};
use crate::bulk::{Ack, Chunk, MAX_RING, SAFE_CHUNK, SendWindow};
use crate::ids::{Incarnation, Micros, Span};
use crate::manifest::MAX_GUEST_VOLUMES;

/// The most chunks that one poll sends.
const BATCH: usize = 32;
/// The most records in flight.
const MAX_UNACKED: usize = MAX_RING.next_power_of_two();
/// How often the follower is asked for its status while no chunk is in flight.
const STATUS_INTERVAL: Span = Span::millis(10);
/// The longest payload that is copied along with its header instead of being read from the ring buffer.
const MAX_INLINE: usize = MAX_GUEST_VOLUMES * Tombstones::BYTES;
const _: () = assert!(BLOCKS * DIGEST <= MAX_INLINE && HEAD + MAX_INLINE <= SAFE_CHUNK);

/// Which request a record was sent for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordOrigin {
    /// The queue entry with this number.
    Entry(u64),
    /// Blocks that the comparison with this number found to differ, and whether they are its last.
    Repair(u64, bool),
    /// A record that has no entry in the queue.
    Other,
}

/// The header and inline payload of the current record, aligned so that they are copied by words.
#[repr(align(8))]
struct Head([u8; HEAD + MAX_INLINE]);

/// A record that is being sent.
struct Sending {
    /// The length of its header and inline payload.
    length: usize,
    /// The offset of the unsent payload in the ring buffer. `left` is its length.
    at: usize,
    left: usize,
    has_begun: bool,
    origin: RecordOrigin,
}

/// The stream to one incarnation of a follower.
pub(super) struct Link<R> {
    pub to: Incarnation,
    window: SendWindow<R>,
    credit: Credit,
    sending: Option<Sending>,
    head: Head,
    /// The unacknowledged records, each with the number of its first chunk.
    sent: Numbered<(u32, RecordOrigin), MAX_UNACKED>,
    status_requested_at: Micros,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Link<R> {
    /// Opens a stream, and starts its `Hello` with the volumes' `sizes`, in sectors.
    pub fn new(ring: R, now: Micros, to: Incarnation, sizes: &[u64]) -> Self {
        let mut link = Self {
            to,
            window: SendWindow::new(ring, now),
            credit: Credit::UNLIMITED,
            sending: None,
            head: Head([0; _]),
            sent: Numbered::new(),
            status_requested_at: now,
        };
        let mut payload = [0; MAX_INLINE];
        let bytes = size_of_val(sizes);
        for (to, size) in payload.as_chunks_mut().0.iter_mut().zip(sizes) {
            *to = size.to_le_bytes();
        }
        let hello = Record::Hello {
            incarnation: to,
            // A guest has at most `MAX_GUEST_VOLUMES` volumes.
            volumes: sizes.len() as u8,
        };
        link.begin(&hello, &payload[..bytes], 0, RecordOrigin::Other);
        link
    }

    /// Begins the next lap, also for the stream's `key`, once `lap_chunks` have been sent. Call it between two records.
    /// Returns false while the next record has to wait for the last acks of the old lap.
    #[inline]
    pub fn keep_lap(&mut self, key: &mut StreamKey, lap_chunks: u32) -> bool {
        if !self.window.is_lap_over(lap_chunks) {
            return true;
        }
        let has_ended = self.is_all_acked() && self.sent.len() == 0;
        if has_ended {
            self.credit.rewind(self.window.begin_lap());
            key.begin_lap();
        }
        has_ended
    }

    /// Whether every record has been sent and acknowledged.
    #[inline]
    pub fn is_all_acked(&self) -> bool {
        self.window.is_all_acked() && self.sending.is_none()
    }

    /// Whether the next record may begin.
    #[inline]
    pub fn is_free(&self) -> bool {
        self.sending.is_none() && self.sent.len() < MAX_UNACKED
    }

    /// Starts a record. Its payload is either `inline`, or in the ring buffer at offset `at`.
    pub fn begin(&mut self, record: &Record, inline: &[u8], at: usize, origin: RecordOrigin) {
        debug_assert!(self.is_free());
        let head = &mut self.head.0;
        head[..HEAD].copy_from_slice(&record.to_bytes());
        if !inline.is_empty() {
            head[HEAD..HEAD + inline.len()].copy_from_slice(inline);
        }
        self.sending = Some(Sending {
            length: HEAD + inline.len(),
            at,
            left: record.payload() - inline.len(),
            has_begun: false,
            origin,
        });
    }

    /// Gives the record that has just begun an [extension](Record::extension).
    pub fn extend(&mut self, extension: u32) {
        Record::extend(&mut self.head.0, extension);
    }

    /// Sends up to `budget` chunks of the current record, and returns the remaining budget.
    pub fn send(
        &mut self,
        now: Micros,
        board: &mut impl Board,
        mut budget: usize,
        send: &mut dyn FnMut(&Body<'_>),
    ) -> usize {
        while budget > 0 && self.window.can_send() && self.window.next() < self.credit.limit {
            let Some(sending) = &mut self.sending else {
                break;
            };
            let head = if sending.has_begun { 0 } else { sending.length };
            let rest = sending.left.min(self.window.chunk_length() - head);
            let bytes: &[u8] = match rest {
                0 => &[],
                _ => board.memory(sending.at, rest),
            };
            let number = self.window.push_both(now, &self.head.0[..head], bytes);
            sending.at += rest;
            sending.left -= rest;
            let (first, origin) = (!sending.has_begun, sending.origin);
            sending.has_begun = true;
            if sending.left == 0 {
                self.sending = None;
            }
            if first {
                let room = self.sent.push((number, origin)).is_some();
                assert!(room, "nothing begins without a place for it");
            }
            self.window.frames(number).for_each(|body| send(&body));
            budget -= 1;
        }
        budget
    }

    /// Whether the network path seems to have lost a chunk.
    pub fn has_lost(&self, now: Micros) -> bool {
        self.window.has_lost(now)
    }

    /// Retransmits lost chunks, and asks an idle follower for its status. Returns how many more chunks this poll may
    /// send.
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

    /// See [`SendWindow::discount_outage`].
    pub fn discount_outage(&mut self, now: Micros, outage: Span) {
        self.window.discount_outage(now, outage);
    }

    /// Handles a credit from the follower. A lost one is repeated along with the status.
    pub fn on_credit(&mut self, credit: Credit) {
        if credit.sequence > self.credit.sequence {
            self.credit = credit;
        }
    }

    /// Handles an ack from the follower.
    pub fn on_ack(&mut self, now: Micros, ack: &Ack) {
        self.window.on_ack(now, ack);
    }

    /// Removes and returns the oldest record, if all its chunks have been acknowledged.
    #[inline]
    pub fn next_acked(&mut self) -> Option<RecordOrigin> {
        let oldest = self.sent.numbers().start;
        let (_, origin) = *self.sent.get(oldest)?;
        let end = match self.sent.get(oldest + 1) {
            Some((next, _)) => *next,
            None if self.sending.as_ref().is_some_and(|it| it.has_begun) => return None,
            None => self.window.next(),
        };
        if self.window.first_missing() < end {
            return None;
        }
        self.sent.pop();
        Some(origin)
    }

    /// When the next retransmission is due, or the next status request if the owner `awaits_status`.
    pub fn deadline(&self, awaits_status: bool) -> Micros {
        let ask_at = if awaits_status && self.window.is_all_acked() {
            self.status_requested_at.after(STATUS_INTERVAL)
        } else {
            Micros(u64::MAX)
        };
        self.window.deadline().min(ask_at)
    }
}
