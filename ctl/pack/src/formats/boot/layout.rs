//! Finds where a disk may have file systems: by its MBR, its GPT, and an ISO's El Torito catalog (UEFI 2.10, chapter 5
//! and section 13.3.2).

use std::collections::BTreeSet;

use disk_layout::partition::FirstSector;
use disk_layout::{gpt, mbr};

use super::reader::{Reader, SECTOR_BYTES, Unreadable, number};

const LARGE_SECTOR_BYTES: u64 = 4096;
/// Texts in the boot code of GRUB, SYSLINUX, ISOLINUX and Windows. Code alone proves nothing, since `parted` writes
/// some on every architecture.
const BIOS_LOADER_TEXTS: [&[u8]; 4] = [
    b"GRUB",
    b"SYSLINUX",
    b"isolinux",
    b"Missing operating system",
];
const ISO_BLOCK_BYTES: u64 = 2048;
const ISO_PRIMARY_DESCRIPTOR: u64 = 16 * ISO_BLOCK_BYTES;
const ISO_BOOT_RECORD: u64 = 17 * ISO_BLOCK_BYTES;
const CATALOG_ENTRY_BYTES: usize = 32;
const CATALOG_BOOTABLE: u8 = 0x88;
const PLATFORM_X86: u8 = 0;

#[derive(Default)]
pub struct Layout {
    /// The byte offsets of the disk itself, its partitions and its boot images.
    pub volumes: BTreeSet<u64>,
    /// False if the firmware may find further volumes.
    pub is_complete: bool,
    /// The byte offset at which the last partition ends.
    pub end: u64,
    pub is_iso: bool,
    pub has_bios_loader: bool,
    pub has_large_sectors: bool,
    pub has_logical_partitions: bool,
}

impl Layout {
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, Unreadable> {
        let mut layout = Self {
            is_complete: true,
            ..Self::default()
        };
        if !reader.contains(0) {
            return Ok(layout);
        }
        layout.volumes.insert(0);
        let has_gpt = reader.has(SECTOR_BYTES, gpt::MAGIC)?;
        layout.has_large_sectors = !has_gpt && reader.has(LARGE_SECTOR_BYTES, gpt::MAGIC)?;
        layout.read_mbr(&reader.sector(0)?, has_gpt);
        if has_gpt {
            layout.read_gpt(reader)?;
        }
        layout.is_iso = reader.has(ISO_PRIMARY_DESCRIPTOR, b"\x01CD001")?;
        if reader.has(ISO_BOOT_RECORD, b"\0CD001\x01EL TORITO")? {
            layout.read_catalog(reader)?;
        }
        Ok(layout)
    }

    fn read_mbr(&mut self, sector: &FirstSector, has_gpt: bool) {
        if !mbr::has_signature(sector) {
            return;
        }
        self.has_bios_loader = BIOS_LOADER_TEXTS
            .iter()
            .any(|text| sector.windows(text.len()).any(|it| it == *text));
        let is_table = !has_gpt && mbr::is_table(sector);
        for entry in mbr::entries(sector) {
            if is_table && entry.is_used() && entry.kind != mbr::PROTECTIVE_TYPE {
                self.end = self.end.max((entry.first + entry.sectors) * SECTOR_BYTES);
            }
            self.has_logical_partitions |= is_table && entry.is_extended();
            match entry.kind {
                0 => {}
                // The firmware would fall back to the GPT's backup.
                mbr::PROTECTIVE_TYPE => self.is_complete &= has_gpt || self.has_large_sectors,
                // Logical partitions are not read. Debian's BIOS installations have one, for swap.
                _ if entry.is_extended() => self.is_complete &= self.has_bios_loader,
                _ => self.volumes.extend([entry.first * SECTOR_BYTES]),
            }
        }
    }

    fn read_gpt(&mut self, reader: &mut Reader<'_>) -> Result<(), Unreadable> {
        for offset in gpt::entry_offsets(&reader.sector(SECTOR_BYTES)?) {
            if let Some(entry) = gpt::Entry::read(&reader.sector(offset)?) {
                self.end = self.end.max(entry.end.saturating_mul(SECTOR_BYTES));
                self.volumes
                    .insert(entry.first.saturating_mul(SECTOR_BYTES));
            }
        }
        Ok(())
    }

    fn read_catalog(&mut self, reader: &mut Reader<'_>) -> Result<(), Unreadable> {
        let block = number(&reader.sector(ISO_BOOT_RECORD)?[71..75]);
        let catalog = reader.sector(block * ISO_BLOCK_BYTES)?;
        self.has_bios_loader |= catalog[1] == PLATFORM_X86;
        let images = catalog
            .chunks(CATALOG_ENTRY_BYTES)
            .filter(|it| it[0] == CATALOG_BOOTABLE);
        self.volumes
            .extend(images.map(|it| number(&it[8..12]) * ISO_BLOCK_BYTES));
        Ok(())
    }
}
