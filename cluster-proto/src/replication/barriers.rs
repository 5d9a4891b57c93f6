//! How far a replica has come, in periodic flushes of all replicas. Such a flush is called a **barrier**.
//!
//! Each barrier leaves its number on the disk. A disk that was put back from an image, or that has kept none of its
//! writes, gives itself away by an old barrier number. A power cut can leave good disks one barrier apart, so the last
//! write is followed by two.

use core::mem::take;

/// Set in the first word of every stored barrier number.
const PRESENT: u32 = 1 << 24;

/// A barrier number as it is stored behind a replica's [metadata](super::ReplicaMetadata). 0 means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BarrierRecord(u32);

impl BarrierRecord {
    /// The size of a record on the disk.
    pub const BYTES: usize = 16;

    /// Encodes the record for the disk.
    #[must_use]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..4].copy_from_slice(&PRESENT.to_le_bytes());
        bytes[4..8].copy_from_slice(&self.0.to_le_bytes());
        bytes
    }

    /// Decodes the record at the start of `bytes`. Its other fields are ignored.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Self {
        match bytes.as_chunks().0 {
            [head, number, ..] if u32::from_le_bytes(*head) & PRESENT != 0 => {
                Self(u32::from_le_bytes(*number))
            }
            _ => Self(0),
        }
    }
}

/// How far the current barrier is on this disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Done,
    Flushing,
    RecordDue,
    WritingRecord,
    /// The record could not be written.
    Failed,
}

/// The barriers of one replica. It outlives the board's roles as owner and follower.
///
/// The engine drives them, and the board writes the replica's metadata when a [record is due](Self::is_due).
#[derive(Clone, Debug, Default)]
pub struct Barriers {
    /// Something has changed since this board last began a barrier or a stream.
    has_changes: bool,
    /// Whether the volumes were written since the current barrier began, before it, and before the last one.
    is_written: bool,
    is_saving: bool,
    is_lingering: bool,
    number: u32,
    /// How often since the last barrier the guest was left to a replica that has come further.
    deferrals: u8,
    step: Step,
    on_disk: u32,
    in_flight: Option<u32>,
    /// The last record could not be written. It is not tried again until a barrier needs it.
    has_failed: bool,
}

impl Barriers {
    /// Takes up each volume's record. They differ if power failed between their writes.
    #[must_use]
    pub fn new(records: impl IntoIterator<Item = BarrierRecord>) -> Self {
        let number = records.into_iter().map(|it| it.0).min().unwrap_or(0);
        Self {
            number,
            on_disk: number,
            ..Self::default()
        }
    }

    /// Notes a write that has entered the order.
    #[inline]
    pub(super) fn note_write(&mut self) {
        self.is_written = true;
        self.has_changes = true;
    }

    /// Notes a repair or the loss of a block, which the next barrier has to flush.
    pub(super) fn note_change(&mut self) {
        self.has_changes = true;
    }

    pub(super) fn has_changes(&self) -> bool {
        self.has_changes
    }

    pub(super) fn take_changes(&mut self) -> bool {
        take(&mut self.has_changes)
    }

    /// The number of the last barrier that this disk has completed, or 0 if that is not known.
    pub(super) fn number(&self) -> u32 {
        self.number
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
    pub(super) fn tolerated_number(&self) -> u32 {
        self.number.saturating_add((self.deferrals > 0).into())
    }

    /// Whether fewer than two barriers have followed the last write.
    pub(super) fn wants_another(&self) -> bool {
        self.is_written || self.is_saving || self.is_lingering
    }

    /// A barrier begins. Its flush follows every write that was submitted so far.
    pub(super) fn begin(&mut self) {
        self.is_saving |= take(&mut self.is_written);
        self.step = Step::Flushing;
    }

    /// The flush of the barrier with this number is done.
    pub(super) fn flushed(&mut self, number: u32) {
        if self.step == Step::Flushing {
            self.is_lingering = take(&mut self.is_saving);
            self.number = number;
            self.deferrals = 0;
            self.step = Step::RecordDue;
        }
    }

    /// Whether the barrier's number is durable.
    pub(super) fn is_done(&self) -> bool {
        self.step == Step::Done
    }

    /// Whether it never will be.
    pub(super) fn has_failed(&self) -> bool {
        self.step == Step::Failed
    }

    /// Whether the board is to write the replica's metadata again, for the sake of its record.
    #[must_use]
    pub fn is_due(&self) -> bool {
        let has_changed = !self.has_failed && self.number != self.on_disk;
        self.in_flight.is_none() && (self.step == Step::RecordDue || has_changed)
    }

    /// Returns the record for metadata that the board begins to write, for whatever reason.
    pub fn begin_record(&mut self) -> BarrierRecord {
        if self.step == Step::RecordDue {
            self.step = Step::WritingRecord;
        }
        BarrierRecord(*self.in_flight.insert(self.number))
    }

    /// That metadata is written and flushed, or has failed.
    pub fn end_record(&mut self, succeeded: bool) {
        let Some(number) = self.in_flight.take() else {
            return;
        };
        if succeeded {
            self.on_disk = number;
        }
        self.has_failed = !succeeded;
        if self.step == Step::WritingRecord {
            self.step = if succeeded { Step::Done } else { Step::Failed };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_barrier(barriers: &mut Barriers, number: u32, succeeds: bool) {
        barriers.begin();
        barriers.flushed(number);
        assert!(barriers.is_due() && !barriers.is_done());
        assert_eq!(barriers.begin_record(), BarrierRecord(number));
        barriers.end_record(succeeds);
    }

    #[test]
    fn two_barriers_follow_the_last_write() {
        let mut barriers = Barriers::default();
        barriers.note_write();
        for number in [1, 2] {
            assert!(barriers.wants_another());
            run_barrier(&mut barriers, number, true);
        }
        assert!(barriers.is_done() && !barriers.wants_another() && !barriers.is_due());
    }

    #[test]
    fn a_barrier_fails_if_its_record_does() {
        let mut barriers = Barriers::default();
        run_barrier(&mut barriers, 1, false);
        assert!(barriers.has_failed() && !barriers.is_due());
    }

    #[test]
    fn a_replica_has_the_lowest_stored_number_of_its_volumes() {
        let bytes = [0, 0, 0, 1, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(BarrierRecord(7).to_bytes(), bytes);
        let converted = [9, 9, 9, 3, 8, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];
        let number =
            |all: [[u8; 16]; 2]| Barriers::new(all.map(|it| BarrierRecord::read(&it))).number();
        assert_eq!(
            [bytes, converted, [0; 16]].map(|it| number([converted, it])),
            [7, 8, 0]
        );
    }
}
