//! The commands that talk to a running cluster. Each parses its options into a request of [`hearth_client`], asks for
//! confirmation where needed, and returns the answer as an [`Output`].
//!
//! They share `target` (which cluster), `waiting` (`--wait`, `--timeout` and Ctrl-C), `confirm` and `output`.

mod applied;
pub mod apply;
pub mod backup;
pub mod balance;
pub mod board;
pub mod bug_report;
mod clone;
pub mod config;
mod confirm;
mod console;
pub mod container;
mod create;
pub mod down;
mod edit;
pub mod events;
mod execute;
pub mod group;
pub mod guest;
pub mod image;
mod image_options;
pub mod inventory;
pub mod key;
pub mod maintain;
pub mod metrics;
pub mod migrate;
pub mod new;
pub mod notify;
pub mod output;
mod policy;
pub mod protect;
mod quick;
pub mod renumber;
mod restore;
mod save;
pub mod scale;
pub mod serve;
pub mod server;
pub mod service;
pub mod shutdown;
mod snapshot;
mod ssh;
pub mod status;
mod target;
pub mod token;
pub mod top;
pub mod up;
pub mod upgrade;
pub mod volume;
mod waiting;
pub mod why;

pub use confirm::{Prompt, confirmed};
pub use output::Output;
pub use target::Target;
pub use waiting::{WaitOptions, cancel_on_interrupt, cancel_token, execute};
