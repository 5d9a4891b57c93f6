//! Guests of which another board keeps a copy, so that they outlive their own (`docs/concepts/protection.md`).
//!
//! How a copy is kept up to date is [`el2_hyp::checkpoint`]'s. Both ends work as those of a [move](crate::migration)
//! do, by its lanes.
//!
//! - [`protector`]: where the guest runs.
//! - [`traffic`]: what it sends and gets meanwhile.
//! - [`stats`]: what that costs.
//! - [`standby`]: where the copy is.

mod protector;
mod standby;
pub mod stats;
pub mod traffic;

pub use protector::Protector;
pub use standby::StandbyTask;

/// What checkpoints are kept in.
type Buffer = crate::memory::Owned<512>;
