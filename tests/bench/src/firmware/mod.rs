//! The figures of guests with firmware.

mod boot;
mod pci;

use crate::measure::Measured;

/// Counts them all.
pub fn all() -> Measured {
    boot::ratio().and(pci::all().into())
}
