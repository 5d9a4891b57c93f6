//! The tables, read through fw_cfg's registers as firmware reads them.

mod acpi;

use std::collections::BTreeMap;

use super::*;
use crate::device::fw_cfg::{DATA, SELECTOR};
use crate::device::pci::Role;
use crate::exit::Width;
use crate::machine::{MAX_VCPUS, VIRTIO_SLOTS};

const fn disk(slot: u8, pci_number: u8) -> BusDevice {
    BusDevice {
        slot,
        role: Role::Disk,
        pci_number,
    }
}

const GUEST: Description<'static> = Description {
    profile: Profile {
        has_firmware: true,
        has_acpi: true,
        has_pci: true,
    },
    vcpus: 2,
    gic: Version::V3,
    devices: &[disk(0, 8), disk(1, 9), disk(2, 10)],
    boot_order: &[disk(2, 10), disk(0, 8)],
    identity: SystemIdentity {
        uuid: 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff_u128.to_be_bytes(),
        cloud_host_name: None,
    },
};

fn read_item(device: &mut FwCfg, key: u16, length: usize) -> Vec<u8> {
    device.write(SELECTOR, Width::Half, key.swap_bytes().into());
    (0..length)
        .map(|_| device.read(DATA, Width::Byte) as u8)
        .collect()
}

fn little_endian(bytes: &[u8]) -> usize {
    bytes
        .iter()
        .rfold(0, |value, byte| value << 8 | usize::from(*byte))
}

fn big_endian(bytes: &[u8]) -> usize {
    bytes
        .iter()
        .fold(0, |value, byte| value << 8 | usize::from(*byte))
}

fn c_string(bytes: &[u8]) -> String {
    std::ffi::CStr::from_bytes_until_nul(bytes)
        .unwrap()
        .to_str()
        .unwrap()
        .into()
}

fn files(guest: &Description<'_>) -> BTreeMap<String, Vec<u8>> {
    let device = &mut build(guest);
    let count = big_endian(&read_item(device, 0x19, 4));
    let directory = read_item(device, 0x19, 4 + 64 * count);
    let file = |entry: &[u8]| {
        (
            c_string(&entry[8..]),
            read_item(
                device,
                big_endian(&entry[4..6]) as u16,
                big_endian(&entry[..4]),
            ),
        )
    };
    directory[4..].chunks(64).map(file).collect()
}

#[test]
fn the_firmware_finds_the_device_and_does_not_wait() {
    let device = &mut build(&GUEST);
    assert_eq!(read_item(device, 0, 4), b"QEMU");
    assert_eq!(read_item(device, 1, 4), [1, 0, 0, 0]);
    assert_eq!(read_item(device, 0xe, 2), [1, 0]);
    assert_eq!(files(&GUEST)["etc/boot-menu-wait"], [0, 0]);
}

#[test]
fn the_boot_order_names_disks_on_either_bus() {
    let mut guest = GUEST;
    assert_eq!(
        files(&guest)["bootorder"],
        b"/pci@i0cf8/scsi@a/disk@0,0\n/pci@i0cf8/scsi@8/disk@0,0\0"
    );
    guest.profile.has_pci = false;
    assert_eq!(
        files(&guest)["bootorder"],
        b"/virtio-mmio@a000400/disk@0,0\n/virtio-mmio@a000000/disk@0,0\0"
    );
}

#[test]
fn a_guest_without_acpi_has_no_loader_script() {
    let mut guest = GUEST;
    guest.profile.has_acpi = false;
    assert!(!files(&guest).contains_key("etc/table-loader"));
}

#[test]
fn the_largest_guest_fits() {
    let disks: Vec<_> = (0..VIRTIO_SLOTS).map(|slot| disk(slot, slot)).collect();
    let name = "n".repeat(63);
    let mut guest = Description {
        vcpus: MAX_VCPUS,
        devices: &disks,
        boot_order: &disks,
        ..GUEST
    };
    guest.identity.cloud_host_name = Some(&name);
    for has_pci in [false, true] {
        guest.profile.has_pci = has_pci;
        assert_eq!(
            c_string(&files(&guest)["bootorder"]).lines().count(),
            disks.len()
        );
    }
}

#[test]
fn smbios_identifies_the_guest() {
    let uuid = "00112233-4455-6677-8899-aabbccddeeff";
    for (name, serial) in [
        (None, uuid.into()),
        (Some("nas"), format!("ds=nocloud;dsmode=net;i={uuid};h=nas")),
    ] {
        let mut guest = GUEST;
        guest.identity.cloud_host_name = name;
        let files = files(&guest);
        let (anchor, mut rest) = (
            &files["etc/smbios/smbios-anchor"],
            &files["etc/smbios/smbios-tables"][..],
        );
        assert_eq!(
            (anchor.len(), little_endian(&anchor[12..16])),
            (24, rest.len())
        );
        let mut structures = Vec::new();
        while !rest.is_empty() {
            let (fields, tail) = rest.split_at(rest[1].into());
            let end = tail.windows(2).position(|pair| pair == [0, 0]).unwrap();
            structures.push((fields, str::from_utf8(&tail[..end]).unwrap()));
            rest = &tail[end + 2..];
        }
        let sizes: Vec<_> = structures
            .iter()
            .map(|(fields, _)| (fields[0], fields.len()))
            .collect();
        assert_eq!(sizes, [(0, 0x18), (1, 0x1b), (3, 0x16), (127, 4)]);
        let ((firmware, _), (system, strings)) = (structures[0], structures[1]);
        assert_ne!(firmware[0x13] & 0x10, 0, "the virtual machine bit");
        assert_eq!(
            system[8..24],
            0x3322_1100_5544_7766_8899_aabb_ccdd_eeff_u128.to_be_bytes()
        );
        assert_eq!(
            strings.split('\0').nth(usize::from(system[7]) - 1),
            Some(&*serial)
        );
    }
}
