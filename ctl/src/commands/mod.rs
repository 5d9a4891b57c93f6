//! The commands that talk to a running cluster. Each parses its options into a request of [`hearth_client`], asks for
//! confirmation where needed, and returns the answer as an [`Output`].
//!
//! They share `target` (which cluster), `waiting` (`--wait`, `--timeout` and Ctrl-C), `confirm` and `output`.

pub mod balance;
pub mod board;
mod confirm;
mod console;
pub mod events;
pub mod group;
pub mod guest;
pub mod key;
pub mod maintain;
pub mod metrics;
pub mod output;
pub mod protect;
pub mod scale;
pub mod service;
pub mod status;
mod target;
pub mod top;
mod waiting;
pub mod why;

pub use confirm::{Prompt, confirmed};
pub use output::Output;
pub use target::Target;
pub use waiting::{WaitOptions, cancel_on_interrupt, cancel_token, execute};
