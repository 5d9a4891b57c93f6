//! Which boot partition the board runs from, and whether that is a trial. A boot reads this once.

use disk_layout::slots::{BootChoice, BootSlots, SLOTS};
use el2_hyp::volume::Sector;
use platform::tree::Loader;

use super::BlockingIo;
use crate::disk::DiskDriver;

/// Where the running image came from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BootSource {
    /// Not from a disk with two boot partitions, so there is no other image.
    #[default]
    Fixed,
    /// From one of two boot partitions.
    Partition(BootPartition),
    /// The loader has named a boot partition, but the disk has failed a read, so this may be a trial.
    Unknown,
}

/// The running image's partition, and what the loader is told to boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BootPartition {
    pub(crate) slots: BootSlots,
    /// An index into [`SLOTS`].
    pub(crate) running: usize,
    pub(crate) choice: BootChoice,
    pub(crate) choice_sector: Sector,
    /// The loader can boot the other partition once.
    pub(crate) can_try: bool,
}

/// The disk has failed a read.
pub(super) struct Unreadable;

impl BootPartition {
    /// Returns true if a restart would boot the other partition.
    pub(crate) fn is_on_trial(&self) -> bool {
        self.choice.usual() != self.running
    }
}

impl BootSource {
    /// Reads the boot disk's partitions, and compares them with what the `loader` has started.
    #[inline(never)]
    pub(crate) fn read(io: &mut BlockingIo<'_, impl DiskDriver>, loader: Loader) -> Self {
        let Some(running) = (SLOTS.iter()).position(|it| u32::from(*it) == loader.partition) else {
            return Self::Fixed;
        };
        let mut read = || {
            let first = io.read_sector(Sector(0)).ok_or(Unreadable)?;
            let Some(slots) = BootSlots::find(&first, io.sectors()) else {
                return Ok(None);
            };
            let found = io.boot_choice(&slots)?;
            Ok(found.map(|(choice_sector, choice)| BootPartition {
                slots,
                running,
                choice,
                choice_sector,
                can_try: loader.can_try,
            }))
        };
        match read() {
            Ok(partition) => partition.map_or(Self::Fixed, Self::Partition),
            Err(Unreadable) => Self::Unknown,
        }
    }

    /// Returns true unless it is certain that a restart brings back this image. Until then, the disk must stay
    /// readable for the previous one.
    pub(crate) fn may_be_trial(&self) -> bool {
        match self {
            Self::Fixed => false,
            Self::Partition(partition) => partition.is_on_trial(),
            Self::Unknown => true,
        }
    }
}

impl<D: DiskDriver> BlockingIo<'_, D> {
    /// The loader's choice and its sector; `None` if the first partition has some other file there.
    pub(super) fn boot_choice(
        &mut self,
        slots: &BootSlots,
    ) -> Result<Option<(Sector, BootChoice)>, Unreadable> {
        let boot_sector = self.read_sector(slots.start.first()).ok_or(Unreadable)?;
        let Some(at) = slots.choice(&boot_sector) else {
            return Ok(None);
        };
        let sector = self.read_sector(at).ok_or(Unreadable)?;
        Ok(BootChoice::read(&sector).map(|it| (at, it)))
    }
}
