//! A Debian that makes and removes files on its volume, and says what is flushed; at each boot it checks its file
//! system.

use std::iter::zip;

use crate::Guest;
use crate::cluster::{BOARDS, Cluster};
use crate::protect::WRONG;
use crate::replicas::{GUEST, WHOLE};

/// The guest has said so often that all is on its disk, before the next thing goes wrong.
const FLUSHES: usize = 6;
const FLUSHED: &str = "hearth-guest: flushed ";
const GOES_ON: &str = "hearth-guest: goes on from ";

/// A cluster with such a guest.
#[derive(Debug)]
pub struct Writer {
    /// Its cluster.
    pub cluster: Cluster,
}

impl Writer {
    /// The guest, without its volume `data`.
    pub fn guest() -> Guest {
        Guest::debian_on("root.ext4", GUEST, "outlive").quick()
    }

    /// The guest has written for a while from now on.
    ///
    /// # Panics
    /// If it does not.
    #[track_caller]
    pub fn writes(&self) {
        let before = self.flushes();
        let writes = self
            .cluster
            .until(WHOLE, || self.flushes() >= before + FLUSHES);
        assert!(writes, "{}", self.cluster.good(&["why", GUEST]));
    }

    /// All copies have the same, and the guest has written for a while.
    ///
    /// # Panics
    /// If that does not come.
    #[track_caller]
    pub fn settles(&self) {
        self.cluster.is_in_sync();
        self.writes();
    }

    /// How often the guest has said that all is on its disk.
    pub fn flushes(&self) -> usize {
        self.cluster.printed_by_guest(FLUSHED).len()
    }

    /// How often it has booted, and found its disk.
    pub fn starts(&self) -> usize {
        self.cluster.printed_by_guest(GOES_ON).len()
    }

    /// It boots anew for `trouble`, and finds all that it had said was on its disk until then. How many files those
    /// were.
    ///
    /// # Panics
    /// If it does not.
    #[track_caller]
    pub fn outlives(&self, trouble: impl FnOnce(&Cluster)) -> u64 {
        let owner = self.cluster.owner(GUEST);
        let said = |what| BOARDS.map(|board| self.cluster.numbers(board, what));
        let before = said(GOES_ON).map(|it| it.len());
        trouble(&self.cluster);
        let mut found = None;
        let is_back = self.cluster.until(WHOLE, || {
            found = zip(said(GOES_ON), before).find_map(|(now, before)| now.get(before).copied());
            found.is_some()
        });
        assert!(is_back, "{}", self.cluster.good(&["why", GUEST]));
        // Its former board may be the one on which it has begun to write again.
        let log = self.cluster.log(owner);
        let lives: Vec<_> = log.split(GOES_ON).collect();
        let life = zip(BOARDS, before)
            .find(|it| it.0 == owner)
            .map(|it| lives[it.1]);
        let flushed = life.and_then(|it| it.rsplit_once(FLUSHED)).map(|it| it.1);
        let flushed =
            flushed.and_then(|it| it.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok());
        let (found, flushed) = (found.expect("just seen"), flushed.expect("it has written"));
        assert!(
            found >= flushed,
            "{flushed} files were on the disk, and {found} are there"
        );
        self.cluster.has_sound_disks(1);
        flushed
    }

    /// It goes on writing after `change`, and has not noticed.
    ///
    /// # Panics
    /// If it has.
    #[track_caller]
    pub fn bears(&self, change: impl FnOnce(&Cluster)) {
        let starts = self.starts();
        change(&self.cluster);
        self.writes();
        assert_eq!(self.starts(), starts, "it has started anew");
        let logs = BOARDS.map(|board| self.cluster.log(board)).concat();
        for wrong in WRONG {
            assert!(!logs.contains(wrong), "{wrong} in:\n{logs}");
        }
    }
}
