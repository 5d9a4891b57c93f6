//! Gives an emulated UART, which accepts everything at once, the speed of a real line. Tests use it.
//!
//! With `hearth.line=BAUD` on the board's command line, output leaves as it would through a PL011 at that speed: the
//! FIFO holds 32 bytes, one leaves every ten bit times of the board's clock, and an interrupt comes at half empty.

use core::sync::atomic::{AtomicU64, Ordering};

use el2_hyp::arch::timer;

use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::time::Ticks;

const FIFO_BYTES: u64 = 32;
/// Start bit, eight data bits and stop bit.
const BITS_PER_BYTE: u64 = 10;
const OPTION: &str = "hearth.line=";

/// The simulated transmit FIFO.
pub struct Throttle {
    byte_time: Ticks,
    empty_at: Ticks,
}

impl Throttle {
    pub fn from_bootargs(bootargs: &str) -> Option<Self> {
        let mut options = bootargs.split_ascii_whitespace();
        let baud = options.find_map(|option| option.strip_prefix(OPTION))?;
        let baud: u64 = baud.parse().ok().filter(|&baud| baud > 0)?;
        Some(Self {
            byte_time: Ticks((timer::frequency() * BITS_PER_BYTE / baud).max(1)),
            empty_at: Ticks(0),
        })
    }

    /// Accounts for one more byte. Returns false if the FIFO is full at `now`.
    pub fn admit_byte(&mut self, now: Ticks) -> bool {
        let empty_at = self.empty_at.max(now).after(self.byte_time);
        let fits = empty_at <= now.after(self.time_for(FIFO_BYTES));
        if fits {
            self.empty_at = empty_at;
        }
        fits
    }

    pub fn half_empty_at(&self) -> Ticks {
        self.empty_at.since(self.time_for(FIFO_BYTES / 2))
    }

    fn time_for(&self, bytes: u64) -> Ticks {
        Ticks(bytes * self.byte_time.0)
    }
}

/// The time of the simulated interrupt. It is stored inverted, so that "never" is zero and needs no space in the image.
pub struct Alarm(AtomicU64);

impl Alarm {
    pub const fn new() -> Self {
        Self(AtomicU64::new(!Ticks::NEVER.0))
    }

    #[inline]
    pub fn due(&self) -> Ticks {
        Ticks(!self.0.load(Ordering::Relaxed))
    }

    pub fn set(&self, due: Ticks) {
        let before = Ticks(!self.0.swap(!due.0, Ordering::Relaxed));
        if before == Ticks::NEVER && due != Ticks::NEVER {
            // That core has to program its timer.
            cores::reschedule(HOUSEKEEPING_CORE);
        }
    }
}
