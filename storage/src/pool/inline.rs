//! Lets a small batch of writes carry its own records, so that a flush after it costs one more command.
//!
//! The sector lies in the sync's first staged block, where a recovery finds it without a search.

use super::Pool;
use crate::journal::{INLINE_WINDOW, SECTOR_RECORDS};
use crate::layout::offset_of;
use crate::record::{Operation, Record};

/// The state of the batch that is being logged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Inline {
    None,
    /// Its first staged write is to leave a block free.
    Wanted,
    /// That is the disk block.
    Reserved(u32),
}

impl Pool {
    /// True while earlier writes or a sync have yet to complete.
    pub(crate) fn is_writing_log(&self) -> bool {
        self.failure.is_none() && (self.log.pending() > 0 || !self.journal.is_idle(&self.log))
    }

    /// Announces a batch of so many records. The disk has no cache, and is not [writing](Self::is_writing_log), so
    /// the batch's sector proves that all earlier data is durable.
    pub(crate) fn begin_batch(&mut self, records: usize) {
        let (end, journal) = (&self.log.end, &self.journal);
        if end.staged == journal.encoded.staged
            && end.staged - journal.durable.staged < INLINE_WINDOW
            && end.lsn - journal.encoded.lsn + (records as u64) < SECTOR_RECORDS
        {
            self.inline = Inline::Wanted;
        }
    }

    /// Takes the next staged block. A write of `block` must follow in the same operation.
    #[inline(never)]
    pub(super) fn reserve_inline(&mut self, slot: u16, block: u32) {
        let address = self.store.layout.staging_from(self.log.end.staged).start;
        self.log.push(Record {
            operation: Operation::Staged,
            flags: Record::LOST | Record::INLINE,
            slot,
            block,
            address,
            ..Record::default()
        });
        self.inline = Inline::Reserved(address);
    }

    /// Returns the offset of the block that the batch has left free, if any.
    pub(crate) fn end_batch(&mut self) -> Option<u64> {
        match core::mem::replace(&mut self.inline, Inline::None) {
            Inline::Reserved(address) => Some(offset_of(address)),
            Inline::None | Inline::Wanted => None,
        }
    }

    /// The sector for that block. The caller must store it with one of the batch's writes, or else fail that write.
    pub(crate) fn inline_sector(&mut self) -> Option<&[u8]> {
        self.journal.start_inline(&self.log)
    }
}
