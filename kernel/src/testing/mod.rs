//! What the library's tests run on. Each test thread has its own machine, model cores and virtual clock.
//!
//! - `machine`: RAM, the log and the rest of [`System`](crate::system::System).
//! - `package`: guest configurations and boot packages. `program`: the code that test guests run.
//! - `devices` and `disk`: a UART, a NIC and a disk.
//! - `host`: a board with guests and nothing else.

mod devices;
mod disk;
mod host;
pub mod machine;
pub mod package;
pub mod program;

pub use devices::{FakeNic, FakeUart};
pub use disk::FakeDisk;
pub use host::TestHost;
pub use machine::{advance_us, log};
