//! Boards and their devices: what a board is, read from its device tree, and drivers for what EL2 itself uses.
//!
//! Nothing here knows of guests or clusters, and no board has a constant here: a driver is told where its device is.
//!
//! - [`tree`]: the device tree as plain data. It runs anywhere and is tested on the host.
//! - [`mmio`]: a device's registers.
//! - [`device`]: these, time and memory, as drivers that are tested against models take them.
//! - [`dma`], [`cache`]: memory that a device reads and writes by itself.
//! - [`nic`]: network cards.
//! - [`disk`]: block devices.
//! - [`virtio`]: what emulated boards have of either.
//! - [`gic`]: the physical interrupt controller.
//! - [`smp`]: other cores, and the power switch.
//! - [`spectre`]: what firmware does against Spectre.
//! - [`uart`]: the console line.
//! - [`clock`]: the time of day.
//! - [`bcm2835`]: what the Raspberry Pi's chips have besides: the power manager with its watchdog, and the firmware's
//!   mailbox.
#![cfg_attr(not(test), no_std)]

pub mod bcm2835;
pub mod cache;
pub mod clock;
mod deprecated;
pub mod device;
pub mod disk;
pub mod dma;
#[cfg(target_os = "none")]
pub mod gic;
pub mod mmio;
pub mod nic;
#[cfg(target_os = "none")]
pub mod smp;
#[cfg(target_os = "none")]
pub mod spectre;
pub mod tree;
#[cfg(target_os = "none")]
pub mod uart;
pub mod virtio;
