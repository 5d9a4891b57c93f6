//! Asks again for the damaged blocks that were found while no other copy could be asked.
//!
//! A resync between pools looks only at what was written, so it would leave them until the next scrub.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use cluster_proto::ids::{Micros, Span};
use cluster_proto::limits::DISK_TIMEOUT;

use super::Replicator;
use crate::damage::listed_name;
use crate::disk::DiskDriver;
use crate::time::now_micros;

/// The most ranges that wait. It exceeds the findings of a damage log.
const MAX_RANGES: usize = 64;
/// A range is given up when no repair could start for this long. The one before may be waiting for a disk.
const START_TIMEOUT: Span = DISK_TIMEOUT;

struct DamagedRange {
    dataset: storage::Name,
    blocks: Range<u64>,
}

/// The blocks that have yet to be asked for.
pub struct PendingRepairs {
    ranges: Vec<DamagedRange>,
    progress_at: Micros,
}

impl<D: DiskDriver> Replicator<D> {
    /// Lists the pool's unrepaired blocks for [`poll_repairs`](Self::poll_repairs).
    #[cold]
    pub(super) fn list_repairs(&self) -> Option<Box<PendingRepairs>> {
        let parts = self.parts.get()?;
        let mut ranges = Vec::new();
        parts.disk.damage().for_each_unrepaired(&mut |finding| {
            let Some(queue) = parts.pool.lock() else {
                return;
            };
            for name in queue.pool().datasets().map(|it| &it.properties.name) {
                if finding.volume == listed_name(name) && ranges.len() < MAX_RANGES {
                    ranges.push(DamagedRange {
                        dataset: name.clone(),
                        blocks: finding.blocks(),
                    });
                }
            }
        });
        Some(Box::new(PendingRepairs {
            ranges,
            progress_at: now_micros(),
        }))
    }

    /// Starts the repair of the next listed block, if that is possible now. Returns true if none is left.
    #[cold]
    pub(super) fn poll_repairs(&self, pending: &mut PendingRepairs) -> bool {
        let Some(range) = pending.ranges.last_mut() else {
            return true;
        };
        let now = now_micros();
        if self.repair_block(&range.dataset, range.blocks.start) {
            (range.blocks.start, pending.progress_at) = (range.blocks.start + 1, now);
        }
        if range.blocks.is_empty() || now.since(pending.progress_at) >= START_TIMEOUT {
            pending.ranges.pop();
            pending.progress_at = now;
        }
        false
    }
}
