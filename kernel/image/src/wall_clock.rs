//! The time of day, as this board tells it to its guests.
//!
//! The cluster's counts first, or what an NTP server says to a board that stands alone; before either is known, the
//! board's own clock, if it has one. A board that knows nothing gives the date of its boot package, than which it
//! cannot be earlier.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster_proto::ids::Micros;
use platform::tree::Tree;

use crate::clock::now;

/// Milliseconds from 1970 (UTC) to when the board's counter was zero.
static AT_ZERO: AtomicU64 = AtomicU64::new(0);

/// Whether the board belongs to a cluster, which knows best.
static IS_AGREED: AtomicBool = AtomicBool::new(false);

/// The cluster's time counts from now on.
pub fn follow_cluster() {
    IS_AGREED.store(true, Ordering::Relaxed);
}

/// As [`set`], by an NTP server.
pub fn set_from_ntp(at: Micros, unix_ms: u64) {
    if !IS_AGREED.load(Ordering::Relaxed) {
        set(at, unix_ms);
    }
}

/// It was `unix_ms` milliseconds after 1970 when the board's clock stood at `at`.
pub fn set(at: Micros, unix_ms: u64) {
    AT_ZERO.store(unix_ms.saturating_sub(at.0 / 1_000), Ordering::Relaxed);
}

/// Asks the board's own clock, which may be wrong, or know less than `least`, seconds after 1970.
pub fn initialise(tree: &Tree, least: u32) {
    // SAFETY: the region is mapped as the device's registers, and nobody writes to them.
    let own = tree
        .clock
        .map(|region| unsafe { platform::clock::seconds(region) });
    let seconds = own.unwrap_or(0).max(least);
    set(now(), u64::from(seconds) * 1_000);
}

/// Seconds since 1970 (UTC), modulo 2^32.
pub fn seconds() -> u32 {
    let ms = AT_ZERO.load(Ordering::Relaxed) + now().0 / 1_000;
    (ms / 1_000) as u32
}
