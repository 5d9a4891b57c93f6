//! A guest that remembers of each sector what it was told: what it finds there later must be that, or newer.

use std::collections::BTreeSet;

use cluster_proto::replication::queue::SectorRange;

use super::checksums::{BLOCK_SECTORS, BlockId};
use super::disk::{Disk, fill};
use crate::violation::{Violation, violation};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Promise {
    Nothing,
    /// That it was written, or the guest has read it.
    Written,
    Durable,
}

/// The guest, and whoever relies on what it was told.
pub struct Guest {
    /// What was written to each sector, in order, and what was told of that.
    sectors: Vec<Vec<Vec<(u64, Promise)>>>,
    next: u64,
    /// Under way: token, sectors, number.
    writes: Vec<(u32, SectorRange, u64)>,
    /// And flushes, with the first number that was under way when they began.
    flushes: Vec<(u32, u64)>,
    token: u32,
    /// Writes that have failed since it started: the disk may have what they wrote, or not.
    failed: Vec<u64>,
    /// Sectors whose blocks were suspect when it started, and that it has neither read nor written since.
    unseen: BTreeSet<(usize, usize)>,
    /// Blocks about which nothing is promised any more: they were damaged, and have lost their checksums.
    pub unguarded: BTreeSet<BlockId>,
    /// Writes that were answered, and went well.
    pub acknowledged: u64,
    /// The newest write of which it was told that it is durable.
    pub durable: u64,
}

impl Guest {
    /// One with volumes of so many sectors.
    pub fn new(sizes: &[u64]) -> Self {
        let volume = |sectors: &u64| (0..*sectors).map(|_| vec![(0, Promise::Durable)]).collect();
        Self {
            sectors: sizes.iter().map(volume).collect(),
            next: 1,
            writes: Vec::new(),
            flushes: Vec::new(),
            token: 0,
            failed: Vec::new(),
            unseen: BTreeSet::new(),
            unguarded: BTreeSet::new(),
            acknowledged: 0,
            durable: 0,
        }
    }

    fn histories(&mut self, run: &SectorRange) -> impl Iterator<Item = &mut Vec<(u64, Promise)>> {
        let first = run.first as usize;
        self.sectors[usize::from(run.volume)][first..first + run.sectors as usize].iter_mut()
    }

    /// Begins to write, perhaps where it writes already: the token, and what to fill the bytes with.
    pub fn write(&mut self, run: SectorRange) -> (u32, impl FnOnce(&mut [u8]) + use<>) {
        let number = self.next;
        self.next += 1;
        self.token += 1;
        self.writes.push((self.token, run, number));
        self.histories(&run)
            .for_each(|it| it.push((number, Promise::Nothing)));
        (self.token, move |bytes: &mut [u8]| fill(bytes, number))
    }

    /// Wants everything durable that was answered: the token.
    pub fn flush(&mut self) -> u32 {
        self.token += 1;
        let written = self.writes.iter().map(|it| it.2).min().unwrap_or(self.next);
        self.flushes.push((self.token, written));
        self.token
    }

    /// What it asked for by this token has ended.
    pub fn on_completion(&mut self, token: u32, succeeded: bool) {
        if let Some(at) = self.writes.iter().position(|it| it.0 == token) {
            let (_, run, number) = self.writes.swap_remove(at);
            if !succeeded {
                self.failed.push(number);
            } else {
                self.acknowledged += 1;
                for sector in run.first..run.first + u64::from(run.sectors) {
                    self.unseen.remove(&(run.volume.into(), sector as usize));
                }
                for history in self.histories(&run) {
                    if let Some(its) = history.iter_mut().find(|it| it.0 == number) {
                        its.1 = Promise::Written;
                    }
                }
            }
        }
        if let Some(at) = self.flushes.iter().position(|it| it.0 == token) {
            let (_, before) = self.flushes.swap_remove(at);
            if succeeded {
                let is_settled = |it: &[(u64, Promise)]| matches!(it, [(_, Promise::Durable)]);
                for history in self
                    .sectors
                    .iter_mut()
                    .flatten()
                    .filter(|it| !is_settled(it))
                {
                    let written = history.iter_mut();
                    for its in written.filter(|it| it.0 < before && it.1 == Promise::Written) {
                        its.1 = Promise::Durable;
                        self.durable = self.durable.max(its.0);
                    }
                    forget_old(history);
                }
            }
        }
    }

    /// It starts anew, and looks at everything. `is_cut`: all power was lost, and what was not flushed may be lost.
    ///
    /// # Errors
    /// `what was told`, if something is missing.
    pub fn start(&mut self, disk: &Disk, is_cut: bool) -> Result<(), Violation> {
        self.writes.clear();
        self.flushes.clear();
        self.failed.clear();
        self.unseen.clear();
        for volume in 0..self.sectors.len() {
            for sector in 0..self.sectors[volume].len() {
                let history = self.sectors[volume][sector].iter_mut();
                for its in history.filter(|it| is_cut && it.1 == Promise::Written) {
                    its.1 = Promise::Nothing;
                }
                match disk.is_suspect((volume, sector / BLOCK_SECTORS)) {
                    true => _ = self.unseen.insert((volume, sector)),
                    false => self.find(volume, sector, disk.read(volume, sector))?,
                }
            }
        }
        Ok(())
    }

    /// It sees a sector for the first time since it started. What it finds has to stay.
    fn find(&mut self, volume: usize, sector: usize, found: u64) -> Result<(), Violation> {
        if self.unguarded.contains(&(volume, sector / BLOCK_SECTORS)) {
            return Ok(());
        }
        let history = &mut self.sectors[volume][sector];
        let at = history.iter().position(|it| it.0 == found);
        let needed = history.iter().rposition(|it| it.1 >= Promise::Written);
        if at.is_none() || at < needed {
            let known = &history[needed.unwrap_or(0)..];
            let detail =
                format!("sector {sector} of volume {volume} has {found}, and was {known:?}");
            return violation("what was told", detail);
        }
        history.truncate(at.unwrap_or(0) + 1);
        if let Some(last) = history.last_mut() {
            last.1 = last.1.max(Promise::Written);
        }
        forget_old(history);
        Ok(())
    }

    /// Looks at everything, while it writes nothing.
    ///
    /// # Errors
    /// `what was told`, if something is missing.
    pub fn verify_all(&mut self, disk: &Disk) -> Result<(), Violation> {
        self.start(disk, false)
    }

    /// The number of the last write.
    pub fn newest(&self) -> u64 {
        self.next - 1
    }

    /// Whether it waits for nothing.
    pub fn is_idle(&self) -> bool {
        self.writes.is_empty() && self.flushes.is_empty()
    }

    /// It goes on on another board, and was [at rest](Self::is_idle): nothing may have changed.
    ///
    /// # Errors
    /// `what is read`, if it has.
    pub fn resume(&mut self, disk: &Disk) -> Result<(), Violation> {
        for (volume, sectors) in (0..).zip(self.sectors.iter().map(Vec::len).collect::<Vec<_>>()) {
            for first in 0..sectors as u64 {
                let sectors = 1;
                self.read(
                    disk,
                    &SectorRange {
                        volume,
                        first,
                        sectors,
                    },
                )?;
            }
        }
        Ok(())
    }

    /// It reads a sector that it does not write. If its block is suspect, the disk does not tell what it would get.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub fn read(&mut self, disk: &Disk, run: &SectorRange) -> Result<(), Violation> {
        let (volume, sector) = (usize::from(run.volume), run.first as usize);
        match disk.is_suspect((volume, sector / BLOCK_SECTORS)) {
            true => Ok(()),
            false => self.get(run, disk.read(volume, sector)),
        }
    }

    /// It is given the number `found` for a sector that it does not write.
    ///
    /// # Errors
    /// `what is read`, if that is not what was written last.
    pub fn get(&mut self, run: &SectorRange, found: u64) -> Result<(), Violation> {
        let (volume, sector) = (usize::from(run.volume), run.first as usize);
        if self.unseen.remove(&(volume, sector))
            || self.unguarded.contains(&(volume, sector / BLOCK_SECTORS))
        {
            return self.find(volume, sector, found);
        }
        let history = &self.sectors[volume][sector];
        let newest = history.last().map(|it| it.0);
        let has_failed = |it: &&(u64, Promise)| self.failed.contains(&it.0);
        let unsure = history.iter().rev().take_while(has_failed).count();
        let mut possible = history.iter().rev().take(unsure + 1);
        if !possible.any(|it| it.0 == found) {
            let detail = format!("sector {sector} of volume {volume} has {found}, not {newest:?}");
            return violation("what is read", detail);
        }
        Ok(())
    }
}

/// What lies before the newest durable write can never come back.
fn forget_old(history: &mut Vec<(u64, Promise)>) {
    if let Some(at) = history.iter().rposition(|it| it.1 == Promise::Durable) {
        history.drain(..at);
    }
}
