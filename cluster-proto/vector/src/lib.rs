//! All code that uses vector registers at EL2.
//!
//! The image is compiled without them, so while a vCPU is loaded they hold its guest's values. Each routine here saves
//! the registers that it uses and restores them before it returns. The guest therefore sees no change, and no key or
//! other guest's data stays behind. EL2 runs with interrupts masked, so nothing can intervene.
//!
//! On a host, libraries and plain Rust compute the same results.

#![cfg_attr(not(test), no_std)]

pub mod aead;
pub mod block_hash;
#[cfg(all(target_arch = "aarch64", target_os = "none"))]
mod board;
pub mod nh;
pub mod pages;
