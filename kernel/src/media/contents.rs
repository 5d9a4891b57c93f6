//! Says what is on a disk, from its first sectors and those of its partitions. They may hold anything.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use disk_layout::partition::{self, FirstSector};
use disk_layout::slots::BootSlots;
use disk_layout::{gpt, mbr};
use el2_hyp::volume::SECTOR_BYTES;
use storage::label::{PoolLabel, has_signature, has_unknown_format, tail_offset};
use storage::relocation::{DiskMark, LABEL_AREA_BYTES, Redirect};
use storage::{Device, DiskError};

use super::Fallible;
use super::usb::{BUFFER_BYTES, SpareDisk};
use crate::disk::DiskDriver;
use crate::pool::checksum;

const SECTOR: usize = SECTOR_BYTES as usize;
/// All [`SIGNATURES`] and a usual GPT lie in this many bytes.
const START_BYTES: usize = 68 << 10;
const MAX_NAMED_PARTITIONS: usize = 4;
const VOLUMES_MAGIC: &[u8] = b"HEARTHVT";
/// An offset, the bytes there, and what they stand for.
const SIGNATURES: [(usize, &[u8], &str); 13] = [
    (0, VOLUMES_MAGIC, "Hearth volumes"),
    (0, b"LUKS\xba\xbe", "LUKS"),
    (0, b"XFSB", "XFS"),
    (3, b"NTFS    ", "NTFS"),
    (3, b"EXFAT   ", "exFAT"),
    (32, b"NXSB", "APFS"),
    (54, b"FAT1", "FAT"),
    (82, b"FAT32", "FAT"),
    (512, b"LABELONE", "LVM"),
    (1080, b"\x53\xef", "ext4"),
    (4086, b"SWAPSPACE2", "swap"),
    (32769, b"CD001", "ISO 9660"),
    (65600, b"_BHRfS_M", "Btrfs"),
];
/// Where a usual GPT has its entries. No others are read.
const GPT_ENTRY_BYTES: usize = 128;
const GPT_ENTRIES: Range<usize> = 2 * SECTOR..2 * SECTOR + 128 * GPT_ENTRY_BYTES;
const _: () = assert!(LABEL_AREA_BYTES as usize <= BUFFER_BYTES);

/// What a disk holds.
#[derive(Default)]
pub struct Contents {
    pub label: Option<PoolLabel>,
    pub mark: Option<DiskMark>,
    /// See [`flashed_for`].
    pub flashed_for: Option<u32>,
    /// It has a copy of a label, a redirect or a volume table.
    pub has_volumes: bool,
    /// A newer release has written its label or its pool.
    pub has_unknown_format: bool,
    /// Its partitions or its file system; `None` if it starts with zeros.
    pub summary: Option<String>,
    /// The checksum of its start.
    pub digest: u32,
}

/// The number by which `hearth flash` names a board, if a disk of so many sectors has boot partitions.
pub fn flashed_for(first: &FirstSector, sectors: u64) -> Option<u32> {
    BootSlots::find(first, sectors).map(|_| mbr::disk_id(first))
}

/// True if a partition has any copy of a label, a redirect or a volume table.
pub fn has_volumes(partition: &mut dyn Device) -> bool {
    has_signature(partition) == Ok(true)
        || PoolLabel::find(partition, checksum).is_some()
        || Redirect::find(partition, checksum).is_some()
}

fn file_system(start: &[u8]) -> &'static str {
    let found = SIGNATURES
        .iter()
        .find(|(at, magic, _)| start[*at..].starts_with(magic));
    found.map_or("unknown data", |it| it.2)
}

/// Each partition's first sector and its number of sectors.
fn partitions(first: &FirstSector, start: &[u8]) -> Vec<(u64, u64)> {
    let mut all = Vec::new();
    if start[SECTOR..].starts_with(gpt::MAGIC) {
        for entry in start[GPT_ENTRIES]
            .chunks(GPT_ENTRY_BYTES)
            .filter_map(gpt::Entry::read)
        {
            all.push((entry.first, entry.end.saturating_sub(entry.first)));
        }
    } else if mbr::is_table(first) {
        for entry in mbr::entries(first).filter(|it| it.is_used()) {
            all.push((entry.first, entry.sectors));
        }
    }
    all
}

fn size(sectors: u64) -> String {
    match sectors / ((1 << 20) / SECTOR_BYTES) {
        mib @ ..10_240 => format!("{mib} MiB"),
        mib => format!("{} GiB", mib >> 10),
    }
}

/// Reads a disk that is large enough for a pool.
pub async fn inspect(disk: &mut SpareDisk<impl DiskDriver>) -> Fallible<Contents> {
    let (bytes, mut first, mut contents) = (disk.bytes(), [0; SECTOR], Contents::default());
    let start = disk.read(0, START_BYTES).await?;
    first.copy_from_slice(&start[..SECTOR]);
    contents.digest = checksum(start);
    contents.flashed_for = flashed_for(&first, bytes / SECTOR_BYTES);
    contents.summary = start
        .iter()
        .any(|it| *it != 0)
        .then(|| file_system(start).into());
    let all = partitions(&first, start);
    if !all.is_empty() {
        let text = contents.summary.insert(format!("{} partition", all.len()));
        *text += if all.len() == 1 { ":" } else { "s:" };
        for &(first, sectors) in all.iter().take(MAX_NAMED_PARTITIONS) {
            let offset = first.saturating_mul(SECTOR_BYTES);
            let kind = match offset.saturating_add(START_BYTES as u64) <= bytes {
                true => file_system(disk.read(offset, START_BYTES).await?),
                false => "beyond the end",
            };
            *text += &format!(" {kind} ({}),", size(sectors));
        }
        text.pop();
    }
    if let Ok(volumes) = partition::find(&first, bytes / SECTOR_BYTES) {
        let (offset, bytes) = (
            volumes.first().0 * SECTOR_BYTES,
            volumes.sectors() * SECTOR_BYTES,
        );
        let tail = disk
            .read(offset + tail_offset(bytes), SECTOR)
            .await?
            .to_vec();
        let head = disk.read(offset, LABEL_AREA_BYTES as usize).await?;
        let ends = &mut Ends {
            bytes,
            head,
            tail: &tail,
        };
        contents.has_volumes = has_volumes(ends);
        (contents.label, contents.mark) = (
            PoolLabel::find(ends, checksum),
            DiskMark::find(ends, checksum),
        );
        contents.has_unknown_format = has_unknown_format(ends, checksum);
        if let Some(label) = &contents.label {
            contents.has_unknown_format =
                has_unknown_superblock(disk, label, offset..offset + bytes).await;
        }
    }
    Ok(contents)
}

/// True if a newer release has written the pool in that `partition`.
async fn has_unknown_superblock(
    disk: &mut SpareDisk<impl DiskDriver>,
    label: &PoolLabel,
    partition: Range<u64>,
) -> bool {
    for slot in label.superblock_slots() {
        let length = (slot.end - slot.start) as usize;
        if slot.end <= partition.end - partition.start
            && let Ok(bytes) = disk.read(partition.start + slot.start, length).await
            && label.is_unknown_superblock(bytes, checksum)
        {
            return true;
        }
    }
    false
}

/// The parts of a volume partition that have its labels and marks.
struct Ends<'a> {
    bytes: u64,
    head: &'a [u8],
    tail: &'a [u8],
}

impl Device for Ends<'_> {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn has_write_cache(&self) -> bool {
        false
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let rest = match offset == tail_offset(self.bytes) {
            true => self.tail,
            false => self.head.get(offset as usize..).ok_or(DiskError)?,
        };
        buffer.copy_from_slice(rest.get(..buffer.len()).ok_or(DiskError)?);
        Ok(())
    }

    fn write(&mut self, _: u64, _: &[u8]) -> Result<(), DiskError> {
        Err(DiskError)
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        Err(DiskError)
    }
}
