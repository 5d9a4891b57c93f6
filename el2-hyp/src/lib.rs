//! Virtual machines at EL2: what a guest consists of, and how each of its exits is handled.
//!
//! This crate knows nothing about boards, clusters or device drivers. What it needs from the board comes as data
//! (addresses, interrupt numbers) and through one trait, [`host::Host`]. Only [`arch`] touches system registers. On a
//! development machine it drives a software model of a core instead, so all of the crate runs in ordinary tests.
//!
//! In reading order:
//!
//! | subject | modules |
//! |---|---|
//! | the virtual machine as a whole | [`guest`], [`vcpu`], [`host`] |
//! | its memory map, kernel image and device tree | [`machine`], [`image`], [`fdt`] |
//! | ACPI, SMBIOS and the boot order, for its firmware | [`tables`] |
//! | typed addresses, guest RAM, stage 2 translation | [`addr`], [`memory`], [`stage2`] |
//! | decoding exits, injecting exceptions | [`exit`], [`inject`] |
//! | trapped registers and firmware calls | [`sysreg`], [`idregs`], [`debug`], [`psci`] |
//! | interrupts and time | [`vgic`], [`clock`], [`vtimer`] |
//! | UART, RTC, watchdog, virtio; what backs a disk | [`device`], [`volume`] |
//! | the conversation with `qemu-guest-agent` | [`guest_agent`] |
//! | the virtual switch and its load balancer | [`frame`], [`switch`], [`balancer`] |
//! | the check that all guest output must pass | [`gate`] |
//! | the vCPU scheduler and its time accounting | [`sched`], [`meter`] |
//! | spinlocks and RCU-style publication | [`lock`], [`published`] |
//! | a guest's serialised form, and its uses | [`record`], [`migration`], [`checkpoint`] |
//! | assembly, system registers, CPU errata | [`arch`], [`errata`] |
#![cfg_attr(target_os = "none", no_std)]

extern crate alloc;

pub mod addr;
pub mod arch;
pub mod balancer;
pub mod checkpoint;
pub mod clock;
pub mod debug;
pub mod device;
pub mod errata;
pub mod exit;
pub mod fdt;
pub mod frame;
pub mod gate;
pub mod guest;
pub mod guest_agent;
pub mod host;
pub mod idregs;
pub mod image;
pub mod inject;
pub mod lock;
pub mod machine;
pub mod memory;
pub mod meter;
pub mod migration;
mod port_id;
pub mod psci;
pub mod published;
pub mod record;
pub mod sched;
pub mod stage2;
pub mod switch;
pub mod sysreg;
pub mod tables;
pub mod vcpu;
pub mod vgic;
pub mod volume;
pub mod vtimer;
