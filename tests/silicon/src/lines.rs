//! A value for each cache line of physical memory.

use std::ops::Range;

/// The length of a Cortex-A72's cache lines.
pub const LINE_BYTES: u64 = 64;
/// Lines whose values are allocated together: those of 2 MiB.
const CHUNK_LINES: u64 = 1 << 15;

/// The address of a cache line's first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line(u64);

impl Line {
    /// The line that holds `address`.
    pub const fn of(address: u64) -> Self {
        Self(address & !(LINE_BYTES - 1))
    }

    /// The lines that hold a part of `range`.
    pub fn covering(range: Range<u64>) -> impl Iterator<Item = Self> {
        let numbers = range.start / LINE_BYTES..range.end.div_ceil(LINE_BYTES);
        numbers.map(|number| Self(number * LINE_BYTES))
    }

    /// Its address.
    pub const fn address(self) -> u64 {
        self.0
    }

    const fn position(self) -> (usize, usize) {
        let number = self.0 / LINE_BYTES;
        (
            (number / CHUNK_LINES) as usize,
            (number % CHUNK_LINES) as usize,
        )
    }
}

/// A sparse table, in which every line begins with the default value.
#[derive(Debug, Default)]
pub struct Lines<T>(Vec<Vec<T>>);

impl<T: Copy + Default> Lines<T> {
    /// A line's value.
    pub fn get(&self, line: Line) -> T {
        let (chunk, index) = line.position();
        let value = self.0.get(chunk).and_then(|chunk| chunk.get(index));
        value.copied().unwrap_or_default()
    }

    /// Replaces a line's value.
    pub fn set(&mut self, line: Line, value: T) {
        let (chunk, index) = line.position();
        if self.0.len() <= chunk {
            self.0.resize_with(chunk + 1, Vec::new);
        }
        if self.0[chunk].is_empty() {
            self.0[chunk].resize(CHUNK_LINES as usize, T::default());
        }
        self.0[chunk][index] = value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unaligned_range_covers_every_line_that_it_touches() {
        let lines: Vec<_> = Line::covering(0x3f..0x81).map(Line::address).collect();
        assert_eq!(lines, [0, 0x40, 0x80]);
    }

    #[test]
    fn lines_far_apart_keep_their_own_values() {
        let mut lines = Lines::<u8>::default();
        lines.set(Line::of(0x1_0000_0040), 7);
        let values =
            [0x40, 0x1_0000_0000, 0x1_0000_007f, 1 << 40].map(|at| lines.get(Line::of(at)));
        assert_eq!(values, [0, 0, 7, 0]);
    }
}
