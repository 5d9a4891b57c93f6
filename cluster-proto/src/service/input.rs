//! Console input that arrives exactly once and in order.
//!
//! A tool numbers the bytes that it types within a stream of its own, and offers the first ones that are not yet
//! acknowledged again and again. The board passes on those that the guest has not had, as far as the guest has buffer
//! space, and answers with the position of the next byte that it wants.

use heapless::Vec;

/// How many streams a board remembers. The one that has been idle for longest is forgotten first.
pub const MAX_STREAMS: usize = 16;

/// How far each recent stream of input has come. It outlives the guests, so that a tool can still ask what a guest
/// took before it migrated.
#[derive(Debug, Default)]
pub struct InputStreams {
    /// Stream and position, the most recently used last.
    streams: Vec<(u64, u64), MAX_STREAMS>,
}

impl InputStreams {
    /// No streams.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            streams: Vec::new(),
        }
    }

    /// Offers `feed` those of `bytes`, which begin at position `from` of `stream`, that it has not taken before.
    /// `feed` returns how many it takes. Returns the position of the next byte that is wanted.
    ///
    /// Everything before `from` counts as delivered: another board may have acknowledged it.
    pub fn deliver(
        &mut self,
        stream: u64,
        from: u64,
        bytes: &[u8],
        feed: impl FnOnce(&[u8]) -> usize,
    ) -> u64 {
        let slot = self.streams.iter().position(|it| it.0 == stream);
        let next = slot.map_or(from, |slot| self.streams[slot].1.max(from));
        let skipped = usize::try_from(next - from).unwrap_or(usize::MAX);
        let taken = match bytes.get(skipped..) {
            None | Some([]) => 0,
            Some(new) => feed(new),
        };
        if taken == 0 {
            return next;
        }
        if let Some(slot) = slot.or(self.streams.is_full().then_some(0)) {
            self.streams.remove(slot);
        }
        let next = next.saturating_add(taken as u64);
        let has_space = self.streams.push((stream, next)).is_ok();
        assert!(has_space, "a slot was freed");
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_late_and_partly_taken_offers_deliver_each_byte_once() {
        let (mut streams, mut got) = (InputStreams::new(), std::vec::Vec::new());
        let mut offer = |stream, from, bytes: &[u8], space: usize| {
            streams.deliver(stream, from, bytes, |new| {
                let taken = new.len().min(space);
                got.extend_from_slice(&new[..taken]);
                taken
            })
        };
        assert_eq!(offer(7, 0, b"abcd", 2), 2);
        assert_eq!(offer(7, 0, b"abcd", 0), 2);
        assert_eq!(offer(7, 0, b"abcde", 9), 5);
        assert_eq!(offer(8, 0, b"-", 9), 1, "another tool");
        assert_eq!(offer(7, 2, b"cd", 9), 5, "a frame that was overtaken");
        assert_eq!(offer(7, 9, b"j", 9), 10, "the guest was elsewhere");
        assert_eq!(offer(7, 9, b"", 9), 10);
        assert_eq!(offer(9, u64::MAX, b"!", 9), u64::MAX);
        assert_eq!(got, b"abcde-j!");
    }

    #[test]
    fn the_stream_that_has_been_idle_for_longest_is_forgotten() {
        let mut streams = InputStreams::new();
        for stream in 1..=MAX_STREAMS as u64 {
            streams.deliver(0, stream - 1, b"a", <[u8]>::len);
            streams.deliver(stream, 0, b"a", <[u8]>::len);
        }
        let known = [0, 1, 2].map(|stream| streams.deliver(stream, 0, b"", |_| 0));
        assert_eq!(known, [MAX_STREAMS as u64, 0, 1]);
    }
}
