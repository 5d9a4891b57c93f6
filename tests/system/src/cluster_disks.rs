//! The disks of a cluster's boards: formatting, replacing and damaging them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::cluster::{BOARDS, Cluster};
use crate::disk::{Disk, name_on_bus};
use crate::programs::hearth;
use crate::{Package, json, paths};

const BLOCK_BYTES: usize = 4096;
const MIN_DISK_MIB: u32 = 64;

/// What the disks of a new cluster are like.
#[derive(Clone, Copy, Debug)]
pub struct Disks<'a> {
    /// The size of each.
    pub mib: u32,
    /// An image from which the first boards get the volume `data`.
    pub contents: Option<&'a Path>,
    /// How many boards get it.
    pub copies: usize,
    /// What a block of it starts with that the second board [fails to read](Disk::arguments).
    pub bad_block: Option<&'a str>,
    /// The cores of each board.
    pub cores: u8,
}

impl Disks<'_> {
    /// Empty disks with space for `mib` of volumes, and little more.
    pub fn holding(mib: u32) -> Self {
        Self {
            mib: (mib + 56 + mib / 8).max(MIN_DISK_MIB),
            contents: None,
            copies: 2,
            bad_block: None,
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
        for (index, board) in BOARDS.into_iter().enumerate() {
            let contents = disks.contents.filter(|_| index < disks.copies);
            cluster.gets_disk(board, Disks { contents, ..disks });
            let bad_block = disks.bad_block.filter(|_| board == BOARDS[1]);
            let bad_sector = bad_block.map(|it| cluster.blocks_with(board, it)[0] / 512);
            let arguments = cluster.disk(board).arguments(board, bad_sector);
            lab += &format!("\n[[board]]\nname = {board:?}\nqemu = {arguments:?}\n");
        }
        fs::write(cluster.folder().join("lab.toml"), lab).expect("the lab's description");
        let image = paths::image();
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
        hearth(&["volume", "init", &disk.image(), &size]);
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

    /// The offsets of the blocks of a board's disk that start with `text`. There must be one.
    #[track_caller]
    fn blocks_with(&self, board: &str, text: &str) -> Vec<u64> {
        let bytes = fs::read(self.disk(board).image()).expect("the disk");
        let blocks = (0..).step_by(BLOCK_BYTES).zip(bytes.chunks(BLOCK_BYTES));
        let found = Vec::from_iter(
            blocks
                .filter(|it| it.1.starts_with(text.as_bytes()))
                .map(|it| it.0),
        );
        assert!(!found.is_empty(), "{board} has no block with {text}");
        found
    }

    /// Damages every block that starts with `text`, wherever the disk keeps it.
    ///
    /// # Panics
    /// If there is none.
    #[track_caller]
    pub fn damages_blocks_with(&self, board: &str, text: &str) {
        let disk = File::options()
            .write(true)
            .open(self.disk(board).image())
            .expect("the disk");
        for offset in self.blocks_with(board, text) {
            disk.write_all_at(board.as_bytes(), offset)
                .expect("it is written");
        }
    }
}

/// What a block of a [`marked_image`] starts with.
pub fn mark(block: u64) -> String {
    format!("block-{block}-of-data\n")
}

/// An image of 4 MiB whose blocks can be found on a disk by their [marks](mark).
///
/// # Panics
/// If it cannot be written.
pub fn marked_image(test: &str) -> PathBuf {
    let mut bytes = vec![0; 4 << 20];
    for (number, block) in (0..).zip(bytes.chunks_mut(BLOCK_BYTES)) {
        let mark = mark(number);
        block[..mark.len()].copy_from_slice(mark.as_bytes());
    }
    let path = paths::results().join(test).with_extension("marked");
    fs::write(&path, bytes).expect("it is written");
    path
}
