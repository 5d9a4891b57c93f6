//! Runs the scrub, reports the bad blocks that it finds, and has them repaired.

use core::ops::Range;

use cluster_proto::service::datasets::ScrubReport;
use storage::Name;
use storage::VolumeName;

use super::BoardPool;
use super::scrub::{Finding, belongs_to};
use crate::disk::BlockReports;
use crate::time::{self, AT_ONCE, Ticks};

/// How often a repair that cannot start is asked for again.
const REPAIR_RETRY_US: u64 = 20_000;
/// How many times in a row, while there may be no other copy to ask.
pub(super) const FIRST_REPAIR_RETRIES: u32 = 50;
/// The same after a repair has started. That one may be waiting for a disk.
const REPAIR_RETRIES: u32 = (cluster_proto::limits::DISK_TIMEOUT.0 / REPAIR_RETRY_US) as u32;

/// The answer to a request for a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Another copy is being asked.
    Started,
    /// None can be asked now.
    Later,
    /// The dataset is not a replica.
    Impossible,
}

/// What the scrub needs from the board. It calls with no lock held.
pub trait ScrubHost {
    /// Seconds since 1970.
    fn date(&self) -> u32;
    /// Asks for a bad block to be repaired from another copy.
    fn repair(&self, dataset: &str, block: u64) -> Repair;
}

/// Bad blocks that are being handed on, one at a time. The scrub waits meanwhile.
pub struct BadRange {
    dataset: Name,
    blocks: Range<u32>,
    retries_left: u32,
    pub due: Ticks,
}

impl BadRange {
    fn step(&mut self, host: &dyn ScrubHost, reports: &BlockReports<'_>) {
        let block = self.blocks.start.into();
        if self.due == AT_ONCE {
            reports.damaged(&self.dataset, block);
        }
        match host.repair(&self.dataset, block) {
            Repair::Later if self.retries_left > 0 => {
                self.retries_left -= 1;
                self.due = time::after_us(REPAIR_RETRY_US);
                return;
            }
            Repair::Started => self.retries_left = REPAIR_RETRIES,
            Repair::Later | Repair::Impossible => {}
        }
        (self.blocks.start, self.due) = (self.blocks.start + 1, AT_ONCE);
    }
}

impl BoardPool {
    /// Scrubs a volume with its snapshots, or everything, at once. Repeating this while it runs has no effect.
    #[cold]
    pub fn start_check(&self, volume: Option<&str>) {
        if let Some(open) = self.open().as_deref_mut() {
            open.scrubber
                .request(&mut open.queue, volume.and_then(VolumeName::new));
            open.repair_retries = FIRST_REPAIR_RETRIES;
            self.wake();
        }
    }

    /// The running scrub, or else the last one. One that has ended short of its total was stopped by a failure.
    #[cold]
    pub fn scrub_status(&self) -> ScrubReport {
        self.open()
            .map(|open| open.scrubber.report(open.queue.pool()))
            .unwrap_or_default()
    }

    #[cold]
    #[inline(never)]
    pub(super) fn scrub(&self, host: &dyn ScrubHost, reports: &BlockReports<'_>) {
        let Some(lock) = self.open.get() else { return };
        let bad = lock.lock().bad_range.take();
        if let Some(mut bad) = bad {
            bad.step(host, reports);
            let mut open = lock.lock();
            open.repair_retries = bad.retries_left;
            open.bad_range = Some(bad).filter(|it| !it.blocks.is_empty());
            return;
        }
        let (date, open) = (host.date(), &mut *lock.lock());
        match open.scrubber.step(&mut open.queue, date) {
            Some(Finding::Damaged { dataset, blocks }) => {
                open.bad_range = Some(BadRange {
                    dataset,
                    blocks,
                    retries_left: open.repair_retries,
                    due: AT_ONCE,
                });
            }
            Some(Finding::Clean(volume)) => {
                reports
                    .clear_volumes(&|name| volume.as_ref().is_none_or(|it| belongs_to(name, it)));
            }
            None => {}
        }
    }
}
