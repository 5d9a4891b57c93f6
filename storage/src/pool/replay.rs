//! Rebuilds the log from the journal. A sync counts as a whole or not at all.

use alloc::vec;
use alloc::vec::Vec;

use super::Pool;
use crate::async_io::AsyncDevice;
use crate::catalog::Change;
use crate::codec::Reader;
use crate::error::{Error, Result, ensure};
use crate::journal::{HEADER_BYTES, Header, MAX_UNSYNCED, RUN_SECTORS, SECTOR_RECORDS};
use crate::layout::{BLOCK_BYTES, CHUNK_BLOCKS, SECTOR_BYTES, offset_of};
use crate::log::{MAX_CHANGES, MAX_DISCARDS, Mark};
use crate::record::{Operation, Record};

/// How far the journal is searched past its last complete sync: further than a sync can be long.
const LOOKAHEAD_SECTORS: u64 = 1024;
const _: () =
    assert!(LOOKAHEAD_SECTORS > MAX_UNSYNCED / SECTOR_RECORDS + 2 * MAX_CHANGES as u64 + 1);

/// The writes that opening puts off until it has succeeded.
#[derive(Default)]
pub struct Repairs {
    restores: Vec<(u64, Vec<u8>)>,
    /// Sectors past the journal's end that could be taken for a part of its next sync.
    erasures: Vec<u64>,
    /// An unreadable place of the next inline sync. It is erased before the journal is written: if a power cut took a
    /// copy of that too, the two could be hiding a flush.
    torn_inline: Option<u64>,
    /// The restores that a power cut does not explain, because both copies had been flushed.
    pub lost_copies: u64,
}

impl Repairs {
    pub fn restore(&mut self, offset: u64, good: &[u8]) {
        self.restores.push((offset, good.into()));
    }

    pub fn erase(&mut self, offsets: impl IntoIterator<Item = u64>) {
        self.erasures.extend(offsets);
    }

    /// The number of copies that are to be restored.
    pub fn count(&self) -> u64 {
        self.restores.len() as u64
    }

    /// Returns the number of restored copies.
    pub async fn carry_out(self, device: &mut dyn AsyncDevice) -> Result<u64> {
        // After a restart without a power cut, what has been read may be in the disk's cache only.
        device.flush().await?;
        if let Some(offset) = self.torn_inline {
            device.write(offset, &[0; SECTOR_BYTES]).await?;
        }
        for (offset, bytes) in &self.restores {
            device.write(*offset, bytes).await?;
        }
        for offset in &self.erasures {
            device.write(*offset, &[0; SECTOR_BYTES]).await?;
        }
        device.flush().await?;
        Ok(self.count())
    }
}

/// What has been read of one sync.
#[derive(Default)]
struct Sync {
    first: u64,
    /// The sector that continues it, and the checksum which that one must name.
    next: u64,
    previous: u32,
    is_complete: bool,
    is_sealed: bool,
    /// It is inline, and no damage is needed to explain a missing copy.
    is_unmirrored: bool,
    /// It is inline, and has not reached the journal, so no flush has covered it.
    is_unflushed: bool,
    records: Vec<Record>,
    changes: Vec<Change>,
    /// Its restores apply if it counts, and its erasures if it does not.
    repairs: Repairs,
}

impl Sync {
    fn at(first: u64) -> Self {
        Self {
            first,
            next: first,
            ..Self::default()
        }
    }

    fn staged(&self) -> u64 {
        let records = self.records.iter();
        records
            .filter(|it| it.operation == Operation::Staged)
            .count() as u64
    }

    fn extend(&mut self, header: &Header, sector: &[u8]) -> Result<()> {
        let mut from = Reader(&sector[HEADER_BYTES..]);
        for _ in 0..header.records {
            let (record, change) = Record::decode(&mut from).ok_or(Error::Damaged)?;
            self.records.push(record);
            self.changes.extend(change);
        }
        (self.next, self.previous) = (self.next + 1, header.checksum);
        (self.is_complete, self.is_sealed) = (header.ends_sync(), header.is_sealed());
        ensure(
            self.records.len() as u64 <= MAX_UNSYNCED && self.changes.len() <= MAX_CHANGES,
            Error::Damaged,
        )
    }
}

impl Pool {
    /// Refuses a damaged journal. A salvage notes the damage instead, and keeps the log as far as that leads.
    fn require(&mut self, is_intact: bool, is_salvage: bool) -> Result<()> {
        self.lost_log |= !is_intact;
        ensure(is_intact || is_salvage, Error::Damaged)
    }

    pub(super) async fn replay(
        &mut self,
        device: &mut dyn AsyncDevice,
        id: u64,
        repairs: &mut Repairs,
        is_salvage: bool,
    ) -> Result<()> {
        let layout = self.store.layout.clone();
        let start = self.log.start.sector;
        let mut runs = [(); 2].map(|()| vec![0; RUN_SECTORS as usize * SECTOR_BYTES]);
        let mut unreadable = [0; 2];
        let mut inline = vec![0; SECTOR_BYTES];
        // The last complete sync, while nothing has been seen of the one after it.
        let mut unproven: Option<Sync> = None;
        let mut current = Sync::at(start);
        self.load_last_checksum(device).await;
        for sequence in start..start + u64::from(layout.geometry.journal_sectors) {
            if sequence >= current.first + LOOKAHEAD_SECTORS {
                break;
            }
            let at = sequence % RUN_SECTORS;
            if sequence == start || at == 0 {
                let copies = layout.journal_sector(sequence - at);
                for copy in 0..2 {
                    unreadable[copy] = device.read_salvaging(copies[copy], &mut runs[copy]).await;
                }
            }
            let copies = layout.journal_sector(sequence);
            let stored = runs
                .each_ref()
                .map(|run| &run[at as usize * SECTOR_BYTES..][..SECTOR_BYTES]);
            let has_sector = stored.map(|it| self.header(it, sequence).is_some());
            let is_unreadable = unreadable.map(|it| it & 1 << at != 0);
            // An inline sync is flushed to the first copy, or at the end of a run possibly to the second.
            let ends_run = at == RUN_SECTORS - 1;
            let may_hide_flush = is_unreadable[0] || ends_run && is_unreadable[1];
            let (mut sectors, mut is_only_inline) = (stored, false);
            if sequence == current.first && has_sector == [false; 2] {
                let staged = self.log.end.staged + unproven.as_ref().map_or(0, Sync::staged);
                let previous = unproven
                    .as_ref()
                    .map_or(self.journal.last_checksum, |it| it.previous);
                let is_readable = device
                    .read_salvaging(self.staged_offset(staged), &mut inline)
                    .await
                    == 0;
                // With a cache, one power cut can tear both.
                self.require(
                    is_readable || !may_hide_flush || device.has_write_cache(),
                    is_salvage,
                )?;
                let is_free =
                    staged < self.log.start.staged + u64::from(layout.geometry.log_blocks);
                if !is_readable && is_free && !device.has_write_cache() {
                    repairs.torn_inline = Some(self.staged_offset(staged));
                }
                if self.is_inline_sync(&inline, sequence, previous) {
                    (sectors[0], is_only_inline) = (&inline, true);
                }
            }
            // A journal that cannot be read must not be taken for one that ends here, and be erased.
            self.require(
                sequence != current.next || is_unreadable != [true; 2],
                is_salvage,
            )?;
            for copy in [0, 1] {
                // If the newest superblock is lost, the space that an older one refers to may have been reused.
                let is_outdated = |it| {
                    Header::proves_checkpoint(
                        it,
                        id,
                        self.log.start.lsn,
                        self.store.checksums.metadata,
                    )
                };
                self.require(
                    !is_outdated(stored[copy]) && !is_outdated(sectors[copy]),
                    is_salvage,
                )?;
                let header =
                    Header::decode(sectors[copy], id, sequence, self.store.checksums.metadata);
                if header.as_ref().is_some_and(|it| !it.is_receipt()) || is_unreadable[copy] {
                    current.repairs.erasures.push(copies[copy]);
                }
                let Some(header) = header.filter(|it| it.sync >= current.first) else {
                    continue;
                };
                // A later sync proves that this one was complete once.
                self.require(header.sync == current.first, is_salvage)?;
                if let Some(proven) = unproven.take() {
                    if !proven.is_unmirrored {
                        repairs.lost_copies += proven.repairs.count();
                    }
                    self.restore_sync(proven, repairs, is_salvage)?;
                }
                if header.is_receipt() || header.sync != current.first {
                    continue;
                }
                self.dropped_sync = true;
                if (sequence, header.previous) == (current.next, current.previous) {
                    current.extend(&header, sectors[copy])?;
                    // A sector that was written with its data says nothing about that data.
                    current.is_sealed &= !is_only_inline;
                    current.is_unflushed = is_only_inline && !may_hide_flush;
                    current.is_unmirrored = header.is_inline() && (!has_sector[1] || ends_run);
                    for other in (0..2).filter(|it| stored[*it] != sectors[copy]) {
                        current.repairs.restore(copies[other], sectors[copy]);
                    }
                }
            }
            if current.is_complete {
                self.dropped_sync = false;
                unproven = Some(core::mem::replace(&mut current, Sync::at(sequence + 1)));
            }
        }
        repairs.erasures = current.repairs.erasures;
        match unproven {
            Some(last) if last.is_sealed || self.has_data(device, &last).await => {
                self.restore_sync(last, repairs, is_salvage)?
            }
            Some(torn) => {
                self.dropped_sync = true;
                repairs.erasures.extend(torn.repairs.erasures);
            }
            None => {}
        }
        self.drop_later_inline_syncs(device, repairs).await;
        // What has been recovered may be read, so it must not be dropped by the next recovery.
        self.seal(self.end());
        Ok(())
    }

    /// False if a block has other contents than its record names. If the sync may have been flushed, an unreadable
    /// block stays an error, since dropping the sync could replace durable data with older data.
    async fn has_data(&self, device: &mut dyn AsyncDevice, sync: &Sync) -> bool {
        let mut block = vec![0; BLOCK_BYTES];
        for record in &sync.records {
            if !record.is_write() || record.has(Record::LOST) {
                continue;
            }
            if record.address / CHUNK_BLOCKS >= self.store.layout.data.end {
                return false;
            }
            let offset = offset_of(record.address);
            let is_readable = device.read_salvaging(offset, &mut block).await == 0;
            let is_torn = match is_readable {
                true => !self.store.checksums.matches(&block, record.checksum),
                false => sync.is_unflushed,
            };
            if is_torn {
                return false;
            }
        }
        true
    }

    fn restore_sync(&mut self, sync: Sync, repairs: &mut Repairs, is_salvage: bool) -> Result<()> {
        let mut changes = sync.changes.into_iter();
        for record in sync.records {
            let change = (record.operation == Operation::Change)
                .then(|| changes.next())
                .flatten();
            let restored = self.restore_record(record, change, is_salvage);
            self.require(restored.is_ok(), is_salvage)?;
        }
        self.log.end_operation();
        self.journal.synced(
            Mark {
                sector: sync.next,
                ..self.log.end
            },
            sync.is_sealed,
        );
        self.journal.last_checksum = sync.previous;
        repairs.restores.extend(sync.repairs.restores);
        Ok(())
    }

    /// Appends a record after checking all that the rest of the pool takes for granted.
    fn restore_record(
        &mut self,
        record: Record,
        change: Option<Change>,
        is_salvage: bool,
    ) -> Result<()> {
        let (log, layout) = (&self.log, &self.store.layout);
        ensure(
            log.end.lsn - log.start.lsn < layout.geometry.log_blocks.into(),
            Error::Damaged,
        )?;
        if let Some(change) = change {
            ensure(log.change_count() < MAX_CHANGES, Error::Damaged)?;
            self.catalog.check(record.slot, &change)?;
            self.push_change(record.slot, change);
            return Ok(());
        }
        if record.operation == Operation::Patch {
            return self.push_patch(record);
        }
        self.check_writable(record.slot, record.blocks())?;
        let chunk = record.address / CHUNK_BLOCKS;
        let is_valid = match record.operation {
            _ if is_salvage && record.is_write() => chunk < layout.data.end,
            Operation::Staged => record.address == layout.staging_from(log.end.staged).start,
            Operation::Direct if record.has(Record::FIRST) => self.store.space.take(chunk).is_ok(),
            Operation::Direct => layout.data.contains(&chunk),
            _ => log.discards() < MAX_DISCARDS,
        };
        ensure(is_valid, Error::Damaged).map(|()| self.push(record))
    }
}
