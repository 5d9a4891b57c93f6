//! Lets a small batch of writes carry its own records, so that a flush after it costs one more command.
//!
//! The sector lies in the sync's first staged block, where a recovery finds it without a search.

use alloc::vec;

use super::Pool;
use super::replay::Repairs;
use crate::async_io::AsyncDevice;
use crate::codec::Reader;
use crate::journal::{HEADER_BYTES, Header, INLINE_WINDOW, SECTOR_RECORDS};
use crate::layout::{SECTOR_BYTES, offset_of};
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
            && self.store.layout.staging_from(end.staged).len() > 1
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
            checksum: self.journal.last_checksum,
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

/// Recovery.
impl Pool {
    /// Finds the checksum of the sector before the log's start, which the first inline sync names.
    pub(super) async fn load_last_checksum(&mut self, device: &mut dyn AsyncDevice) {
        let (sequence, mut sector) = (
            self.log.start.sector.saturating_sub(1),
            vec![0; SECTOR_BYTES],
        );
        for offset in self.store.layout.journal_sector(sequence) {
            device.read_salvaging(offset, &mut sector).await;
            if let Some(header) = self.header(&sector, sequence) {
                return self.journal.last_checksum = header.checksum;
            }
        }
    }

    /// `None` unless `sector` is intact, and is the part of a sync that has this sequence number.
    pub(super) fn header(&self, sector: &[u8], sequence: u64) -> Option<Header> {
        Header::decode(
            sector,
            self.checkpoint.pool_id(),
            sequence,
            self.store.checksums.metadata,
        )
        .filter(|it| !it.is_receipt())
    }

    /// True if `sector` is an inline sync that follows the sector with the checksum `previous`. A release that knows
    /// none leaves them behind when it continues the journal.
    pub(super) fn is_inline_sync(&self, sector: &[u8], sequence: u64, previous: u32) -> bool {
        let records = self.header(sector, sequence).map_or(0, |it| it.records);
        let mut from = Reader(&sector[HEADER_BYTES..]);
        (0..records)
            .map_while(|_| Record::decode(&mut from))
            .any(|(it, _)| {
                it.has(Record::INLINE)
                    && (it.checksum == previous || it.checksum == 0 || previous == 0)
            })
    }

    pub(super) fn staged_offset(&self, staged: u64) -> u64 {
        offset_of(self.store.layout.staging_from(staged).start)
    }

    /// Erases the inline syncs past the log's end, which a later recovery could take for its continuation.
    pub(super) async fn drop_later_inline_syncs(
        &mut self,
        device: &mut dyn AsyncDevice,
        repairs: &mut Repairs,
    ) {
        let ring_end = self.log.start.staged + u64::from(self.store.layout.geometry.log_blocks);
        let (mut staged, mut sector) = (self.log.end.staged, vec![0; SECTOR_BYTES]);
        let mut end = staged + INLINE_WINDOW;
        while staged < end.min(ring_end) {
            let offset = self.staged_offset(staged);
            device.read_salvaging(offset, &mut sector).await;
            if Header::is_from(
                &sector,
                self.checkpoint.pool_id(),
                self.journal.durable.sector,
                self.store.checksums.metadata,
            ) {
                repairs.erase([offset]);
                (self.dropped_sync, end) = (true, staged + INLINE_WINDOW);
            }
            staged += 1;
        }
    }
}
