//! Copies a pool that is in use, in rounds like a live migration. Each byte keeps its offset.
//!
//! The first round takes what the pool occupies, and each later one what was written since the one before began. A
//! round on an idle disk therefore leaves an exact copy.

use core::ops::Range;

use el2_hyp::volume::{SECTOR_BYTES, Sector};
use platform::disk::Operation;
use storage::ERASE_BYTES;
use storage::label::PoolLabel;

use super::change::{Change, SOURCE_FAILED};
use super::usb::{Buffer, SpareDisk};
use super::{Fallible, NO_MEMORY, sleep_us, until, yield_now};
use crate::disk::{BoardDisk, BoardIo, DirtyMap, DiskDriver, HANG_TIMEOUT_US};
use crate::pool::{BoardPool, checksum};
use crate::time;

/// One request. It holds an SD card for 12 ms.
const RUN_BYTES: u64 = 256 << 10;
/// After a request, a disk with other users is left to them for twice as long as it took, up to this.
const MAX_REST_US: u64 = 25_000;
/// This much may be left for the last round, during which the board is silent.
const LAST_ROUND_BYTES: u64 = 16 << 20;
/// How many granules one step looks at.
const GRANULES_PER_STEP: u64 = 512;
const READ_ATTEMPTS: usize = 3;
/// A disk that has lost more than two erase blocks is failing as a whole.
const MAX_UNREADABLE_SECTORS: u32 = (2 * ERASE_BYTES / SECTOR_BYTES) as u32;
/// What an unreadable sector becomes. It fails its checksum, whereas zeros would pass for the end of a journal.
const UNREADABLE: u8 = 0xbd;

pub struct Copier<'a, D: DiskDriver> {
    from: &'static BoardDisk<D>,
    to: &'a mut SpareDisk<D>,
    change: &'a Change,
    body: Range<u64>,
    /// The pool, until the first round has asked it what it occupies.
    pool: Option<&'static BoardPool>,
    /// Blocks without a checksum would hide a sector that was lost.
    has_unverified_blocks: bool,
    /// The clean map for the next round.
    spare_map: Option<DirtyMap>,
    buffer: Buffer,
    /// What this round has yet to copy.
    left_bytes: u64,
    /// The disk's count of completions after the last read.
    completions: u64,
}

impl<'a, D: DiskDriver> Copier<'a, D> {
    pub fn new(
        from: &'static BoardDisk<D>,
        pool: &'static BoardPool,
        label: &PoolLabel,
        to: &'a mut SpareDisk<D>,
        change: &'a Change,
    ) -> Fallible<Self> {
        let new_map = || DirtyMap::new(label.body().end).ok_or(NO_MEMORY);
        let copier = Self {
            from,
            to,
            change,
            body: label.body(),
            pool: Some(pool),
            has_unverified_blocks: pool
                .lock()
                .is_some_and(|it| it.pool().unverified_bytes() > 0),
            spare_map: Some(new_map()?),
            buffer: Buffer::new(RUN_BYTES as usize)?,
            left_bytes: 0,
            completions: from.completions(),
        };
        from.track_writes(Some(new_map()?));
        Ok(copier)
    }

    /// Runs rounds until little is left, or until they stop gaining on the writers.
    pub async fn converge(&mut self) -> Fallible {
        loop {
            let before = self.change.done_bytes.get();
            self.round().await?;
            if !(LAST_ROUND_BYTES..(self.change.done_bytes.get() - before) / 2)
                .contains(&self.from.tracked_bytes())
            {
                return Ok(());
            }
        }
    }

    pub async fn round(&mut self) -> Fallible {
        let (from, pool) = (self.from, self.pool.take());
        let mut map = from
            .track_writes(self.spare_map.take())
            .ok_or(SOURCE_FAILED)?;
        // A read could overtake a write that only the old map has noted. Two generations later there is none.
        for _ in 0..2 {
            let generation = from.generation();
            until(|| from.is_idle() || from.is_lost() || from.generation() != generation).await;
        }
        let queue = || pool.and_then(BoardPool::lock);
        self.left_bytes = queue().map_or(map.dirty_bytes(), |it| it.pool().occupied_bytes());
        let (granule_bytes, mut run) = (map.granule_bytes(), 0..0);
        for index in 0..self.body.end.div_ceil(granule_bytes) {
            let offset = index * granule_bytes;
            let granule = offset.max(self.body.start)..self.body.end.min(offset + granule_bytes);
            let is_needed =
                map.take(offset) || queue().is_some_and(|it| it.pool().uses(granule.clone()));
            if is_needed && !granule.is_empty() {
                if run.end != granule.start {
                    self.copy(core::mem::replace(&mut run, granule.clone()))
                        .await?;
                }
                run.end = granule.end;
            }
            if index.is_multiple_of(GRANULES_PER_STEP) {
                yield_now().await;
            }
        }
        self.spare_map = Some(map);
        self.copy(run).await?;
        self.change.left_bytes.set(0);
        if from.is_lost() {
            Err(SOURCE_FAILED.into())
        } else {
            Ok(())
        }
    }

    /// Copies a range, and reads it back.
    async fn copy(&mut self, range: Range<u64>) -> Fallible {
        for offset in range.clone().step_by(RUN_BYTES as usize) {
            let (length, started) = (RUN_BYTES.min(range.end - offset) as usize, time::now());
            if !self.read(offset, 0..length).await? {
                self.salvage(offset, length).await?;
            }
            let before = core::mem::replace(&mut self.completions, self.from.completions());
            let rest = sleep_us(match self.completions - before {
                1 => 0,
                _ => MAX_REST_US.min(2 * time::microseconds(time::now().since(started))),
            });
            let sum = checksum(self.to.data(length));
            self.to.write(offset, length).await?;
            self.to.data(length).fill(0);
            if checksum(self.to.read(offset, length).await?) != sum {
                return Err("the USB disk returns other bytes than were written: use another disk or adapter".into());
            }
            self.left_bytes = self.left_bytes.saturating_sub(length as u64);
            self.change.done_bytes.update(|it| it + length as u64);
            self.change
                .left_bytes
                .set(self.left_bytes + self.from.tracked_bytes());
            rest.await;
        }
        Ok(())
    }

    /// Reads a run sector by sector.
    async fn salvage(&mut self, offset: u64, length: usize) -> Fallible {
        'sectors: for at in (0..length).step_by(SECTOR_BYTES as usize) {
            let part = at..at + SECTOR_BYTES as usize;
            for _ in 0..READ_ATTEMPTS {
                if self.read(offset, part.clone()).await? {
                    continue 'sectors;
                }
            }
            self.to.data(length)[part].fill(UNREADABLE);
            self.change.unreadable_sectors.update(|it| it + 1);
            if self.has_unverified_blocks
                || self.change.unreadable_sectors.get() > MAX_UNREADABLE_SECTORS
            {
                return Err("its present disk is too damaged to be copied: export or back up the volumes that have no \
                            other copy, and use --empty".into());
            }
        }
        Ok(())
    }

    /// Reads a part of the run at `offset` into the target's buffer. Returns false if it is unreadable.
    async fn read(&mut self, offset: u64, part: Range<usize>) -> Fallible<bool> {
        let (from, change) = (self.from, self.change);
        change.check()?;
        let first = from.absolute(Sector((offset + part.start as u64) / SECTOR_BYTES));
        change.read_result.set(None);
        from.transfer(
            BoardIo::Move,
            Operation::Read,
            first,
            self.buffer.memory(),
            part.len(),
        )
        .map_err(|_| SOURCE_FAILED)?;
        self.buffer.is_lent = true;
        let deadline = time::after_us(2 * HANG_TIMEOUT_US);
        until(|| change.read_result.get().is_some() || from.is_lost() || time::now() > deadline)
            .await;
        let Some(result) = change.read_result.get() else {
            return Err(SOURCE_FAILED.into());
        };
        self.buffer.is_lent = false;
        self.to.data(part.end)[part.start..]
            .copy_from_slice(self.buffer.memory().bytes(part.len()));
        Ok(result.is_ok())
    }
}

impl<D: DiskDriver> Drop for Copier<'_, D> {
    fn drop(&mut self) {
        self.from.track_writes(None);
    }
}
