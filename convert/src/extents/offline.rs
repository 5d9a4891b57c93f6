//! Lists and reads the volumes of a disk with extents that no board uses. Nothing here writes to it.

use alloc::vec;
use alloc::vec::Vec;

use cluster_proto::replication::ReplicaMetadata;
use disk_layout::checksum;
use el2_hyp::volume::SECTOR_BYTES;
use storage::takeover::OldChecksums as _;
use storage::{BLOCK_BYTES, Device};

use super::metadata::{self, MetadataTable, REGION_BYTES};
use super::table::{Condition, Copies, Table, TableError, Volume};
use super::trust::{StaleChecksums, TrustedChecksums};

/// How much of a volume is read at a time.
pub(super) const SEGMENT_BYTES: usize = 1 << 20;

/// What the first MiB of a disk with extents says about its volumes.
pub struct ExtentDisk {
    /// The volumes.
    pub table: Table,
    /// The state of the table's copies.
    pub condition: Condition,
    /// The volumes' replica metadata. There is none if the table may be outdated: a volume may then be back at its
    /// former place, and must not pass for an in-sync replica there.
    pub replicas: MetadataTable,
}

/// A part of a volume. Offsets are bytes from the volume's start.
pub struct Segment<'a> {
    /// Where it starts.
    pub offset: u64,
    /// Its contents, with zeros for what is unreadable.
    pub bytes: &'a [u8],
    /// The offsets of the blocks that fail a checksum which a pool would inherit.
    pub mismatches: Vec<u64>,
    /// The offsets of the blocks that cannot be read.
    pub unreadable: Vec<u64>,
}

/// Reads `bytes`, in units of `unit` bytes if they fail together. Returns the indices of the unreadable units, which
/// are filled with `filler`.
pub(super) fn read_salvaging(
    device: &mut dyn Device,
    offset: u64,
    bytes: &mut [u8],
    unit: usize,
    filler: u8,
) -> Vec<usize> {
    let mut unreadable = Vec::new();
    if device.read(offset, bytes).is_err() {
        for (index, part) in bytes.chunks_mut(unit).enumerate() {
            if device.read(offset + (index * unit) as u64, part).is_err() {
                part.fill(filler);
                unreadable.push(index);
            }
        }
    }
    unreadable
}

fn read_replica_metadata(device: &mut dyn Device) -> MetadataTable {
    let mut regions = [[0; REGION_BYTES]; 2];
    for (region, start) in regions.iter_mut().zip(metadata::START) {
        // A power cut can leave the sector that was being written unreadable. Its twin in the other region counts.
        read_salvaging(
            device,
            start.0 * SECTOR_BYTES,
            region,
            SECTOR_BYTES as usize,
            0,
        );
    }
    MetadataTable::read([&regions[0], &regions[1]])
}

impl ExtentDisk {
    /// Reads the table and the replica metadata.
    ///
    /// # Errors
    /// The disk has no table of this format, or none that is intact. A table that is unreadable counts as damaged.
    pub fn read(device: &mut dyn Device) -> Result<Self, TableError> {
        let (mut copies, mut is_readable) = (Copies::default(), true);
        for (start, bytes) in copies.each_mut() {
            let offset = start.0 * SECTOR_BYTES;
            if offset + bytes.len() as u64 <= device.bytes() && device.read(offset, bytes).is_err()
            {
                bytes.fill(0);
                is_readable = false;
            }
        }
        let (table, condition) = match Table::inspect(&copies, device.bytes() / SECTOR_BYTES) {
            Err(TableError::None) if !is_readable => return Err(TableError::Damaged),
            inspected => inspected?,
        };
        let replicas = match condition {
            Condition::MaybeOutdated => MetadataTable::NONE,
            _ => read_replica_metadata(device),
        };
        Ok(Self {
            table,
            condition,
            replicas,
        })
    }

    /// True if a volume is or was a replica. A standalone board may have written to it since, without updating its
    /// checksums.
    #[must_use]
    pub fn is_replica(&self, volume: &Volume) -> bool {
        let payload = self.replicas.find(volume.name());
        let replica = payload.and_then(|it| ReplicaMetadata::read(it));
        replica.is_some_and(|it| it.name != 0)
    }

    /// Calls `each` with every segment of the volume in this entry of the table, in order.
    ///
    /// # Errors
    /// The first one of `each`.
    pub fn read_volume<E>(
        &self,
        device: &mut dyn Device,
        entry: usize,
        each: &mut dyn FnMut(Segment<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let extent = self.table.volumes()[entry].extent();
        let (start, length) = (
            extent.first().0 * SECTOR_BYTES,
            extent.sectors() * SECTOR_BYTES,
        );
        let ignore_progress = &mut |_| {};
        let stale = StaleChecksums::default();
        let mut sums = TrustedChecksums::new(&self.table, &self.replicas, stale, ignore_progress);
        let mut buffer = vec![0; SEGMENT_BYTES];
        for offset in (0..length).step_by(SEGMENT_BYTES) {
            let bytes = &mut buffer[..(length - offset).min(SEGMENT_BYTES as u64) as usize];
            let offset_of = |index: usize| offset + (index * BLOCK_BYTES) as u64;
            let unreadable = read_salvaging(device, start + offset, bytes, BLOCK_BYTES, 0);
            let mut mismatches = Vec::new();
            for (index, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
                let number = (offset_of(index) / BLOCK_BYTES as u64) as u32;
                let expected = sums.expected(device, entry, number);
                if expected.is_some_and(|it| it != checksum(block)) && !unreadable.contains(&index)
                {
                    mismatches.push(offset_of(index));
                }
            }
            each(Segment {
                offset,
                bytes,
                mismatches,
                unreadable: unreadable.into_iter().map(offset_of).collect(),
            })?;
        }
        Ok(())
    }
}
