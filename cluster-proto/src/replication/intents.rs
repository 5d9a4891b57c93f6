//! Which checksums of a replica can be trusted after a power cut, and how far the replica has come.
//!
//! Checksums reach the disk seconds after their blocks. To tell a stale checksum from a rotten block, the volumes are
//! divided into [`REGIONS`] regions, and a region's bit is on the disk before anything is written there. The bit is
//! cleared once a [barrier](super::changes) has made the region's data and checksums durable. Regions whose bits are
//! set when the board starts are *unsettled* until they have been compared with another replica. Everywhere else, a
//! block that fails its checksum is damaged.
//!
//! Each barrier also leaves its number on the disk. A disk that was put back from an image, or that has kept
//! none of its writes, gives itself away by an old barrier number.

mod record;

use core::task::Poll;

use heapless::Vec;

use super::queue::SectorRange;
use super::{SECTOR, SEGMENT};
use crate::manifest::MAX_GUEST_VOLUMES;
pub use record::IntentRecord;

/// The number of regions into which all volumes of a replica are divided together.
pub const REGIONS: u64 = u64::BITS as u64;
/// The size of the smallest region, in sectors.
const MIN_REGION_SECTORS: u64 = (SEGMENT / SECTOR) as u64;

/// How far the current barrier is on this disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Done,
    Flushing,
    ChecksumsDue {
        barrier_number: u32,
    },
    WritingChecksums {
        barrier_number: u32,
    },
    RecordDue,
    WritingRecord,
    /// The record could not be written, so the barrier's checksums may not be durable.
    Failed,
}

/// The write-intent bitmap and the barrier number of one replica. It outlives the board's roles as owner and follower.
///
/// The engine drives the barriers. The board asks [`may_write`](Self::may_write) before each write, writes checksums
/// when [`take_save_request`](Self::take_save_request) says so, and writes the mark when a [record is
/// due](Self::is_due).
#[derive(Clone, Debug)]
pub struct WriteIntents {
    /// Where each volume begins if all are laid end to end, in sectors.
    starts: Vec<u64, MAX_GUEST_VOLUMES>,
    /// A region has `1 << shift` sectors.
    shift: u32,
    layout: u32,
    /// The regions whose checksums can be stale at all: none in a pool.
    fallible: u64,
    /// Regions whose checksums may be stale even in memory.
    unsettled: u64,
    /// Regions written since the current barrier began.
    written: u64,
    /// Regions written before it began, whose checksums it saves.
    saving: u64,
    /// Regions that the last barrier saved. They stay set for one more barrier, so that a busy region is never cleared.
    lingering: u64,
    barrier_number: u32,
    is_tracked: bool,
    /// How often since the last barrier the guest was left to a replica that has come further.
    deferrals: u8,
    step: Step,
    on_disk: IntentRecord,
    in_flight: Option<IntentRecord>,
    /// The last record could not be written. It is not tried again until a write or a barrier needs it.
    has_failed: bool,
}

impl WriteIntents {
    /// Takes up the records that the disk has for each volume. `extents` holds each volume's first sector and length.
    /// If a volume has no record, or has moved or grown since, everything is unsettled.
    #[must_use]
    pub fn new(
        extents: &[(u64, u64)],
        records: impl IntoIterator<Item = Option<IntentRecord>>,
    ) -> Self {
        let (mut starts, mut sectors, mut hash) = (Vec::new(), 0_u64, 0_u64);
        for &(first, length) in extents.iter().take(MAX_GUEST_VOLUMES) {
            starts.extend([sectors]);
            sectors += length;
            for number in [first, length] {
                // Fibonacci hashing: the high bits depend on all bits of the input.
                hash = (hash.rotate_left(32) ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            }
        }
        let layout = (hash >> 40) as u32;
        let unknown = IntentRecord {
            regions: u64::MAX,
            barrier_number: 0,
            layout,
            is_tracked: false,
        };
        let records = records.into_iter().map(|record| match record {
            Some(record) if record.layout == layout => record,
            Some(IntentRecord { barrier_number, .. }) => IntentRecord {
                barrier_number,
                ..unknown
            },
            None => unknown,
        });
        let on_disk = records.reduce(IntentRecord::merge).unwrap_or(unknown);
        let region = sectors.div_ceil(REGIONS).next_power_of_two();
        Self {
            starts,
            shift: region.max(MIN_REGION_SECTORS).ilog2(),
            layout,
            fallible: u64::MAX,
            unsettled: on_disk.regions,
            written: 0,
            saving: 0,
            lingering: 0,
            barrier_number: on_disk.barrier_number,
            is_tracked: on_disk.is_tracked,
            deferrals: 0,
            step: Step::Done,
            on_disk,
            in_flight: None,
            has_failed: false,
        }
    }

    /// For volumes in a pool, whose checksums always decide. Only the barrier number is kept.
    #[must_use]
    pub fn for_pool(records: impl IntoIterator<Item = Option<IntentRecord>>) -> Self {
        let mut intents = Self::new(&[], records);
        (intents.fallible, intents.unsettled, intents.on_disk.regions) = (0, 0, 0);
        intents
    }

    #[inline]
    fn regions_of(&self, run: &SectorRange) -> u64 {
        if self.fallible == 0 {
            // A pool counts as one region, which is never recorded. Its last write is then followed by two barriers
            // too, and only a gap of two proves that a disk has gone back in time.
            return 1;
        }
        let start = self.starts.get(usize::from(run.volume)).copied();
        let first = start.unwrap_or(0).saturating_add(run.first);
        let last = first.saturating_add(u64::from(run.sectors.max(1)) - 1);
        let [first, last] = [first, last].map(|it| (it >> self.shift).min(REGIONS - 1));
        u64::MAX << first & u64::MAX >> (REGIONS - 1 - last)
    }

    /// Whether a block of `run` that fails its checksum is certainly damaged.
    #[must_use]
    pub fn is_settled(&self, run: &SectorRange) -> bool {
        self.unsettled & self.regions_of(run) == 0
    }

    /// Notes a write that has entered the order, so that one record can cover all that wait.
    #[inline]
    pub(super) fn expect_write(&mut self, run: &SectorRange) {
        self.written |= self.regions_of(run);
    }

    /// Notes that `run` is about to be written. Pending until the disk has a record that says so. False if that record
    /// could not be written: then the write fails.
    pub fn may_write(&mut self, run: &SectorRange) -> Poll<bool> {
        let regions = self.regions_of(run);
        self.written |= regions;
        let durable = self.on_disk.regions & self.in_flight.map_or(u64::MAX, |it| it.regions);
        match regions & !durable {
            0 => Poll::Ready(true),
            _ if core::mem::take(&mut self.has_failed) => Poll::Ready(false),
            _ => Poll::Pending,
        }
    }

    /// Distrusts all checksums: the volumes may have been written without them, or are going to be.
    pub fn unsettle(&mut self) {
        (self.unsettled, self.is_tracked) = (self.fallible, false);
    }

    /// A comparison with another replica has ended. It covered all of the volumes (`is_whole`), or what had changed.
    pub(super) fn settle(&mut self, is_whole: bool) {
        if is_whole || self.is_tracked {
            // The corrected checksums are only in memory so far.
            self.written |= core::mem::take(&mut self.unsettled);
        }
        // What the comparison has written is in nobody's map of changes.
        self.is_tracked = false;
    }

    /// The number of the last barrier that this disk has completed, or 0 if that is not known.
    #[must_use]
    pub fn barrier_number(&self) -> u32 {
        self.barrier_number
    }

    /// The guest is left to a replica that has come further.
    pub(super) fn defer(&mut self) {
        self.deferrals = self.deferrals.saturating_add(1);
    }

    /// How often that has happened since the last barrier.
    pub(super) fn deferrals(&self) -> u8 {
        self.deferrals
    }

    /// The latest barrier number of another member beside which a guest may start here. A power cut during a barrier
    /// leaves good disks one barrier apart, and the later one may be unable to run the guest, so it is preferred only
    /// once.
    pub(super) fn tolerated_barrier_number(&self) -> u32 {
        self.barrier_number
            .saturating_add((self.deferrals > 0).into())
    }

    /// Whether another barrier would clear bits on the disk.
    pub(super) fn wants_barrier(&self) -> bool {
        (self.written | self.saving | self.lingering) & !self.unsettled != 0
    }

    /// A barrier begins. Its flush follows every write that was submitted so far.
    pub(super) fn begin_barrier(&mut self) {
        self.saving |= core::mem::take(&mut self.written);
        self.step = Step::Flushing;
    }

    /// The barrier's flush is done. An owner of an earlier release numbers no barriers, and gives 0.
    pub(super) fn flushed(&mut self, barrier_number: u32) {
        if self.step == Step::Flushing {
            self.step = Step::ChecksumsDue { barrier_number };
        }
    }

    /// Whether the barrier's checksums and number are durable.
    pub(super) fn is_barrier_done(&self) -> bool {
        self.step == Step::Done
    }

    /// Whether they never will be. Other members must not hear of another barrier then: they would forget its changes.
    pub(super) fn has_barrier_failed(&self) -> bool {
        self.step == Step::Failed
    }

    /// Returns true once for each barrier: the board is to write every checksum that has changed until now.
    pub fn take_save_request(&mut self) -> bool {
        let Step::ChecksumsDue { barrier_number } = self.step else {
            return false;
        };
        self.step = Step::WritingChecksums { barrier_number };
        true
    }

    /// Whether the board has yet to call [`checksums_written`](Self::checksums_written).
    #[must_use]
    pub fn awaits_checksums(&self) -> bool {
        matches!(self.step, Step::WritingChecksums { .. })
    }

    /// The checksums were written, or could not be. The flush of the next mark makes them durable.
    pub fn checksums_written(&mut self, succeeded: bool) {
        let Step::WritingChecksums { barrier_number } = self.step else {
            return;
        };
        if !succeeded {
            self.unsettle();
        }
        self.lingering = core::mem::take(&mut self.saving);
        // An owner of an earlier release forgets changes without waiting for their checksums.
        self.is_tracked = barrier_number != 0 && self.unsettled == 0;
        (self.barrier_number, self.deferrals, self.step) = (barrier_number, 0, Step::RecordDue);
    }

    fn record(&self) -> IntentRecord {
        IntentRecord {
            regions: (self.unsettled | self.written | self.saving | self.lingering) & self.fallible,
            barrier_number: self.barrier_number,
            layout: self.layout,
            is_tracked: self.is_tracked,
        }
    }

    /// Whether the board is to write the replica's mark again, for the sake of its record.
    #[must_use]
    pub fn is_due(&self) -> bool {
        let has_changed = !self.has_failed && self.record() != self.on_disk;
        self.in_flight.is_none() && (self.step == Step::RecordDue || has_changed)
    }

    /// Whether no record is due or being written.
    pub(super) fn is_recorded(&self) -> bool {
        self.in_flight.is_none() && !self.is_due()
    }

    /// Returns the record for a mark that the board begins to write, for whatever reason.
    pub fn begin_record(&mut self) -> IntentRecord {
        if self.step == Step::RecordDue {
            self.step = Step::WritingRecord;
        }
        *self.in_flight.insert(self.record())
    }

    /// That mark is written and flushed, or has failed.
    pub fn end_record(&mut self, succeeded: bool) {
        let Some(record) = self.in_flight.take() else {
            return;
        };
        match succeeded {
            true => self.on_disk = record,
            false => self.on_disk.regions &= record.regions,
        }
        self.has_failed = !succeeded;
        if self.step == Step::WritingRecord {
            self.step = if succeeded { Step::Done } else { Step::Failed };
        }
    }
}

#[cfg(test)]
mod tests;
