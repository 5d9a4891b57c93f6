//! Uses a guest's `qemu-guest-agent`, by way of the guest's board. No operation depends on it.
//!
//! `port` carries the requests, and [`answers`] parses the untrusted answers. `addresses` and `freeze` build on both.
//!
//! In a container guest the init is the agent. `init_port` exchanges messages with it, and `last_output` fetches what
//! it printed before the guest ended.

mod addresses;
pub mod answers;
mod freeze;
mod init_port;
mod last_output;
mod port;

pub(crate) use addresses::claimed_addresses;
pub use addresses::is_answering;
pub use answers::ClaimedAddress;
pub use freeze::FreezeOutcome;
pub(crate) use freeze::while_frozen;
pub use init_port::InitPort;
pub(crate) use init_port::ask_reports;
pub use last_output::{LastOutput, last_output};
