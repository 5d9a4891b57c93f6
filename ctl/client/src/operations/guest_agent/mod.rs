//! Uses a guest's `qemu-guest-agent`, by way of the guest's board. No operation depends on it.
//!
//! `port` carries the requests, and [`answers`] parses the untrusted answers. `addresses` and `freeze` build on both.

mod addresses;
pub mod answers;
mod freeze;
mod port;

pub(crate) use addresses::{claimed_addresses, is_answering};
pub use answers::ClaimedAddress;
pub use freeze::FreezeOutcome;
pub(crate) use freeze::while_frozen;
