//! A whole board: the parts joined together, and the loop that every core runs.
//!
//! This is the only module that knows all others. The image and the tests both run it, each on its own [`Platform`].
//!
//! In reading order:
//! - `parts`: [`Board`], the list of parts, and [`Platform`], the hardware below them.
//! - `core`: [`Core`], the board as one core sees it. `core_state`: what each core keeps.
//! - `core_loop`: sharing a core between vCPUs, background `work` and `housekeeping`.
//! - `vcpu_host` and `wiring`: the host traits by which the parts reach each other. `disk_recovery`: one more.
//! - `operator`: the commands of the board's serial console. `probe`: a hook for one of them.

mod core;
mod core_loop;
mod core_state;
mod device_disk;
mod disk_recovery;
mod halt;
mod housekeeping;
mod operator;
mod parts;
mod probe;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
#[allow(missing_docs, reason = "it is no part of the interface")]
pub mod rig;
mod summary;
#[cfg(test)]
mod tests;
mod vcpu_host;
mod wiring;
mod work;

pub use self::core::Core;
pub use core_state::CoreState;
pub use parts::{Board, Platform};
pub use probe::{CompressionProbe, NoProbe};
