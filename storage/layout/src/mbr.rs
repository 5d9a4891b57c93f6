//! The master boot record: the table of four partitions in a disk's first sector, which may hold anything.
//!
//! Source: the UEFI Specification 2.10, section 5.2.

use el2_hyp::volume::{Extent, Sector};

use crate::partition::FirstSector;

/// The type of the entry that stands for a [GPT](crate::gpt).
pub const PROTECTIVE_TYPE: u8 = 0xee;
/// The types of partitions that hold further ones.
const EXTENDED_TYPES: [u8; 3] = [0x05, 0x0f, 0x85];

const DISK_ID: usize = 440;
/// The offset of the table, the size of an entry, and their number.
pub(crate) const TABLE: usize = 446;
pub(crate) const ENTRY_BYTES: usize = 16;
pub(crate) const ENTRIES: usize = 4;
/// The offsets of an entry's fields.
pub(crate) const FLAG: usize = 0;
const FIRST_CHS: usize = 1;
pub(crate) const TYPE: usize = 4;
const LAST_CHS: usize = 5;
pub(crate) const FIRST: usize = 8;
pub(crate) const SECTORS: usize = 12;
/// The only bit of an entry's flag.
const ACTIVE: u8 = 0x80;
/// The cylinder, head and sector of what lies beyond their reach.
const NO_CHS: [u8; 3] = [0xfe, 0xff, 0xff];
/// The sector's last two bytes.
pub(crate) const SIGNATURE: [u8; 2] = [0x55, 0xaa];

/// An entry of the table. Both numbers have at most 32 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The partition's type, or 0 if there is none.
    pub kind: u8,
    /// Its first sector.
    pub first: u64,
    /// Its size.
    pub sectors: u64,
}

impl Entry {
    /// True if it describes a partition.
    #[must_use]
    pub fn is_used(self) -> bool {
        self.kind != 0
    }

    /// True if its partition holds logical ones.
    #[must_use]
    pub fn is_extended(self) -> bool {
        EXTENDED_TYPES.contains(&self.kind)
    }

    /// Its partition, if that lies on a disk of `sectors` and behind the first one.
    pub(crate) fn extent(self, sectors: u64) -> Option<Extent> {
        let fits = self.first > 0 && self.first + self.sectors <= sectors;
        Extent::new(Sector(self.first), self.sectors).filter(|_| fits)
    }
}

fn word(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([0, 1, 2, 3].map(|it| bytes[at + it]))
}

fn put(bytes: &mut [u8], at: usize, field: &[u8]) {
    bytes[at..][..field.len()].copy_from_slice(field);
}

fn raw_entries(first: &FirstSector) -> impl Iterator<Item = &[u8]> {
    first[TABLE..].chunks(ENTRY_BYTES).take(ENTRIES)
}

/// True for a master boot record, but also for a file system's boot sector.
#[must_use]
pub fn has_signature(first: &FirstSector) -> bool {
    first.ends_with(&SIGNATURE)
}

/// True if the sector has a table, which may be empty. A file system's boot sector has code in its place.
#[must_use]
pub fn is_table(first: &FirstSector) -> bool {
    has_signature(first) && raw_entries(first).all(|it| it[FLAG] & !ACTIVE == 0)
}

/// All four entries, whether or not the sector [is a table](is_table).
pub fn entries(first: &FirstSector) -> impl Iterator<Item = Entry> {
    raw_entries(first).map(|it| Entry {
        kind: it[TYPE],
        first: word(it, FIRST).into(),
        sectors: word(it, SECTORS).into(),
    })
}

/// The disk's number. That of `hearth flash` [names a board](cluster_proto::package::disk_id).
#[must_use]
pub fn disk_id(first: &FirstSector) -> u32 {
    word(first, DISK_ID)
}

/// Changes that number.
pub fn set_disk_id(first: &mut FirstSector, id: u32) {
    put(first, DISK_ID, &id.to_le_bytes());
}

/// Changes the size of the partition in the entry with this index.
pub(crate) fn resize(first: &mut FirstSector, index: usize, sectors: u32) {
    let entry = TABLE + index * ENTRY_BYTES;
    put(first, entry + LAST_CHS, &NO_CHS);
    put(first, entry + SECTORS, &sectors.to_le_bytes());
}

/// A record with partitions of these types, which must end within the first 2 TiB.
#[must_use]
pub fn encode(id: u32, partitions: &[(u8, Extent); ENTRIES]) -> FirstSector {
    let mut first = [0; _];
    set_disk_id(&mut first, id);
    for (index, (kind, extent)) in partitions.iter().enumerate() {
        let entry = TABLE + index * ENTRY_BYTES;
        put(&mut first, entry + FIRST_CHS, &NO_CHS);
        first[entry + TYPE] = *kind;
        put(
            &mut first,
            entry + FIRST,
            &(extent.first().0 as u32).to_le_bytes(),
        );
        resize(&mut first, index, extent.sectors() as u32);
    }
    put(&mut first, TABLE + ENTRIES * ENTRY_BYTES, &SIGNATURE);
    first
}
