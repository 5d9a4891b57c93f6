//! What identifies the disks and NICs in a saved guest's record (`docs/reference/record.md`, "Devices").
//!
//! A board takes a record only if these match the guest that it has built for it. The tool compares them first, and
//! adapts the ones that follow from the guest's name or packaging and mean nothing to a running guest.

use el2_hyp::device::virtio::DeviceId;
use el2_hyp::device::virtio::block::Serial;
use el2_hyp::record::checksum::checksum;
use el2_hyp::record::codec::{Decoder, Malformed};
use el2_hyp::record::section::{HEAD_BYTES, Kind, peek_head};

use crate::Result;

/// Offsets in a section: of the slot and the checksum in its head, and of a device's own fields, which follow its ID
/// and its signals.
const SLOT_AT: usize = 2;
const CHECKSUM_AT: usize = HEAD_BYTES - 4;
const FIELDS_AT: usize = HEAD_BYTES + 3;
/// A disk's serial follows its sector count and its read-only flag.
const SERIAL_AT: usize = FIELDS_AT + 9;

/// A saved disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedDisk {
    pub slot: u16,
    pub sectors: u64,
    pub read_only: bool,
    pub serial: Serial,
}

/// The disks and NICs of a record, each in the order of their slots.
#[derive(Debug, Default)]
pub struct Devices {
    pub disks: Vec<SavedDisk>,
    pub addresses: Vec<[u8; 6]>,
}

impl Devices {
    /// Takes note of a section if it describes a disk or a NIC. A board writes them in the order of their slots.
    pub fn note(&mut self, section: &[u8]) -> Result<(), Malformed> {
        let mut fields = Decoder::new(section.get(FIELDS_AT..).unwrap_or_default());
        if is_device(section, DeviceId::Network) {
            self.addresses.push(fields.array()?);
        } else if is_device(section, DeviceId::Block) {
            self.disks.push(SavedDisk {
                slot: slot(section),
                sectors: fields.u64()?,
                read_only: fields.bool("whether a disk can be written")?,
                serial: Serial::from_bytes(fields.array()?),
            });
        }
        Ok(())
    }
}

/// The slot of a device's section.
fn slot(section: &[u8]) -> u16 {
    u16::from_le_bytes([section[SLOT_AT], section[SLOT_AT + 1]])
}

fn is_device(section: &[u8], id: DeviceId) -> bool {
    matches!(peek_head(section), Some((Some(Kind::Device), _)))
        && section.get(HEAD_BYTES) == Some(&(id as u8))
}

/// If the section describes a disk, gives it the size and serial that `disks` has for its slot. A damaged section is
/// left as it is, for the board to refuse.
pub fn adapt(section: &mut [u8], disks: &[SavedDisk]) {
    let sum =
        |section: &[u8]| checksum([&section[..CHECKSUM_AT], &section[HEAD_BYTES..]]).to_le_bytes();
    if !is_device(section, DeviceId::Block)
        || section.len() < SERIAL_AT + Serial::BYTES
        || section[CHECKSUM_AT..HEAD_BYTES] != sum(section)
    {
        return;
    }
    if let Some(disk) = disks.iter().find(|it| it.slot == slot(section)) {
        section[FIELDS_AT..][..8].copy_from_slice(&disk.sectors.to_le_bytes());
        section[SERIAL_AT..][..Serial::BYTES].copy_from_slice(disk.serial.bytes());
        let sum = sum(section);
        section[CHECKSUM_AT..HEAD_BYTES].copy_from_slice(&sum);
    }
}
