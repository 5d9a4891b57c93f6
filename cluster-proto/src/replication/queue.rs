//! The request queue of an owner or a follower: the requests in flight, in order, with their data in a ring buffer.
//!
//! A request goes to the disk only when all earlier ones that overlap it have finished. All replicas therefore end up
//! with the same data, however their disks reorder the rest.

use heapless::Deque;

use super::fault::{Fault, Mutation};
use super::{BLOCK, Board, Operation, RING, SECTOR, SEGMENT, Tag};
use crate::manifest::MAX_DISKS;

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
    pub fn bytes(&self) -> usize {
        self.sectors as usize * SECTOR
    }

    /// Whether the range lies within volumes of these `sizes`, in sectors.
    #[must_use]
    pub fn is_within(&self, sizes: &[u64]) -> bool {
        let end = self.first.saturating_add(self.sectors.into());
        let size = sizes.get(usize::from(self.volume));
        size.is_some_and(|sectors| end <= *sectors)
    }

    /// Whether the range is valid in a record: not empty, at most a [`SEGMENT`], and with a possible volume index.
    pub(super) fn is_segment(&self) -> bool {
        (1..=SEGMENT / SECTOR).contains(&(self.sectors as usize))
            && usize::from(self.volume) < MAX_DISKS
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

    /// The whole blocks that it touches, within volumes of so many sectors.
    pub(super) fn widened(&self, sizes: &[u64]) -> Self {
        let first = self.first - self.first % u64::from(BLOCK_SECTORS);
        let end = (self.first + u64::from(self.sectors)).next_multiple_of(BLOCK_SECTORS.into());
        let size = sizes.get(usize::from(self.volume)).copied().unwrap_or(end);
        Self {
            volume: self.volume,
            first,
            sectors: (end.min(size) - first) as u32,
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
    bytes: usize,
    /// Entries from this number on are known not to block this one, and are not checked again.
    clear_from: u64,
}

impl<T> Entry<T> {
    /// Whether the disk has finished the request, with or without success.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        matches!(self.disk, DiskState::Done | DiskState::Failed)
    }

    /// The tag of its disk request, which is unique within the queue.
    #[must_use]
    pub fn tag(&self) -> Tag {
        Tag(self.number as u32 & !Tag::OWN.0)
    }
}

/// The requests in flight, oldest first.
pub struct RequestQueue<T> {
    entries: Deque<Entry<T>, ENTRIES>,
    next: u64,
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
            entries: Deque::new(),
            next: 1,
            used: 0,
            fault: Fault::NONE,
        }
    }

    /// How many bytes of the ring are in use.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used
    }

    /// Whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// How many more entries there may be.
    #[must_use]
    pub fn free_entries(&self) -> usize {
        ENTRIES - self.entries.len()
    }

    /// The offset in the ring buffer at which `bytes` more fit, if they do.
    fn find_space(&self, bytes: usize) -> Option<usize> {
        let (Some(oldest), Some(newest)) = (self.entries.front(), self.entries.back()) else {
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
    pub fn has_space(&self, bytes: usize) -> bool {
        !self.entries.is_full() && self.find_space(bytes).is_some()
    }

    /// Appends a request and reserves `bytes` for its data. Returns `None` if it does not fit.
    pub fn push(&mut self, run: SectorRange, bytes: usize, part: T) -> Option<&mut Entry<T>> {
        let at = self.find_space(bytes)?;
        let entry = Entry {
            number: self.next,
            run,
            at,
            disk: DiskState::Waits,
            part,
            bytes,
            clear_from: self.next,
        };
        self.entries.push_back(entry).ok()?;
        self.next += 1;
        self.used += bytes;
        self.entries.back_mut()
    }

    /// The entries, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Entry<T>> {
        self.entries.iter()
    }

    /// The entries from this number on.
    pub fn from(&self, number: u64) -> impl Iterator<Item = &Entry<T>> {
        let first = self.next - self.entries.len() as u64;
        // There are few entries.
        let skipped = (number.clamp(first, self.next) - first) as usize;
        (skipped..self.entries.len()).filter_map(|at| self.entries.get(at))
    }

    /// The entries, oldest first.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry<T>> {
        self.entries.iter_mut()
    }

    /// The entry with that number.
    pub fn get_mut(&mut self, number: u64) -> Option<&mut Entry<T>> {
        let first = self.entries.front()?.number;
        let at = usize::try_from(number.checked_sub(first)?).ok()?;
        self.entries.get_mut(at)
    }

    /// Whether an entry that satisfies the predicate overlaps `run`.
    #[must_use]
    pub fn overlaps(&self, run: &SectorRange, is_in_flight: impl Fn(&Entry<T>) -> bool) -> bool {
        let mut entries = self.entries.iter();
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
        let oldest = self.next - self.entries.len() as u64;
        let is_free = self.fault.is(Mutation::OrderIgnored);
        let (front, back) = self.entries.as_mut_slices();
        for at in 0..front.len() + back.len() {
            let get = |at: usize| front.get(at).unwrap_or_else(|| &back[at - front.len()]);
            let entry = get(at);
            if entry.disk != DiskState::Waits {
                continue;
            }
            let Some(operation) = operation(entry) else {
                continue;
            };
            let holds =
                |it: &Entry<T>| it.run.overlaps(&entry.run) && (!it.is_settled() || keeps(it));
            // There are few entries.
            let unseen = entry.clear_from.saturating_sub(oldest) as usize;
            let holder = (0..unseen).rfind(|at| !is_free && holds(get(*at)));
            let entry = match at.checked_sub(front.len()) {
                Some(at) => &mut back[at],
                None => &mut front[at],
            };
            entry.clear_from = holder.map_or(0, |at| oldest + at as u64 + 1);
            if holder.is_none() {
                if !board.submit(entry.tag(), operation, entry.run, entry.at) {
                    return false;
                }
                entry.disk = DiskState::Underway;
            }
        }
        true
    }

    /// Records a disk completion, and returns the entry with this tag if there is one.
    pub fn complete(&mut self, tag: Tag, succeeded: bool) -> Option<&mut Entry<T>> {
        let mut entries = self.entries.iter_mut();
        let entry = entries.find(|it| it.tag() == tag && it.disk == DiskState::Underway)?;
        entry.disk = if succeeded {
            DiskState::Done
        } else {
            DiskState::Failed
        };
        Some(entry)
    }

    /// Fails all unfinished requests, after the loss of the disk.
    pub fn fail(&mut self) {
        for entry in &mut self.entries {
            if !entry.is_settled() {
                entry.disk = DiskState::Failed;
            }
        }
    }

    /// Removes entries from the front as long as `is_over` holds.
    pub fn release(&mut self, is_over: impl Fn(&Entry<T>) -> bool) {
        while self.entries.front().is_some_and(&is_over)
            && let Some(entry) = self.entries.pop_front()
        {
            self.used -= entry.bytes;
        }
    }
}

impl<T> Default for RequestQueue<T> {
    fn default() -> Self {
        Self::new()
    }
}
