//! Writes the records of a disk with extents, as `docs/reference/extent-formats.md` has them.

use disk_layout::checksum;
use hearth_convert::extents::metadata::{MetadataTable, PAYLOAD_BYTES, REGION_BYTES};
use hearth_convert::extents::table::{Copies, DATA_START, MAX_VOLUMES, Table, UNIT_SECTORS};

fn put(to: &mut [u8], at: usize, bytes: &[u8]) {
    to[at..][..bytes.len()].copy_from_slice(bytes);
}

/// Gives a table's copy or a sector of metadata its header.
fn seal(bytes: &mut [u8], magic: &[u8; 8]) {
    put(bytes, 0, magic);
    // The version, and a sequence number that belongs in the first place.
    (bytes[8], bytes[16]) = (1, 2);
    let sum = checksum(bytes);
    put(bytes, 12, &sum.to_le_bytes());
}

#[derive(Clone)]
struct Entry {
    name: String,
    first: u64,
    sectors: u64,
    is_read_only: bool,
}

/// Lays volumes out one after another.
#[derive(Clone)]
pub struct TableBuilder {
    sectors: u64,
    next: u64,
    entries: Vec<Entry>,
}

impl TableBuilder {
    pub fn new(sectors: u64) -> Self {
        Self {
            sectors,
            next: DATA_START.0,
            entries: Vec::new(),
        }
    }

    /// Does nothing if the volume does not fit.
    pub fn create(&mut self, name: &str, mib: u64, is_read_only: bool) {
        let sectors = mib * UNIT_SECTORS;
        if sectors > 0 && self.next + sectors <= self.sectors && self.entries.len() < MAX_VOLUMES {
            self.entries.push(Entry {
                name: name.into(),
                first: self.next,
                sectors,
                is_read_only,
            });
            self.next += sectors;
        }
    }

    pub fn remove(&mut self, name: &str) {
        self.entries.retain(|it| it.name != name);
    }

    pub fn build(&self) -> Table {
        let mut copies = Copies::default();
        let (_, copy) = copies.each_mut().next().unwrap();
        put(copy, 24, &self.sectors.to_le_bytes());
        copy[32] = self.entries.len() as u8;
        for (entry, to) in self.entries.iter().zip(copy[128..].chunks_mut(128)) {
            put(to, 0, entry.name.as_bytes());
            put(to, 64, &entry.first.to_le_bytes());
            put(to, 72, &entry.sectors.to_le_bytes());
            to[80] = entry.is_read_only.into();
        }
        seal(copy, b"HEARTHVT");
        Table::read(&copies, self.sectors).unwrap()
    }
}

/// The replica metadata of these volumes, as far as a disk holds them.
pub fn replica_metadata(volumes: &[(String, [u8; PAYLOAD_BYTES])]) -> MetadataTable {
    let mut region = [0; REGION_BYTES];
    for ((name, payload), sector) in volumes.iter().zip(region.chunks_mut(512)) {
        put(sector, 24, name.as_bytes());
        put(sector, 88, payload);
        seal(sector, b"HEARTHRM");
    }
    MetadataTable::read([&region, &[0; REGION_BYTES]])
}
