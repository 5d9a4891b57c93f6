//! What the volumes must hold. The oracle reads the disks, and trusts no answer of the product.
//!
//! Guests write a *stamp*, a number that no other write has, into the first sector of each volume, and leave a
//! [trail](crate::trail) in the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use test_boards::{Drive, Io, PageCache};

use crate::facts::{Facts, Guest, Volume};
use crate::owner::IO_TIMEOUT;
use crate::rack::{self, BOARD_NAMES};
use crate::trail::Trails;

pub type Stamp = u64;
/// The stamp of an empty volume.
pub const NO_STAMP: Stamp = 0;
/// What a volume holds that was made from `seed.img`, until its guest writes.
pub const IMAGE_STAMP: Stamp = 1;
pub const SECTOR_BYTES: usize = 512;

/// The stamps that each volume may hold, by its name. There are several after a write or a rollback that was cut short.
pub type Contents = BTreeMap<String, BTreeSet<Stamp>>;

/// An invariant of the product. `docs/reference/owner-simulator.md` spells each one out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    FlushedWritesAreKept,
    KeptVolumesStay,
    ForeignVolumesAreLeftAlone,
    WellMeansAllCopies,
    WellMeansProgress,
    LostCopiesAreRebuilt,
    GuestsOutliveTheirBoard,
    NoNeedlessReboot,
    HiccupsOnlyPause,
    RequestsKeepTheirWord,
    PossibleRequestsWork,
    AdviceIsTyped,
    AdviceLeadsSomewhere,
    AdviceKeepsTheBestCopy,
    NothingIsLeftBehind,
    NothingPanics,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Violation {
    pub rule: Rule,
    pub details: String,
}

impl Rule {
    pub fn broken<T>(self, details: impl Into<String>) -> Result<T, Violation> {
        Err(Violation {
            rule: self,
            details: details.into(),
        })
    }

    pub fn ensure(self, holds: bool, details: impl FnOnce() -> String) -> Result<(), Violation> {
        match holds {
            true => Ok(()),
            false => self.broken(details()),
        }
    }
}

pub fn sector_with(stamp: Stamp) -> Vec<u8> {
    let mut sector = stamp.to_le_bytes().to_vec();
    sector.resize(SECTOR_BYTES, 0);
    sector
}

pub fn stamp_in(sector: &[u8]) -> Stamp {
    Stamp::from_le_bytes(*sector.first_chunk().expect("a whole sector"))
}

/// The stamp of a volume in a board's pool, if the board is on and has it.
pub fn stamp_on(board: usize, volume: &str) -> Option<Stamp> {
    rack::with(|rack| {
        let is_on = rack.boards.is_on(board);
        let sector = is_on.then(|| rack.boards.read(board, volume, SECTOR_BYTES))?;
        sector.ok().map(|it| stamp_in(&it))
    })
}

/// Has a guest carry out a request. Returns `None` if it does not answer in time.
fn ask(drive: Drive, io: Io, timeout: Duration) -> Option<Result<Vec<u8>, u8>> {
    /// A guest that runs answers within this time. After it, idle time is skipped again.
    const PROMPT: Duration = Duration::from_millis(200);
    let ticket = drive.start(io);
    rack::with(|rack| {
        rack.boards.skip_idle_time(false);
        rack.boards.wait(PROMPT, |_| ticket.answer().is_some());
        rack.boards.skip_idle_time(true);
        rack.boards.wait(timeout, |_| ticket.answer().is_some());
    });
    drive.withdraw_requests();
    ticket.answer()
}

pub struct Oracle {
    contents: Contents,
    last_stamp: Stamp,
    trails: Trails,
    /// The volumes that were seen whole, and that the owner has not given up since. Those with trails map to true.
    existing: BTreeMap<String, bool>,
}

impl Oracle {
    pub fn new() -> Self {
        Self {
            contents: Contents::new(),
            last_stamp: IMAGE_STAMP,
            trails: Trails::default(),
            existing: BTreeMap::new(),
        }
    }

    /// A volume that the oracle has not been told about is new, and so empty.
    fn accepted(&self, volume: &str) -> BTreeSet<Stamp> {
        let known = self.contents.get(volume).cloned();
        known.unwrap_or([NO_STAMP].into())
    }

    /// What a guest's volumes hold now.
    pub fn contents_of(&self, guest: &Guest) -> Contents {
        let volumes = guest.volumes.iter();
        let entries = volumes.map(|it| (it.name.clone(), self.accepted(&it.name)));
        entries.collect()
    }

    /// These volumes have these contents from now on.
    pub fn expect(&mut self, contents: &Contents) {
        self.contents.extend(contents.clone());
    }

    /// The volumes of `copy` have what those of `original` have in `contents`.
    pub fn expect_copy(&mut self, copy: &Guest, original: &Guest, contents: &Contents) {
        let pairs = copy.volumes.iter().zip(&original.volumes);
        let copied = pairs.map(|(to, from)| (to.name.clone(), contents[&from.name].clone()));
        self.contents.extend(copied);
    }

    /// These volumes may have their present contents or these.
    pub fn allow(&mut self, contents: &Contents) {
        for (volume, stamps) in contents {
            let both = &self.accepted(volume) | stamps;
            self.contents.insert(volume.clone(), both);
        }
    }

    /// A guest's volumes may also have what any of these boards has of them now.
    pub fn allow_what_boards_have(&mut self, guest: &Guest, boards: &[usize]) {
        for volume in &guest.volumes {
            let stamps = boards.iter().filter_map(|it| stamp_on(*it, &volume.name));
            self.allow(&[(volume.name.clone(), stamps.collect())].into());
        }
    }

    /// The present contents of those of a guest's volumes that some running board has.
    pub fn contents_on_disks(&self, guest: &Guest, facts: &Facts) -> Contents {
        let mut contents = self.contents_of(guest);
        contents.retain(|name, _| !self.holders_of(facts, name).is_empty());
        contents
    }

    /// Whether some running board has each of these contents, in the volume or in one of its snapshots.
    pub fn are_in_pools(&self, contents: &Contents, facts: &Facts) -> bool {
        let boards = Vec::from_iter(
            facts
                .boards
                .iter()
                .filter(|it| rack::with(|rack| rack.boards.is_on(**it))),
        );
        contents.iter().all(|(volume, stamps)| {
            boards.iter().any(|&&board| {
                let datasets = rack::with(|it| it.boards.datasets(board));
                let mut own = datasets
                    .iter()
                    .filter(|it| it.split('@').next() == Some(volume));
                own.any(|it| stamp_on(board, it).is_some_and(|stamp| stamps.contains(&stamp)))
            })
        })
    }

    /// Whether a board's disk has the present contents of all volumes of a guest.
    pub fn is_current_on(&self, guest: &Guest, board: usize) -> bool {
        guest.volumes.iter().all(|it| self.holds(board, &it.name))
    }

    /// Whether a board is on, and has the present contents of a volume.
    fn holds(&self, board: usize, volume: &str) -> bool {
        stamp_on(board, volume).is_some_and(|it| self.accepted(volume).contains(&it))
    }

    /// The cluster's boards that do.
    pub fn holders_of(&self, facts: &Facts, volume: &str) -> Vec<usize> {
        let boards = facts.boards.iter().copied();
        boards.filter(|it| self.holds(*it, volume)).collect()
    }

    /// The volumes that must exist although no guest has them.
    pub fn kept_volumes(&self, facts: &Facts) -> Vec<String> {
        let attached = || facts.guests.iter().flat_map(|it| &it.volumes);
        let is_kept = |name: &&String| attached().all(|it| it.name != **name);
        self.existing.keys().filter(is_kept).cloned().collect()
    }

    /// Whether a volume must exist, and was not made for a container.
    pub fn has_trail(&self, volume: &str) -> bool {
        self.existing.get(volume) == Some(&true)
    }

    /// The owner has ordered the loss of a volume, or caused it.
    pub fn give_up(&mut self, volume: &str) {
        self.existing.remove(volume);
    }

    /// The next volume of this name is a new one, unless one exists.
    pub fn forget_deleted(&mut self, volume: &str) {
        if !self.existing.contains_key(volume) {
            self.contents.remove(volume);
        }
    }

    /// Checks every byte of each guest's copies and of the kept volumes. The cluster must be well.
    pub fn check_whole_volumes(&mut self, facts: &Facts) -> Result<(), Violation> {
        for guest in &facts.guests {
            for volume in &guest.volumes {
                self.existing.insert(volume.name.clone(), volume.has_trail);
                let mut boards = guest.boards.iter();
                boards.try_for_each(|board| {
                    let bytes = rack::with(|it| it.boards.size(*board, &volume.name));
                    let has_grown = bytes.is_some_and(|it| it >> 20 >= volume.ordered_mib);
                    Rule::RequestsKeepTheirWord.ensure(has_grown, || {
                        format!("{volume:?} has {bytes:?} bytes on {}", BOARD_NAMES[*board])
                    })?;
                    self.check_whole_copy(*board, &volume.name)
                })?;
            }
        }
        for name in self.kept_volumes(facts) {
            let holders = self.holders_of(facts, &name);
            let mut complete = holders
                .iter()
                .filter(|it| facts.complete_copies.contains(&(name.clone(), **it)));
            complete.try_for_each(|it| self.check_whole_copy(*it, &name))?;
            // Any other copy may have the right first sector although its resync was interrupted.
            let results = holders.iter().map(|it| self.check_whole_copy(*it, &name));
            results.reduce(Result::or).unwrap_or_else(|| {
                let accepted = self.accepted(&name);
                Rule::KeptVolumesStay.broken(format!("no board has {name} with {accepted:?}"))
            })?;
        }
        Ok(())
    }

    fn check_whole_copy(&self, board: usize, volume: &str) -> Result<(), Violation> {
        let what = format!("{volume} on {}", BOARD_NAMES[board]);
        if !self.has_trail(volume) {
            return Ok(());
        }
        match rack::with(|it| it.boards.read(board, volume, usize::MAX)) {
            Ok(bytes) => self.check_image(&what, volume, &bytes),
            Err(error) => Rule::FlushedWritesAreKept.broken(format!("{what}: {error}")),
        }
    }

    /// Checks that `image` is the whole present contents of a volume with a trail.
    pub fn check_image(&self, what: &str, volume: &str, image: &[u8]) -> Result<(), Violation> {
        let (stamp, accepted) = (stamp_in(image), self.accepted(volume));
        Rule::FlushedWritesAreKept.ensure(accepted.contains(&stamp), || {
            format!("{what} has {stamp} instead of {accepted:?}")
        })?;
        match self.trails.find_mistake(image) {
            Some(mistake) => Rule::FlushedWritesAreKept.broken(format!("{what}: {mistake}")),
            None => Ok(()),
        }
    }

    /// Those of a guest's boards that are on, and have its present contents.
    pub fn holders(&self, guest: &Guest) -> Vec<usize> {
        let boards = guest.boards.iter().copied();
        boards.filter(|it| self.is_current_on(guest, *it)).collect()
    }

    /// Checks that every volume has all its copies.
    pub fn check_copies(&self, facts: &Facts) -> Result<(), Violation> {
        for guest in &facts.guests {
            let holders = self.holders(guest);
            if let Some(board) = guest.boards.iter().find(|it| !holders.contains(it)) {
                let volumes = guest.volumes.iter();
                let found = Vec::from_iter(volumes.map(|it| stamp_on(*board, &it.name)));
                return Rule::WellMeansAllCopies.broken(format!(
                    "the cluster is well, but the copy of {} on {} holds {found:?} instead of {:?}",
                    guest.name,
                    BOARD_NAMES[*board],
                    self.contents_of(guest)
                ));
            }
        }
        Ok(())
    }

    /// Has each running guest write a new stamp before a hiccup, and flush it during that.
    pub fn write_during(
        &mut self,
        guests: &[Guest],
        hiccup: impl FnOnce(),
    ) -> Result<(), Violation> {
        const TIMEOUT: Duration = Duration::from_secs(30);
        let is_running = |it: &&Guest| rack::with(|rack| rack.boards.owner(&it.name).is_some());
        let mut flushes = Vec::new();
        let running = guests.iter().filter(is_running);
        for (guest, volume) in running.flat_map(|it| it.volumes.iter().map(move |own| (it, own))) {
            let stamp = self.read_and_write(&guest.name, volume, TIMEOUT)?;
            flushes.extend(stamp.map(|it| (volume, it)));
        }
        let tickets = Vec::from_iter(flushes.iter().map(|it| it.0.drive.start(Io::Flush)));
        hiccup();
        for ((volume, stamp), ticket) in flushes.iter().zip(tickets) {
            rack::with(|it| it.boards.wait(TIMEOUT, |_| ticket.answer().is_some()));
            let answer = ticket.answer();
            Rule::HiccupsOnlyPause.ensure(matches!(answer, Some(Ok(_))), || {
                format!("a flush of {} has got {answer:?}", volume.name)
            })?;
            self.note_flush(volume, *stamp);
        }
        Ok(())
    }

    /// Has a guest read each of its volumes, and then write and flush a new stamp. Returns false if it gets stuck.
    pub fn exercise(&mut self, guest: &Guest, timeout: Duration) -> Result<bool, Violation> {
        self.exercise_disks(&guest.name, &guest.volumes, timeout)
    }

    /// The same for any disks of a guest.
    pub fn exercise_disks(
        &mut self,
        guest: &str,
        disks: &[Volume],
        timeout: Duration,
    ) -> Result<bool, Violation> {
        for volume in disks {
            let Some(stamp) = self.read_and_write(guest, volume, timeout)? else {
                return Ok(false);
            };
            if request(guest, volume, Io::Flush, timeout)?.is_none() {
                return Ok(false);
            }
            self.note_flush(volume, stamp);
        }
        Ok(true)
    }

    /// Has a guest check a volume's stamp, and write a new one. Returns that, or `None` if the guest gets stuck.
    fn read_and_write(
        &mut self,
        guest: &str,
        volume: &Volume,
        timeout: Duration,
    ) -> Result<Option<Stamp>, Violation> {
        let Some(sector) = request(guest, volume, Io::Read(0, SECTOR_BYTES), timeout)? else {
            return Ok(None);
        };
        // A guest that has only now started again may have got a pending change, and with it other disks.
        if Facts::read()
            .volume_at(volume.drive)
            .is_some_and(|it| it != volume.name)
        {
            return Ok(None);
        }
        let (found, accepted) = (stamp_in(&sector), self.accepted(&volume.name));
        Rule::FlushedWritesAreKept.ensure(accepted.contains(&found), || {
            let volume = &volume.name;
            format!("{guest} read {found} from {volume} instead of {accepted:?}")
        })?;
        self.last_stamp += 1;
        let stamp = self.last_stamp;
        self.allow(&[(volume.name.clone(), [stamp].into())].into());
        let own_sector = volume.has_trail.then(|| self.trails.begin(stamp, found));
        for sector in own_sector.into_iter().chain([0]) {
            if request(
                guest,
                volume,
                Io::Write(sector, sector_with(stamp)),
                timeout,
            )?
            .is_none()
            {
                return Ok(None);
            }
        }
        Ok(Some(stamp))
    }

    /// Takes what a running guest's volumes hold as their origin, and has the guest write their first stamps.
    pub fn inherit(&mut self, guest: &Guest) -> Result<(), Violation> {
        let board = guest.owner.expect("it was started");
        for volume in &guest.volumes {
            let image = rack::with(|it| it.boards.read(board, &volume.name, usize::MAX));
            let image = image.expect("its board has it");
            self.expect(&[(volume.name.clone(), [stamp_in(&image)].into())].into());
            let without_trail = Volume {
                has_trail: false,
                ..volume.clone()
            };
            let has_answered = self.exercise_disks(&guest.name, &[without_trail], IO_TIMEOUT)?;
            Rule::WellMeansProgress.ensure(has_answered, || format!("{} hangs", volume.name))?;
            self.trails.set_origin(self.last_stamp, image);
        }
        Ok(())
    }

    /// Gives a container a stamp that it writes to its volume only when it is asked to shut down.
    pub fn cache_write(&mut self, guest: &Guest) -> Contents {
        self.last_stamp += 1;
        let (volume, write) = (
            &guest.volumes[0],
            Io::Write(0, sector_with(self.last_stamp)),
        );
        let cache = PageCache::new(volume.drive, write);
        rack::with(|it| it.boards.page_cache = Some(cache));
        let written = [(volume.name.clone(), [self.last_stamp].into())].into();
        self.allow(&written);
        written
    }

    fn note_flush(&mut self, volume: &Volume, stamp: Stamp) {
        self.trails.note_flush(stamp);
        self.expect(&[(volume.name.clone(), [stamp].into())].into());
    }
}

/// Like [`ask`], for a request that must not fail.
fn request(
    guest: &str,
    volume: &Volume,
    io: Io,
    timeout: Duration,
) -> Result<Option<Vec<u8>>, Violation> {
    ask(volume.drive, io, timeout)
        .transpose()
        .or_else(|status| {
            Rule::FlushedWritesAreKept
                .broken(format!("{guest} got status {status} from {}", volume.name))
        })
}
