//! The tables with a fixed layout (ACPI 6.2, section 5.2).
//!
//! `acpi_tables` has no GTDT and no SPCR for a PL011, and its GICC entry has the length of ACPI 6.5, which older
//! kernels refuse. So those are laid out here.

use alloc::vec::Vec;
use core::mem::offset_of;

use acpi_tables::Aml as _;
use acpi_tables::fadt::{FADT, FADTBuilder, Flags};
use acpi_tables::madt::{GicVersion, Gicd, Gicr};
use acpi_tables::mcfg::MCFG;
use acpi_tables::sdt::Sdt;

use crate::device::fw_cfg::append;
use crate::machine;
use crate::vgic::{Intid, Version};

pub const HEADER_BYTES: usize = 36;
pub const CHECKSUM_OFFSET: usize = 9;
pub const FADT_DSDT_OFFSET: usize = offset_of!(FADTBuilder, x_dsdt);

pub const OEM_ID: [u8; 6] = *b"HEARTH";
const OEM_TABLE_ID: [u8; 8] = *b"GUEST   ";
const OEM_REVISION: u32 = machine::Version::V4 as u32;

/// The number by which ACPI knows a shared interrupt.
pub const fn gsi(spi: u32) -> u32 {
    Intid::shared(spi).number()
}

/// A table with these fields behind its header.
#[inline(never)]
pub fn table(signature: [u8; 4], revision: u8, fields: &[&[u8]]) -> Sdt {
    let mut table = Sdt::new(
        signature,
        HEADER_BYTES as u32,
        revision,
        OEM_ID,
        OEM_TABLE_ID,
        OEM_REVISION,
    );
    fields.iter().for_each(|field| table.append_slice(field));
    table
}

/// No fixed hardware, and PSCI by HVC.
pub fn fadt(dsdt: u64) -> FADT {
    const PSCI_COMPLIANT: u16 = 1 << 0;
    const PSCI_USES_HVC: u16 = 1 << 1;
    let mut fadt = FADTBuilder::new(OEM_ID, OEM_TABLE_ID, OEM_REVISION)
        .dsdt_64(dsdt)
        .flag(Flags::HwReducedAcpi)
        // These two say that the buttons are not fixed hardware.
        .flag(Flags::PwrButton)
        .flag(Flags::SlpButton);
    fadt.fadt_minor_version = 2;
    fadt.arm_boot_arch = (PSCI_COMPLIANT | PSCI_USES_HVC).into();
    fadt.finalize()
}

/// The interrupt controller and the vCPUs.
pub fn madt(gic: Version, vcpus: u8) -> Sdt {
    const GICC: u8 = 0xb;
    const GICC_BYTES: u8 = 80;
    const ENABLED: u32 = 1;
    let (version, cpu_interface) = match gic {
        Version::V2 => (GicVersion::GICv2, machine::GICC_BASE),
        Version::V3 => (GicVersion::GICv3, 0),
    };
    let mut entries = Vec::new();
    Gicd::new(0, machine::GICD_BASE, version).to_aml_bytes(&mut entries);
    for vcpu in 0..u32::from(vcpus) {
        let gicc: &[&[u8]] = &[
            &[GICC, GICC_BYTES, 0, 0],
            &vcpu.to_le_bytes(), // CPU interface number
            &vcpu.to_le_bytes(), // _UID in the DSDT
            &ENABLED.to_le_bytes(),
            &[0; 16], // no parking protocol, no PMU
            &cpu_interface.to_le_bytes(),
            &[0; 28], // no virtualisation; redistributors have their own entry
            &u64::from(vcpu).to_le_bytes(), // MPIDR
            &[0; 4],  // efficiency class
        ];
        append(&mut entries, gicc);
    }
    if gic == Version::V3 {
        Gicr::new(
            machine::GICR_BASE,
            machine::GICR_BYTES as u32 * u32::from(vcpus),
        )
        .to_aml_bytes(&mut entries);
    }
    let no_local_apic = [0; 8];
    table(*b"APIC", 4, &[&no_local_apic, &entries])
}

/// The generic timer and the watchdog. All their interrupts are level-triggered and active high.
pub fn gtdt() -> Sdt {
    const FIRST_PPI: u32 = 16;
    const ALWAYS_ON: u32 = 1 << 2;
    const PLATFORM_TIMERS_OFFSET: u32 = 96;
    const WATCHDOG: u8 = 1;
    const WATCHDOG_BYTES: u8 = 28;
    let mut timers = Vec::new();
    for ppi in machine::TIMER_PPIS {
        append(
            &mut timers,
            &[&(FIRST_PPI + ppi).to_le_bytes(), &ALWAYS_ON.to_le_bytes()],
        );
    }
    let fields: &[&[u8]] = &[
        &[0xff; 8], // no counter control frame
        &[0; 4],
        &timers,
        &[0xff; 8],           // no counter read frame
        &1_u32.to_le_bytes(), // platform timers
        &PLATFORM_TIMERS_OFFSET.to_le_bytes(),
        &[WATCHDOG, WATCHDOG_BYTES, 0, 0],
        &machine::WATCHDOG_REFRESH_BASE.to_le_bytes(),
        &machine::WATCHDOG_CONTROL_BASE.to_le_bytes(),
        &gsi(machine::WATCHDOG_SPI).to_le_bytes(),
        &[0; 4], // flags
    ];
    table(*b"GTDT", 2, fields)
}

/// Makes the PL011 the console of a kernel whose command line names none.
pub fn spcr() -> Sdt {
    const PL011: u8 = 3;
    const SYSTEM_MEMORY: u8 = 0;
    const DWORD_ACCESS: u8 = 3;
    const GIC_INTERRUPT: u8 = 1 << 3;
    const BAUD_115200: u8 = 7;
    const FIELDS: &[&[u8]] = &[
        &[PL011, 0, 0, 0],
        &[SYSTEM_MEMORY, 32, 0, DWORD_ACCESS],
        &machine::UART_BASE.to_le_bytes(),
        &[GIC_INTERRUPT, 0],
        &gsi(machine::UART_SPI).to_le_bytes(),
        &[BAUD_115200, 0, 1], // no parity, one stop bit
        &[0; 3],              // no flow control, VT100
        &[0xff; 4],           // not a PCI device
        &[0; 12],
    ];
    table(*b"SPCR", 2, FIELDS)
}

/// The configuration space of PCI segment 0, which has only bus 0.
pub fn mcfg() -> MCFG {
    let mut mcfg = MCFG::new(OEM_ID, OEM_TABLE_ID, OEM_REVISION);
    mcfg.add_ecam(machine::PCI_ECAM_BASE, 0, 0, 0);
    mcfg
}
