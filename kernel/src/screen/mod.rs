//! The monitor: a banner with the board's state, and below it the end of its log. Guests' output never appears.
//!
//! [`Screen`] keeps the text that should be visible and the text that is, and draws the cells in which they differ. A
//! pass does a bounded amount of work, so the housekeeping core can do it between heartbeats.
//!
//! - `canvas`: the font, and the pixels of one cell.
//! - `text`: wrapping and scrolling, and the [`Overlay`] for a fault report.
//!
//! **Lock order.** Whoever guards the screen, then the log. The screen must not log.

mod canvas;
#[cfg(test)]
mod tests;
mod text;

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::{self, Write};

use crate::console::RemoteLog;
use crate::time::{self, AT_ONCE, Ticks};
pub use canvas::Canvas;
pub use text::Overlay;
use text::Rows;

/// The most words that one pass writes to the framebuffer, and the most bytes that it takes from the log.
const WORDS_PER_PASS: usize = 4096;
const LOG_BYTES_PER_PASS: usize = 512;
/// The pause after a pass that has left work.
const BUSY_PAUSE_US: u64 = 1_000;
/// How often the banner is composed and the log is checked.
const REFRESH_US: u64 = 250_000;

/// The text on a monitor.
pub struct Screen {
    canvas: Canvas,
    /// The cells that are in the framebuffer.
    shown: Vec<u8>,
    /// The banner's first line.
    title: String,
    banner: Rows,
    log: Rows,
    /// The position up to which the log has been read.
    position: u64,
    /// Where drawing continues. If it always began at the top, a flood of messages would starve the bottom.
    next_row: usize,
    refresh_at: Ticks,
    due: Ticks,
}

impl Screen {
    /// Takes over a blank canvas.
    pub fn new(canvas: Canvas) -> Self {
        let Canvas { columns, rows, .. } = canvas;
        Self {
            canvas,
            shown: alloc::vec![b' '; columns * rows],
            title: String::new(),
            banner: Rows::banner(columns, rows / 2),
            log: Rows::scrolling(columns, rows),
            position: 0,
            next_row: 0,
            refresh_at: AT_ONCE,
            due: AT_ONCE,
        }
    }

    /// Adds to the banner's first line.
    pub fn extend_title(&mut self, text: fmt::Arguments<'_>) {
        // Writing to a string cannot fail.
        let _ = self.title.write_fmt(text);
        self.compose(&|_| Ok(()));
    }

    /// Draws all that has changed, however long it takes. This is for the boot, which may hang after any message.
    pub fn flush(&mut self, log: &RemoteLog) {
        while self.read(log) {}
        while self.draw() {}
    }

    /// Does a bounded amount of work if that is due, and returns when to call again. `status` writes the banner's lines
    /// below the title.
    pub fn poll(
        &mut self,
        log: &RemoteLog,
        status: &dyn Fn(&mut dyn Write) -> fmt::Result,
    ) -> Ticks {
        let now = time::now();
        if self.due <= now {
            if self.refresh_at <= now {
                self.compose(status);
                self.refresh_at = time::after_us(REFRESH_US);
            }
            self.due = match self.read(log) | self.draw() {
                true => time::after_us(BUSY_PAUSE_US),
                false => self.refresh_at,
            };
        }
        self.due
    }

    fn compose(&mut self, status: &dyn Fn(&mut dyn Write) -> fmt::Result) {
        self.banner.rewind();
        self.banner.push(self.title.as_bytes());
        self.banner.push(b"\n");
        // The banner takes what fits, and never fails.
        let _ = status(&mut self.banner);
    }

    /// Takes the next bytes of the log, and returns whether it has more.
    #[inline(never)]
    fn read(&mut self, log: &RemoteLog) -> bool {
        let mut bytes = [0; LOG_BYTES_PER_PASS];
        let range = log.read(self.position, &mut bytes);
        if range.from != self.position {
            // The rest of the line was overwritten.
            self.log.push(b"\n");
        }
        self.log.push(&bytes[..range.length]);
        self.position = range.from + range.length as u64;
        self.position < range.end
    }

    /// Draws some of the cells that have changed, and returns whether more have.
    #[inline(never)]
    fn draw(&mut self) -> bool {
        let Canvas { columns, rows, .. } = self.canvas;
        let top = self.banner.count();
        let scrolled = self.log.count().saturating_sub(rows - top);
        let mut budget = (WORDS_PER_PASS / self.canvas.cell_words()).max(1);
        for _ in 0..rows {
            let row = self.next_row;
            let wanted = match row.checked_sub(top) {
                None => self.banner.row(row),
                Some(below) => self.log.row(scrolled + below),
            };
            let shown = &mut self.shown[row * columns..][..columns];
            for (column, (shown, &wanted)) in shown.iter_mut().zip(wanted).enumerate() {
                if *shown != wanted {
                    if budget == 0 {
                        return true;
                    }
                    budget -= 1;
                    self.canvas.draw(row, column, wanted);
                    *shown = wanted;
                }
            }
            self.next_row = (row + 1) % rows;
        }
        false
    }
}
