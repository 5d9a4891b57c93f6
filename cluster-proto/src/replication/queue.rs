//! The request queue of an owner or a follower: the requests in flight, in order, with their data in a ring buffer.
//!
//! A request goes to the disk only when all earlier ones that overlap it have finished. All replicas therefore end up
//! with the same data, however their disks reorder the rest.

use super::fault::{Fault, Mutation};
use super::numbered::Numbered;
use super::{BLOCK, Board, Operation, RING, SECTOR, SEGMENT, Tag};
use crate::manifest::MAX_GUEST_VOLUMES;

/// The capacity of a queue.
pub const ENTRIES: usize = 128;

/// The number of sectors in a block.
const BLOCK_SECTORS: u32 = (BLOCK / SECTOR) as u32;

/// A range of sectors in one of a guest's volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SectorRange {
    /// The volume's index among the guest's replicated volumes.
    pub volume: u8,
    /// The first sector.
    pub first: u64,
    /// The number of sectors.
    pub sectors: u32,
}

impl SectorRange {
    /// The empty range.
    pub const NONE: Self = Self {
        volume: 0,
        first: 0,
        sectors: 0,
    };

    /// Its length in bytes.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        self.sectors as usize * SECTOR
    }

    /// Whether the range lies within volumes of these `sizes`, in sectors.
    #[must_use]
    #[inline]
    pub fn is_within(&self, sizes: &[u64]) -> bool {
        let end = self.first.saturating_add(self.sectors.into());
        let size = sizes.get(usize::from(self.volume));
        size.is_some_and(|sectors| end <= *sectors)
    }

    /// Whether the range is valid in a record: not empty, at most a [`SEGMENT`], and with a possible volume index.
    #[inline]
    pub(super) fn is_segment(&self) -> bool {
        (1..=SEGMENT / SECTOR).contains(&(self.sectors as usize))
            && usize::from(self.volume) < MAX_GUEST_VOLUMES
            && self.first.checked_add(self.sectors.into()).is_some()
    }

    /// Whether it begins where a block does.
    #[must_use]
    pub fn is_aligned(&self) -> bool {
        self.first.is_multiple_of(BLOCK_SECTORS.into())
    }

    /// One bit for each block of a run of at most a [`SEGMENT`].
    pub(super) fn all_blocks(&self) -> u16 {
        ((1_u32 << self.sectors.div_ceil(BLOCK_SECTORS)) - 1) as u16
    }

    /// The run's block of that index. The last one may be short.
    pub(super) fn block(&self, index: usize) -> Self {
        let skipped = index as u32 * BLOCK_SECTORS;
        Self {
            volume: self.volume,
            first: self.first + u64::from(skipped),
            sectors: self.sectors.saturating_sub(skipped).min(BLOCK_SECTORS),
        }
    }

    /// Whether the two share a sector.
    #[inline]
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let ends_behind = |a: &Self, b: &Self| a.first + u64::from(a.sectors) > b.first;
        self.volume == other.volume && ends_behind(self, other) && ends_behind(other, self)
    }
}

/// The state of a request at this board's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskState {
    /// The request has not been submitted: it is not ready, or the disk's queue is full.
    Waits,
    /// The request is in flight.
    Underway,
    /// The request has succeeded.
    Done,
    /// The request has failed.
    Failed,
}

/// How a request changes the volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// It does not.
    None,
    Write,
    /// A write of bytes that this replica should have already, since it is in sync.
    Rewrite,
    Discard,
    /// A block in a pool becomes lost, unless it has this checksum.
    Lose {
        checksum: u32,
    },
    /// Its data is a [`PoolRecord`](super::pool_messages::PoolRecord), which this replica got while it `is_resyncing`.
    Record {
        is_resyncing: bool,
        /// That resync has not changed the copy.
        is_unchanged: bool,
    },
}

/// Maps the owner's numbers to the stamps of the current [history](super::lineage).
pub(super) struct Stamps {
    /// The number of the record that started it.
    pub start: u64,
    pub bases: [u64; MAX_GUEST_VOLUMES],
}

impl Stamps {
    /// The stamp of the write with that number, if it belongs to the history.
    #[inline]
    pub fn of(&self, volume: u8, sequence: u64) -> Option<u64> {
        let number = u32::try_from(sequence.checked_sub(self.start)?).ok();
        let base = self.bases.get(usize::from(volume))?;
        base.checked_add(2 * u64::from(number.filter(|it| *it > 0)?))
    }
}

/// The state of a queue's [updates](super::updates) to a pool.
pub(super) struct Updates {
    /// The number of the first entry that may have yet to be submitted.
    pub next: u64,
    pub in_flight: u32,
    /// One of those in flight has a stamp, or starts a history.
    pub raises_stamps: bool,
    /// The pool has to be resumed first. An earlier queue may have left it so.
    pub is_stopped: bool,
    pub is_full: bool,
    pub stamps: Option<Stamps>,
}

/// A queued request.
#[derive(Clone, Debug)]
pub struct Entry<T> {
    /// Its number: one more than that of the entry before.
    pub number: u64,
    /// The sectors that it reads or writes.
    pub run: SectorRange,
    /// The offset of its data in the ring buffer.
    pub at: usize,
    /// Its state at the disk.
    pub disk: DiskState,
    /// The owner's or follower's own state for it.
    pub part: T,
    pub(super) action: Action,
    /// Its number in the owner's queue if it advances the replica's position, otherwise zero.
    pub(super) sequence: u64,
    /// The snapshot that it reads or heals, instead of the volume.
    pub(super) snapshot: Option<u64>,
    bytes: usize,
    /// Entries from this number on are known not to block this one, and are not checked again.
    clear_from: u64,
}

impl<T> Entry<T> {
    /// Whether the disk has finished the request, with or without success.
    #[must_use]
    #[inline]
    pub fn is_settled(&self) -> bool {
        matches!(self.disk, DiskState::Done | DiskState::Failed)
    }

    /// The tag of its disk request, which is unique within the queue.
    #[must_use]
    #[inline]
    pub fn tag(&self) -> Tag {
        Tag(self.number as u32 & !Tag::OWN.0)
    }

    /// Starts a transfer of `run` under this entry's tag. Returns false if the disk's queue is full.
    pub(super) fn transfer(
        &mut self,
        board: &mut impl Board,
        operation: Operation,
        run: SectorRange,
        at: usize,
    ) -> bool {
        let tag = self.tag();
        let has_started = match self.snapshot {
            None => board.submit(tag, operation, run, at),
            Some(snapshot) => match operation {
                Operation::Read => board.pool().read_snapshot(tag, snapshot, run, at),
                Operation::Write => board.pool().heal_snapshot(tag, snapshot, run, at),
            },
        };
        if has_started {
            self.disk = DiskState::Underway;
        }
        has_started
    }
}

/// The requests in flight, oldest first.
pub struct RequestQueue<T> {
    entries: Numbered<Entry<T>, ENTRIES>,
    /// The number of the newest entry that has sectors and no [`Action`].
    newest_read: u64,
    /// The number of the newest entry that has neither, such as a flush.
    newest_flush: u64,
    pub(super) updates: Updates,
    /// The bytes of the ring buffer that are in use.
    used: usize,
    /// Which deliberate fault to make.
    pub fault: Fault,
}

impl<T> RequestQueue<T> {
    /// An empty queue.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            entries: Numbered::new(),
            newest_read: 0,
            newest_flush: 0,
            updates: Updates {
                next: 1,
                in_flight: 0,
                raises_stamps: false,
                is_stopped: true,
                is_full: false,
                stamps: None,
            },
            used: 0,
            fault: Fault::NONE,
        }
    }

    /// How many bytes of the ring are in use.
    #[must_use]
    #[inline]
    pub fn used(&self) -> usize {
        self.used
    }

    /// Whether the queue is empty.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.entries.len() == 0
    }

    /// How many more entries there may be.
    #[must_use]
    #[inline(always)]
    pub fn free_entries(&self) -> usize {
        ENTRIES - self.entries.len()
    }

    /// The offset in the ring buffer at which `bytes` more fit, if they do.
    #[inline]
    fn find_space(&self, bytes: usize) -> Option<usize> {
        let (Some(oldest), Some(newest)) =
            (self.get(self.oldest()), self.get(self.next_number() - 1))
        else {
            return (bytes <= RING).then_some(0);
        };
        let (start, end) = (oldest.at, newest.at + newest.bytes);
        if newest.at < start {
            // The newest never comes up to the oldest: it would look like an empty ring.
            return (start - end > bytes).then_some(end);
        }
        if RING - end >= bytes {
            Some(end)
        } else {
            (start > bytes).then_some(0)
        }
    }

    /// Whether a request with this much data fits.
    #[must_use]
    #[inline]
    pub fn has_space(&self, bytes: usize) -> bool {
        self.free_entries() > 0 && self.find_space(bytes).is_some()
    }

    /// Appends a request and reserves `bytes` for its data. Returns `None` if it does not fit.
    pub fn push(&mut self, run: SectorRange, bytes: usize, part: T) -> Option<&mut Entry<T>> {
        self.push_action(run, bytes, Action::None, part)
    }

    /// Like [`push`](Self::push), for a request that may change the volumes.
    #[inline(always)]
    pub(super) fn push_action(
        &mut self,
        run: SectorRange,
        bytes: usize,
        action: Action,
        part: T,
    ) -> Option<&mut Entry<T>> {
        let (at, number) = (self.find_space(bytes)?, self.next_number());
        let entry = Entry {
            number,
            run,
            at,
            disk: DiskState::Waits,
            part,
            action,
            sequence: 0,
            snapshot: None,
            bytes,
            clear_from: number,
        };
        let entry = self.entries.push(entry)?;
        match (action, run.sectors) {
            (Action::None, 0) => self.newest_flush = number,
            (Action::None, _) => self.newest_read = number,
            _ => {}
        }
        self.used += bytes;
        Some(entry)
    }

    /// The entries, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Entry<T>> {
        self.entries.from(0)
    }

    /// The entries from this number on.
    #[inline(always)]
    pub fn from(&self, number: u64) -> impl Iterator<Item = &Entry<T>> {
        self.entries.from(number)
    }

    /// The entries, oldest first.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry<T>> {
        self.entries.iter_mut()
    }

    /// The entry with that number.
    #[inline(always)]
    pub fn get_mut(&mut self, number: u64) -> Option<&mut Entry<T>> {
        self.entries.get_mut(number)
    }

    #[inline(always)]
    pub(super) fn get(&self, number: u64) -> Option<&Entry<T>> {
        self.entries.get(number)
    }

    #[inline(always)]
    pub(super) fn newest_mut(&mut self) -> Option<&mut Entry<T>> {
        self.get_mut(self.next_number() - 1)
    }

    /// The number of the oldest entry, or of the next one if the queue is empty.
    #[inline(always)]
    pub(super) fn oldest(&self) -> u64 {
        self.entries.numbers().start
    }

    #[inline(always)]
    pub(super) fn next_number(&self) -> u64 {
        self.entries.numbers().end
    }

    /// Whether any entry reads or heals sectors. Scans for such entries can be skipped otherwise.
    #[inline(always)]
    pub(super) fn has_reads(&self) -> bool {
        self.newest_read >= self.oldest()
    }

    /// Whether any entry is a flush or a metadata write.
    #[inline(always)]
    pub(super) fn has_flushes(&self) -> bool {
        self.newest_flush >= self.oldest()
    }

    /// This disk lacks a write of the stream. Later ones get outside stamps, and the queued records fail, since a
    /// snapshot or a history would name other bytes here than on the other boards.
    #[cold]
    pub(super) fn leave_history(&mut self) {
        (
            self.updates.stamps,
            self.updates.is_stopped,
            self.updates.is_full,
        ) = (None, true, false);
        for entry in self.iter_mut() {
            if matches!(entry.action, Action::Record { .. }) && entry.disk == DiskState::Waits {
                entry.disk = DiskState::Failed;
            }
        }
    }

    /// Whether an entry that satisfies the predicate overlaps `run`.
    #[must_use]
    pub fn overlaps(&self, run: &SectorRange, is_in_flight: impl Fn(&Entry<T>) -> bool) -> bool {
        let mut entries = self.entries.from(0);
        entries.any(|entry| entry.run.overlaps(run) && is_in_flight(entry))
    }

    /// Submits the waiting requests that no earlier one blocks. Returns false if the disk's queue is full.
    ///
    /// `operation` returns what the disk should do for an entry, if anything. `keeps` returns whether a finished entry
    /// still blocks its sectors; once that is false for an entry, it has to stay false.
    pub fn submit(
        &mut self,
        board: &mut impl Board,
        operation: impl Fn(&Entry<T>) -> Option<Operation>,
        keeps: impl Fn(&Entry<T>) -> bool,
    ) -> bool {
        let oldest = self.oldest();
        let is_free = self.fault.is(Mutation::OrderIgnored);
        for number in self.entries.numbers() {
            let Some(entry) = self.get(number).filter(|it| it.disk == DiskState::Waits) else {
                continue;
            };
            let Some(operation) = operation(entry) else {
                continue;
            };
            let holds =
                |it: &Entry<T>| it.run.overlaps(&entry.run) && (!it.is_settled() || keeps(it));
            let holder =
                (oldest..entry.clear_from).rfind(|it| !is_free && self.get(*it).is_some_and(holds));
            let entry = self.get_mut(number).expect("it was just found");
            entry.clear_from = holder.map_or(0, |it| it + 1);
            if holder.is_none() && !entry.transfer(board, operation, entry.run, entry.at) {
                return false;
            }
        }
        true
    }

    /// Records a disk completion, and returns the entry with this tag if there is one.
    pub fn complete(&mut self, tag: Tag, succeeded: bool) -> Option<&mut Entry<T>> {
        let number =
            self.oldest() + u64::from(tag.0.wrapping_sub(self.oldest() as u32) & !Tag::OWN.0);
        let entry = self.get(number);
        let entry = entry.filter(|it| it.tag() == tag && it.disk == DiskState::Underway)?;
        if entry.action != Action::None {
            self.updates.in_flight = self.updates.in_flight.saturating_sub(1);
            self.updates.is_full &= self.updates.is_stopped;
            if !succeeded {
                self.leave_history();
            }
        }
        let entry = self.get_mut(number)?;
        entry.disk = if succeeded {
            DiskState::Done
        } else {
            DiskState::Failed
        };
        Some(entry)
    }

    /// Fails all unfinished requests, after the loss of the disk.
    pub fn fail(&mut self) {
        self.leave_history();
        self.updates.in_flight = 0;
        for entry in self.iter_mut() {
            if !entry.is_settled() {
                entry.disk = DiskState::Failed;
            }
        }
    }

    /// Removes entries from the front as long as `is_over` holds.
    pub fn release(&mut self, is_over: impl Fn(&Entry<T>) -> bool) {
        while let Some(entry) = self.get(self.oldest()).filter(|it| is_over(it)) {
            self.used -= entry.bytes;
            self.entries.pop();
        }
    }
}

impl<T> Default for RequestQueue<T> {
    fn default() -> Self {
        Self::new()
    }
}
