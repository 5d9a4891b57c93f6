//! Opens a pool again after its disk has failed, but only if the disk still has what the pool had made durable.

use alloc::boxed::Box;
use core::fmt;

use super::Pool;
use crate::async_io::AsyncDevice;
use crate::catalog::DatasetId;
use crate::checksums::Checksums;
use crate::error::Error;
use crate::label::PoolLabel;
use crate::layout::Layout;
use crate::record::{Lsn, Record};
use crate::superblock::{Expected, Superblock};

/// Why a disk cannot take the place of the one that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReopenError {
    /// No label or no superblock of the pool can be read. It may be another disk.
    Missing,
    /// It lacks operations that were durable.
    Older,
    /// It has operations that were made elsewhere.
    Changed,
    /// It is damaged, or cannot be written.
    Failed(Error),
}

impl fmt::Display for ReopenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "it is another disk, or its pool cannot be read",
            Self::Older => "it lacks writes that had been flushed",
            Self::Changed => "it has been written to elsewhere",
            Self::Failed(error) => return error.fmt(f),
        })
    }
}

/// What a disk must hold to be that of a pool which has failed.
pub struct Reopening {
    id: u64,
    layout: Layout,
    checksums: Checksums,
    durable: Lsn,
    end: Lsn,
}

impl Pool {
    /// The label by which the pool was opened.
    #[must_use]
    pub fn label(&self) -> PoolLabel {
        PoolLabel {
            id: self.checkpoint.pool_id(),
            layout: self.store.layout.clone(),
        }
    }

    /// Prepares to open this pool again. It must have failed or lost its disk, with no write of its own in flight.
    #[must_use]
    pub fn reopening(&self) -> Reopening {
        Reopening {
            id: self.checkpoint.pool_id(),
            layout: self.store.layout.clone(),
            checksums: self.checksums(),
            durable: self.durable(),
            end: self.end(),
        }
    }

    /// Returns true if `volume` is the same in the `reopened` pool, and none of its last writes has failed.
    ///
    /// Only the operations after the durable ones can differ. The disk may lack them, may have them from a sync that
    /// was never confirmed, or may have a tool's in their place.
    #[must_use]
    #[cold]
    pub fn is_intact_in(&self, reopened: &Self, volume: DatasetId) -> bool {
        let is_intact = |lsn| {
            let [old, new] = [&self.log, &reopened.log].map(|log| {
                let record = log.record(lsn);
                (lsn < log.end.lsn && record.slot == volume.slot).then(|| (record, log.change(lsn)))
            });
            old == new
                && old.is_none_or(|(record, _)| {
                    !record.has(Record::LOST) || record.has(Record::INLINE)
                })
        };
        // What a tool has applied has left the log, and cannot be compared.
        reopened.applied() <= self.durable() && (self.durable().0..self.end().0).all(is_intact)
    }
}

impl Reopening {
    /// The sizes of the new pool's large allocations, as [for a label](crate::label::PoolLabel::large_allocations).
    pub fn large_allocations(&self) -> impl Iterator<Item = usize> {
        Pool::large_allocations(&self.layout).into_iter()
    }

    /// Recovers the pool as after a power cut, and tests that the disk takes writes.
    ///
    /// # Errors
    /// [`ReopenError`]. Nothing is written to a disk that is not the right one.
    pub async fn open(&self, device: &mut dyn AsyncDevice) -> Result<Box<Pool>, ReopenError> {
        // This shows whether the disk has a write cache. If it fails, so will the flushes below.
        let _ = device.flush().await;
        // Flashing or growing a card changes its label, and leaves the old pool intact for a while.
        if !PoolLabel::names_only(self.id, device, self.checksums.metadata).await {
            return Err(ReopenError::Missing);
        }
        let expected = Expected {
            id: self.id,
            layout: &self.layout,
        };
        let superblock = Superblock::find(device, Some(expected), self.checksums.metadata).await;
        let superblock = superblock.map_err(|_| ReopenError::Missing)?;
        let recovered = Pool::recover(device, superblock, self.checksums, false).await;
        let (mut pool, mut repairs) = recovered.map_err(ReopenError::Failed)?;
        // A sync that was reported as failed may have reached the disk all the same.
        if pool.end() < self.durable {
            return Err(ReopenError::Older);
        } else if pool.end() > self.end {
            return Err(ReopenError::Changed);
        }
        // The test writes where the next sync will. A worn card that only reads must not pass for one that works.
        repairs.erase(self.layout.journal_sector(pool.journal.durable.sector));
        let repaired = repairs.carry_out(device).await;
        pool.store.repaired = repaired.map_err(ReopenError::Failed)?;
        Ok(pool)
    }
}
