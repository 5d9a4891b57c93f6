//! The page of memory by which a lab tells its time: written by the lab alone, read by its boards and by tools that
//! speak with them.
//!
//! The lab's time goes on with this machine's, as fast as `pace` says, but never past `limit`, which the lab moves on
//! as long as all goes well. So a lab that gets no core itself, or sees that a board gets none, has its time stand
//! still without anybody being told.
//!
//! It is compiled into the tool and into the library that boards are started with (`preload.rs`), and needs nothing but
//! `core`.

use core::sync::atomic::{AtomicU64, Ordering, fence};

/// What [`Page::kind`] says: another layout has another number.
pub const KIND: u64 = u64::from_le_bytes(*b"hearth\x01\0");
/// The environment's variable that names the page's file to a board.
pub const VARIABLE: &core::ffi::CStr = c"HEARTH_CLOCK";
/// The environment's variable that makes a board's time slower than the lab's: its rate, in parts per million.
pub const RATE_VARIABLE: &core::ffi::CStr = c"HEARTH_CLOCK_PPM";
/// A pace of one: the lab's time goes as fast as this machine's.
pub const FULL_PACE: u64 = 1 << 32;
/// Who waits for a time that stands still looks again after this, ns.
const STILL: u64 = 500_000;

/// How the lab's time goes from one moment of this machine's monotonic clock on. Nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timebase {
    /// The moment, by this machine's clock.
    pub real: u64,
    /// The lab's time at that moment.
    pub lab: u64,
    /// What the lab's time does not pass; at least `lab`.
    pub limit: u64,
    /// The lab's time that passes in 2^32 ns.
    pub pace: u64,
}

impl Timebase {
    /// The lab's time at a moment of this machine's clock. A moment from before the course counts as its beginning, so
    /// that nobody sees time go back.
    pub fn at(&self, real: u64) -> u64 {
        let passed = (u128::from(real.saturating_sub(self.real)) * u128::from(self.pace)) >> 32;
        let lab = u128::from(self.lab) + passed;
        // It is no more than the limit.
        lab.min(self.limit.into()) as u64
    }

    /// How long to wait from a moment of this machine's clock on for `lab` ns of the lab's time to pass, if all goes
    /// well. While that time stands still, as long as it takes to look again.
    pub fn wait(&self, real: u64, lab: u64) -> u64 {
        let wait = (u128::from(lab) << 32) / u128::from(self.pace.max(1));
        let wait = wait.min(u64::MAX.into()) as u64;
        if self.at(real) == self.limit {
            wait.max(STILL)
        } else {
            wait
        }
    }
}

/// What stands in the page.
#[repr(C)]
#[derive(Debug)]
pub struct Page {
    kind: AtomicU64,
    /// How many courses there have been; the last one stands in the place with its parity.
    turn: AtomicU64,
    courses: [[AtomicU64; 4]; 2],
    /// What is to be added to the lab's time for the time since the Unix epoch.
    wall: AtomicU64,
    /// How many boards have begun to read it; each adds itself.
    pub readers: AtomicU64,
}

impl Page {
    /// Makes it a lab's clock; `wall` is what is to be added for the time since the Unix epoch.
    pub fn begin(&self, timebase: Timebase, wall: u64) {
        self.wall.store(wall, Ordering::Relaxed);
        self.publish(timebase);
        self.kind.store(KIND, Ordering::Release);
    }

    /// Whether it is a lab's clock with this layout.
    pub fn is_clock(&self) -> bool {
        self.kind.load(Ordering::Acquire) == KIND
    }

    /// Lets the time go on like this. Only one thread may do so.
    pub fn publish(&self, timebase: Timebase) {
        let turn = self.turn.load(Ordering::Relaxed).wrapping_add(1);
        let words = [timebase.real, timebase.lab, timebase.limit, timebase.pace];
        // Readers are at the other place, or see that the turn has changed.
        fence(Ordering::Release);
        for (place, word) in self.courses[(turn & 1) as usize].iter().zip(words) {
            place.store(word, Ordering::Relaxed);
        }
        self.turn.store(turn, Ordering::Release);
    }

    /// How the time goes.
    pub fn timebase(&self) -> Timebase {
        loop {
            let turn = self.turn.load(Ordering::Acquire);
            let [real, lab, limit, pace] = self.courses[(turn & 1) as usize]
                .each_ref()
                .map(|word| word.load(Ordering::Relaxed));
            fence(Ordering::Acquire);
            if self.turn.load(Ordering::Relaxed) == turn {
                return Timebase {
                    real,
                    lab,
                    limit,
                    pace,
                };
            }
        }
    }

    /// What is to be added to the lab's time for the time since the Unix epoch.
    pub fn wall(&self) -> u64 {
        self.wall.load(Ordering::Relaxed)
    }
}
