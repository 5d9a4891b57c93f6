//! The init of a container guest (`docs/internals/containers.md`). It knows the guest machine and the formats of
//! `hearth-init-protocol`, and nothing of the cluster.
//!
//! Each job has a thread that blocks until there is work, so a frozen or slow disk holds up only those that write.
//!
//! - `lifecycle` is the guest's run from boot to power-off, and calls the others.
//! - `machine` prepares the kernel and finds devices, and `network` runs DHCP.
//! - `storage` turns the disks into the container's root.
//! - `container` starts processes in it, and checks its health.
//! - `log` keeps their output.
//! - `shares` mounts folders of a NAS, and `compose` is the program that runs a Compose guest's projects.
//! - `agent` answers the board, and `clock` follows its time.
//! - `sys` has all `unsafe` code, and `support` small helpers.

#![deny(unsafe_code)]

mod agent;
mod clock;
mod compose;
mod container;
mod lifecycle;
mod log;
mod machine;
mod network;
mod shares;
mod storage;
mod support;
#[allow(unsafe_code)]
mod sys;

#[doc(hidden)]
pub use compose::run_by_name;
pub use lifecycle::run;
