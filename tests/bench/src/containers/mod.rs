//! The figures of container guests.

pub mod pull;

use crate::measure::Measured;

/// Measures all figures of `bench containers` once.
pub fn all() -> Measured {
    pull::peak_memory()
}
