//! Finds the volumes whose data contradicts the checksums that a pool would inherit.

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use disk_layout::checksum;
use el2_hyp::volume::SECTOR_BYTES;
use storage::takeover::OldChecksums as _;
use storage::{BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, Device, VolumeName};

use super::offline::{ExtentDisk, read_salvaging};
use super::table::BLOCK_SECTORS;
use super::trust::{StaleChecksums, TrustedChecksums};

/// A volume with blocks that fail their checksums. Its disk is converted only after the owner has said which is right.
///
/// Nothing on the disk tells damage from a write that updated no checksum. A standalone board made such writes, and so
/// did a guest whose volume had become local, while the board was still erasing the checksums.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The volume's entry in the table.
    pub entry: usize,
    /// Its name.
    pub volume: VolumeName,
    /// How many of its blocks fail.
    pub blocks: u64,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "volume {} fails its checksums in {} of its blocks",
            self.volume, self.blocks
        )
    }
}

impl ExtentDisk {
    /// Reads every block whose checksum a pool would inherit. One that is unreadable is no mismatch.
    ///
    /// `on_progress` is called after each read, with the bytes of volumes that have been checked or skipped.
    #[cold]
    pub fn find_mismatches(
        &self,
        device: &mut dyn Device,
        on_progress: &mut dyn FnMut(u64),
    ) -> Vec<Mismatch> {
        let (stale, ignore_progress) = (StaleChecksums::default(), &mut |_| {});
        let mut sums = TrustedChecksums::new(&self.table, &self.replicas, stale, ignore_progress);
        let (mut found, mut done) = (Vec::new(), 0);
        for (entry, volume) in self.table.volumes().iter().enumerate() {
            if sums.covers(device, entry) {
                let progress = &mut |bytes| on_progress(done + bytes);
                let blocks = self.count_failing_blocks(device, &mut sums, entry, progress);
                found.extend((blocks > 0).then(|| Mismatch {
                    entry,
                    volume: volume.name().clone(),
                    blocks,
                }));
            }
            done += volume.extent().sectors() * SECTOR_BYTES;
        }
        found
    }

    /// Reads only the chunks that have checksums.
    fn count_failing_blocks(
        &self,
        device: &mut dyn Device,
        sums: &mut TrustedChecksums<'_>,
        entry: usize,
        on_progress: &mut dyn FnMut(u64),
    ) -> u64 {
        let extent = self.table.volumes()[entry].extent();
        let (start, blocks) = (
            extent.first().0 * SECTOR_BYTES,
            (extent.sectors() / BLOCK_SECTORS) as u32,
        );
        let (mut buffer, mut failing) = (vec![0; CHUNK_BYTES], 0);
        for first in (0..blocks).step_by(CHUNK_BLOCKS as usize) {
            let chunk = first..first.saturating_add(CHUNK_BLOCKS).min(blocks);
            let expected = Vec::from_iter(chunk.map(|it| sums.expected(device, entry, it)));
            if expected.iter().all(Option::is_none) {
                continue;
            }
            let offset = u64::from(first) * BLOCK_BYTES as u64;
            let bytes = &mut buffer[..expected.len() * BLOCK_BYTES];
            let unreadable = read_salvaging(device, start + offset, bytes, BLOCK_BYTES, 0);
            for (index, (block, sum)) in bytes.chunks(BLOCK_BYTES).zip(expected).enumerate() {
                let fails = sum.is_some_and(|it| it != checksum(block));
                failing += u64::from(fails && !unreadable.contains(&index));
            }
            on_progress(offset + bytes.len() as u64);
        }
        failing
    }
}
