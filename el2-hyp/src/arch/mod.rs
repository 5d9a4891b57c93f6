//! The one corner that knows the machine: assembly, system registers and the hardware's tables.
//!
//! - [`enter`]: into the guest and back, one call. - `vectors`: where that leads at EL2.
//! - [`regs`], [`fp`]: the state of EL1 that stays in the machine while a vCPU is loaded.
//! - [`config`]: what is trapped and why, [`config::hcr`] bit by bit. - `setup`: what a core sets once.
//! - [`lists`]: the list registers of both kinds of GIC.
//! - [`debug`]: the core's debug registers.
//! - [`timer`]: the counter, the virtual timer and EL2's own.
//! - [`maintenance`]: TLB invalidation and cache maintenance.
//! - `monitor`: EL2's count of its own instructions.
//!
//! Everything here runs at EL2 on the core it is about, with interrupts masked. It is made of single instructions
//! (`instruction`), which tests give to a core that is made up (`model`).

#[macro_use]
mod instruction;

pub mod config;
pub mod debug;
pub mod enter;
pub mod fp;
pub mod lists;
pub mod maintenance;
#[cfg(not(target_os = "none"))]
pub mod model;
#[cfg(target_os = "none")]
pub mod monitor;
pub mod regs;
#[cfg(target_os = "none")]
pub mod setup;
pub mod timer;
#[cfg(target_os = "none")]
pub mod vectors;
