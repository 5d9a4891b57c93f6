//! The guest machine in the terms of ACPI 6.2.
//!
//! - `fixed`: the tables with a fixed layout. `dsdt`: the devices, in AML.
//! - `loader`: the script by which the firmware places and links the tables.

mod dsdt;
mod fixed;
mod loader;

use alloc::vec::Vec;
use core::mem::offset_of;

use acpi_tables::rsdp::Rsdp;

use super::Description;
use crate::device::fw_cfg::{Builder, append};
use fixed::{CHECKSUM_OFFSET, FADT_DSDT_OFFSET, HEADER_BYTES, OEM_ID};
use loader::{POINTER_BYTES, Script};

/// The part of the RSDP that its first checksum covers.
const RSDP_V1_BYTES: usize = 20;

/// Adds the tables, their root pointer and the loader script. The script's presence makes EDK2 hide the device tree.
pub(super) fn add(files: &mut Builder, guest: &Description<'_>) {
    let mut script = Script::default();
    let mut tables = script.allocate("etc/acpi/tables");
    let mut root = script.allocate("etc/acpi/rsdp");

    let dsdt = tables.place(&dsdt::build(guest));
    let fadt = tables.place(&fixed::fadt(dsdt.start as u64));
    script.relocate(&tables, fadt.start + FADT_DSDT_OFFSET, &tables);
    script.checksum(&mut tables, fadt.clone(), CHECKSUM_OFFSET);

    let mut entries = Vec::new();
    let mut list = |offset: usize| append(&mut entries, &[&(offset as u64).to_le_bytes()]);
    list(fadt.start);
    list(tables.place(&fixed::madt(guest.gic, guest.vcpus)).start);
    list(tables.place(&fixed::gtdt()).start);
    list(tables.place(&fixed::spcr()).start);
    if guest.profile.has_pci {
        list(tables.place(&fixed::mcfg()).start);
    }
    let xsdt = tables.place(&fixed::table(*b"XSDT", 1, &[&entries]));
    for entry in (xsdt.start + HEADER_BYTES..xsdt.end).step_by(POINTER_BYTES) {
        script.relocate(&tables, entry, &tables);
    }
    script.checksum(&mut tables, xsdt.clone(), CHECKSUM_OFFSET);

    // EDK2 makes a root pointer of its own, but other firmware uses this one.
    let rsdp = root.place(&Rsdp::new(OEM_ID, xsdt.start as u64));
    script.relocate(&root, offset_of!(Rsdp, xsdt_addr), &tables);
    script.checksum(&mut root, 0..RSDP_V1_BYTES, offset_of!(Rsdp, checksum));
    script.checksum(&mut root, rsdp, offset_of!(Rsdp, extended_checksum));

    files.file(tables.name, &tables.bytes);
    files.file(root.name, &root.bytes);
    files.file("etc/table-loader", &script.commands);
}
