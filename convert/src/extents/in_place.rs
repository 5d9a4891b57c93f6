//! Converts a disk in place, without anybody to ask: all that a booting board does with extents.

use cluster_proto::manifest::{Backing, Guest};
use el2_hyp::volume::SECTOR_BYTES;
use storage::{Device, Error};

use super::table::{COPY_BYTES, Condition};
use super::{ExtentDisk, Plan, VolumeUses, erase_stale_label};

impl ExtentDisk {
    /// How the volumes were used, as far as the disk and the `guests` of the board's package show.
    ///
    /// A standalone board updates no checksums, and neither does a guest with a local volume.
    #[cold]
    #[must_use]
    pub fn uses(&self, guests: &mut dyn Iterator<Item = Guest>, is_standalone: bool) -> VolumeUses {
        let volumes = self.table.volumes();
        let bit_of = |name: &str| {
            let entry = volumes.iter().position(|it| it.name().as_str() == name);
            entry.map_or(0, |it| 1_u64 << it)
        };
        let (mut replicated, mut unchecked) = (0, if is_standalone { u64::MAX } else { 0 });
        for disk in guests.flat_map(|it| it.disks) {
            match &disk.backing {
                Backing::Replicated { volume, .. } => replicated |= bit_of(volume.as_str()),
                Backing::Local { volume } => unchecked |= bit_of(volume.as_str()),
                Backing::Ephemeral { .. } => {}
            }
        }
        for (entry, volume) in volumes.iter().enumerate() {
            replicated |= u64::from(self.is_replica(volume)) << entry;
            unchecked &= !(u64::from(volume.is_read_only()) << entry);
        }
        VolumeUses {
            replicated: replicated & !unchecked,
            unchecked,
        }
    }

    /// Carries out a `plan` for this disk's table, which must not be [outdated](Condition::MaybeOutdated). See
    /// [`Plan::execute`] for the other arguments.
    ///
    /// # Errors
    /// The disk has failed. It then has either its extents or the whole pool.
    #[cold]
    pub fn convert(
        &self,
        device: &mut dyn Device,
        plan: &Plan<'_>,
        uses: VolumeUses,
        random: u64,
        on_progress: &mut dyn FnMut(u64),
    ) -> storage::Result<()> {
        erase_stale_label(device, &self.table)?;
        // The first label replaces one copy of the table. If a power cut tears it, the other copy has to be current.
        if self.condition != Condition::Paired {
            self.write_both_copies(device)?;
        }
        plan.execute(device, &self.replicas, uses, random, on_progress)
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
