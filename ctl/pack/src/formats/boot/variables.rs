//! Writes an EDK2 variable store with one boot entry.
//!
//! The flash has three blocks. The first holds a firmware volume header (PI 1.8, volume 3, section 3.2.1), the store's
//! header and the variables. The firmware formats the other two itself, for its fault-tolerant writes.

use crate::formats::uefi::{VARIABLE_VOLUME_GUID, VOLUME_SIGNATURE};

const BLOCK_BYTES: u32 = 256 << 10;
const BLOCKS: u32 = 3;
const ERASED: u8 = 0xff;
const VOLUME_HEADER_BYTES: u16 = 72;
const VOLUME_CHECKSUM: std::ops::Range<usize> = 50..52;
/// Readable, writable and memory-mapped, with sticky writes and an erase polarity of 1.
const VOLUME_ATTRIBUTES: u32 = 0xe36;
const VOLUME_REVISION: u8 = 2;
const AUTHENTICATED_STORE_GUID: &[u8] =
    b"\x78\x2c\xf3\xaa\x7b\x94\x9a\x43\xa1\x80\x2e\x14\x4e\xc3\x77\x92";
const STORE_FORMATTED: u8 = 0x5a;
const STORE_HEALTHY: u8 = 0xfe;
const GLOBAL_VARIABLE_GUID: &[u8] =
    b"\x61\xdf\xe4\x8b\xca\x93\xd2\x11\xaa\x0d\x00\xe0\x98\x03\x2b\x8c";
/// The start mark, the state "added", and a reserved byte.
const VARIABLE_START: &[u8] = &[0xaa, 0x55, 0x3f, 0];
/// Non-volatile, and accessible both during boot and at run time.
const VARIABLE_ATTRIBUTES: u32 = 7;
const LOAD_OPTION_ACTIVE: u32 = 1;
const FILE_PATH_NODE: &[u8] = &[4, 4];
const END_NODE: &[u8] = &[0x7f, 0xff, 4, 0];

/// The contents of a variable flash that boots `loader`, the path of a [`NeedsEntry`](super::Loader::NeedsEntry).
pub fn variable_store(loader: &str) -> Vec<u8> {
    let mut flash = volume_header();
    flash.extend(AUTHENTICATED_STORE_GUID);
    flash.extend((BLOCK_BYTES - u32::from(VOLUME_HEADER_BYTES)).to_le_bytes());
    flash.extend([STORE_FORMATTED, STORE_HEALTHY, 0, 0, 0, 0, 0, 0]);
    add_variable(&mut flash, "Boot0000", &load_option(loader));
    add_variable(&mut flash, "BootOrder", &0u16.to_le_bytes());
    flash.resize((BLOCKS * BLOCK_BYTES) as usize, ERASED);
    flash
}

fn volume_header() -> Vec<u8> {
    let mut header = vec![0; 16];
    header.extend(VARIABLE_VOLUME_GUID);
    header.extend(u64::from(BLOCKS * BLOCK_BYTES).to_le_bytes());
    header.extend(VOLUME_SIGNATURE);
    header.extend(VOLUME_ATTRIBUTES.to_le_bytes());
    header.extend(VOLUME_HEADER_BYTES.to_le_bytes());
    header.extend([0, 0, 0, 0, 0, VOLUME_REVISION]);
    header.extend(
        [BLOCKS, BLOCK_BYTES, 0, 0]
            .map(u32::to_le_bytes)
            .as_flattened(),
    );
    let words = header
        .as_chunks()
        .0
        .iter()
        .map(|it| u16::from_le_bytes(*it));
    let checksum = words.fold(0, u16::wrapping_sub);
    header[VOLUME_CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
    header
}

fn add_variable(flash: &mut Vec<u8>, name: &str, data: &[u8]) {
    let name = utf16(name);
    flash.extend(VARIABLE_START);
    flash.extend(VARIABLE_ATTRIBUTES.to_le_bytes());
    // The counter, timestamp and key index are for authenticated variables.
    flash.extend([0; 28]);
    flash.extend((name.len() as u32).to_le_bytes());
    flash.extend((data.len() as u32).to_le_bytes());
    flash.extend([GLOBAL_VARIABLE_GUID, &name, data].concat());
    flash.resize(flash.len().next_multiple_of(4), ERASED);
}

/// A device path with only a file name makes the firmware search all file systems (UEFI 2.10, section 3.1.2).
fn load_option(loader: &str) -> Vec<u8> {
    let file = utf16(loader);
    let path = [
        FILE_PATH_NODE,
        &(file.len() as u16 + 4).to_le_bytes(),
        &file,
        END_NODE,
    ]
    .concat();
    [
        &LOAD_OPTION_ACTIVE.to_le_bytes()[..],
        &(path.len() as u16).to_le_bytes(),
        &utf16("Imported disk"),
        &path,
    ]
    .concat()
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16()
        .chain([0])
        .flat_map(u16::to_le_bytes)
        .collect()
}
