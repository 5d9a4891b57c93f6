//! Paces resyncs and checks beside a guest that writes.
//!
//! Both share one queue and one ordered stream, so no disk can put the guest first. Nor does the owner know what a
//! segment costs the follower's disk. It therefore compares in *turns*, and after each pauses until the guest has made
//! up for most of what it has lost, judging by its rate in that pause.

use super::MAX_COMPARISONS;
use super::queue::RequestQueue;
use crate::ids::{Micros, Span};

/// The segments of a turn: many more than the queues hold, so that little of its work falls into the pause.
const TURN_SEGMENTS: u32 = 64;
/// The part of its rate that the guest keeps. A pause therefore never lasts much more than three turns.
const GUEST_PERCENT: u64 = 77;
/// A pause is extended in steps of this fraction of its turn.
const STEPS_PER_TURN: u64 = 16;
/// A shorter pause would not show the guest's rate.
const MIN_PAUSE_STEPS: u64 = 8;
/// A turn counts as no longer than this, so that a stall of a disk is not multiplied.
const MAX_TURN: Span = Span::millis(2_000);
/// A turn without a new segment for this long has met such a stall.
const STALLED_AFTER: Span = Span::millis(250);

/// A guest counts as writing until so many entries have followed its last write. The segments in flight take two each
/// on a follower, and may be all that separates one write from the next.
const RECENT_ENTRIES: u64 = 3 * MAX_COMPARISONS as u64;

impl<T> RequestQueue<T> {
    /// Whether the guest, whose last request is the entry with this number, may soon be waiting behind new entries.
    pub(super) fn is_recent(&self, number: u64) -> bool {
        number > 0 && (number >= self.oldest() || number + RECENT_ENTRIES >= self.next_number())
    }
}

/// The current turn, and the pause after it. The guest's work is counted in entries of the owner's queue.
#[derive(Default)]
pub(super) struct Pacer {
    segments: u32,
    /// The segments that were queued while the guest was writing. The disks' schedulers pace the others.
    contended: u32,
    /// When the turn's first and last segment were queued, and the number of the entry after the last.
    began_at: Micros,
    ended_at: Micros,
    next_entry: u64,
    guest_entries: u64,
    /// When a pause is reconsidered.
    pub paused_until: Micros,
    /// True if no segment has been queued lately.
    pub is_stalled: bool,
}

impl Pacer {
    pub fn set_time(&mut self, now: Micros) {
        self.is_stalled = now.since(self.ended_at) >= STALLED_AFTER;
    }

    /// Whether a segment may be queued now, as the entry with the number `next_entry`.
    pub fn admits(&mut self, now: Micros, next_entry: u64) -> bool {
        if self.segments < TURN_SEGMENTS {
            return true;
        }
        if now < self.paused_until {
            return false;
        }
        let turn = self.ended_at.since(self.began_at).min(MAX_TURN).0;
        let (pause, step) = (now.since(self.ended_at).0, turn.div_ceil(STEPS_PER_TURN));
        let in_pause = u128::from(next_entry - self.next_entry);
        let has_caught_up = 100 * (u128::from(self.guest_entries) + in_pause) * u128::from(pause)
            >= u128::from(GUEST_PERCENT) * in_pause * u128::from(turn + pause);
        let is_over =
            2 * self.contended < self.segments || pause >= MIN_PAUSE_STEPS * step && has_caught_up;
        match is_over {
            true => *self = Self::default(),
            false => self.paused_until = now.after(Span(step)),
        }
        is_over
    }

    /// Counts a segment that has taken these entries of the queue.
    pub fn count(&mut self, now: Micros, entries: core::ops::Range<u64>, is_contended: bool) {
        match self.segments {
            0 => self.began_at = now,
            _ => self.guest_entries += entries.start - self.next_entry,
        }
        self.is_stalled = false;
        self.segments += 1;
        self.contended += u32::from(is_contended);
        (self.ended_at, self.next_entry) = (now, entries.end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of the time that goes to turns, if the guest makes so many requests a millisecond.
    fn percent_in_turns(in_turn: u64, in_pause: u64, is_contended: bool) -> u64 {
        let (mut pacer, mut entry, mut segments) = (Pacer::default(), 1, 0);
        for now in (0..100_000).map(|it| Micros(1_000 * it)) {
            if pacer.admits(now, entry) {
                pacer.count(now, entry..entry + 1, is_contended);
                (entry, segments) = (entry + 1 + in_turn, segments + 1);
            } else {
                assert!(pacer.paused_until > now);
                entry += in_pause;
            }
        }
        segments / 1_000
    }

    #[test]
    fn pauses_are_as_long_as_the_guest_needs_and_always_end() {
        assert!((22..=25).contains(&percent_in_turns(0, 10, true)));
        assert!((45..=50).contains(&percent_in_turns(5, 10, true)));
        for (in_turn, in_pause) in [(10, 10), (10, 0), (0, 0)] {
            assert!(percent_in_turns(in_turn, in_pause, true) > 60);
        }
        assert_eq!(percent_in_turns(0, 10, false), 100);
    }
}
