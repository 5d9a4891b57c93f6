//! Virtual machines on EL2: what a guest is made of, and what each of its exits means.
//!
//! The crate knows no board, no cluster and no device driver. What it needs of the board reaches it as data (addresses,
//! interrupt numbers) and through one trait, [`host::Host`]. All but [`arch`] and what drives it is plain logic that is
//! tested on any machine.
//!
//! In reading order:
//! - [`addr`]: addresses that cannot be mistaken for one another. - [`memory`]: the one way into a guest's memory.
//! - [`lock`]: what cores share is behind one. - [`stage2`]: from what a guest calls physical to what is.
//! - [`exit`]: why a vCPU came back, as a value.
//! - [`sysreg`], [`idregs`]: trapped registers.
//! - [`inject`]: exceptions for the guest.
//! - [`debug`]: what a debugger in the guest has set.
//! - [`psci`]: firmware calls.
//! - [`clock`], [`vtimer`]: ticks and the emulated timer.
//! - [`vgic`]: the interrupt controller.
//! - [`device`]: the console.
//! - [`volume`]: where guests' disks have their bytes.
//! - [`frame`], [`gate`], [`switch`]: the network between guests, board and wire.
//! - [`balancer`]: service addresses on that network.
//! - [`machine`]: the guest machine's map.
//! - [`image`], [`fdt`]: a kernel's place in memory, and the device tree that it is given.
//! - [`sched`]: which vCPU runs on which core.
//! - [`meter`]: how long something has lasted.
//! - [`published`]: what all cores find without a lock.
//! - [`record`]: a guest as bytes.
//! - [`migration`]: how it becomes them while it runs, and what they become.
//! - [`checkpoint`]: again and again, for its standby.
//! - [`arch`]: system registers and assembly.
//! - [`errata`]: what some cores need besides.
//! - [`vcpu`], [`guest`]: the virtual machine put together.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

pub mod addr;
#[cfg(any(target_os = "none", test))]
pub mod arch;
pub mod balancer;
#[cfg(any(target_os = "none", test))]
pub mod checkpoint;
pub mod clock;
pub mod debug;
pub mod device;
pub mod errata;
pub mod exit;
pub mod fdt;
pub mod frame;
pub mod gate;
#[cfg(any(target_os = "none", test))]
pub mod guest;
#[cfg(any(target_os = "none", test))]
pub mod host;
pub mod idregs;
pub mod image;
pub mod inject;
pub mod lock;
pub mod machine;
pub mod memory;
pub mod meter;
#[cfg(any(target_os = "none", test))]
pub mod migration;
pub mod psci;
pub mod published;
pub mod record;
pub mod sched;
pub mod stage2;
pub mod switch;
pub mod sysreg;
#[cfg(any(target_os = "none", test))]
pub mod vcpu;
pub mod vgic;
pub mod volume;
pub mod vtimer;
