//! The operations that no checkpoint has applied yet, in order and indexed by block.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::catalog::Change;
use crate::record::{Operation, Record};
use crate::ring::Ring;

/// Discards are searched linearly on every read, so there are few.
pub const MAX_DISCARDS: usize = 512;
/// Large discards wait while those in the log make a checkpoint read this many leaves: two seconds on an SD card.
pub const MAX_DISCARDED_LEAVES: u64 = 2048;
pub const MAX_CHANGES: usize = 256;
/// The most operations that are not visible yet.
pub const MAX_PENDING: usize = 128;
/// The first LSN of a new pool. Zero ends a hash chain.
pub const FIRST_LSN: u64 = 1;
/// 2^64 divided by the golden ratio, which spreads consecutive keys.
const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// A point between two operations, with running totals. The difference of two marks is what lies between them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mark {
    pub lsn: u64,
    /// Blocks written to the staging ring.
    pub staged: u64,
    /// Writes and discards, however many records they have.
    pub operations: u64,
    /// The sum of [`Operation::debt`].
    pub debt: u64,
    /// Operations with [`Record::GROWS`].
    pub growth: u64,
    /// The journal's next sector, if a sync ended here.
    pub sector: u64,
}

impl Mark {
    /// Moves past the next record.
    #[inline(always)]
    fn pass(&mut self, record: &Record) {
        if record.has(Record::FIRST) {
            self.operations += 1;
            self.debt += record.operation.debt();
            self.growth += u64::from(record.has(Record::GROWS));
        }
        self.staged += u64::from(record.operation == Operation::Staged);
        self.lsn += 1;
    }
}

#[derive(Clone, Copy, Default)]
struct Link {
    record: Record,
    /// The LSN of the next older write in the same bucket. One before the log's start ends the chain.
    older: u64,
}

#[derive(Clone, Default)]
struct Pending {
    /// The operation's LSN.
    end: u64,
    is_written: bool,
}

pub struct Log {
    ring: Vec<Link>,
    /// The LSN of the newest visible write in each bucket.
    buckets: Vec<u64>,
    /// Unknown to guests, so that they cannot aim at one bucket.
    seed: u64,
    discards: VecDeque<u64>,
    changes: VecDeque<(u64, Change)>,
    pending: Ring<Pending, MAX_PENDING>,
    /// An upper estimate of the leaves that lie wholly inside the discards.
    pub discarded_leaves: u64,
    pub start: Mark,
    pub visible: Mark,
    pub end: Mark,
    /// The LSN of the newest visible change. A snapshot may need the writes before it, even if they are overwritten.
    last_change: u64,
}

impl Log {
    pub fn new(capacity: u32, start: Mark, seed: u64) -> Self {
        Self {
            ring: vec![Link::default(); capacity as usize],
            buckets: vec![0; capacity as usize / 2],
            seed,
            discards: VecDeque::with_capacity(MAX_DISCARDS),
            changes: VecDeque::with_capacity(MAX_CHANGES),
            pending: Ring::new(Pending::default()),
            start,
            visible: start,
            end: start,
            last_change: 0,
            discarded_leaves: 0,
        }
    }

    /// The sizes of the two large allocations of [`Self::new`].
    pub fn table_bytes(capacity: usize) -> [usize; 2] {
        [
            capacity * size_of::<Link>(),
            capacity / 2 * size_of::<u64>(),
        ]
    }

    pub fn memory_bytes(&self) -> usize {
        let queues = MAX_DISCARDS * size_of::<u64>()
            + MAX_CHANGES * size_of::<(u64, Change)>()
            + MAX_PENDING * size_of::<Pending>();
        size_of_val(&*self.ring) + size_of_val(&*self.buckets) + queues
    }

    pub fn discards(&self) -> usize {
        self.discards.len()
    }

    /// A volume's discards before `limit`, with their LSNs.
    pub fn discards_of(&self, slot: u16, limit: u64) -> impl Iterator<Item = (u64, &Record)> {
        let earlier = self.discards.iter().take_while(move |lsn| **lsn < limit);
        earlier
            .map(|lsn| (*lsn, self.record(*lsn)))
            .filter(move |it| it.1.slot == slot)
    }

    #[inline]
    pub fn changes(&self) -> impl Iterator<Item = &Change> {
        self.changes.iter().map(|it| &it.1)
    }

    #[inline]
    pub fn change_count(&self) -> usize {
        self.changes.len()
    }

    pub fn discards_before(&self, lsn: u64) -> usize {
        self.discards.partition_point(|it| *it < lsn)
    }

    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    #[inline]
    fn at(&self, lsn: u64) -> usize {
        lsn as usize & (self.ring.len() - 1)
    }

    #[inline]
    pub fn record(&self, lsn: u64) -> &Record {
        &self.ring[self.at(lsn)].record
    }

    #[inline(always)]
    pub fn change(&self, lsn: u64) -> Option<&Change> {
        if self.record(lsn).operation != Operation::Change {
            return None;
        }
        let at = self.changes.binary_search_by_key(&lsn, |it| it.0).ok()?;
        Some(&self.changes[at].1)
    }

    /// Adds a record to the current operation. The caller has checked that there is room.
    #[inline(always)]
    pub fn push(&mut self, record: Record) {
        let at = self.at(self.end.lsn);
        self.ring[at].record = record;
        if record.operation == Operation::Discard {
            self.discarded_leaves += u64::from(record.checksum);
            self.discards.push_back(self.end.lsn);
        }
        self.end.pass(&record);
    }

    pub fn push_change(&mut self, slot: u16, change: Change) {
        self.changes.push_back((self.end.lsn, change));
        self.push(Record {
            slot,
            ..Record::default()
        });
    }

    /// Ends an operation that waits for its data to be [written](Self::written).
    #[inline]
    pub fn end_write(&mut self) {
        self.pending.push_back(Pending {
            end: self.end.lsn,
            is_written: false,
        });
    }

    /// Ends an operation that waits only for earlier ones.
    #[inline(never)]
    pub fn end_operation(&mut self) {
        self.end_write();
        self.written(self.end.lsn);
    }

    /// Changes the position of the newest operation, which is a write or discard, and returns its dataset's slot.
    pub fn set_last_position(&mut self, position: u64) -> u16 {
        let mut lsn = self.end.lsn;
        loop {
            lsn -= 1;
            let at = self.at(lsn);
            let record = &mut self.ring[at].record;
            record.position = position;
            if record.has(Record::FIRST) {
                return record.slot;
            }
        }
    }

    pub fn mark_lost(&mut self, records: Range<u64>) {
        for lsn in records {
            let at = self.at(lsn);
            self.ring[at].record.flags |= Record::LOST;
        }
    }

    /// Changes the position of records that are not visible yet.
    pub fn set_position(&mut self, records: Range<u64>, position: u64) {
        for lsn in records {
            let at = self.at(lsn);
            self.ring[at].record.position = position;
        }
    }

    /// Notes that the operation that ends at `end` has written its data, and makes visible all that no longer waits.
    #[inline(always)]
    pub fn written(&mut self, end: u64) {
        let mut oldest = self.pending.pop_front_if(|it| it.end == end);
        if oldest.is_none() {
            let operation = self.pending.rfind_mut(|it| it.end == end);
            operation.expect("a write is finished once").is_written = true;
        }
        while let Some(next) = oldest {
            oldest = self.pending.pop_front_if(|it| it.is_written);
            for lsn in self.visible.lsn..next.end {
                let record = *self.record(lsn);
                self.visible.pass(&record);
                match record.operation {
                    Operation::Change => self.last_change = lsn,
                    Operation::Staged | Operation::Direct => self.index(lsn),
                    Operation::Discard | Operation::Patch => {}
                }
            }
        }
    }

    #[inline]
    fn bucket(&self, slot: u16, block: u32) -> usize {
        let key = (u64::from(slot) << 32 | u64::from(block)) ^ self.seed;
        let mixed = key.wrapping_mul(HASH_MULTIPLIER);
        ((mixed ^ mixed >> 32).wrapping_mul(HASH_MULTIPLIER) >> 32) as usize
            & (self.buckets.len() - 1)
    }

    /// Indexes a write, and drops the one that it supersedes, so that a hot block does not make its chain long.
    #[inline(always)]
    fn index(&mut self, lsn: u64) {
        let mut newer = self.at(lsn);
        let Record { slot, block, .. } = self.ring[newer].record;
        let bucket = self.bucket(slot, block);
        self.ring[newer].older = core::mem::replace(&mut self.buckets[bucket], lsn);
        while self.ring[newer].older >= self.start.lsn.max(self.last_change) {
            let at = self.at(self.ring[newer].older);
            let Link { record, older } = self.ring[at];
            if (record.slot, record.block) == (slot, block) {
                self.ring[newer].older = older;
                return;
            }
            newer = at;
        }
    }

    /// The LSN of the newest visible write of a block before `limit`, which is the visible end or a change's LSN.
    #[inline(always)]
    pub fn last_write(&self, slot: u16, block: u32, limit: u64) -> Option<u64> {
        let mut lsn = self.buckets[self.bucket(slot, block)];
        while lsn >= self.start.lsn {
            let Link { record, older } = &self.ring[self.at(lsn)];
            if lsn < limit && (record.slot, record.block) == (slot, block) {
                return Some(lsn);
            }
            lsn = *older;
        }
        None
    }

    /// Raises each element of `newest`, which stand for the blocks from `first` on, to the LSN of the last discard of
    /// that block before `limit`.
    pub fn overlay_discards(&self, slot: u16, first: u32, limit: u64, newest: &mut [Option<u64>]) {
        for (lsn, record) in self.discards_of(slot, limit) {
            for block in
                record.block.max(first)..record.blocks().end.min(first + newest.len() as u32)
            {
                let newest = &mut newest[(block - first) as usize];
                *newest = (*newest).max(Some(lsn));
            }
        }
    }

    /// Drops what a checkpoint has applied.
    pub fn trim(&mut self, start: Mark) {
        self.start = start;
        while let Some(lsn) = self.discards.pop_front_if(|lsn| *lsn < start.lsn) {
            self.discarded_leaves -= u64::from(self.record(lsn).checksum);
        }
        while self.changes.pop_front_if(|it| it.0 < start.lsn).is_some() {}
    }
}
