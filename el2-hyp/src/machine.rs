//! The guest machine's contract: what is where, and which interrupt it has.
//!
//! It is as close to QEMU's `virt` as what is there allows, so that images made for that run. Interrupt
//! numbers are given as the device tree counts them, from 0 within their kind;
//! [`Intid::shared`](crate::vgic::Intid::shared) makes them the GIC's.

/// The contract's version: a guest keeps the one that it was started with, wherever it goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u16)]
pub enum Version {
    /// Debug registers have nothing behind them, and there is no clock. All that boards of the release before can run.
    V2 = 2,
    /// The core's own debug registers, a clock, and a VM generation ID.
    V3 = 3,
    /// A power button, the clock's alarm, and the optional parts that a [`Profile`] names.
    V4 = 4,
}

impl Version {
    /// That of a guest that is started now, if no other board has a say.
    pub const LATEST: Self = Self::V4;

    /// The version of that number.
    pub const fn from_number(number: u16) -> Option<Self> {
        match number {
            2 => Some(Self::V2),
            3 => Some(Self::V3),
            4 => Some(Self::V4),
            _ => None,
        }
    }
}

/// The optional parts of a guest's machine. All of them need [`Version::V4`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// It starts from flash, and has a variable bank and fw_cfg.
    pub has_firmware: bool,
    /// Its firmware gets ACPI tables, and its power button is ACPI's.
    pub has_acpi: bool,
    /// Its virtio devices are on PCI Express, and the virtio-mmio slots are empty.
    pub has_pci: bool,
}

/// The flash bank with the firmware, where a guest with firmware starts.
pub const FIRMWARE_BASE: u64 = 0;
/// The size of that bank, and so of the largest firmware.
pub const FIRMWARE_BYTES: u64 = 4 << 20;
/// The flash bank with the UEFI variables.
pub const VARIABLES_BASE: u64 = 0x0400_0000;
/// The size of that bank: three erase blocks.
pub const VARIABLES_BYTES: u64 = 768 << 10;
/// The board's memory behind both banks of one guest.
pub const FLASH_MEMORY_BYTES: u64 = FIRMWARE_BYTES + crate::addr::BLOCK_2M;

/// Start of memory. Aligned to 1 GiB.
pub const RAM_BASE: u64 = 0x4000_0000;

/// The distributor.
pub const GICD_BASE: u64 = 0x0800_0000;
/// Bytes of the distributor.
pub const GICD_BYTES: u64 = 0x1_0000;
/// The CPU interface of a GICv2.
pub const GICC_BASE: u64 = 0x0801_0000;
/// Bytes of the CPU interface.
pub const GICC_BYTES: u64 = 0x1_0000;
/// The first redistributor of a GICv3; one follows the other.
pub const GICR_BASE: u64 = 0x080a_0000;
/// Bytes of each vCPU's redistributor.
pub const GICR_BYTES: u64 = 0x2_0000;

/// The console, a PL011.
pub const UART_BASE: u64 = 0x0900_0000;
/// Bytes of the console's registers.
pub const UART_BYTES: u64 = 0x1000;
/// The console's shared interrupt.
pub const UART_SPI: u32 = 1;
/// The console's clock, Hz; nothing depends on it but the divisors that a guest computes.
pub const UART_CLOCK_HZ: u32 = 24_000_000;

/// The clock, a PL031. Since [`Version::V3`].
pub const CLOCK_BASE: u64 = 0x0901_0000;
/// Bytes of the clock's registers.
pub const CLOCK_BYTES: u64 = 0x1000;

/// The shared interrupt of the clock's alarm. Since [`Version::V4`].
pub const CLOCK_SPI: u32 = 4;

/// The firmware configuration device.
pub const FW_CFG_BASE: u64 = 0x0902_0000;
/// The size of its registers, with the unused DMA register that the device tree of earlier releases included.
pub const FW_CFG_BYTES: u64 = 0x18;
/// The shared interrupt of ACPI's power button.
pub const POWER_BUTTON_SPI: u32 = 5;

/// The watchdog's refresh frame.
pub const WATCHDOG_REFRESH_BASE: u64 = 0x0905_0000;
/// The watchdog's control frame.
pub const WATCHDOG_CONTROL_BASE: u64 = 0x0905_1000;
/// Bytes of each of the watchdog's frames.
pub const WATCHDOG_BYTES: u64 = 0x1000;
/// The shared interrupt of the watchdog's first signal.
pub const WATCHDOG_SPI: u32 = 2;

/// Where a guest tells that it panics.
pub const PANIC_BASE: u64 = 0x0906_0000;
/// Bytes of that register.
pub const PANIC_BYTES: u64 = 2;

/// The page that begins with the VM generation ID. Since [`Version::V3`].
pub const GENERATION_BASE: u64 = 0x0907_0000;
/// Bytes of the ID.
pub const GENERATION_BYTES: u64 = 16;
/// The shared interrupt which tells that the ID has changed.
pub const GENERATION_SPI: u32 = 3;
/// A VM generation ID: random, and another one whenever a guest goes on from a state that it may have gone on from
/// before.
pub type Generation = [u8; GENERATION_BYTES as usize];

/// The first virtio-mmio slot.
pub const VIRTIO_BASE: u64 = 0x0a00_0000;
/// Bytes of a slot, and the distance to the next.
pub const VIRTIO_BYTES: u64 = 0x200;
/// How many slots there are.
pub const VIRTIO_SLOTS: u8 = 32;
/// The first slot's shared interrupt; slot n has this plus n.
pub const VIRTIO_SPI: u32 = 16;

/// The window for the registers of PCI devices.
pub const PCI_MEMORY_BASE: u64 = 0x1000_0000;
/// The size of that window.
pub const PCI_MEMORY_BYTES: u64 = 0x1000_0000;
/// The window for PCI I/O ports. No device has any, but firmware expects it.
pub const PCI_IO_BASE: u64 = 0x3eff_0000;
/// The size of that window.
pub const PCI_IO_BYTES: u64 = 0x1_0000;
/// The PCI configuration space.
pub const PCI_ECAM_BASE: u64 = 0x3f00_0000;
/// The size of the configuration space: one bus.
pub const PCI_ECAM_BYTES: u64 = 1 << 20;

/// The generic timer's private interrupts: secure, physical, virtual, EL2's.
pub const TIMER_PPIS: [u32; 4] = [13, 14, 11, 10];

/// Most vCPUs.
pub const MAX_VCPUS: u8 = 8;

/// The base address of virtio slot `slot`.
pub const fn virtio_base(slot: u8) -> u64 {
    VIRTIO_BASE + VIRTIO_BYTES * slot as u64
}

// Nothing overlaps: each device ends before the next begins, and all of them before memory.
const _: () = assert!(
    VARIABLES_BASE + VARIABLES_BYTES <= GICD_BASE
        && GICD_BASE + GICD_BYTES <= GICC_BASE
        && GICC_BASE + GICC_BYTES <= GICR_BASE
        && GICR_BASE + GICR_BYTES * MAX_VCPUS as u64 <= UART_BASE
        && UART_BASE + UART_BYTES <= CLOCK_BASE
        && CLOCK_BASE + CLOCK_BYTES <= FW_CFG_BASE
        && FW_CFG_BASE + FW_CFG_BYTES <= WATCHDOG_REFRESH_BASE
        && WATCHDOG_REFRESH_BASE + WATCHDOG_BYTES <= WATCHDOG_CONTROL_BASE
        && WATCHDOG_CONTROL_BASE + WATCHDOG_BYTES <= PANIC_BASE
        && PANIC_BASE + PANIC_BYTES <= GENERATION_BASE
        && GENERATION_BASE + crate::addr::PAGE_SIZE <= VIRTIO_BASE
        && virtio_base(VIRTIO_SLOTS) <= PCI_MEMORY_BASE
        && PCI_MEMORY_BASE + PCI_MEMORY_BYTES <= PCI_IO_BASE
        && PCI_IO_BASE + PCI_IO_BYTES <= PCI_ECAM_BASE
        && PCI_ECAM_BASE + PCI_ECAM_BYTES <= RAM_BASE
);
