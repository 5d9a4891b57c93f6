//! What is under way, in its order, with its bytes in a ring of memory.
//!
//! Of two entries that overlap, the later one reaches the disk when the earlier one has ended. So all boards' disks
//! have the same bytes, whatever they do at the same time.

use heapless::Deque;

use super::fault::{Fault, Mutation};
use super::{BLOCK, Board, Operation, RING, SECTOR, SEGMENT, Tag};
use crate::manifest::MAX_DISKS;

/// Entries at once, at most.
pub const ENTRIES: usize = 128;

/// Sectors of a block.
const BLOCK_SECTORS: u32 = (BLOCK / SECTOR) as u32;

/// Sectors of one of a guest's volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SectorRange {
    /// Which of its replicated volumes, in their order.
    pub volume: u8,
    /// The first sector.
    pub first: u64,
    /// How many.
    pub sectors: u32,
}

impl SectorRange {
    /// None of any volume.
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

    /// Whether volumes with so many sectors have all of it.
    #[must_use]
    pub fn is_within(&self, sizes: &[u64]) -> bool {
        let end = self.first.saturating_add(self.sectors.into());
        let size = sizes.get(usize::from(self.volume));
        size.is_some_and(|sectors| end <= *sectors)
    }

    /// Whether a record may be of it: it has sectors, at most a [`SEGMENT`], of a volume that a guest can have.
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

/// How far the board's disk is with an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskState {
    /// It is not to have it yet, or has no room.
    Waits,
    /// It has it.
    Underway,
    /// It is done, and well.
    Done,
    /// It has failed.
    Failed,
}

/// Something under way.
#[derive(Clone, Debug)]
pub struct Entry<T> {
    /// Its number: one more than that of the entry before.
    pub number: u64,
    /// What it is about.
    pub run: SectorRange,
    /// Where its bytes are in the ring.
    pub at: usize,
    /// How far the disk is.
    pub disk: DiskState,
    /// What else is to be known of it.
    pub part: T,
    bytes: usize,
    /// No entry from that number on keeps it from its sectors, so none is looked at twice.
    clear_from: u64,
}

impl<T> Entry<T> {
    /// Whether the disk has ended with it.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        matches!(self.disk, DiskState::Done | DiskState::Failed)
    }

    /// What the disk calls it: no two at once have the same.
    #[must_use]
    pub fn tag(&self) -> Tag {
        Tag(self.number as u32 & !Tag::OWN.0)
    }
}

/// What is under way.
pub struct RequestQueue<T> {
    entries: Deque<Entry<T>, ENTRIES>,
    next: u64,
    /// Bytes that entries have of the ring.
    used: usize,
    /// Which deliberate fault to make.
    pub fault: Fault,
}

impl<T> RequestQueue<T> {
    /// Nothing.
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

    /// Whether there is nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// How many more entries there may be.
    #[must_use]
    pub fn free_entries(&self) -> usize {
        ENTRIES - self.entries.len()
    }

    /// Where the next entry's bytes can be, if there is room for so many.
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

    /// Whether an entry of so many bytes finds room.
    #[must_use]
    pub fn has_space(&self, bytes: usize) -> bool {
        !self.entries.is_full() && self.find_space(bytes).is_some()
    }

    /// Adds an entry, with room for so many bytes; its number. None if there is no room.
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

    /// All, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Entry<T>> {
        self.entries.iter()
    }

    /// Those from that number on.
    pub fn from(&self, number: u64) -> impl Iterator<Item = &Entry<T>> {
        let first = self.next - self.entries.len() as u64;
        // There are few entries.
        let skipped = (number.clamp(first, self.next) - first) as usize;
        (skipped..self.entries.len()).filter_map(|at| self.entries.get(at))
    }

    /// All, the oldest first, to be changed.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry<T>> {
        self.entries.iter_mut()
    }

    /// The entry with that number.
    pub fn get_mut(&mut self, number: u64) -> Option<&mut Entry<T>> {
        let first = self.entries.front()?.number;
        let at = usize::try_from(number.checked_sub(first)?).ok()?;
        self.entries.get_mut(at)
    }

    /// Whether sectors are under way.
    #[must_use]
    pub fn overlaps(&self, run: &SectorRange, is_in_flight: impl Fn(&Entry<T>) -> bool) -> bool {
        let mut entries = self.entries.iter();
        entries.any(|entry| entry.run.overlaps(run) && is_in_flight(entry))
    }

    /// Gives the disk what waits for it and may go. `operation` says what is to be done with an entry, if anything;
    /// `keeps` whether one that the disk is done with still keeps others from its sectors, which it never begins to do
    /// again. False when the disk takes nothing more.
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

    /// The disk is done with an entry. None if it is none of these.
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

    /// The disk does nothing any more: what it had, or was to have, has failed.
    pub fn fail(&mut self) {
        for entry in &mut self.entries {
            if !entry.is_settled() {
                entry.disk = DiskState::Failed;
            }
        }
    }

    /// Drops the oldest entries that are over.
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
