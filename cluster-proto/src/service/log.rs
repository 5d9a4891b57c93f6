//! A board's log: the newest of the messages that it has written to its console.
//!
//! It is read from a position on, counted in bytes since the board booted, so that a lost answer loses nothing.

use core::fmt;

/// How many bytes of its log a board keeps.
pub const LOG_BYTES: usize = 32 << 10;
/// The position at which the previous boot's log begins. Only a board that reports a
/// [restart](super::alerts::RESTART_PREFIX) knows it.
pub const PREVIOUS_BOOT: u64 = 1 << 63;

/// A ring of the last `N` bytes. An empty one is all zeros, so it takes no space in a board's image.
pub struct LogRing<const N: usize = LOG_BYTES> {
    bytes: [u8; N],
    end: u64,
}

/// The part of a log that was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogRange {
    /// The position of the first byte; later than was asked for if older bytes were overwritten.
    pub from: u64,
    /// How many bytes were read.
    pub length: usize,
    /// The position at which the whole log ends now.
    pub end: u64,
}

impl<const N: usize> LogRing<N> {
    /// An empty log.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            bytes: [0; N],
            end: 0,
        }
    }

    /// Copies what is kept from position `from` on into `to`, as much as fits.
    pub fn read(&self, from: u64, to: &mut [u8]) -> LogRange {
        let end = self.end;
        let from = from.clamp(end.saturating_sub(N as u64), end);
        let length = to.len().min((end - from) as usize);
        for (byte, position) in to.iter_mut().zip(from..end) {
            *byte = self.bytes[(position % N as u64) as usize];
        }
        LogRange { from, length, end }
    }
}

impl<const N: usize> Default for LogRing<N> {
    fn default() -> Self {
        Self::new()
    }
}

/// Writing never fails: the oldest bytes are overwritten.
impl<const N: usize> fmt::Write for LogRing<N> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            self.bytes[(self.end % N as u64) as usize] = byte;
            self.end += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use core::fmt::Write as _;

    use super::*;

    #[test]
    fn the_newest_bytes_are_kept_at_their_positions() {
        let mut log = LogRing::<8>::new();
        let read = |log: &LogRing<8>, from| {
            let mut to = [0; 5];
            let range = log.read(from, &mut to);
            (range.from, to[..range.length].to_vec(), range.end)
        };
        log.write_str("abc").unwrap();
        assert_eq!(read(&log, 0), (0, b"abc".to_vec(), 3));
        log.write_str("defghijk").unwrap();
        assert_eq!(read(&log, 0), (3, b"defgh".to_vec(), 11));
        assert_eq!(read(&log, 7), (7, b"hijk".to_vec(), 11));
        assert_eq!(read(&log, u64::MAX), (11, b"".to_vec(), 11));
    }
}
