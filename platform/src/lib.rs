//! Describes a board from its device tree, and drives the devices that the hypervisor itself uses.
//!
//! The crate must not know about guests or clusters, and it has no board-specific addresses: each driver is told where
//! its device is. That is why one image boots both QEMU and a Raspberry Pi 4. The tree parser and the NIC, disk and
//! Raspberry Pi drivers are tested on the host, against models of the hardware.
//!
//! In reading order:
//! - [`tree`] parses the device tree into plain data.
//! - [`mmio`] accesses device registers. [`device`] puts registers, time and cache maintenance behind a trait, so that
//!   a test can replace them.
//! - [`dma`] and [`cache`] manage memory that is shared with a device.
//! - [`nic`] and [`disk`] define the driver traits, and implement them for virtio, GENET Ethernet and SD cards.
//! - [`virtio`] is the MMIO transport and the virtqueue that both virtio drivers use.
//! - `pci` and `usb` lead to disks on USB. They need the feature `usb`, and a heap.
//! - [`bcm2835`] has the Raspberry Pi's firmware mailbox, watchdog, GPIO and mini UART.
//! - [`clock`] reads the real-time clock. [`framebuffer`] describes the memory that a monitor shows.
//!
//! These are built only for the board:
//! - `gic` drives the physical interrupt controller, a GICv2 or GICv3.
//! - `smp` starts the other cores, and powers the board off or resets it.
//! - `spectre` asks the firmware for its Spectre mitigations.
//! - `uart` drives the serial console.
#![cfg_attr(not(test), no_std)]

#[cfg(feature = "usb")]
extern crate alloc;

pub mod bcm2835;
pub mod cache;
pub mod clock;
pub mod device;
pub mod disk;
pub mod dma;
pub mod framebuffer;
#[cfg(target_os = "none")]
pub mod gic;
pub mod mmio;
pub mod nic;
#[cfg(feature = "usb")]
pub mod pci;
#[cfg(target_os = "none")]
pub mod smp;
#[cfg(target_os = "none")]
pub mod spectre;
pub mod tree;
#[cfg(target_os = "none")]
pub mod uart;
#[cfg(feature = "usb")]
pub mod usb;
pub mod virtio;
