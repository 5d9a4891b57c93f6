//! The time by which boards under QEMU live, and whoever speaks with them: it goes on only as far as this machine
//! serves the boards.
//!
//! A board that gets no core is silent, and the others take it for lost; a client's question waits. On a machine that
//! is busy, slow or suspended all of that would be this machine's doing. So boards, links, clients and judges share a
//! [`Clock`]: it goes as fast as this machine's, or slower if that is wanted ([`Pace`]), and stands still while a board
//! that wants a core has none. A busy lab is slower; what happens in it is the same.
//!
//! ```text
//! Clock ── looks at ──► threads of boards ([`threads`], judged by [`service`])
//!   │ writes
//!   ▼
//! page of memory ([`page`], [`shared`]) ◄── read ── QEMU, by a preloaded library (`preload.rs`, [`start`])
//!                                       ◄── read ── tools ([`instant`])
//! ```

mod clock;
pub mod instant;
mod pace;
mod page;
mod service;
mod shared;
pub mod start;
mod threads;

pub use clock::{Clock, Served};
pub use instant::{Instant, Reader};
pub use pace::Pace;
