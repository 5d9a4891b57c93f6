//! The board's [`WallClock`], started from its real-time clock.

use kernel::wall_clock::WallClock;
use platform::tree::Tree;

pub static CLOCK: WallClock = WallClock::new();

/// Reads the real-time clock, if there is one. `package_date` is in seconds since 1970.
pub fn initialise(tree: &Tree, package_date: u32) {
    // SAFETY: the region is mapped as the device's registers, and nobody writes to them.
    let read = |region| unsafe { platform::clock::seconds(region) };
    CLOCK.initialise(tree.clock.map(read), package_date);
}
