//! The label that marks a disk as having a pool, and says where the pool's metadata and the cluster's journal are.
//!
//! Two copies lie where a disk with extents has its volume table, dressed as a table of a later version, so that
//! releases without pools refuse the disk. They share an erase block, so a third copy lies in the disk's last sector.
//! That one counts only while the disk starts with neither a label nor a table. `docs/reference/formats.md` has the
//! bytes.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::async_io::AsyncDevice;
use crate::checksums::Checksums;
use crate::codec::{Reader, Writer, stamp, verify};
use crate::error::{Error, Result, ensure};
use crate::io::{Checksum, Device};
use crate::layout::{
    BLOCK_BYTES, CHUNK_BYTES, ERASE_BYTES, Geometry, LABEL_AREA_BYTES, Layout, SECTOR_BYTES,
    SUPERBLOCK_BYTES, SUPERBLOCK_SLOTS,
};
use crate::pool::{OpenMode, Pool};
use crate::superblock::{Expected, Superblock};

/// The smallest disk that can have a pool. About half of that is left for volumes.
pub const MIN_DISK_BYTES: u64 = 64 << 20;
/// The space for each of the two areas of the cluster's journal.
pub const JOURNAL_AREA_BYTES: u64 = ERASE_BYTES;

/// The ID in a label whose pool has not been formatted yet.
const BLANK: u64 = 0;
const MAGIC: [u8; 8] = *b"HEARTHLB";
pub(crate) const TABLE_OFFSETS: [u64; 2] = [0, 512 << 10];
const TABLE_BYTES: usize = 8 << 10;
pub(crate) const TABLE_MAGIC: [u8; 8] = *b"HEARTHVT";
const TABLE_VERSION: u32 = 2;
/// That of a [redirect](crate::relocation::Redirect). No release has written a higher one.
pub(crate) const REDIRECT_TABLE_VERSION: u32 = 3;
const TABLE_CHECKSUM: Range<usize> = 12..16;
/// The highest sequence numbers that each copy of a table can have, so that one label outranks a remaining table.
const TABLE_SEQUENCES: [u64; 2] = [u64::MAX - 1, u64::MAX - 2];
/// Where such a table has the label itself.
pub(crate) const TABLE_LABEL: Range<usize> = SECTOR_BYTES..2 * SECTOR_BYTES;

/// Identifies the pool of a disk. Offsets are bytes from the start of the volume partition.
#[derive(Clone, Debug)]
pub struct PoolLabel {
    pub(crate) id: u64,
    pub(crate) layout: Layout,
}

/// The offset of the third label on a disk of `bytes` bytes: the last sector of its last whole block.
#[must_use]
pub fn tail_offset(bytes: u64) -> u64 {
    (bytes - bytes % BLOCK_BYTES as u64).saturating_sub(SECTOR_BYTES as u64)
}

/// True if either copy of the label begins like a label, a redirect or a volume table of any version, intact or not.
///
/// # Errors
/// Neither does, and one cannot be read.
pub fn has_signature(device: &mut dyn Device) -> Result<bool> {
    let (mut sector, mut outcome) = ([0; SECTOR_BYTES], Ok(false));
    let size = device.bytes();
    for offset in TABLE_OFFSETS.into_iter().filter(|it| *it < size) {
        match device.read(offset, &mut sector) {
            Ok(()) if sector.starts_with(&TABLE_MAGIC) => return Ok(true),
            Ok(()) => {}
            Err(_) => outcome = Err(Error::DiskFailed),
        }
    }
    outcome
}

/// True if either copy of the label is intact, and was written by a newer release. Such a disk must not be changed,
/// whatever its other copies say: that release may have been interrupted between them.
pub fn has_unknown_format(device: &mut dyn Device, checksum: Checksum) -> bool {
    let mut table = vec![0; TABLE_BYTES];
    TABLE_OFFSETS.into_iter().enumerate().any(|(copy, offset)| {
        if device.bytes() < LABEL_AREA_BYTES || device.read(offset, &mut table).is_err() {
            return false;
        }
        let mut from = Reader(&table);
        let is_unknown = from.array() == TABLE_MAGIC
            && match from.u32() {
                TABLE_VERSION => PoolLabel::decode_table(&table, copy, checksum).is_none(),
                version => version > REDIRECT_TABLE_VERSION,
            };
        is_unknown && is_intact(&mut table, checksum)
    })
}

/// Whether a copy passes its checksum, which this erases.
fn is_intact(table: &mut [u8], checksum: Checksum) -> bool {
    let stored = Reader(&table[TABLE_CHECKSUM]).u32();
    table[TABLE_CHECKSUM].fill(0);
    checksum(table) == stored
}

/// Writes `data` and reads it back, since a worn card may acknowledge writes and keep nothing.
pub(crate) fn write_checked(device: &mut dyn Device, offset: u64, data: &[u8]) -> Result<()> {
    device.write(offset, data)?;
    ensure(holds(device, offset, data), Error::DiskFailed)
}

pub(crate) fn holds(device: &mut dyn Device, offset: u64, data: &[u8]) -> bool {
    let mut found = vec![0; data.len()];
    device.read(offset, &mut found).is_ok() && found == data
}

/// One copy of a volume table of that `version` which has nothing but `sector`.
pub(crate) fn dress_as_table(
    version: u32,
    copy: usize,
    sector: &[u8],
    checksum: Checksum,
) -> Vec<u8> {
    let mut table = vec![0; TABLE_BYTES];
    Writer(&mut table)
        .bytes(&TABLE_MAGIC)
        .u32(version)
        .u32(0)
        .u64(TABLE_SEQUENCES[copy]);
    table[TABLE_LABEL].copy_from_slice(sector);
    let sum = checksum(&table);
    Writer(&mut table[TABLE_CHECKSUM]).u32(sum);
    table
}

impl PoolLabel {
    /// The label for a new pool on a partition of `bytes` bytes that starts `partition_offset` bytes into its medium.
    /// `id` must be random. Returns `None` below [`MIN_DISK_BYTES`].
    #[must_use]
    pub fn new(bytes: u64, partition_offset: u64, id: u64) -> Option<Self> {
        Some(Self::blank(bytes, partition_offset)?.with_id(id))
    }

    /// As [`Self::new`], but without an ID. Whoever first writes to a disk with such a label formats a new pool.
    ///
    /// This is for images. They have the same bytes each time, and a pool with a repeated ID would pick up what its
    /// predecessor has left on the card.
    #[must_use]
    pub fn blank(bytes: u64, partition_offset: u64) -> Option<Self> {
        Self::with_metadata_from(LABEL_AREA_BYTES, bytes, partition_offset)
    }

    /// True if the label is [blank](Self::blank), and there is no pool to open yet.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.id == BLANK
    }

    /// The same label with a random ID.
    #[must_use]
    pub fn with_id(&self, id: u64) -> Self {
        Self {
            id: id.max(BLANK + 1),
            layout: self.layout.clone(),
        }
    }

    /// As [`Self::blank`], with the metadata area at the first erase block from the offset `free` on.
    #[must_use]
    pub fn with_metadata_from(free: u64, bytes: u64, partition_offset: u64) -> Option<Self> {
        let base = (partition_offset + free).next_multiple_of(ERASE_BYTES) - partition_offset;
        let end = tail_offset(bytes);
        let layout = Layout::new(
            Geometry::for_disk(end - end % CHUNK_BYTES as u64),
            Some(base),
        )
        .ok()?;
        (bytes >= MIN_DISK_BYTES).then_some(Self { id: BLANK, layout })
    }

    /// Reads a disk's label. Returns `None` if it has none that is intact, or has a volume table or an
    /// [unknown format](has_unknown_format) instead.
    pub fn find(device: &mut dyn Device, checksum: Checksum) -> Option<Self> {
        if has_unknown_format(device, checksum) {
            return None;
        }
        let (mut table, mut has_table) = (vec![0; TABLE_BYTES], false);
        for (copy, offset) in TABLE_OFFSETS.into_iter().enumerate() {
            if device.bytes() < LABEL_AREA_BYTES || device.read(offset, &mut table).is_err() {
                continue;
            }
            if let Some(label) = Self::decode_table(&table, copy, checksum) {
                return Some(label);
            }
            let mut from = Reader(&table);
            has_table |= from.array() == TABLE_MAGIC && from.u32() != TABLE_VERSION;
        }
        (!has_table).then(|| Self::find_tail(device, checksum))?
    }

    fn decode_table(table: &[u8], copy: usize, checksum: Checksum) -> Option<Self> {
        let label = Self::decode(&table[TABLE_LABEL], TABLE_OFFSETS[copy], checksum)?;
        (label.encode_as_table(copy, checksum) == table).then_some(label)
    }

    /// Where the pool's superblocks may lie.
    pub fn superblock_slots(&self) -> impl Iterator<Item = Range<u64>> {
        let copies = (0..SUPERBLOCK_SLOTS).flat_map(|it| self.layout.superblock(it));
        copies.map(|it| it..it + SUPERBLOCK_BYTES as u64)
    }

    /// True if one of those `slot`s has a superblock of this pool that a newer release has written.
    #[must_use]
    pub fn is_unknown_superblock(&self, slot: &[u8], checksum: Checksum) -> bool {
        let expected = Expected {
            id: self.id,
            layout: &self.layout,
        };
        matches!(
            Superblock::decode(slot, Some(expected), checksum),
            Err(Error::Unsupported)
        )
    }

    /// True if a label at the start of the disk names the pool `id`, and none names another.
    pub(crate) async fn names_only(
        id: u64,
        device: &mut dyn AsyncDevice,
        checksum: Checksum,
    ) -> bool {
        let (mut sector, mut is_named) = ([0; SECTOR_BYTES], false);
        for offset in TABLE_OFFSETS {
            device
                .read_salvaging(offset + TABLE_LABEL.start as u64, &mut sector)
                .await;
            match Self::decode(&sector, offset, checksum) {
                Some(label) if label.id != id => return false,
                label => is_named |= label.is_some(),
            }
        }
        is_named
    }

    fn find_tail(device: &mut dyn Device, checksum: Checksum) -> Option<Self> {
        let (offset, mut sector) = (tail_offset(device.bytes()), [0; SECTOR_BYTES]);
        let is_read = device.bytes() >= MIN_DISK_BYTES && device.read(offset, &mut sector).is_ok();
        // A blank label would have the disk formatted. None is written here, except by a guest whose extent lies here.
        Self::decode(&sector, offset, checksum).filter(|it| is_read && !it.is_blank())
    }

    /// Erases the third label, if there is one, from a disk that has or gets extents. Otherwise an old pool would
    /// return if the volume table were lost. The caller ensures that no volume lies at [`tail_offset`].
    ///
    /// # Errors
    /// `DiskFailed`.
    pub fn erase_tail(device: &mut dyn Device, checksum: Checksum) -> Result<()> {
        if Self::find_tail(device, checksum).is_some() {
            device.write(tail_offset(device.bytes()), &[0; SECTOR_BYTES])?;
            device.flush()?;
        }
        Ok(())
    }

    /// Writes an empty pool and journal, and then the label. That is at most 96 KiB: whatever an earlier pool has left
    /// has another ID.
    ///
    /// # Errors
    /// `DiskFailed`, or `Invalid` if the label is blank or was made for a larger disk.
    pub fn format(&self, device: &mut dyn Device, checksum: Checksum) -> Result<()> {
        ensure(self.fits(device) && !self.is_blank(), Error::Invalid)?;
        for offset in self.journal_offsets() {
            write_checked(device, offset, &[0; SECTOR_BYTES])?;
        }
        self.commit(
            device,
            &Superblock::new(self.id, self.layout.clone()),
            checksum,
        )
    }

    /// Writes a new pool's first superblock, and the label once everything else is durable.
    pub(crate) fn commit(
        &self,
        device: &mut dyn Device,
        superblock: &Superblock,
        checksum: Checksum,
    ) -> Result<()> {
        let copies = self.copies(device.bytes(), checksum);
        self.commit_copies(device, superblock, copies, checksum)
    }

    /// Like [`Self::commit`], with the label's `copies` in the order of writing.
    pub(crate) fn commit_copies(
        &self,
        device: &mut dyn Device,
        superblock: &Superblock,
        copies: [(u64, Vec<u8>); 3],
        checksum: Checksum,
    ) -> Result<()> {
        let mut buffer = vec![0; superblock.bytes()];
        for offset in self.layout.superblock(superblock.generation) {
            write_checked(device, offset, superblock.encode(&mut buffer, checksum))?;
        }
        device.flush()?;
        for (offset, bytes) in copies {
            write_checked(device, offset, &bytes)?;
            device.flush()?;
        }
        Ok(())
    }

    /// Opens the pool as [`Pool::open`] does. Call [`Self::repair`] before writing to it.
    ///
    /// # Errors
    /// `Unsupported` or `Damaged`.
    pub fn open(&self, device: &mut dyn Device, checksums: Checksums) -> Result<Pool> {
        self.open_as(device, checksums, OpenMode::ReadWrite)
    }

    /// Opens the pool in any mode.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_as(
        &self,
        device: &mut dyn Device,
        checksums: Checksums,
        mode: OpenMode,
    ) -> Result<Pool> {
        let superblock = self.superblock(device, checksums.metadata)?;
        Pool::load(device, superblock, checksums, mode)
    }

    pub(crate) fn superblock(
        &self,
        device: &mut dyn Device,
        checksum: Checksum,
    ) -> Result<Superblock> {
        Superblock::newest(
            device,
            Some(Expected {
                id: self.id,
                layout: &self.layout,
            }),
            checksum,
        )
    }

    /// How many of the label's three copies are damaged or missing.
    pub fn bad_copies(&self, device: &mut dyn Device, checksum: Checksum) -> usize {
        let copies = self.copies(device.bytes(), checksum);
        copies
            .iter()
            .filter(|(offset, bytes)| !holds(device, *offset, bytes))
            .count()
    }

    /// True if the disk has become larger than its pool, and all that is missing is the third copy at its new end.
    pub fn lacks_only_new_tail(&self, device: &mut dyn Device, checksum: Checksum) -> bool {
        let [(tail, _), at_start @ ..] = self.copies(device.bytes(), checksum);
        tail >= self.layout.geometry.bytes + CHUNK_BYTES as u64
            && Self::find_tail(device, checksum).is_none_or(|it| it.id != self.id)
            && (at_start.iter()).all(|(offset, bytes)| holds(device, *offset, bytes))
    }

    /// Rewrites the bad copies, and returns true if there were any. This also finishes an interrupted takeover, and
    /// moves the third copy to the end of a disk that has become larger.
    ///
    /// # Errors
    /// `DiskFailed`, after trying every copy; `Damaged` if the disk is smaller than its pool.
    pub fn repair(&self, device: &mut dyn Device, checksum: Checksum) -> Result<bool> {
        ensure(self.fits(device), Error::Damaged)?;
        let mut outcome = Ok(false);
        for (offset, bytes) in self.copies(device.bytes(), checksum) {
            if !holds(device, offset, &bytes) {
                let written =
                    write_checked(device, offset, &bytes).and_then(|()| Ok(device.flush()?));
                outcome = outcome.and(written).map(|()| true);
            }
        }
        outcome
    }

    /// True if an intact table or blank label remains beside this one. It would take over if this one were damaged, so
    /// the pool must not be changed until it has been [repaired](Self::repair).
    pub fn has_rival(&self, device: &mut dyn Device, checksum: Checksum) -> bool {
        let mut table = vec![0; TABLE_BYTES];
        TABLE_OFFSETS.into_iter().enumerate().any(|(copy, offset)| {
            let is_other = device.read(offset, &mut table).is_ok()
                && table != self.encode_as_table(copy, checksum);
            is_other && is_intact(&mut table, checksum)
        })
    }

    /// False if the disk is smaller than its pool, as a truncated image is.
    pub fn fits(&self, device: &dyn Device) -> bool {
        self.layout.geometry.bytes <= tail_offset(device.bytes())
    }

    /// The pool's [`Usage::capacity`](crate::Usage::capacity).
    #[must_use]
    pub fn capacity_bytes(&self) -> u64 {
        Pool::capacity_of(&self.layout) * CHUNK_BYTES as u64
    }

    /// Where the two areas of the cluster's journal start.
    #[must_use]
    pub fn journal_offsets(&self) -> [u64; 2] {
        [self.layout.base, self.layout.base + JOURNAL_AREA_BYTES]
    }

    /// The sizes in bytes of the open pool's tables. All its other allocations together are below 512 KiB.
    pub fn large_allocations(&self) -> impl Iterator<Item = usize> {
        Pool::large_allocations(&self.layout).into_iter()
    }

    /// Each copy's offset and bytes, in the order of writing. The third comes first, because a power cut during a
    /// write at the start can destroy all of that erase block.
    #[must_use]
    pub fn copies(&self, disk_bytes: u64, checksum: Checksum) -> [(u64, Vec<u8>); 3] {
        let (offset, mut tail) = (tail_offset(disk_bytes), vec![0; SECTOR_BYTES]);
        self.encode(&mut tail, offset, checksum);
        let table = |copy| (TABLE_OFFSETS[copy], self.encode_as_table(copy, checksum));
        [(offset, tail), table(0), table(1)]
    }

    fn encode_as_table(&self, copy: usize, checksum: Checksum) -> Vec<u8> {
        let mut sector = [0; SECTOR_BYTES];
        self.encode(&mut sector, TABLE_OFFSETS[copy], checksum);
        dress_as_table(TABLE_VERSION, copy, &sector, checksum)
    }

    /// A copy names its own offset, so that the label of a last partition is not taken for that of the whole medium.
    fn encode(&self, sector: &mut [u8], offset: u64, checksum: Checksum) {
        let mut to = Writer::body(sector);
        to.bytes(&MAGIC)
            .u64(offset)
            .u64(self.id)
            .u64(self.layout.base);
        self.layout.geometry.encode(&mut to);
        stamp(sector, checksum);
    }

    fn decode(sector: &[u8], offset: u64, checksum: Checksum) -> Option<Self> {
        verify(sector, checksum)?;
        let mut from = Reader::body(sector);
        if from.array() != MAGIC || from.u64() != offset {
            return None;
        }
        let (id, base) = (from.u64(), from.u64());
        let layout = Layout::new(Geometry::decode(&mut from), Some(base)).ok()?;
        Some(Self { id, layout })
    }
}
