//! Reads the checksums of a disk's blocks of 4 KiB.
//!
//! They lie in the last thousandth of the disk, as long as no volume does. No write waited for its checksum, so one may
//! be of what its block held before; a replica's write intents say where. A page that is not intact holds none.
//!
//! All numbers of a page are little-endian:
//!
//! | offset | bytes | |
//! |---|---|---|
//! | 0 | 4 | CRC-32C of the rest |
//! | 4 | 4 | `HCS1` |
//! | 8 | 8 | its number `n`, from 0 |
//! | 16 | 1,020 times 4 | the CRC-32C of each block from `1020 n` on, with 1 for 0; 0 if it is not known |
//!
//! A volume may lie on checksums that an earlier one left behind. So unless it is a replica, they count only if it has
//! a *stamp*, which a snapshot got once all its checksums were written. Stamps lie in the entries of the disk's first
//! blocks, which belong to no volume.

use alloc::vec::Vec;

use disk_layout::checksum;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use storage::{BLOCK_BYTES, Device, VolumeName};

use super::table::{BLOCK_SECTORS, DATA_START, MAX_VOLUMES, Table, Volume};

const MAGIC: [u8; 4] = *b"HCS1";
/// The bytes of a page before its checksums.
const HEADER_BYTES: usize = 16;
const PER_PAGE: u64 = ((BLOCK_BYTES - HEADER_BYTES) / size_of::<u32>()) as u64;
/// The entries that hold stamps: one for each volume, and one for a volume that was about to join the table.
const STAMPS: u64 = MAX_VOLUMES as u64 + 1;
const _: () = assert!(STAMPS * BLOCK_SECTORS <= DATA_START.0);

/// Where a disk with this table has its checksums; `None` if a volume lies there.
pub fn area(table: &Table) -> Option<Extent> {
    let blocks = table.disk_sectors() / BLOCK_SECTORS;
    let pages = blocks.div_ceil(PER_PAGE);
    let first = Sector((blocks - pages) * BLOCK_SECTORS);
    let area = Extent::new(first, pages * BLOCK_SECTORS).filter(|_| first >= DATA_START)?;
    let is_free = table
        .volumes()
        .iter()
        .all(|it| !it.extent().overlaps(&area));
    is_free.then_some(area)
}

/// A disk's checksums, with the page that was read last.
pub struct Checksums {
    area: Extent,
    number: Option<u64>,
    page: Vec<u8>,
}

impl Checksums {
    /// Returns `None` if the disk has no [`area`] for them.
    pub fn of(table: &Table) -> Option<Self> {
        Some(Self {
            area: area(table)?,
            number: None,
            page: alloc::vec![0; BLOCK_BYTES],
        })
    }

    /// The stored checksum of the disk's block with this number, if it has one.
    pub fn find(&mut self, device: &mut dyn Device, block: u64) -> Option<u32> {
        let number = block / PER_PAGE;
        if self.number.replace(number) != Some(number) && !self.load(device, number) {
            self.page.fill(0);
        }
        let sums = self.page[HEADER_BYTES..].as_chunks().0;
        Some(u32::from_le_bytes(sums[(block % PER_PAGE) as usize])).filter(|it| *it != 0)
    }

    /// Returns true if the page is intact, and in its place.
    fn load(&mut self, device: &mut dyn Device, number: u64) -> bool {
        let offset = (self.area.first().0 + number * BLOCK_SECTORS) * SECTOR_BYTES;
        device.read(offset, &mut self.page).is_ok()
            && self.page[..4] == checksum(&self.page[4..]).to_le_bytes()
            && self.page[4..8] == MAGIC
            && self.page[8..HEADER_BYTES] == number.to_le_bytes()
    }

    /// Whether a volume has a stamp. That depends on its name and place, so a later volume does not inherit it.
    pub fn is_stamped(&mut self, device: &mut dyn Device, volume: &Volume) -> bool {
        let mut bytes = [0; size_of::<u64>() + VolumeName::MAX_BYTES];
        let (place, name) = bytes.split_at_mut(size_of::<u64>());
        place.copy_from_slice(&volume.extent().first().0.to_le_bytes());
        let own = volume.name().as_str().as_bytes();
        name[..own.len()].copy_from_slice(own);
        let stamp = checksum(&bytes).max(1);
        (0..STAMPS).any(|entry| self.find(device, entry) == Some(stamp))
    }
}
