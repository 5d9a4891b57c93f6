//! Boards that run the code which ships, with its pool, volume jobs and replication, for the tool's host tests.
//!
//! Only the hardware is fake: it is the [kernel's own rig](kernel::board::rig). Where a test needs boards that follow a
//! script instead, it uses the crate `test-kit`.
//!
//! - [`Boards`] runs them in virtual time, and gives a tool its sockets.
//! - `disks` reads and changes their pools, and has guests write.
//! - `containers` plays the init of their container guests.
//! - [`SharedBoards`] lends them to a blocking client on the same thread.
//! - [`UdpBoards`] runs them in real time, for the `hearth` program.
//!
//! Boards are named by their number, and board `n` has the address 10.7.0.(`n` + 1). Functions panic where a test
//! should fail.
#![forbid(unsafe_code)]

mod boards;
mod containers;
mod disks;
mod shared;
mod sparse;
mod udp;

pub use boards::Boards;
pub use containers::PageCache;
pub use kernel::testing::FakeDisk;
pub use kernel::testing::disk_program::{Drive, Io};
pub use kernel::testing::machine::log_to_stderr;
pub use kernel::testing::tool_program::TOOL_KERNEL;
pub use shared::{BoardsHandle, SharedBoards};
pub use sparse::sparse_parts;
pub use udp::UdpBoards;

/// A kernel that prints `login:`, and then does the [`Io`] that the test asks for. It needs a NIC, a disk and 8 MiB.
pub const DISK_KERNEL: &[u8] = b"disks\0\0\0login:";
