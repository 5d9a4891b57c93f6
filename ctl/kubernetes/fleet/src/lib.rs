//! Hearth's resources for Kubernetes, and the decisions of their two controllers. `docs/internals/kubernetes.md` has
//! the design.
//!
//! This crate knows no API server, socket or clock. Objects and the time go in, and [`Write`]s come out, so tests drive
//! the code that ships. `hearth-operator` connects it to Kubernetes.
//!
//! In reading order:
//! - [`resources`]: the objects.
//! - [`site`]: what one site does about its placements, and what it reports.
//! - [`placer`]: which sites get which placements.

pub mod placer;
pub mod resources;
pub mod site;
mod write;

use std::time::Duration;

pub use write::{Event, Reference, Write};

/// The present moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// The time since the controller began its session. No decision compares the clocks of two machines.
    pub elapsed: Duration,
    /// The time of day in milliseconds since 1970, which is only shown.
    pub unix_ms: u64,
}
