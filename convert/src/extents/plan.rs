//! Finds a place for a pool's metadata among the extents, and hands them over.

use alloc::vec::Vec;
use core::ops::Range;

use crate::extents::checksums;
use crate::extents::metadata::{MetadataTable, PAYLOAD_BYTES};
use crate::extents::table::{DATA_START, JOURNAL_SECTORS, JOURNAL_START, Table, UNIT_SECTORS};
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use storage::dataset_info::{Metadata, Role};
use storage::label::{MIN_DISK_BYTES, PoolLabel, tail_offset};
use storage::takeover::{self, OldVolume};
use storage::{BLOCK_BYTES, CHUNK_BYTES, Device, ERASE_BYTES, Kind, MAX_POOL_BYTES};

use super::trust::{StaleChecksums, TrustedChecksums};
use disk_layout::checksum;

fn bytes_of(extent: Extent) -> Range<u64> {
    extent.first().0 * SECTOR_BYTES..extent.end().0 * SECTOR_BYTES
}

fn length_of(extent: Extent) -> u64 {
    extent.sectors() * SECTOR_BYTES
}

fn volume_ranges(table: &Table) -> impl Iterator<Item = Range<u64>> + Clone {
    table.volumes().iter().map(|it| bytes_of(it.extent()))
}

fn run_bytes(table: &Table, partition: Extent) -> Option<u64> {
    takeover::needed_bytes(
        length_of(partition),
        &mut volume_ranges(table).map(|it| it.end - it.start),
    )
}

/// The free space in one piece with which a disk can be converted, wherever that piece lies. For a disk that is too
/// small it is the size of the smallest pool.
#[must_use]
pub fn needed_bytes(table: &Table, partition: Extent) -> u64 {
    // The last free run includes the old checksums and the label's erase block, which must stay untouched.
    let end = checksums::area(table).map_or(0, length_of).max(ERASE_BYTES);
    run_bytes(table, partition).map_or(MIN_DISK_BYTES, |run| {
        (run + end).next_multiple_of(UNIT_SECTORS * SECTOR_BYTES)
    })
}

/// Erases the label that an interrupted conversion, or an earlier pool, has left at the end of a disk with extents.
///
/// # Errors
/// The disk has failed.
pub fn erase_stale_label(device: &mut dyn Device, table: &Table) -> storage::Result<()> {
    let tail = tail_offset(device.bytes());
    match volume_ranges(table).any(|it| it.contains(&tail)) {
        true => Ok(()),
        false => PoolLabel::erase_tail(device, checksum),
    }
}

/// What each volume becomes in a pool, and where it lies among the extents.
#[cold]
pub(super) fn old_volumes(table: &Table, replicas: &MetadataTable, random: u64) -> Vec<OldVolume> {
    let mut volumes = Vec::new();
    for volume in table.volumes() {
        let offset = bytes_of(volume.extent()).start;
        // No other volume has started with these contents, and an ID of 0 would claim that it started empty.
        let mut metadata = Metadata {
            is_read_only: volume.is_read_only(),
            id: random ^ offset | 1,
            ..Metadata::NEW
        };
        if let Some(payload) = replicas.find(volume.name()) {
            metadata.replication[..PAYLOAD_BYTES].copy_from_slice(payload);
        }
        let blocks = (length_of(volume.extent()) / BLOCK_BYTES as u64) as u32;
        let properties =
            Role::Volume(volume.name().as_str()).properties(Kind::Reserved, blocks, &metadata);
        volumes.push(OldVolume { properties, offset });
    }
    volumes
}

/// Why extents cannot become a pool in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConvertObstacle {
    /// The disk is too small for a pool.
    TooSmall,
    /// Less than [`needed_bytes`] is free in one piece.
    NoSpace,
    /// A volume lies in the disk's last 4 MiB.
    EndInUse,
    /// A volume does not consist of whole chunks.
    Misaligned,
}

/// A conversion that is possible.
pub struct Plan<'a> {
    table: &'a Table,
    label: PoolLabel,
}

impl<'a> Plan<'a> {
    /// Plans the conversion of the volumes in `partition`, whose sectors are absolute.
    ///
    /// # Errors
    /// What is in the way.
    #[cold]
    pub fn new(table: &'a Table, partition: Extent) -> Result<Self, ConvertObstacle> {
        let needed = run_bytes(table, partition).ok_or(ConvertObstacle::TooSmall)?;
        if volume_ranges(table).any(|it| !(it.start | it.end).is_multiple_of(CHUNK_BYTES as u64)) {
            return Err(ConvertObstacle::Misaligned);
        }
        // The last label overwrites the checksums of the blocks beyond this, and may damage their erase block.
        let end = (length_of(partition) - ERASE_BYTES).min(MAX_POOL_BYTES);
        let used = volume_ranges(table).chain(checksums::area(table).map(bytes_of));
        let is_free = |start: &u64| {
            start + needed <= end
                && used
                    .clone()
                    .all(|it| it.end <= *start || start + needed <= it.start)
        };
        let starts = used
            .clone()
            .map(|it| it.end)
            .chain([DATA_START.0 * SECTOR_BYTES]);
        let free = starts
            .filter(is_free)
            .min()
            .ok_or(ConvertObstacle::NoSpace)?;
        if volume_ranges(table).any(|it| it.end > end) {
            return Err(ConvertObstacle::EndInUse);
        }
        let label =
            PoolLabel::with_metadata_from(free, length_of(partition), bytes_of(partition).start);
        Ok(Self {
            table,
            label: label.ok_or(ConvertObstacle::NoSpace)?,
        })
    }

    /// The future pool's label, without an ID.
    #[must_use]
    pub fn label(&self) -> &PoolLabel {
        &self.label
    }

    /// Converts the disk, on which both copies of the table must be intact. `on_progress` is called with the bytes of
    /// volumes that have been mapped.
    ///
    /// # Errors
    /// The disk has failed. It then has either its extents or the whole pool.
    #[cold]
    pub fn execute(
        &self,
        device: &mut dyn Device,
        replicas: &MetadataTable,
        stale: StaleChecksums,
        random: u64,
        on_progress: &mut dyn FnMut(u64),
    ) -> storage::Result<()> {
        let volumes = old_volumes(self.table, replicas, random);
        let journal =
            JOURNAL_START.map(|it| it.0 * SECTOR_BYTES..(it.0 + JOURNAL_SECTORS) * SECTOR_BYTES);
        let mut old = TrustedChecksums::new(self.table, replicas, stale, on_progress);
        takeover::take_over(
            device,
            &self.label.with_id(random),
            &volumes,
            journal,
            &mut old,
            checksum,
        )
    }
}
