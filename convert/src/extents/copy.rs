//! Converts extents that leave no space for a pool, by copying them to another disk.
//!
//! The volumes are laid end to end on that disk, and taken over there as a [`Plan`](super::Plan) does in place. The
//! source is only read. The target gets its label last, so an interrupted copy leaves no pool and can be repeated.

use alloc::vec;
use core::ops::Range;

use disk_layout::checksum;
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use storage::label::{MIN_DISK_BYTES, PoolLabel, tail_offset};
use storage::relocation::LABEL_AREA_BYTES;
use storage::takeover::{self, OldChecksums, OldVolume};
use storage::{BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, Device, ERASE_BYTES, MAX_POOL_BYTES};

use super::offline::{ExtentDisk, SEGMENT_BYTES, read_salvaging};
use super::plan::old_volumes;
use super::table::{JOURNAL_SECTORS, JOURNAL_START, Table};
use super::trust::{StaleChecksums, TrustedChecksums};

const JOURNAL_BYTES: u64 = JOURNAL_SECTORS * SECTOR_BYTES;

/// Why a copy has left no pool.
#[derive(Debug, PartialEq, Eq)]
pub enum CopyError {
    /// The volume in this entry of the table cannot be read.
    Source(usize),
    /// The target has failed.
    Target(storage::Error),
}

impl From<storage::DiskError> for CopyError {
    fn from(error: storage::DiskError) -> Self {
        Self::Target(error.into())
    }
}

/// The size of each volume in the pool, which takes over whole chunks.
fn sizes(table: &Table) -> impl Iterator<Item = u64> {
    let volumes = table.volumes().iter();
    volumes.map(|it| (it.extent().sectors() * SECTOR_BYTES).next_multiple_of(CHUNK_BYTES as u64))
}

/// The offset at which the volumes' copies end.
fn data_end(table: &Table) -> u64 {
    LABEL_AREA_BYTES + sizes(table).sum::<u64>()
}

/// True if a target of `bytes` holds the volumes, the pool's metadata, `spare` bytes and the last label's erase block.
fn fits(table: &Table, bytes: u64, spare: u64) -> bool {
    takeover::needed_bytes(bytes, &mut sizes(table)).is_some_and(|metadata| {
        data_end(table) + metadata + spare <= (bytes - ERASE_BYTES).min(MAX_POOL_BYTES)
    })
}

/// A copy that fits on its target.
pub struct CopyPlan<'a> {
    source: &'a ExtentDisk,
    label: PoolLabel,
}

impl<'a> CopyPlan<'a> {
    /// The size of the smallest target whose pool has `spare` bytes beside these volumes, unless no pool is as large.
    #[must_use]
    pub fn target_bytes(table: &Table, spare: u64) -> Option<u64> {
        let least = (data_end(table) + spare)
            .max(MIN_DISK_BYTES)
            .next_multiple_of(ERASE_BYTES);
        let mut candidates = (least..=MAX_POOL_BYTES + ERASE_BYTES).step_by(ERASE_BYTES as usize);
        candidates.find(|it| fits(table, *it, spare))
    }

    /// Plans a copy to `partition`, whose sectors are absolute. Returns `None` if that is too small.
    #[must_use]
    pub fn new(source: &'a ExtentDisk, partition: Extent) -> Option<Self> {
        let (start, bytes) = (
            partition.first().0 * SECTOR_BYTES,
            partition.sectors() * SECTOR_BYTES,
        );
        let label = PoolLabel::with_metadata_from(data_end(&source.table), bytes, start)?;
        fits(&source.table, bytes, 0).then_some(Self { source, label })
    }

    /// Copies the volumes with their replica metadata and trusted checksums, and the journal. Whatever `target` held is
    /// lost. `on_progress` is called with the bytes that have been copied.
    ///
    /// # Errors
    /// Either disk has failed.
    pub fn execute(
        &self,
        source: &mut dyn Device,
        target: &mut dyn Device,
        stale: StaleChecksums,
        random: u64,
        on_progress: &mut dyn FnMut(u64),
    ) -> Result<(), CopyError> {
        // A former pool must not be found around the new contents.
        let tail = tail_offset(target.bytes());
        write_sparse(target, tail, &[0; SECTOR_BYTES as usize])?;
        write_sparse(target, 0, &vec![0; LABEL_AREA_BYTES as usize])?;
        target.flush()?;

        let ExtentDisk {
            table, replicas, ..
        } = self.source;
        let mut volumes = old_volumes(table, replicas, random);
        copy_volumes(source, target, &mut volumes, on_progress)?;
        let journal = stage_journal(source, target)?;
        let ignore_progress = &mut |_| {};
        let mut sums = SourceChecksums {
            trusted: TrustedChecksums::new(table, replicas, stale, ignore_progress),
            table,
            source,
        };
        let label = self.label.with_id(random);
        takeover::take_over(target, &label, &volumes, journal, &mut sums, checksum)
            .map_err(CopyError::Target)
    }
}

/// Copies each volume, and notes its new place. One that ends within a chunk is padded with zeros.
fn copy_volumes(
    source: &mut dyn Device,
    target: &mut dyn Device,
    volumes: &mut [OldVolume],
    on_progress: &mut dyn FnMut(u64),
) -> Result<(), CopyError> {
    let (mut buffer, mut end) = (vec![0; SEGMENT_BYTES], LABEL_AREA_BYTES);
    for (entry, volume) in volumes.iter_mut().enumerate() {
        let start = core::mem::replace(&mut volume.offset, end);
        let length = u64::from(volume.properties.blocks) * BLOCK_BYTES as u64;
        volume.properties.blocks = volume.properties.blocks.next_multiple_of(CHUNK_BLOCKS);
        for offset in (0..length).step_by(SEGMENT_BYTES) {
            let bytes = (length - offset).min(SEGMENT_BYTES as u64) as usize;
            let padded = &mut buffer[..bytes.next_multiple_of(CHUNK_BYTES)];
            padded[bytes..].fill(0);
            let read = source.read(start + offset, &mut padded[..bytes]);
            read.map_err(|_| CopyError::Source(entry))?;
            write_sparse(target, end, padded)?;
            end += padded.len() as u64;
            on_progress(end - LABEL_AREA_BYTES);
        }
    }
    Ok(())
}

/// Copies the journal's areas to the target's last erase block, from which the takeover reads them.
fn stage_journal(
    source: &mut dyn Device,
    target: &mut dyn Device,
) -> Result<[Range<u64>; 2], CopyError> {
    let first = target.bytes() - ERASE_BYTES;
    let places = [first, first + JOURNAL_BYTES];
    let mut area = vec![0; JOURNAL_BYTES as usize];
    for (from, to) in JOURNAL_START.into_iter().zip(places) {
        // An unreadable sector must read as damage. Zeros would end the journal early, and unnoticed.
        read_salvaging(
            source,
            from.0 * SECTOR_BYTES,
            &mut area,
            SECTOR_BYTES as usize,
            u8::MAX,
        );
        write_sparse(target, to, &area)?;
    }
    Ok(places.map(|it| it..it + JOURNAL_BYTES))
}

/// Writes `data`, unless it is zeros that are there already. An image file keeps its holes that way.
fn write_sparse(
    target: &mut dyn Device,
    offset: u64,
    data: &[u8],
) -> Result<(), storage::DiskError> {
    let mut present = vec![0; data.len()];
    let is_zero = data.iter().all(|it| *it == 0);
    let is_there = is_zero && target.read(offset, &mut present).is_ok() && data == present;
    match is_there {
        true => Ok(()),
        false => target.write(offset, data),
    }
}

/// Answers a takeover on the target with the checksums of the source.
struct SourceChecksums<'a, 'b> {
    trusted: TrustedChecksums<'a>,
    table: &'a Table,
    source: &'b mut dyn Device,
}

impl OldChecksums for SourceChecksums<'_, '_> {
    fn expected(&mut self, _: &mut dyn Device, volume: usize, block: u32) -> Option<u32> {
        let bytes = self.table.volumes()[volume].extent().sectors() * SECTOR_BYTES;
        let is_padding = u64::from(block) * BLOCK_BYTES as u64 >= bytes;
        (!is_padding).then(|| self.trusted.expected(self.source, volume, block))?
    }
}
