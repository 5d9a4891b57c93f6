//! Breaks text into rows of cells.

use alloc::vec::Vec;
use core::fmt;

use super::canvas::{Canvas, INVERSE, printable};

/// Wrapped text in a fixed number of rows. Empty lines take no row.
pub(super) struct Rows {
    /// A ring of rows.
    cells: Vec<u8>,
    columns: usize,
    /// The cell of a space, whose [`INVERSE`] bit all cells get.
    blank: u8,
    /// How many rows were begun, and how many will be at most.
    count: usize,
    limit: usize,
    /// Where the next character goes. It is `columns` if that begins a row.
    column: usize,
}

impl Rows {
    /// Keeps the last `rows` rows, in white on black.
    pub fn scrolling(columns: usize, rows: usize) -> Self {
        Self {
            cells: alloc::vec![b' '; columns * rows],
            columns,
            blank: b' ',
            count: 0,
            limit: usize::MAX,
            column: columns,
        }
    }

    /// Keeps the first `rows` rows, in black on white.
    pub fn banner(columns: usize, rows: usize) -> Self {
        Self {
            blank: b' ' | INVERSE,
            limit: rows,
            ..Self::scrolling(columns, rows)
        }
    }

    /// Starts again with the first row.
    pub fn rewind(&mut self) {
        (self.count, self.column) = (0, self.columns);
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// The row with that number. One that was never begun is blank.
    pub fn row(&self, number: usize) -> &[u8] {
        &self.cells[self.start_of(number)..][..self.columns]
    }

    fn start_of(&self, number: usize) -> usize {
        number * self.columns % self.cells.len()
    }

    #[inline(never)]
    pub fn push(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            if byte == b'\n' {
                self.column = self.columns;
            }
            let Some(character) = printable(byte) else {
                continue;
            };
            if self.column == self.columns {
                if self.count == self.limit {
                    return;
                }
                let start = self.start_of(self.count);
                self.cells[start..][..self.columns].fill(self.blank);
                (self.count, self.column) = (self.count + 1, 0);
            }
            let at = self.start_of(self.count - 1) + self.column;
            self.cells[at] = character | self.blank & INVERSE;
            self.column += 1;
        }
    }
}

impl fmt::Write for Rows {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.push(text.as_bytes());
        Ok(())
    }
}

/// Draws lines over the top of the screen, in black on white, until it is full. It neither locks nor allocates, so a
/// core that has faulted can use it.
pub struct Overlay {
    canvas: Canvas,
    row: usize,
    column: usize,
}

impl Overlay {
    /// Starts in the top left corner.
    pub fn new(canvas: Canvas) -> Self {
        Self {
            canvas,
            row: 0,
            column: 0,
        }
    }

    fn put(&mut self, character: u8) {
        if self.row < self.canvas.rows {
            self.canvas.draw(self.row, self.column, character | INVERSE);
        }
        self.column = (self.column + 1) % self.canvas.columns;
        self.row += usize::from(self.column == 0);
    }
}

impl fmt::Write for Overlay {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            while byte == b'\n' && self.column != 0 {
                self.put(b' ');
            }
            if let Some(character) = printable(byte) {
                self.put(character);
            }
        }
        Ok(())
    }
}
