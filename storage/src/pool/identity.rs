//! Recognises a pool's disk when it returns after a pause, with a few reads and without a second pool in memory.
//!
//! Whoever else writes to a pool either continues its journal or commits a superblock. So the disk is unchanged if its
//! newest superblock, and all journal sectors after the durable ones, are this pool's own.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use super::{Pool, ReopenError};
use crate::async_io::AsyncDevice;
use crate::catalog::Change;
use crate::codec::{Reader, Writer};
use crate::io::Checksum;
use crate::journal::{HEADER_BYTES, Header};
use crate::label::PoolLabel;
use crate::layout::{Layout, SECTOR_BYTES};
use crate::record::{MAX_CHANGE_BYTES, Record};
use crate::superblock::{Expected, Superblock};

/// What a disk must hold for a paused pool to go on with it. It may lack any write that was not flushed.
pub struct DiskIdentity {
    id: u64,
    layout: Layout,
    checksum: Checksum,
    /// The generation of the newest superblock that has been flushed.
    generation: u64,
    /// The digest of the next one, if that is being written.
    next_superblock: Option<u32>,
    /// The last durable sector of the journal, unless a checkpoint has applied it.
    durable_sector: Option<u64>,
    /// The later sectors that may have been written, and a digest of each of their records.
    pending_sectors: Range<u64>,
    pending_records: Vec<u32>,
}

impl Pool {
    /// Describes this pool's disk. The result is valid for as long as none of the pool's writes reaches the disk.
    #[must_use]
    #[cold]
    pub fn disk_identity(&self) -> DiskIdentity {
        let (checksum, durable) = (self.checksum(), self.journal.durable);
        let (generation, next_superblock) = self.checkpoint.superblocks();
        let issued = self.journal.issued();
        let digest = |lsn| record_digest(self.log.record(lsn), self.log.change(lsn), checksum);
        DiskIdentity {
            id: self.checkpoint.pool_id(),
            layout: self.store.layout.clone(),
            checksum,
            generation,
            next_superblock: next_superblock.map(|it| superblock_digest(it, checksum)),
            durable_sector: (durable.sector > self.log.start.sector).then(|| durable.sector - 1),
            pending_sectors: durable.sector..issued.sector,
            pending_records: (durable.lsn..issued.lsn).map(digest).collect(),
        }
    }
}

fn record_digest(record: &Record, change: Option<&Change>, checksum: Checksum) -> u32 {
    let mut bytes = [0; MAX_CHANGE_BYTES];
    record.encode(change, &mut Writer(&mut bytes));
    checksum(&bytes)
}

/// The checksum that the superblock is stored with. One over all its bytes would be the same for every superblock.
fn superblock_digest(superblock: &Superblock, checksum: Checksum) -> u32 {
    Reader(superblock.encode(&mut vec![0; superblock.bytes()], checksum)).u32()
}

impl DiskIdentity {
    /// Reads the disk, and writes nothing.
    ///
    /// # Errors
    /// It is another disk, an older copy, or has been written to elsewhere.
    pub async fn check(&self, device: &mut dyn AsyncDevice) -> Result<(), ReopenError> {
        if !PoolLabel::names_only(self.id, device, self.checksum).await {
            return Err(ReopenError::Missing);
        }
        self.check_superblock(device).await?;
        self.check_journal(device).await
    }

    async fn check_superblock(&self, device: &mut dyn AsyncDevice) -> Result<(), ReopenError> {
        let expected = Expected {
            id: self.id,
            layout: &self.layout,
        };
        let newest = Superblock::find(device, Some(expected), self.checksum).await;
        let newest = newest.map_err(|_| ReopenError::Missing)?;
        let is_next = self.next_superblock == Some(superblock_digest(&newest, self.checksum));
        if newest.generation < self.generation {
            Err(ReopenError::Older)
        } else if newest.generation > self.generation && !is_next {
            Err(ReopenError::Changed)
        } else {
            Ok(())
        }
    }

    async fn check_journal(&self, device: &mut dyn AsyncDevice) -> Result<(), ReopenError> {
        if let Some(sequence) = self.durable_sector
            && self.read_copies(device, sequence).await.is_empty()
        {
            return Err(ReopenError::Older);
        }
        let mut records = self.pending_records.as_slice();
        // Another writer would have continued the journal at its first gap, or before.
        for sequence in self.pending_sectors.start..=self.pending_sectors.end {
            let copies = self.read_copies(device, sequence).await;
            let is_own = |(header, sector): &(Header, Vec<u8>)| {
                self.pending_sectors.contains(&sequence)
                    && self.has_records(header, sector, records)
            };
            match copies.first() {
                None => break,
                Some(_) if !copies.iter().all(is_own) => return Err(ReopenError::Changed),
                Some((header, _)) => records = &records[header.records.into()..],
            }
        }
        Ok(())
    }

    /// Returns true if the sector has the first of these records, and all of them if it ends an ordinary sync.
    fn has_records(&self, header: &Header, sector: &[u8], digests: &[u32]) -> bool {
        let Some((own, rest)) = digests.split_at_checked(header.records.into()) else {
            return false;
        };
        let mut from = Reader(&sector[HEADER_BYTES..]);
        let is_next = |digest: &u32| {
            Record::decode(&mut from).is_some_and(|(record, change)| {
                record_digest(&record, change.as_ref(), self.checksum) == *digest
            })
        };
        own.iter().all(is_next) && (rest.is_empty() || !header.ends_sync() || header.is_inline())
    }

    /// The intact copies of a journal sector.
    async fn read_copies(
        &self,
        device: &mut dyn AsyncDevice,
        sequence: u64,
    ) -> Vec<(Header, Vec<u8>)> {
        let mut copies = Vec::new();
        for offset in self.layout.journal_sector(sequence) {
            let mut sector = vec![0; SECTOR_BYTES];
            device.read_salvaging(offset, &mut sector).await;
            let header = Header::decode(&sector, self.id, sequence, self.checksum);
            copies.extend(header.filter(|it| !it.is_receipt()).map(|it| (it, sector)));
        }
        copies
    }
}
