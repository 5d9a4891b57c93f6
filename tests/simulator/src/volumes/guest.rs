//! A guest that remembers what it was told about each sector. What it finds there later must be that, or newer.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::replication::queue::SectorRange;

use super::checksums::{BLOCK_SECTORS, BlockId, COLLIDING};
use super::disk::Contents;
use crate::violation::{Violation, violation};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Promise {
    /// The write has failed, and may be on some disks.
    Failed,
    Nothing,
    /// It has completed, or the guest has read it.
    Written,
    Durable,
}

/// One write or discard of a sector.
#[derive(Clone, Copy, Debug)]
struct Version {
    /// The request's token. Tokens grow.
    token: u32,
    /// The number that it leaves in the sector.
    value: u64,
    promise: Promise,
}

/// The versions of a sector that may be on a disk, oldest first.
type History = Vec<Version>;

#[derive(Clone)]
enum Pending {
    Write(SectorRange),
    /// It covers the writes before this token.
    Flush(u32),
    /// With the versions that it may return for each sector.
    Read(SectorRange, Vec<History>),
}

/// The guest, and whoever relies on what it was told.
#[derive(Clone)]
pub struct Guest {
    sectors: Vec<Vec<History>>,
    pending: BTreeMap<u32, Pending>,
    token: u32,
    /// The last token before its last start.
    started_after: u32,
    /// Blocks about which nothing is promised any more: a rollback has restored them from a damaged snapshot.
    pub unguarded: BTreeSet<BlockId>,
    /// The number of writes that have succeeded.
    pub acknowledged: u64,
    /// The token of the newest write of which it was told that it is durable.
    pub durable: u32,
}

fn settled(value: u64) -> History {
    vec![Version {
        token: 0,
        value,
        promise: Promise::Durable,
    }]
}

/// The versions that a read may return: the newest that was promised, and all later ones.
fn readable(history: &[Version]) -> &[Version] {
    &history[history
        .iter()
        .rposition(|it| it.promise >= Promise::Written)
        .unwrap_or(0)..]
}

impl Guest {
    /// One with volumes of so many sectors.
    pub fn new(sizes: &[u64]) -> Self {
        Self {
            sectors: sizes
                .iter()
                .map(|it| vec![settled(0); *it as usize])
                .collect(),
            pending: BTreeMap::new(),
            token: 0,
            started_after: 0,
            unguarded: BTreeSet::new(),
            acknowledged: 0,
            durable: 0,
        }
    }

    /// The sectors that it has been promised for a volume.
    pub fn size(&self, volume: u8) -> u64 {
        self.sectors[usize::from(volume)].len() as u64
    }

    /// Tells it that a volume has grown.
    pub fn grow(&mut self, volume: u8, sectors: u64) {
        let sectors = sectors.max(self.size(volume));
        self.sectors[usize::from(volume)].resize(sectors as usize, settled(0));
    }

    /// Tells it, while it is stopped, that its volumes have been given these contents.
    pub fn roll_back(&mut self, contents: &Contents) {
        self.sectors.iter_mut().for_each(|it| it.fill(settled(0)));
        for (volume, sector, value) in contents.sectors() {
            match (self.sectors[volume].get_mut(sector), value) {
                (Some(history), Some(value)) => *history = settled(value),
                (Some(_), None) => _ = self.unguarded.insert((volume, sector / BLOCK_SECTORS)),
                (None, _) => {}
            }
        }
    }

    fn histories(&mut self, run: &SectorRange) -> &mut [History] {
        &mut self.sectors[usize::from(run.volume)][run.first as usize..][..run.sectors as usize]
    }

    fn begin(&mut self, request: Pending) -> u32 {
        self.token += 1;
        self.pending.insert(self.token, request);
        self.token
    }

    /// Begins to fill sectors with the token that it returns, or with zeros. Other requests may overlap them.
    pub fn write(&mut self, run: SectorRange, is_discard: bool) -> u32 {
        let token = self.begin(Pending::Write(run));
        let value = if is_discard { 0 } else { token.into() };
        let version = Version {
            token,
            value,
            promise: Promise::Nothing,
        };
        self.histories(&run)
            .iter_mut()
            .for_each(|it| it.push(version));
        for pending in self.pending.values_mut() {
            if let Pending::Read(read, allowed) = pending
                && read.overlaps(&run)
            {
                let written = run.first..run.first + u64::from(run.sectors);
                let sectors = (read.first..)
                    .zip(allowed)
                    .filter(|it| written.contains(&it.0));
                sectors.for_each(|(_, allowed)| allowed.push(version));
            }
        }
        token
    }

    /// Begins a flush, and returns its token.
    pub fn flush(&mut self) -> u32 {
        let oldest = self
            .pending
            .iter()
            .find(|it| matches!(it.1, Pending::Write(_)));
        self.begin(Pending::Flush(oldest.map_or(self.token + 1, |it| *it.0)))
    }

    /// Begins a read, and returns its token.
    pub fn read(&mut self, run: SectorRange) -> u32 {
        let versions = |history: &History| readable(history).to_vec();
        let allowed = self.histories(&run).iter().map(versions).collect();
        self.begin(Pending::Read(run, allowed))
    }

    /// Takes the end of a request. `data` has the numbers that a read has returned.
    ///
    /// # Errors
    /// `what is read`, if one of them is older than what was promised when the read began.
    pub fn complete(
        &mut self,
        token: u32,
        succeeded: bool,
        data: &[Option<u64>],
    ) -> Result<(), Violation> {
        match self.pending.remove(&token) {
            Some(Pending::Write(run)) => {
                self.acknowledged += u64::from(succeeded);
                for history in self.histories(&run) {
                    match history.iter_mut().rfind(|it| it.token == token) {
                        Some(version) if succeeded => version.promise = Promise::Written,
                        Some(version) if version.promise == Promise::Nothing => {
                            version.promise = Promise::Failed
                        }
                        _ => {}
                    }
                }
            }
            Some(Pending::Flush(before)) if succeeded => {
                for history in self.sectors.iter_mut().flatten().filter(|it| it.len() > 1) {
                    let is_covered =
                        |it: &Version| it.token < before && it.promise == Promise::Written;
                    if let Some(at) = history.iter().rposition(is_covered) {
                        // What lies before a durable write can never come back.
                        history.drain(..at);
                        history[0].promise = Promise::Durable;
                        self.durable = self.durable.max(history[0].token);
                    }
                }
            }
            Some(Pending::Read(run, allowed)) if succeeded => {
                for ((sector, allowed), found) in (run.first as usize..).zip(allowed).zip(data) {
                    let volume = usize::from(run.volume);
                    let Some(found) = found.filter(|_| self.is_guarded(volume, sector)) else {
                        continue;
                    };
                    let Some(oldest) = allowed.iter().find(|it| it.value == found) else {
                        let detail = format!(
                            "sector {sector} of volume {volume} has {found}, not one of {allowed:?}"
                        );
                        return violation("what is read", detail);
                    };
                    // Zeros that were overwritten during the read say nothing about a later discard.
                    if oldest.token >= readable(&self.sectors[volume][sector])[0].token {
                        self.rely_on(volume, sector, found);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn is_guarded(&self, volume: usize, sector: usize) -> bool {
        !self.unguarded.contains(&(volume, sector / BLOCK_SECTORS))
    }

    /// It has seen this number, which has to stay. Later writes from before its start must not turn up any more.
    fn rely_on(&mut self, volume: usize, sector: usize, found: u64) {
        let (history, started_after) = (&mut self.sectors[volume][sector], self.started_after);
        let first = history.len() - readable(history).len();
        let seen = history[first..].iter_mut().find(|it| it.value == found);
        // Only the owner's disk may have a write that has failed since the start.
        if let Some(seen) =
            seen.filter(|it| it.promise != Promise::Failed || it.token <= started_after)
        {
            seen.promise = seen.promise.max(Promise::Written);
            // Zeros may come from a later discard, which a power cut can still undo.
            if found != 0 || history[first..].iter().filter(|it| it.value == 0).count() == 1 {
                let token = readable(history)[0].token;
                history.retain(|it| it.token <= token || it.token > started_after);
            }
        }
    }

    /// It boots, and looks at everything. `is_cut`: all power was lost, and what was not flushed may be lost.
    ///
    /// # Errors
    /// `what was told`, if something is missing.
    pub fn start(&mut self, contents: &Contents, is_cut: bool) -> Result<(), Violation> {
        self.pending.clear();
        self.started_after = self.token;
        let versions = self.sectors.iter_mut().flatten().flatten();
        for version in versions.filter(|it| is_cut && it.promise == Promise::Written) {
            version.promise = Promise::Nothing;
        }
        self.verify_all(contents)
    }

    /// It looks at everything, while it [is idle](Self::is_idle).
    ///
    /// # Errors
    /// `what was told`, if something is missing.
    pub fn verify_all(&mut self, contents: &Contents) -> Result<(), Violation> {
        if let Some(volume) = self
            .sectors
            .iter()
            .zip(&contents.0)
            .position(|(told, found)| found.len() < told.len())
        {
            return violation("what was told", format!("volume {volume} has shrunk"));
        }
        for (volume, sector, found) in contents.sectors() {
            let history = self.sectors[volume]
                .get(sector)
                .filter(|_| self.is_guarded(volume, sector));
            let Some((found, known)) = found.zip(history.map(|it| readable(it))) else {
                continue;
            };
            if known.iter().all(|it| it.value != found) {
                let detail =
                    format!("sector {sector} of volume {volume} has {found}, and was {known:?}");
                return violation("what was told", detail);
            }
            self.rely_on(volume, sector, found);
        }
        Ok(())
    }

    /// Has it write only [colliding](COLLIDING) numbers from now on.
    pub fn collide(&mut self) {
        self.token = self.token.max(*COLLIDING.start() as u32);
    }

    /// The blocks with a write that a power cut could undo.
    pub fn unflushed(&self) -> impl Iterator<Item = BlockId> {
        self.sectors.iter().enumerate().flat_map(|(volume, all)| {
            let is_flushed = |it: &History| it.iter().all(|it| it.promise == Promise::Durable);
            let unflushed = all.iter().enumerate().filter(move |it| !is_flushed(it.1));
            unflushed.map(move |(sector, _)| (volume, sector / BLOCK_SECTORS))
        })
    }

    /// The token of the last request.
    pub fn newest(&self) -> u32 {
        self.token
    }

    /// Whether it waits for nothing.
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }
}
