//! What the library's tests run on. Each test thread has its own machine, model cores and virtual clock.
//!
//! - `machine`: RAM, the log and the rest of [`System`](crate::system::System).
//! - `package`: guest configurations and boot packages.
//! - `program`, `disk_program` and `flash_program`: the code that test guests run, on `cpu`.
//! - `devices` and `disk`: a UART, a NIC and a disk. `pool`: that disk's volumes. `usb`: ports for more disks.
//! - `other_releases`: disks of an earlier or a newer release.
//! - `heap`: the image's allocator, for the tests that ask for it.
//! - `host`: a board with guests and nothing else.

pub mod card;
mod cpu;
mod devices;
mod disk;
pub mod disk_program;
mod file_disk;
pub mod flash_program;
pub mod heap;
mod host;
pub mod machine;
mod other_releases;
pub mod package;
mod pool;
pub mod program;
pub mod tool_program;
mod usb;

pub use devices::{FakeNic, FakeUart};
pub use disk::{DiskBackend, FakeDisk, Request};
pub use host::TestHost;
pub use machine::{advance_us, log};
pub use usb::FakeUsb;
