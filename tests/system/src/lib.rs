//! The harness of the system tests: boots boards under QEMU and reads what they say.
//!
//! A test in `tests/` describes a board ([`machine::Machine`]) and what it runs ([`package::Package`]), boots it
//! ([`board::Board::boot`]), and waits for lines on its console. It knows of the board only what an operator could see;
//! guests are built to notice from inside what went wrong, and to say so in a line.
//!
//! Rules that the harness keeps for all tests:
//! - waiting is always for an event with a limit, never for time to pass; limits are in the boards' time, which stands
//!   still while this machine gives them no core;
//! - a line that nobody expects to be good (`FAIL`, `FAULT`, `PANIC`, a board's warning, a Linux kernel's complaint)
//!   ends the test where it stands ([`verdict`]);
//! - a failure shows the console's whole text, which is also in `target/system-tests/NAME.log`;
//! - no QEMU outlives its test, and no more of them run at once than the machine has cores for ([`slots`]).
//!
//! Read in this order: [`paths`] (what is tested), [`campaign`] (how much of it), [`machine`], [`package`], [`board`]
//! with its `clock`, [`verdict`] and [`status`], [`gdb`] (to break a board on purpose), [`slots`], [`lab`] (several
//! boards on one Ethernet), [`cluster`] (boards that are one), a [`client`] of their guests, [`moves`] between them,
//! [`replicas`] (a guest's volume on two of them), [`disk`] (what a power cut takes), [`postgres`] (a client of such a
//! guest), [`programs`] of this machine, [`json`] (what the tool tells programs), [`card`] (what is on a board's SD
//! card), [`loader`] (who boots a board of a lab from one), [`pages`] of the docs that are typed, network
//! [`outages`], a [`monitor`], a board with the devices of a [`pi`], and boards under the [`silicon`] checker.

mod backup;
pub mod board;
pub mod campaign;
pub mod card;
pub mod client;
mod clock;
pub mod cluster;
pub mod cluster_disks;
pub mod compose;
pub mod console;
pub mod disk;
pub mod gdb;
pub mod json;
pub mod lab;
pub mod loader;
pub mod machine;
pub mod monitor;
pub mod moves;
pub mod outages;
pub mod outside;
pub mod package;
pub mod pages;
pub mod paths;
pub mod pi;
pub mod postgres;
pub mod programs;
pub mod protect;
pub mod replicas;
pub mod server_guest;
pub mod silicon;
pub mod slots;
pub mod status;
pub mod uefi;
pub mod verdict;
pub mod web;
pub mod writer;

pub use board::Board;
pub use campaign::{campaign, seed};
pub use clock::seconds;
pub use cluster::Cluster;
pub use lab::Lab;
pub use machine::Machine;
pub use package::{Guest, Package};

/// `saw!(test, "…", …)`: [`paths::saw`] with a formatted text.
#[macro_export]
macro_rules! saw {
    ($test:expr, $($argument:tt)*) => {
        $crate::paths::saw($test, &format!($($argument)*))
    };
}
