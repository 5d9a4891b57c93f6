//! A line that is slower than its UART, for tests: an emulated UART takes everything at once.
//!
//! `hearth.line=BAUD` on the board's command line has what is said leave as a PL011 of that speed would send it: 32
//! bytes fit in, one leaves every ten bits, and core 0 hears of it when half of them have left. Time is the board's.

use core::sync::atomic::{AtomicU64, Ordering};

use el2_hyp::arch::timer;

use crate::percore;

/// Bytes that fit in.
const FIFO: u64 = 32;
/// Bits on the line for a byte: 8N1.
const BITS: u64 = 10;
const OPTION: &str = "hearth.line=";

/// When there is room again for somebody who waits for it, by the counter.
pub static DUE: AtomicU64 = AtomicU64::new(u64::MAX);

/// The line.
pub struct Throttle {
    /// Ticks of the counter for a byte.
    byte: u64,
    /// When the last byte will have left.
    done_at: u64,
}

impl Throttle {
    /// The one that the board's command line asks for.
    pub fn asked_for(bootargs: &str) -> Option<Self> {
        let mut options = bootargs.split_ascii_whitespace();
        let baud = options.find_map(|option| option.strip_prefix(OPTION))?;
        let baud: u64 = baud.parse().ok().filter(|&baud| baud > 0)?;
        Some(Self {
            byte: (timer::frequency() * BITS / baud).max(1),
            done_at: 0,
        })
    }

    /// Takes a byte, if there is room at `now`.
    pub fn takes_one(&mut self, now: u64) -> bool {
        let done_at = self.done_at.max(now) + self.byte;
        let fits = done_at <= now + FIFO * self.byte;
        if fits {
            self.done_at = done_at;
        }
        fits
    }

    /// Whether core 0 is to look when half of the bytes have left.
    pub fn notify_room(&self, notify: bool) {
        let due = if notify {
            self.done_at.saturating_sub(FIFO / 2 * self.byte)
        } else {
            u64::MAX
        };
        // Core 0 has not set its timer for it.
        if DUE.swap(due, Ordering::Relaxed) == u64::MAX && notify {
            percore::reschedule(0);
        }
    }
}
