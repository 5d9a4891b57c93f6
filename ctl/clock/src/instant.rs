//! The time by which this process works: this machine's, or the lab's whose boards it speaks with.
//!
//! Whoever waits for a lab's boards, or judges them, has to count by their time: [`follow`] sees to that, and from then
//! on [`Instant`] and the functions here tell it.

use std::io;
use std::ops::{Add, AddAssign, Sub};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::time::{ClockId, clock_gettime};

use super::shared::Shared;

/// How long this machine has slept since it was switched on, ns: the most that was seen.
static SLEPT: AtomicU64 = AtomicU64::new(0);
/// The lab's clock, once this process follows one.
static FOLLOWED: OnceLock<Followed> = OnceLock::new();

#[derive(Debug)]
struct Followed {
    page: Shared,
    /// How much the lab's time was behind this machine's when the following began, ns: moments from before stay in
    /// order with later ones.
    behind: u64,
    /// The last moment of this machine's clock, and of the lab's, that counts, once the lab is gone.
    left: OnceLock<(u64, u64)>,
}

impl Followed {
    /// The lab's time at a moment of this machine's clock; without a lab it goes on with that.
    fn at(&self, real: u64) -> u64 {
        match self.left.get() {
            Some(&(left, lab)) => lab + real.saturating_sub(left),
            None => self.page.timebase().at(real),
        }
    }
}

/// This machine's monotonic clock, ns.
pub fn real() -> u64 {
    let time = clock_gettime(ClockId::CLOCK_MONOTONIC);
    // Every Linux has it, and it begins with the machine.
    Duration::from(time.expect("a monotonic clock")).as_nanos() as u64
}

/// From now on the time is that of the lab whose clock this file is. A process follows the first lab that it speaks
/// with, and no other.
///
/// # Errors
/// If it cannot be read, or is no clock.
pub fn follow(path: &Path) -> io::Result<()> {
    if FOLLOWED.get().is_some() {
        return Ok(());
    }
    let page = Shared::open(path)?;
    let now = real();
    let behind = now.saturating_sub(page.timebase().at(now));
    // Another thread may have been quicker, with the same lab.
    let _ = FOLLOWED.set(Followed {
        page,
        behind,
        left: OnceLock::new(),
    });
    Ok(())
}

/// The lab that is followed is gone, and nobody moves its clock on: from now on this machine's does.
pub fn leave() {
    if let Some(followed) = FOLLOWED.get() {
        let now = real();
        followed
            .left
            .get_or_init(|| (now, followed.page.timebase().at(now)));
    }
}

/// The time of day: what has passed since the Unix epoch.
pub fn since_epoch() -> Duration {
    match FOLLOWED.get() {
        Some(followed) => {
            let lab = followed.at(real());
            Duration::from_nanos(lab.wrapping_add(followed.page.wall()))
        }
        None => SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default(),
    }
}

/// What has passed since this machine was switched on, the time that it slept included; no time service makes it faster
/// or slower. Of a lab's time, what has passed since some moment before the lab.
pub fn since_boot() -> Duration {
    match FOLLOWED.get() {
        Some(followed) => Duration::from_nanos(followed.at(real())),
        None => {
            // Every Linux has these clocks, so a call for them cannot fail.
            let told = |clock| clock_gettime(clock).map_or(Duration::ZERO, Duration::from);
            let in_all = told(ClockId::CLOCK_BOOTTIME);
            // Asked later, so that the difference is never more than it slept, whatever lies between the two questions.
            let slept = in_all
                .saturating_sub(told(ClockId::CLOCK_MONOTONIC))
                .as_nanos() as u64;
            let slept = SLEPT.fetch_max(slept, Ordering::Relaxed).max(slept);
            told(ClockId::CLOCK_MONOTONIC_RAW) + Duration::from_nanos(slept)
        }
    }
}

/// A lab's clock, for a process that has to do with several labs and so [follows](follow) none.
#[derive(Debug)]
pub struct Reader(Shared);

impl Reader {
    /// Of the lab whose clock this file is.
    ///
    /// # Errors
    /// If it cannot be read, or is no clock.
    pub fn open(path: &Path) -> io::Result<Self> {
        Shared::open(path).map(Self)
    }

    /// The lab's time since some moment before it.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.0.timebase().at(real()))
    }
}

/// A moment, as [`std::time::Instant`], of the time by which this process works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(Duration);

impl Instant {
    /// This moment.
    pub fn now() -> Self {
        let real = real();
        let now = match FOLLOWED.get() {
            Some(followed) => followed.at(real) + followed.behind,
            None => real,
        };
        Self(Duration::from_nanos(now))
    }

    /// What has passed since then.
    pub fn elapsed(&self) -> Duration {
        Self::now() - *self
    }

    /// What has passed from `earlier` to this; nothing if that is later.
    pub fn saturating_duration_since(&self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.saturating_duration_since(earlier)
    }
}
