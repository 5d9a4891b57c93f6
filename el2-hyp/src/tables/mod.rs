//! What a guest's firmware reads from [fw_cfg](crate::device::fw_cfg): its settings, the boot order, and the SMBIOS and
//! ACPI tables that it passes on to the operating system. All of it is built once for each boot.

mod acpi;
mod smbios;
#[cfg(test)]
mod tests;

use alloc::format;
use alloc::string::String;

use crate::device::fw_cfg::{Builder, FwCfg};
use crate::device::pci::BusDevice;
use crate::machine::{Profile, virtio_base};
use crate::vgic::Version;

pub use smbios::SystemIdentity;

const CPU_COUNT_KEY: u16 = 0x05;
const BOOT_MENU_KEY: u16 = 0x0e;

/// What differs between guests.
#[derive(Clone, Copy, Debug)]
pub struct Description<'a> {
    /// The optional parts of the machine.
    pub profile: Profile,
    /// One to [`MAX_VCPUS`](crate::machine::MAX_VCPUS).
    pub vcpus: u8,
    /// The interrupt controller.
    pub gic: Version,
    /// The virtio devices that the guest sees.
    pub devices: &'a [BusDevice],
    /// The disks to boot from, in the order in which they are tried.
    pub boot_order: &'a [BusDevice],
    /// What SMBIOS says about the guest.
    pub identity: SystemIdentity<'a>,
}

/// Builds the fw_cfg device of a guest with firmware.
#[cold]
pub fn build(guest: &Description<'_>) -> FwCfg {
    let mut files = Builder::default();
    files.item(CPU_COUNT_KEY, &[guest.vcpus, 0]);
    // EDK2 takes our timeout only if the menu is on. Otherwise it waits for five seconds.
    files.item(BOOT_MENU_KEY, &1_u16.to_le_bytes());
    files.file("etc/boot-menu-wait", &0_u16.to_le_bytes());
    files.file("bootorder", boot_order(guest).as_bytes());
    if guest.boot_order.is_empty() {
        // Without a boot order EDK2 tries every device, and would wait for a PXE server.
        files.file("opt/org.tianocore/IPv4PXESupport", b"n");
        files.file("opt/org.tianocore/IPv6PXESupport", b"n");
    }
    // Older releases of shim and GRUB crash on firmware that offers the memory attribute protocol.
    files.file("opt/org.tianocore/UninstallMemAttrProtocol", b"y");
    smbios::add(&mut files, &guest.identity);
    if guest.profile.has_acpi {
        acpi::add(&mut files, guest);
    }
    files.finish()
}

/// One Open Firmware path on each line. EDK2 starts no driver for a disk or NIC that is not listed.
fn boot_order(guest: &Description<'_>) -> String {
    let mut paths = String::new();
    for disk in guest.boot_order {
        let (parent, address) = match guest.profile.has_pci {
            true => ("pci@i0cf8/scsi", disk.pci_number.into()),
            false => ("virtio-mmio", virtio_base(disk.slot)),
        };
        paths += &format!("/{parent}@{address:x}/disk@0,0\n");
    }
    // A NUL takes the place of the last newline.
    paths.pop();
    paths + "\0"
}
