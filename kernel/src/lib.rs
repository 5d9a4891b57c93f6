//! Everything that a board does, without its hardware.
//!
//! This library joins three crates that do not know each other: `el2_hyp` (virtual machines), `cluster_proto` (the
//! cluster protocol) and `platform` (drivers). The image in `kernel/image` boots a real board and runs the library on
//! it. The tests run the same code on any machine, several boards at a time, under virtual time.
//!
//! - Each part is a struct that owns its state. There are no statics and no device addresses here.
//! - A module imports only from its own layer and from lower ones, which the table lists first. A part that has
//!   to call upwards declares a *host trait*, which [`board::Core`] implements.
//! - Nothing blocks. A part has a `poll` method and a deadline, and long work is cut into steps.
//!
//! | layer | modules |
//! |---|---|
//! | the machine | [`limits`], [`time`], [`frame_pool`], [`system`], [`memory`], [`cores`], [`random`], [`log`] |
//! | announcing work to another core | `wakeup` |
//! | what outlives a reset | [`restart`] |
//! | simple parts | [`console`], [`run_queue`], [`images`], [`wall_clock`], [`led`], [`health`], [`damage`] |
//! | diagnostics, on top of those | [`screen`] |
//! | the guests' lifecycle | [`guests`] |
//! | I/O | [`net`], [`disk`], [`pool`], [`journal`], [`upgrade`], [`replication`], [`volumes`], [`image_archive`] |
//! | choosing the disk | [`media`] |
//! | diagnostics with I/O | [`log_file`], [`self_test`] |
//! | copying running guests | [`stream`], [`migration`], [`protection`], [`tasks`] |
//! | who decides | [`agent`] in a cluster; otherwise [`standalone`] and [`rehearsal`] |
//! | the core loop and all wiring | [`board`] |
//!
//! Only `conversion`, in the I/O layer, knows what earlier releases have stored.
//!
//! Start with [`board`] and [`guests`]. Then [`agent`] explains a failover, [`protection`] a checkpoint, and [`disk`] a
//! guest's write.
#![cfg_attr(not(any(test, feature = "testing")), no_std)]

extern crate alloc;

pub mod agent;
pub mod board;
pub mod console;
mod conversion;
pub mod cores;
pub mod damage;
pub mod disk;
pub mod frame_pool;
pub mod guests;
pub mod health;
pub mod image_archive;
pub mod images;
pub mod journal;
pub mod led;
pub mod limits;
pub mod log;
pub mod log_file;
pub mod media;
pub mod memory;
pub mod migration;
pub mod net;
pub mod pool;
pub mod protection;
pub mod random;
pub mod rehearsal;
pub mod replication;
pub mod restart;
pub mod run_queue;
pub mod screen;
pub mod self_test;
pub mod standalone;
pub mod stream;
pub mod system;
pub mod tasks;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
#[allow(missing_docs, reason = "it is no part of the interface")]
pub mod testing;
pub mod time;
pub mod upgrade;
pub mod volumes;
mod wakeup;
pub mod wall_clock;
