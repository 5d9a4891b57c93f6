//! The disks of a cluster's boards: formatting, replacing and damaging them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use serde_json::Value;

use crate::cluster::{BOARDS, Cluster};
use crate::disk::{Disk, name_on_bus};
use crate::programs::hearth;
use crate::{Package, json, paths, seed};

/// How a disk keeps its volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// In a storage pool.
    Pool,
    /// In contiguous extents, as on the disks of `d9584c5`.
    Extents,
}

impl Format {
    /// The format for a scenario that must pass with both: extents if the seed is a multiple of three.
    pub fn of_run() -> Self {
        if seed().is_multiple_of(3) {
            Self::Extents
        } else {
            Self::Pool
        }
    }

    /// The option of `hearth volume init`.
    pub fn option(self) -> &'static str {
        match self {
            Self::Pool => "--format=pool",
            Self::Extents => "--format=extents",
        }
    }
}

/// What the disks of a new cluster are like.
#[derive(Clone, Copy, Debug)]
pub struct Disks<'a> {
    /// The format of each.
    pub format: Format,
    /// The size of each.
    pub mib: u32,
    /// An image from which the first two boards get the volume `data`.
    pub contents: Option<&'a Path>,
    /// A sector that the second board [fails to read](Disk::arguments).
    pub bad_sector: Option<u64>,
    /// The image that the boards boot, if it is not this checkout's.
    pub release: Option<&'a Path>,
    /// The cores of each board.
    pub cores: u8,
}

impl Disks<'_> {
    /// Empty disks with space for `mib` of volumes, and little more.
    pub fn holding(mib: u32, format: Format) -> Self {
        let overhead = match format {
            Format::Pool => 56 + mib / 8,
            Format::Extents => 16,
        };
        Self {
            format,
            mib: mib + overhead,
            contents: None,
            bad_sector: None,
            release: None,
            cores: 1,
        }
    }
}

impl Cluster {
    /// Starts boards of `memory` MiB whose disks can [lose power](Self::loses_power). It waits for no guest.
    ///
    /// # Panics
    /// If the lab does not come up.
    #[track_caller]
    pub fn on_disks(test: &str, package: &Package, memory: u32, disks: Disks<'_>) -> Self {
        let cluster = Self::new(&name_on_bus(test), package);
        let mut lab = String::from("[lab]\ncluster = \"cluster.toml\"\n");
        for board in BOARDS {
            let contents = disks.contents.filter(|_| board != BOARDS[2]);
            cluster.gets_disk(board, Disks { contents, ..disks });
            let bad_sector = disks.bad_sector.filter(|_| board == BOARDS[1]);
            let arguments = cluster.disk(board).arguments(board, bad_sector);
            lab += &format!("\n[[board]]\nname = {board:?}\nqemu = {arguments:?}\n");
        }
        fs::write(cluster.folder().join("lab.toml"), lab).expect("the lab's description");
        let image = disks.release.map_or_else(paths::image, Path::to_owned);
        let (image, memory) = (
            format!("--image={}", image.display()),
            format!("--memory={memory}"),
        );
        cluster.good(&[
            "lab",
            "up",
            "lab.toml",
            "--folder=lab",
            &format!("--smp={}", disks.cores),
            &image,
            &memory,
        ]);
        cluster
    }

    /// Replaces the disk of a board that is off.
    ///
    /// # Panics
    /// If it cannot be formatted.
    #[track_caller]
    pub fn gets_disk(&self, board: &str, like: Disks<'_>) {
        let disk = self.disk(board);
        // There may be none yet.
        let _ = fs::remove_file(disk.image());
        let size = format!("--size={}M", like.mib);
        hearth(&["volume", "init", &disk.image(), &size, like.format.option()]);
        if let Some(contents) = like.contents {
            let from = format!("--from={}", contents.display());
            hearth(&["volume", "create", &disk.image(), "data", &from]);
        }
        disk.is_ready();
    }

    /// The files of a board's disk.
    pub fn disk(&self, board: &str) -> Disk {
        Disk::of(self.folder(), board)
    }

    /// What `hearth volume list` shows of a board's disk.
    ///
    /// # Panics
    /// If the board is not listed.
    #[track_caller]
    pub fn listed_disk(&self, board: &str) -> Value {
        let disks: Vec<Value> = json::field(
            self.good(&["volume", "list", "--wait", "--json"]),
            "/boards",
        );
        let disk = disks.iter().find(|it| it["board"] == board);
        disk.unwrap_or_else(|| panic!("no {board} in {disks:?}"))
            .clone()
    }

    /// Damages every block that starts with `text`, wherever the disk keeps it.
    ///
    /// # Panics
    /// If there is none.
    #[track_caller]
    pub fn damages_blocks_with(&self, board: &str, text: &str) {
        let path = self.disk(board).image();
        let bytes = fs::read(&path).expect("the disk");
        let blocks = (0..).step_by(4096).zip(bytes.chunks(4096));
        let found: Vec<_> = blocks
            .filter(|it| it.1.starts_with(text.as_bytes()))
            .collect();
        assert!(!found.is_empty(), "{board} has no block with {text}");
        let disk = File::options().write(true).open(path).expect("the disk");
        for (offset, _) in found {
            disk.write_all_at(board.as_bytes(), offset)
                .expect("it is written");
        }
    }

    /// Writes over a block of 4 KiB of the volume `data` on a disk with extents. Each board gets other bytes.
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
}
