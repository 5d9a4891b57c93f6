//! A value for each cache line of physical memory.

use std::ops::Range;

use crate::machine::{Core, MAX_CORES};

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

/// Maintenance of one kind that cores have started, and that no barrier has completed.
#[derive(Debug, Default)]
pub struct InFlight {
    /// A bit for each core whose maintenance of the line still counts.
    cores: Lines<u8>,
    started: [Vec<Line>; MAX_CORES],
}

const _: () = assert!(MAX_CORES <= u8::BITS as usize);

impl InFlight {
    /// A core starts to maintain a line.
    pub fn start(&mut self, core: Core, line: Line) {
        self.cores.set(line, self.cores.get(line) | 1 << core);
        self.started[core].push(line);
    }

    /// The line changes, so the maintenance that has been started came too early.
    pub fn cancel(&mut self, line: Line) {
        if self.cores.get(line) != 0 {
            self.cores.set(line, 0);
        }
    }

    /// A core executes a barrier. `done` gets each line whose maintenance that completes.
    pub fn complete(&mut self, core: Core, mut done: impl FnMut(Line)) {
        for line in self.started[core].drain(..) {
            if self.cores.get(line) & 1 << core != 0 {
                self.cores.set(line, 0);
                done(line);
            }
        }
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
    fn a_barrier_does_not_complete_what_another_core_has_started_again() {
        let (mut in_flight, line) = (InFlight::default(), Line::of(0));
        in_flight.start(0, line);
        in_flight.cancel(line);
        in_flight.start(1, line);
        let mut completed_by = Vec::new();
        for core in 0..2 {
            in_flight.complete(core, |_| completed_by.push(core));
        }
        assert_eq!(completed_by, [1]);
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
