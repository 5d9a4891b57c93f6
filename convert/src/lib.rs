//! Reads what earlier releases stored, and returns today's types.
//!
//! This is the only crate that knows earlier formats. It depends on the core, and never the reverse: only host programs
//! and one call at a board's boot may use it. `docs/internals/conversion.md` has the design.
//!
//! - [`client`]: running boards of 0.3.0, for their upgrade.
//! - [`extents`]: disks in the format before pools.
//! - [`journal`]: the journals of voters.
//! - [`manifest`]: the manifests of boot packages and backups.
//! - `configuration`: older keys of `cluster.toml`. A board does not have this module.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;

pub mod client;
#[cfg(not(target_os = "none"))]
pub mod configuration;
pub mod extents;
pub mod journal;
pub mod manifest;
