//! The firmware, seed and UUID that follow the record of a guest with firmware (`docs/reference/record.md`).

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use cluster_proto::state::types::MachineOptions;
use cluster_proto::wire::codec::{Reader, Wire as _, Writer};
use hearth_pack::crc32c;

use super::volumes::read_error;
use crate::operations::firmware::BootImages;

const MAGIC: [u8; 8] = *b"HEARTHF1";
/// The magic, the lengths of firmware and seed, the machine's options, and zeros.
const HEAD_BYTES: usize = 64;
const CHECKSUM_BYTES: usize = 4;
/// More than firmware and seed can have together.
const MAX_IMAGE_BYTES: u32 = 32 << 20;

/// This part of a file.
pub fn encode(boot: &BootImages) -> Vec<u8> {
    let mut fields = [0; HEAD_BYTES - MAGIC.len()];
    let mut to = Writer::new(&mut fields);
    let lengths = [&boot.firmware, &boot.seed]
        .iter()
        .try_for_each(|it| (it.len() as u32).put(&mut to));
    assert!(
        lengths.and(boot.machine.put(&mut to)).is_ok(),
        "the options take a few bytes"
    );
    let mut bytes = [&MAGIC[..], &fields, &boot.firmware, &boot.seed].concat();
    bytes.extend(crc32c(&bytes).to_le_bytes());
    bytes
}

/// Reads the part at `offset`, if there is one, and moves the offset behind it.
pub fn read(file: &File, offset: &mut u64) -> Result<Option<BootImages>, String> {
    const DAMAGED: &str = "its firmware is damaged";
    let mut head = [0; HEAD_BYTES];
    if file.read_exact_at(&mut head, *offset).is_err() || !head.starts_with(&MAGIC) {
        return Ok(None);
    }
    let from = &mut Reader::new(&head[MAGIC.len()..]);
    let (Ok(firmware), Ok(seed), Ok(machine)) =
        (u32::get(from), u32::get(from), MachineOptions::get(from))
    else {
        return Err(DAMAGED.into());
    };
    let length = firmware
        .checked_add(seed)
        .filter(|it| firmware > 0 && *it <= MAX_IMAGE_BYTES)
        .ok_or(DAMAGED)? as usize;
    let mut bytes = vec![0; HEAD_BYTES + length + CHECKSUM_BYTES];
    file.read_exact_at(&mut bytes, *offset)
        .map_err(|error| read_error(&error))?;
    let (summed, checksum) = bytes.split_at(HEAD_BYTES + length);
    if crc32c(summed).to_le_bytes() != checksum {
        return Err(DAMAGED.into());
    }
    *offset += bytes.len() as u64;
    let (firmware, seed) = summed[HEAD_BYTES..].split_at(firmware as usize);
    Ok(Some(BootImages {
        machine,
        firmware: firmware.into(),
        seed: seed.into(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_read_as_written_and_no_byte_changes_unnoticed() {
        let boot = BootImages {
            machine: MachineOptions::uefi([7; 16]),
            firmware: vec![1; 9],
            seed: vec![2; 5],
        };
        let (file, bytes, mut offset) = (tempfile::tempfile().unwrap(), encode(&boot), 3);
        file.write_all_at(&bytes, offset).unwrap();
        assert_eq!(read(&file, &mut offset), Ok(Some(boot)));
        assert_eq!(offset, 3 + bytes.len() as u64);
        for at in MAGIC.len()..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x40;
            file.write_all_at(&damaged, 0).unwrap();
            assert!(read(&file, &mut 0).is_err(), "byte {at}");
        }
    }
}
