//! Clusters whose guest `db` has its volume `data` on several boards, and what such copies have to be.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use hearth_client::replicas::SyncState;

use crate::cluster::{BOARDS, Cluster};
use crate::cluster_disks::{Disks, mark, marked_image};
use crate::{Guest, Package};

/// The guest of these clusters.
pub const GUEST: &str = "db";
/// All is as it should be again within this, also a copy that is brought up to date.
pub const WHOLE: Duration = Duration::from_secs(120);
/// The other board has a write on its disk within this, after it has said that it has it.
const LAST_WRITE: Duration = Duration::from_secs(1);
const CHECKED: &str = "hearth-guest: e2fsck calls the disk ";

fn package_of(guest: Guest) -> Package {
    Package::of([guest.named(GUEST)]).on(&BOARDS)
}

impl Cluster {
    /// Starts a cluster whose guest runs a shell, and has `copies` of a [marked](marked_image) volume. The second board
    /// fails to read `bad_block`.
    ///
    /// # Panics
    /// If the guest does not come up with its copies in sync.
    #[track_caller]
    pub fn with_marked_volume(test: &str, copies: u8, bad_block: Option<u64>) -> Self {
        let guest = Guest::debian_on("root.ext4", GUEST, "shell").quick();
        let (image, bad_block) = (marked_image(test), bad_block.map(mark));
        let disks = Disks {
            contents: Some(&image),
            copies: copies.into(),
            bad_block: bad_block.as_deref(),
            ..Disks::holding(16)
        };
        let cluster = Self::on_disks(
            test,
            &package_of(guest.volume_on("data", copies)),
            640,
            disks,
        );
        cluster.is_in_sync();
        cluster.wait_for_line(cluster.owner(GUEST), "hearth-guest: vdb has");
        cluster
    }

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
        let package = with(package_of(guest.volume_on_two("data")));
        let cluster = Self::on_disks(test, &package, memory, Disks::holding(volume));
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
        let disks = Disks {
            contents: Some(image),
            ..Disks::holding(bytes.div_ceil(1 << 20) as u32)
        };
        let cluster = Self::on_disks(
            test,
            &package_of(guest.volume_on_two("data")),
            memory,
            disks,
        );
        cluster.settles(GUEST);
        cluster
    }

    /// A running guest `db` whose configuration names the volume `data`, which is created empty with `volume` MiB.
    ///
    /// # Panics
    /// If it does not come up.
    #[track_caller]
    pub fn with_volume(
        test: &str,
        guest: Guest,
        memory: u32,
        volume: u32,
        disks: Disks<'_>,
    ) -> Self {
        let cluster = Self::on_disks(test, &package_of(guest), memory, disks);
        cluster.good(&["drill", "until", GUEST, "--led", "--members", "3"]);
        cluster.good(&["volume", "create", "data", "--size", &format!("{volume}M")]);
        cluster.settles(GUEST);
        cluster
    }

    /// Reserves all but 3 MiB of a board's free space. A guest may go on writing meanwhile.
    ///
    /// # Panics
    /// If less is free.
    #[track_caller]
    pub fn nearly_fills_pool(&self, board: &str) {
        let free = self.listed_disk(board)["free_bytes"].as_u64();
        let size = format!("--size={}M", (free.expect("a number") >> 20) - 3);
        let name = format!("ballast-{board}");
        self.good(&["volume", "create", &name, &size, "--board", board]);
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
