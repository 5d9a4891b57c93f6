//! Converts a disk in place.

use el2_hyp::volume::SECTOR_BYTES;
use storage::{Device, Error};

use super::table::{COPY_BYTES, Condition};
use super::{ExtentDisk, Plan, StaleChecksums, erase_stale_label};

impl ExtentDisk {
    /// Carries out a `plan` for this disk's table, which must not be [outdated](Condition::MaybeOutdated). See
    /// [`Plan::execute`] for the other arguments. Each [mismatch](Self::find_mismatches) becomes an I/O error, unless
    /// its volume is among the `stale`.
    ///
    /// # Errors
    /// The disk has failed. It then has either its extents or the whole pool.
    #[cold]
    pub fn convert(
        &self,
        device: &mut dyn Device,
        plan: &Plan<'_>,
        stale: StaleChecksums,
        random: u64,
        on_progress: &mut dyn FnMut(u64),
    ) -> storage::Result<()> {
        erase_stale_label(device, &self.table)?;
        // The first label replaces one copy of the table. If a power cut tears it, the other copy has to be current.
        if self.condition != Condition::Paired {
            self.write_both_copies(device)?;
        }
        plan.execute(device, &self.replicas, stale, random, on_progress)
    }

    /// The copy that is written second may be the only good one, so it is touched only after the first is verified.
    fn write_both_copies(&self, device: &mut dyn Device) -> storage::Result<()> {
        let mut read_back = alloc::vec![0; COPY_BYTES];
        for copy in self.table.clone().commit_pair() {
            let offset = copy.start.0 * SECTOR_BYTES;
            device.write(offset, &*copy.bytes)?;
            device.flush()?;
            device.read(offset, &mut read_back)?;
            if read_back != *copy.bytes {
                return Err(Error::DiskFailed);
            }
        }
        Ok(())
    }
}
