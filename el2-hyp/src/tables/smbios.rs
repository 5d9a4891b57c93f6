//! SMBIOS 3.0 (DMTF DSP0134): the guest's UUID, and the fact that it is a virtual machine.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::device::fw_cfg::{Builder, append};

const VENDOR: &str = "Hearth";

const FIRMWARE_TYPE: u8 = 0;
const SYSTEM_TYPE: u8 = 1;
const CHASSIS_TYPE: u8 = 3;
const END_TYPE: u8 = 127;

const NO_CHARACTERISTICS: u8 = 1 << 3;
const SUPPORTS_UEFI: u8 = 1 << 3;
const IS_VIRTUAL_MACHINE: u8 = 1 << 4;
const WOKEN_BY_POWER_SWITCH: u8 = 6;
const OTHER_CHASSIS: u8 = 1;
const SAFE: u8 = 3;
const SECURITY_UNKNOWN: u8 = 2;

const HEADER_BYTES: usize = 4;
const ENTRY_POINT_BYTES: u8 = 24;

/// Who a guest is.
#[derive(Clone, Copy, Debug)]
pub struct SystemIdentity<'a> {
    /// Its bytes are in the order in which they are printed.
    pub uuid: [u8; 16],
    /// For a guest with a cloud-init seed, its host name: a DNS label.
    pub cloud_host_name: Option<&'a str>,
}

impl SystemIdentity<'_> {
    fn serial_number(&self) -> String {
        let mut uuid = String::new();
        for (index, byte) in self.uuid.iter().enumerate() {
            let dash = if matches!(index, 4 | 6 | 8 | 10) {
                "-"
            } else {
                ""
            };
            uuid += &format!("{dash}{byte:02x}");
        }
        match self.cloud_host_name {
            // `ds=nocloud` alone would make cloud-init process the user data before the network is up.
            Some(name) => format!("ds=nocloud;dsmode=net;i={uuid};h={name}"),
            None => uuid,
        }
    }

    /// SMBIOS stores the first three fields of a UUID in little-endian order.
    fn stored_uuid(&self) -> [u8; 16] {
        let mut uuid = self.uuid;
        for field in [0..4, 4..6, 6..8] {
            uuid[field].reverse();
        }
        uuid
    }
}

/// Adds the structures and their entry point. A field that names a string holds its number, counted from 1.
pub(super) fn add(files: &mut Builder, identity: &SystemIdentity<'_>) {
    let mut tables = Vec::new();
    let firmware: &[&[u8]] = &[
        &[1, 2], // vendor, version
        &[0, 0], // no legacy BIOS segment
        &[3, 0], // release date, ROM size
        &[NO_CHARACTERISTICS, 0, 0, 0, 0, 0, 0, 0],
        &[0, SUPPORTS_UEFI | IS_VIRTUAL_MACHINE],
        &[0xff; 4], // no release numbers
    ];
    structure(
        &mut tables,
        FIRMWARE_TYPE,
        firmware,
        &[VENDOR, "UEFI", "01/01/2026"],
    );
    let system: &[&[u8]] = &[
        &[1, 2, 3, 4], // manufacturer, product, version, serial number
        &identity.stored_uuid(),
        &[WOKEN_BY_POWER_SWITCH],
        &[0, 1], // SKU, family
    ];
    structure(
        &mut tables,
        SYSTEM_TYPE,
        system,
        &[
            VENDOR,
            "Hearth guest machine",
            "4",
            &identity.serial_number(),
        ],
    );
    let chassis: &[&[u8]] = &[
        &[1, OTHER_CHASSIS], // manufacturer, type
        &[0; 3],             // version, serial number, asset tag
        &[SAFE; 3],          // boot-up, power supply and thermal state
        &[SECURITY_UNKNOWN],
        &[0; 9], // no OEM data, height, power cords, elements or SKU
    ];
    structure(&mut tables, CHASSIS_TYPE, chassis, &[VENDOR]);
    structure(&mut tables, END_TYPE, &[], &[""]);
    files.file("etc/smbios/smbios-tables", &tables);

    let mut entry_point = Vec::new();
    let fields: &[&[u8]] = &[
        b"_SM3_",
        &[0, ENTRY_POINT_BYTES], // the firmware computes the checksum
        &[3, 0, 0],              // version
        &[1, 0],                 // entry point revision
        &(tables.len() as u32).to_le_bytes(),
        &[0; 8], // the firmware chooses the address
    ];
    append(&mut entry_point, fields);
    files.file("etc/smbios/smbios-anchor", &entry_point);
}

/// Appends a structure. There is one of each type, so the type also serves as its handle.
#[inline(never)]
fn structure(to: &mut Vec<u8>, kind: u8, fields: &[&[u8]], strings: &[&str]) {
    let length = HEADER_BYTES + fields.iter().map(|field| field.len()).sum::<usize>();
    append(to, &[&[kind, length as u8, 0, kind]]);
    append(to, fields);
    for string in strings {
        append(to, &[string.as_bytes(), &[0]]);
    }
    to.push(0);
}
