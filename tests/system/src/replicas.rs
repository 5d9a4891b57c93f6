//! Clusters whose guest `db` has its volume `data` on several boards, and what such copies have to be.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use hearth_client::replicas::SyncState;
use serde_json::Value;

use crate::cluster::{BOARDS, Cluster};
use crate::disk::Disk;
use crate::programs::hearth;
use crate::{Guest, Package, json, paths};

/// The guest of these clusters.
pub const GUEST: &str = "db";
/// All is as it should be again within this, also a copy that is brought up to date.
pub const WHOLE: Duration = Duration::from_secs(120);
/// The other board has a write on its disk within this, after it has said that it has it.
const LAST_WRITE: Duration = Duration::from_secs(1);
const CHECKED: &str = "hearth-guest: e2fsck calls the disk ";

impl Cluster {
    /// A cluster for a guest `db` that has an empty volume of so many MiB on two boards. It runs. Each board has
    /// `memory` MiB.
    ///
    /// # Panics
    /// If it does not come up, or the volume comes elsewhere or can be taken from its guest.
    #[track_caller]
    pub fn with_replicas(test: &str, guest: Guest, memory: u32, volume: u32) -> Self {
        Self::packed_with_replicas(test, |package| package, guest, memory, volume)
    }

    /// The same, whose boards are packed `with` more.
    ///
    /// # Panics
    /// As [`with_replicas`](Self::with_replicas).
    #[track_caller]
    pub fn packed_with_replicas(
        test: &str,
        with: fn(Package) -> Package,
        guest: Guest,
        memory: u32,
        volume: u32,
    ) -> Self {
        let cluster = Self::with_disks(
            test,
            with,
            guest.volume_on_two("data"),
            memory,
            volume,
            (None, None),
        );
        // Its guest waits for the volume, so the cluster knows which two boards are to have it.
        cluster.wait_for_reason("data is not on alpha and beta yet");
        let size = format!("{volume}M");
        let create = |name, copies| {
            [
                "volume", "create", name, "--size", &size, "--copies", copies,
            ]
        };
        let refused = cluster.run(&create("data", "1"));
        assert_eq!(refused.status.code(), Some(3), "it has two: {refused:?}");
        let made = cluster.good(&create("data", "2"));
        assert!(made.contains("on alpha and beta"), "{made}");
        let refused = cluster.run(&["volume", "remove", "data", "--yes"]);
        assert_eq!(
            refused.status.code(),
            Some(3),
            "it is a guest's: {refused:?}"
        );
        cluster.settles(GUEST);
        cluster
    }

    /// As [`with_replicas`](Self::with_replicas), with a volume that holds what this image does.
    ///
    /// # Panics
    /// If it does not come up.
    #[track_caller]
    pub fn with_replicas_of(test: &str, guest: Guest, memory: u32, image: &Path) -> Self {
        let bytes = fs::metadata(image).expect("an image").len();
        let volume = bytes.div_ceil(1 << 20) as u32;
        let cluster = Self::with_disks(
            test,
            |package| package,
            guest.volume_on_two("data"),
            memory,
            volume,
            (Some(image), None),
        );
        cluster.settles(GUEST);
        cluster
    }

    /// A cluster for a guest `db` that is described with its volume `data`, which is empty and has so many MiB. It
    /// runs. Each disk has room for four of them, and that of the second board may have a [`bad`](Disk::arguments)
    /// sector.
    ///
    /// # Panics
    /// If it does not come up.
    #[track_caller]
    pub fn with_volume(
        test: &str,
        guest: Guest,
        memory: u32,
        volume: u32,
        bad: Option<u64>,
    ) -> Self {
        let cluster = Self::with_disks(
            test,
            |package| package,
            guest,
            memory,
            4 * volume,
            (None, bad),
        );
        cluster.good(&["drill", "until", GUEST, "--led", "--members", "3"]);
        cluster.good(&["volume", "create", "data", "--size", &format!("{volume}M")]);
        cluster.settles(GUEST);
        cluster
    }

    /// Waits until `hearth why` says that of the guest.
    ///
    /// # Panics
    /// If it does not.
    #[track_caller]
    pub fn wait_for_reason(&self, what: &str) {
        let mut why = String::new();
        let is_told = self.until(WHOLE, || {
            why = self.good(&["why", GUEST]);
            why.contains(what)
        });
        assert!(is_told, "no {what:?} in:\n{why}");
    }

    /// A board that is off gets a new disk of so many MiB, which is ready for volumes.
    ///
    /// # Panics
    /// If there is no such board.
    #[track_caller]
    pub fn gets_disk(&self, board: &str, mib: u32) {
        let disk = self.disk(board);
        // There may be none yet.
        let _ = fs::remove_file(disk.image());
        hearth(&[
            "volume",
            "init",
            &disk.image(),
            "--size",
            &format!("{mib}M"),
        ]);
        disk.is_ready();
    }

    /// Boards with disks for a volume of so many MiB. Two have it, if there is an image of it.
    #[track_caller]
    fn with_disks(
        test: &str,
        with: fn(Package) -> Package,
        guest: Guest,
        memory: u32,
        volume: u32,
        (image, bad): (Option<&Path>, Option<u64>),
    ) -> Self {
        let guest = guest.named(GUEST);
        let cluster = Self::new(test, &with(Package::of([guest]).on(&BOARDS)));
        let mut lab = String::from("[lab]\ncluster = \"cluster.toml\"\n");
        for board in BOARDS {
            let disk = cluster.disk(board);
            // What a disk needs besides its volume.
            cluster.gets_disk(board, volume + 16);
            if let Some(image) = image.filter(|_| board != BOARDS[2]) {
                let from = image.display().to_string();
                hearth(&["volume", "create", &disk.image(), "data", "--from", &from]);
                disk.is_ready();
            }
            let arguments = disk.arguments(board, bad.filter(|_| board == BOARDS[1]));
            lab += &format!("\n[[board]]\nname = {board:?}\nqemu = {arguments:?}\n");
        }
        fs::write(cluster.folder().join("lab.toml"), lab).expect("the lab's description");
        let (image, memory) = (paths::image().display().to_string(), memory.to_string());
        // `hearth up` would wait for the guest.
        let up = ["lab", "up", "lab.toml", "--folder=lab", "--smp=1"];
        let with = ["--image", &image, "--memory", &memory];
        cluster.good(&[&up[..], &with[..]].concat());
        cluster
    }

    fn disk(&self, board: &str) -> Disk {
        Disk::of(self.folder(), board)
    }

    /// The power of these boards fails: what they have not flushed is lost, or some of it, as `seed` decides. How many
    /// sectors were.
    ///
    /// # Panics
    /// If there is no such board.
    #[track_caller]
    pub fn loses_power(&self, boards: &[&str], seed: u64) -> usize {
        for board in boards {
            self.good(&["lab", "kill", board]);
        }
        let mut all = 0;
        for (board, seed) in boards.iter().zip(seed..) {
            let [lost, written] = self.disk(board).loses_power(seed);
            eprintln!("{board}: {lost} of {written} unflushed sectors are lost");
            all += lost;
        }
        all
    }

    /// Writes over a block of 4 KiB of the volume on a board's disk, behind the back of the board that runs. Each board
    /// gets other bytes.
    ///
    /// # Panics
    /// If the disk has no such volume.
    #[track_caller]
    pub fn damages(&self, board: &str, block: u64) {
        self.damages_volume(board, "data", block);
    }

    /// The same for any volume.
    ///
    /// # Panics
    /// If the disk has no such volume.
    #[track_caller]
    pub fn damages_volume(&self, board: &str, volume: &str, block: u64) {
        let disk = self.disk(board).image();
        let listed = self.good(&["volume", "list", &disk, "--json"]);
        let volumes: Vec<Value> = json::field(listed, "/volumes");
        let found = volumes.iter().find(|it| it["name"] == volume);
        let first = found
            .and_then(|it| it["first_sector"].as_u64())
            .expect("the volume is there");
        let disk = File::options().write(true).open(disk);
        let written = disk.and_then(|disk| {
            disk.write_all_at(&[board.as_bytes()[0]; 4096], first * 512 + block * 4096)?;
            disk.sync_all()
        });
        written.expect("it is written");
    }

    /// Waits until all copies of the volume are up to date.
    ///
    /// # Panics
    /// If that takes too long.
    #[track_caller]
    pub fn is_in_sync(&self) {
        let is_whole = self.until(WHOLE, || {
            let replicas = self.replicas(GUEST);
            replicas.len() > 1 && replicas.iter().all(|it| it.standing == SyncState::Current)
        });
        assert!(is_whole, "{}", self.good(&["why", GUEST]));
    }

    /// The numbers that the guest has said behind `before`, on any board.
    ///
    /// # Panics
    /// If the lab is down.
    #[track_caller]
    pub fn printed_by_guest(&self, before: &str) -> Vec<u64> {
        BOARDS.map(|board| self.numbers(board, before)).concat()
    }

    /// What the guest has found on its disk at each start was a sound file system, but for so many times when there was
    /// none.
    ///
    /// # Panics
    /// If it was not.
    #[track_caller]
    pub fn has_sound_disks(&self, none: usize) {
        let checked = self.printed_by_guest(CHECKED);
        let wrong = checked.iter().filter(|&&code| code > 1).count();
        assert_eq!(wrong, none, "e2fsck said {checked:?}");
    }

    /// Ends the guest and its boards; all copies of the volume are the same. Gives one of them, which is the caller's
    /// to remove.
    ///
    /// # Panics
    /// If they differ.
    #[track_caller]
    pub fn ends_with_equal_copies(&self) -> PathBuf {
        let replicas = self.replicas(GUEST);
        let has_copy = |board: &&str| replicas.iter().any(|it| it.board == *board);
        let boards: Vec<_> = BOARDS.into_iter().filter(has_copy).collect();
        self.good(&["guest", "stop", GUEST, "--wait"]);
        self.sleep(LAST_WRITE);
        let copies = boards.into_iter().map(|board| {
            self.good(&["lab", "kill", board]);
            let copy = self.folder().join(board).with_extension("volume");
            let file = copy.display().to_string();
            let export = ["volume", "export", &self.disk(board).image(), "data", &file];
            self.good(&[&export[..], &["--force"]].concat());
            copy
        });
        let copies: Vec<_> = copies.collect();
        let [copy, others @ ..] = &copies[..] else {
            panic!("no board has it: {replicas:?}");
        };
        assert!(!others.is_empty(), "one board has it: {replicas:?}");
        for other in others {
            let same = Command::new("cmp").args([copy, other]).output();
            let same = same.expect("cmp started");
            assert!(same.status.success(), "{same:?}");
            fs::remove_file(other).expect("it was made");
        }
        copy.clone()
    }
}
