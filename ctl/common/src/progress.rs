//! Progress lines and bars on a terminal.

use std::cell::Cell;
use std::fmt;
use std::io::{IsTerminal as _, Write as _, stderr};
use std::time::{Duration, Instant};

use crate::size::Size;

/// The interval between redraws. A shorter operation shows no progress.
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// A line on standard error that is redrawn in place and erased when dropped. It appears only on a terminal.
#[derive(Debug)]
pub struct Line {
    is_terminal: bool,
    is_shown: Cell<bool>,
    written: Cell<Instant>,
}

impl Default for Line {
    fn default() -> Self {
        Self {
            is_terminal: stderr().is_terminal(),
            is_shown: Cell::new(false),
            written: Cell::new(Instant::now()),
        }
    }
}

impl Line {
    /// Redraws the line, unless that was done a moment ago. Write errors are ignored, since the reader may be gone.
    pub fn show<T: fmt::Display>(&self, text: impl FnOnce() -> T) {
        if self.is_terminal && self.written.get().elapsed() >= REDRAW_INTERVAL {
            self.written.set(Instant::now());
            self.is_shown.set(true);
            let _ = write!(stderr(), "\r{}\x1b[K", text());
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if self.is_shown.get() {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }
}

/// A progress bar for a transfer of known size.
#[derive(Debug)]
pub struct Bar {
    what: String,
    started: Instant,
    line: Line,
}

impl Bar {
    /// Creates a bar with the label `what`.
    pub fn new(what: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            started: Instant::now(),
            line: Line::default(),
        }
    }

    /// Shows the progress as a part of `total` bytes.
    pub fn show_part(&self, done: u64, total: u64) {
        self.show(done * 100 / total.max(1), done);
    }

    /// Shows a percentage, and the bytes transferred so far.
    pub fn show(&self, percent: u64, bytes: u64) {
        self.line.show(|| {
            let percent = percent.min(100);
            let filled = "#".repeat((percent / 4) as usize);
            let (what, size) = (&self.what, Size(bytes));
            let pace = pace(self.started.elapsed().as_secs(), percent, bytes);
            format!("{what} [{filled:25}] {percent:3} %  {size}{pace}")
        });
    }
}

/// Formats the rate and the remaining time, once they can be estimated.
fn pace(seconds: u64, percent: u64, bytes: u64) -> String {
    if seconds < 2 || percent == 0 {
        return String::new();
    }
    let left = seconds * (100 - percent) / percent;
    let left = match left {
        0..120 => format!("{left} s"),
        120..7_200 => format!("{} min", left / 60),
        _ => format!("{} h", left / 3_600),
    };
    format!(", {} a second, {left} left", Size(bytes / seconds))
}

#[cfg(test)]
mod tests {
    use super::pace;

    #[test]
    fn what_is_left_is_reckoned_from_what_is_done() {
        assert_eq!(pace(1, 50, 1 << 20), "");
        assert_eq!(pace(9, 0, 0), "");
        assert_eq!(pace(10, 25, 20 << 20), ", 2 MiB a second, 30 s left");
        assert!(pace(900, 1, 900).ends_with("24 h left"));
        assert_eq!(pace(10, 100, 10), ", 1 byte a second, 0 s left");
    }
}
