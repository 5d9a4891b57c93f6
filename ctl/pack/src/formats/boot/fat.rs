//! Lists the directories of a FAT12, FAT16 or FAT32 file system (Microsoft's FAT specification, sections 3, 4, 6, 7).

use super::reader::{Reader, SECTOR_BYTES, Unreadable, number};

const ENTRY_BYTES: u64 = 32;
const FIRST_CLUSTER: u64 = 2;
const MAX_FAT12_CLUSTERS: u64 = 4084;
/// A long name has up to 20 entries of 13 UTF-16 units.
const MAX_NAME_UNITS: usize = 260;
const DELETED: u8 = 0xe5;
const ATTRIBUTE_LABEL: u8 = 0x08;
const ATTRIBUTE_DIRECTORY: u8 = 0x10;
const ATTRIBUTES_LONG_NAME: u8 = 0x0f;

#[derive(Clone, Copy)]
pub enum Directory {
    Root,
    Cluster(u64),
}

pub struct Entry {
    /// In lower case.
    pub name: String,
    /// `None` for a file.
    pub directory: Option<Directory>,
}

/// A file system's geometry. Offsets count bytes from the start of the disk.
pub struct Fat {
    table_offset: u64,
    root_offset: u64,
    data_offset: u64,
    cluster_bytes: u64,
    /// The size of an entry in the allocation table.
    bits: u64,
    /// Only FAT32 keeps its root directory in clusters.
    root_cluster: Option<u64>,
}

impl Fat {
    /// `None` if something else is at `offset`.
    pub fn open(reader: &mut Reader<'_>, offset: u64) -> Result<Option<Self>, Unreadable> {
        let boot = reader.sector(offset)?;
        let (sector_bytes, cluster_sectors) = (number(&boot[11..13]), u64::from(boot[13]));
        let (reserved, tables) = (number(&boot[14..16]), u64::from(boot[16]));
        if !matches!(sector_bytes, 512 | 1024 | 2048 | 4096)
            || !cluster_sectors.is_power_of_two()
            || reserved == 0
            || tables == 0
        {
            return Ok(None);
        }
        let is_fat32 = number(&boot[22..24]) == 0;
        let table_sectors = number(if is_fat32 {
            &boot[36..40]
        } else {
            &boot[22..24]
        });
        let sectors = match number(&boot[19..21]) {
            0 => number(&boot[32..36]),
            sectors => sectors,
        };
        let root = reserved + tables * table_sectors;
        let data = root + (number(&boot[17..19]) * ENTRY_BYTES).div_ceil(sector_bytes);
        Ok(Some(Self {
            table_offset: offset + reserved * sector_bytes,
            root_offset: offset + root * sector_bytes,
            data_offset: offset + data * sector_bytes,
            cluster_bytes: cluster_sectors * sector_bytes,
            bits: match sectors.saturating_sub(data) / cluster_sectors {
                _ if is_fat32 => 32,
                ..=MAX_FAT12_CLUSTERS => 12,
                _ => 16,
            },
            root_cluster: is_fat32.then(|| number(&boot[44..48])),
        }))
    }

    pub fn list(
        &self,
        reader: &mut Reader<'_>,
        directory: Directory,
    ) -> Result<Vec<Entry>, Unreadable> {
        let (mut entries, mut long_name) = (Vec::new(), Vec::new());
        let bytes = self.read_directory(reader, directory)?;
        for entry in bytes
            .chunks(ENTRY_BYTES as usize)
            .take_while(|it| it[0] != 0)
        {
            let attributes = entry[11];
            if entry[0] != DELETED && attributes == ATTRIBUTES_LONG_NAME {
                // The parts of a name are stored last first.
                let part = [&entry[1..11], &entry[14..26], &entry[28..32]].concat();
                let units = part
                    .chunks(2)
                    .map(|it| number(it) as u16)
                    .take_while(|it| *it != 0);
                long_name = units.chain(long_name).take(MAX_NAME_UNITS).collect();
                continue;
            }
            let name = match std::mem::take(&mut long_name) {
                units if units.is_empty() => short_name(entry),
                units => String::from_utf16_lossy(&units),
            };
            if !matches!(entry[0], DELETED | b'.') && attributes & ATTRIBUTE_LABEL == 0 {
                let high = self.root_cluster.map_or(0, |_| number(&entry[20..22]));
                let cluster = Directory::Cluster(high << 16 | number(&entry[26..28]));
                entries.push(Entry {
                    // The name may end up on a terminal.
                    name: name.to_ascii_lowercase().replace(char::is_control, "?"),
                    directory: (attributes & ATTRIBUTE_DIRECTORY != 0).then_some(cluster),
                });
            }
        }
        Ok(entries)
    }

    /// A directory's sectors, up to the one with its end mark.
    fn read_directory(
        &self,
        reader: &mut Reader<'_>,
        directory: Directory,
    ) -> Result<Vec<u8>, Unreadable> {
        let mut bytes = Vec::new();
        let mut cluster = match directory {
            Directory::Root => self.root_cluster,
            Directory::Cluster(first) => Some(first),
        };
        loop {
            let extent = match cluster {
                Some(cluster) => {
                    let index = cluster.checked_sub(FIRST_CLUSTER).ok_or(Unreadable)?;
                    let start = self.data_offset + index * self.cluster_bytes;
                    start..start + self.cluster_bytes
                }
                None => self.root_offset..self.data_offset,
            };
            for offset in extent.step_by(SECTOR_BYTES as usize) {
                let sector = reader.sector(offset)?;
                bytes.extend(sector);
                if sector.chunks(ENTRY_BYTES as usize).any(|it| it[0] == 0) {
                    return Ok(bytes);
                }
            }
            cluster = cluster.map_or(Ok(None), |it| self.next_cluster(reader, it))?;
            if cluster.is_none() {
                return Ok(bytes);
            }
        }
    }

    fn next_cluster(
        &self,
        reader: &mut Reader<'_>,
        cluster: u64,
    ) -> Result<Option<u64>, Unreadable> {
        let bit = cluster * self.bits;
        // FAT32 reserves its top four bits, and the eight highest values end a chain.
        let mask = (1 << self.bits.min(28)) - 1;
        let next = number(&reader.sector(self.table_offset + bit / 8)?[..4]) >> (bit % 8) & mask;
        Ok((next <= mask - 8).then_some(next))
    }
}

fn short_name(entry: &[u8]) -> String {
    let [base, extension] =
        [&entry[..8], &entry[8..11]].map(|it| String::from_utf8_lossy(it.trim_ascii_end()));
    if extension.is_empty() {
        base.into()
    } else {
        format!("{base}.{extension}")
    }
}
