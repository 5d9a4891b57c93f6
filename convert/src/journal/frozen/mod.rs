//! The state machine of release 0.3.0 (`cluster-proto` at commit `384702d`), with its branches for state versions 5 to
//! 9 and for the base limits. It gives the entries of a stored journal their meaning, so **it must never change**.
//!
//! This is that commit's code, with its names and style, so that a diff shows what differs:
//! - Only decoding and `apply` are left, and the encoders with which `to_current` transcodes records. The documentation
//!   of fields and variants is in that commit.
//! - The capacities are constants. The tables and command lines are on the heap.
//! - A hostile snapshot cannot cause a panic. See `state::consistency`, which is new.
#![allow(clippy::enum_variant_names, reason = "the names are those of 0.3.0")]

mod check_failure;
pub mod checksum;
pub mod codec;
mod contention;
pub mod frame;
pub mod limits;
mod placement;
mod shares;
pub mod state;
mod timing;
mod values;
