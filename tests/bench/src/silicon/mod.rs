//! The figures of `bench silicon`: what a real Raspberry Pi 4 would hold against the image, and QEMU does not.

mod checker;
pub mod stalls;

use crate::measure::Measured;

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Measured {
    checker::all().and(stalls::all())
}
