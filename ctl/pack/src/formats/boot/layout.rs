//! Finds where a disk may have file systems: by its MBR, its GPT, and an ISO's El Torito catalog (UEFI 2.10, chapter 5
//! and section 13.3.2).

use std::collections::BTreeSet;

use super::reader::{Reader, SECTOR_BYTES, Unreadable, number};

const GPT_MAGIC: &[u8] = b"EFI PART";
const LARGE_SECTOR_BYTES: u64 = 4096;
const MBR_ENTRIES: std::ops::Range<usize> = 446..510;
const MBR_ACTIVE: u8 = 0x80;
const MBR_PROTECTIVE: u8 = 0xee;
const MBR_EXTENDED: [u8; 3] = [0x05, 0x0f, 0x85];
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
        let has_gpt = reader.has(SECTOR_BYTES, GPT_MAGIC)?;
        layout.has_large_sectors = !has_gpt && reader.has(LARGE_SECTOR_BYTES, GPT_MAGIC)?;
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

    fn read_mbr(&mut self, sector: &[u8], has_gpt: bool) {
        if !sector.ends_with(&[0x55, 0xaa]) {
            return;
        }
        self.has_bios_loader = BIOS_LOADER_TEXTS
            .iter()
            .any(|text| sector.windows(text.len()).any(|it| it == *text));
        // A file system's boot sector has the same signature, and code in place of the entries.
        let is_table = !has_gpt
            && sector[MBR_ENTRIES]
                .chunks(16)
                .all(|it| it[0] & !MBR_ACTIVE == 0);
        for entry in sector[MBR_ENTRIES].chunks(16) {
            if is_table && ![0, MBR_PROTECTIVE].contains(&entry[4]) {
                self.end = self
                    .end
                    .max((number(&entry[8..12]) + number(&entry[12..])) * SECTOR_BYTES);
            }
            match entry[4] {
                0 => {}
                // The firmware would fall back to the GPT's backup.
                MBR_PROTECTIVE => self.is_complete &= has_gpt || self.has_large_sectors,
                // Logical partitions are not read. Debian's BIOS installations have one, for swap.
                kind if MBR_EXTENDED.contains(&kind) => self.is_complete &= self.has_bios_loader,
                _ => self.volumes.extend([number(&entry[8..12]) * SECTOR_BYTES]),
            }
        }
    }

    fn read_gpt(&mut self, reader: &mut Reader<'_>) -> Result<(), Unreadable> {
        let header = reader.sector(SECTOR_BYTES)?;
        let table = number(&header[72..80]).saturating_mul(SECTOR_BYTES);
        let (count, entry_bytes) = (number(&header[80..84]), number(&header[84..88]));
        for index in 0..count {
            let entry = reader.sector(table.saturating_add(index * entry_bytes))?;
            if entry[..16] != [0; 16] {
                let sectors = number(&entry[40..48]).saturating_add(1);
                self.end = self.end.max(sectors.saturating_mul(SECTOR_BYTES));
                self.volumes
                    .insert(number(&entry[32..40]).saturating_mul(SECTOR_BYTES));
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
