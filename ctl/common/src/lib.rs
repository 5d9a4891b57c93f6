//! Small utilities that the `hearth` commands and the libraries under them share. Nothing here knows the cluster's
//! protocol.
//!
//! - [`report`]: a command's answer or failure, and its exit code.
//! - [`source`]: the operator's text files, and mistakes in them.
//! - [`units`] and [`size`]: parse and format sizes and durations. [`plural`]: formats counts.
//! - [`private`]: creates files with secrets or guests' data. [`whole`]: guards existing files.
//! - [`state`]: the tool's own state directory. [`shell`]: quotes the words of a command.
//! - [`wire`]: datagram sockets.
//!
//! The default feature `cli` adds what only a command line needs: `interrupt` (Ctrl-C), `progress` (bars), `process`
//! (background processes), most of [`terminal`] (raw mode), and all printing.

#[cfg(feature = "cli")]
pub mod interrupt;
pub mod plural;
pub mod private;
#[cfg(feature = "cli")]
pub mod process;
pub mod progress;
pub mod report;
pub mod shell;
pub mod size;
pub mod source;
pub mod state;
pub mod terminal;
pub mod units;
pub mod whole;
pub mod wire;
