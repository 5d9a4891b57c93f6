//! What service addresses cost, and how quickly they fail over.
//!
//! - [`connections`] counts single frames on the two boards of a [`rig`]. The benchmark is their [`cable`], and plays
//!   the clients with the frames of [`packets`].
//! - [`balancers`] compares with HAProxy and IPVS. Both count by a board's [`reading`].
//! - [`failover`] runs the drill that kills the announcer.

pub mod balancers;
mod cable;
pub mod connections;
pub mod failover;
mod packets;
pub mod reading;
mod rig;

use crate::measure::Measured;

/// A busy board that counts instructions is slower than an idle one, and must not be taken for lost.
const FAILOVER_TIMEOUT_MS: u16 = 5_000;

/// Measures everything once.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Measured {
    connections::all()
        .and(failover::all())
        .and(balancers::all())
}
