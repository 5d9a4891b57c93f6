//! The file on an SD card's first partition in which a board leaves its log, for any computer to read.
//!
//! `hearth flash` makes the file exactly one erase block, so that a write which is cut short can damage nothing else. A
//! board only overwrites its contents. Another computer may have deleted, replaced or moved the file meanwhile, so the
//! board first follows the file system to it with a [`Search`], which accepts nothing but that shape.
//!
//! Source: the FAT specification (Microsoft, 2000).

use crate::partition::FirstSector;
use crate::slots::BootSlots;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};

/// The file's name, and how a directory entry spells it.
pub const NAME: &str = "hearth.log";
const SHORT_NAME: &[u8] = b"HEARTH  LOG";
/// Its length and its alignment on the card: the erase block of most cards.
pub const BYTES: u64 = 4 << 20;
const SECTORS: u64 = BYTES / SECTOR_BYTES;
/// The most bytes that a [`Search`] reads at once.
pub const MAX_READ_BYTES: u64 = SECTORS * LINK_BYTES + SECTOR_BYTES;

/// Unused space is spaces, in lines of this length. Editors would take zeros for a binary file.
const BLANK_LINE_BYTES: usize = 4096;
const ENTRY_BYTES: usize = 32;
/// An entry with one of these attributes is a label, a part of a long name, or a folder.
const NO_FILE: u8 = 0x18;
/// The table links each cluster to its file's next one. Links from this value on end the file.
const LINK_BYTES: u64 = 4;
const LINK_MASK: u64 = 0x0fff_ffff;
const LAST_LINK: u64 = 0x0fff_fff8;
const FIRST_CLUSTER: u64 = 2;

/// Makes the start of the file, or all of it, blank.
pub fn blank(bytes: &mut [u8]) {
    bytes.fill(b' ');
    for line in bytes.as_chunks_mut::<BLANK_LINE_BYTES>().0 {
        line[BLANK_LINE_BYTES - 1] = b'\n';
    }
}

/// A little-endian number.
fn number(bytes: &[u8]) -> u64 {
    let bytes = bytes.iter().rev();
    bytes.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Where a FAT32 file system has its parts.
#[derive(Clone, Copy, Debug)]
struct FileSystem {
    table: Extent,
    data: Extent,
    cluster_sectors: u64,
}

impl FileSystem {
    /// The file system that begins with `boot`, and the first sector of its root folder.
    fn read(partition: Extent, boot: &FirstSector) -> Option<(Self, Extent)> {
        let field = |at: usize, bytes: usize| number(&boot[at..at + bytes]);
        let (cluster_sectors, reserved, table_sectors) = (field(13, 1), field(14, 2), field(36, 4));
        let has_mirrored_tables = field(40, 1) & 0x80 == 0;
        // Only the older kinds of FAT give a table's length at byte 22.
        let is_fat32 = field(510, 2) == 0xaa55 && field(22, 2) == 0 && has_mirrored_tables;
        if !is_fat32 || field(11, 2) != SECTOR_BYTES || !cluster_sectors.is_power_of_two() {
            return None;
        }
        let data_at = reserved + field(16, 1) * table_sectors;
        let system = Self {
            table: partition.part(reserved, table_sectors)?,
            data: partition.part(data_at, field(32, 4).checked_sub(data_at)?)?,
            cluster_sectors,
        };
        Some((system, system.sectors_from(field(44, 4), 1)?))
    }

    fn sectors_from(&self, cluster: u64, sectors: u64) -> Option<Extent> {
        let first = cluster.checked_sub(FIRST_CLUSTER)? * self.cluster_sectors;
        self.data.part(first, sectors)
    }
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The partition table of a card with so many sectors.
    Partitions(u64),
    BootSector(Extent),
    /// `hearth flash` puts the entry into the root folder's first sector.
    Folder(FileSystem),
    /// The links of the file's clusters, which must follow each other.
    Table {
        file: Extent,
        first: u64,
        clusters: u64,
    },
}

/// Looks for the file, one read at a time.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// What to read next, in absolute sectors.
    pub wanted: Extent,
    stage: Stage,
}

/// How far a [`Search`] has come.
#[derive(Clone, Copy, Debug)]
pub enum Progress {
    /// It needs another read.
    Searching(Search),
    /// These absolute sectors are the file's.
    Found(Extent),
}

impl Search {
    /// Starts on a card with so many sectors.
    #[must_use]
    pub const fn new(sectors: u64) -> Self {
        Self {
            wanted: Extent::new(Sector(0), 1).expect("a sector"),
            stage: Stage::Partitions(sectors),
        }
    }

    /// Takes the bytes of [`wanted`](Self::wanted). Returns `None` if the card has no such file.
    #[must_use]
    pub fn advance(self, bytes: &[u8]) -> Option<Progress> {
        let sector: &FirstSector = bytes.first_chunk()?;
        let (wanted, stage) = match self.stage {
            Stage::Partitions(sectors) => {
                let partition = BootSlots::find(sector, sectors)?.start;
                (partition.part(0, 1)?, Stage::BootSector(partition))
            }
            Stage::BootSector(partition) => {
                let (system, root) = FileSystem::read(partition, sector)?;
                (root, Stage::Folder(system))
            }
            Stage::Folder(system) => {
                let entries = sector.as_chunks::<ENTRY_BYTES>().0.iter();
                let entry = entries
                    .take_while(|entry| entry[0] != 0)
                    .find(|entry| entry.starts_with(SHORT_NAME) && entry[11] & NO_FILE == 0)?;
                let first = number(&entry[20..22]) << 16 | number(&entry[26..28]);
                let file = system.sectors_from(first, SECTORS)?;
                if number(&entry[28..]) != BYTES || !file.first().0.is_multiple_of(SECTORS) {
                    return None;
                }
                let clusters = SECTORS / system.cluster_sectors;
                let start = first * LINK_BYTES / SECTOR_BYTES;
                let end = ((first + clusters) * LINK_BYTES).div_ceil(SECTOR_BYTES);
                let stage = Stage::Table {
                    file,
                    first,
                    clusters,
                };
                (system.table.part(start, end - start)?, stage)
            }
            Stage::Table {
                file,
                first,
                clusters,
            } => {
                let links = bytes.get((first * LINK_BYTES % SECTOR_BYTES) as usize..)?;
                let links = links.as_chunks().0.get(..clusters as usize)?.iter();
                let mut links = links.map(|link| u64::from(u32::from_le_bytes(*link)) & LINK_MASK);
                let is_whole =
                    links.next_back()? >= LAST_LINK && links.eq(first + 1..first + clusters);
                return is_whole.then_some(Progress::Found(file));
            }
        };
        Some(Progress::Searching(Self { wanted, stage }))
    }
}
