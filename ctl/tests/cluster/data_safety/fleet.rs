//! The boards that a row runs on.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use storage::dataset_info::Role;
use test_boards::{DISK_KERNEL, FakeDisk};
use test_kit::Disk;

use super::rig::{CLUSTER, write_files};
use crate::NAMES;
use crate::boards::{Boards, Migrations};
use crate::real_boards::RealBoards;

/// What the boards' disks hold at first.
const VOLUMES: [(&str, &str, &str); 3] = [
    ("alpha", "data", "rows"),
    ("beta", "data", "rows"),
    ("gamma", "store", "letters"),
];
/// The size of the volumes that a test puts on a disk, and of `seed.img`.
const VOLUME_MIB: u32 = 4;
/// The inventory shows at most so many of a volume's first letters.
const WORD_BYTES: usize = 16;

/// What a board's volumes and snapshots hold, by name.
type Listing = BTreeMap<String, String>;

pub enum Fleet {
    /// With real pools. A board that is off keeps its last listing.
    Real(RealBoards, RefCell<[Listing; 3]>),
    /// The kit's boards, which follow a script.
    Scripted(Boards),
}

fn summary(start: &[u8], bytes: usize) -> String {
    let word = start.iter().take(WORD_BYTES);
    let word = word.take_while(|it| it.is_ascii_lowercase());
    let word: String = word.map(|it| char::from(*it)).collect();
    format!("'{word}', {} MiB", bytes >> 20)
}

pub fn volume_with(word: &str) -> Vec<u8> {
    let mut bytes = word.as_bytes().to_vec();
    bytes.resize((VOLUME_MIB as usize) << 20, 0);
    bytes
}

fn number(board: &str) -> usize {
    NAMES.iter().position(|it| *it == board).unwrap()
}

impl Fleet {
    pub fn real() -> Self {
        let folder = tempfile::tempdir().unwrap();
        write_files(folder.path());
        fs::write(folder.path().join("count.elf"), DISK_KERNEL).unwrap();
        let fleet = Self::Real(RealBoards::start(folder, CLUSTER), RefCell::default());
        for (board, name, word) in VOLUMES {
            fleet.put(board, name, word);
        }
        fleet.whole().with(|it| it.write("db", 0, b"rows"));
        fleet
    }

    pub fn scripted() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let class = write_files(folder.path());
        let disks = NAMES.map(|board| {
            let mut disk = Disk::default();
            for (_, name, word) in VOLUMES.iter().filter(|it| it.0 == board) {
                disk.put(name, volume_with(word));
            }
            disk
        });
        let boards = Boards::with_disks(folder, CLUSTER, &NAMES, disks.into(), class);
        boards.moves(Migrations::Done);
        Self::Scripted(boards)
    }

    #[track_caller]
    pub fn whole(&self) -> &test_boards::UdpBoards {
        match self {
            Self::Real(real, _) => &real.boards,
            Self::Scripted(_) => panic!("this step needs real boards"),
        }
    }

    #[track_caller]
    pub fn script(&self) -> &Boards {
        match self {
            Self::Real(..) => panic!("this step needs scripted boards"),
            Self::Scripted(boards) => boards,
        }
    }

    pub fn folder(&self) -> &Path {
        match self {
            Self::Real(real, _) => real.folder(),
            Self::Scripted(boards) => boards.folder.path(),
        }
    }

    pub fn address(&self, board: usize) -> SocketAddr {
        match self {
            Self::Real(real, _) => real.boards.addresses()[board],
            Self::Scripted(boards) => boards.addresses()[board].into(),
        }
    }

    /// The first word and the size of each volume and snapshot of a board.
    pub fn listing(&self, board: &str) -> Listing {
        let Self::Real(real, known) = self else {
            return self.script().disk(board, |disk| {
                let all = disk.volumes.iter();
                all.map(|(name, it)| (name.clone(), summary(&it.bytes, it.bytes.len())))
                    .collect()
            });
        };
        let board = number(board);
        let listed = real.boards.with(move |boards| {
            let names = boards.is_on(board).then(|| boards.datasets(board))?;
            let is_listed = |it: &String| {
                matches!(
                    Role::parse(it),
                    Some(Role::Volume(_) | Role::Snapshot { .. })
                )
            };
            // The board may remove one while another is read.
            let all = names.into_iter().filter(is_listed).filter_map(|name| {
                let start = boards.read(board, &name, WORD_BYTES).ok()?;
                let bytes = boards.size(board, &name)?;
                // The rest of these names is random, or a digest.
                let kept = ["@diverged", "@pre-update"]
                    .iter()
                    .find_map(|it| Some(name[..name.find(it)? + it.len()].to_string()));
                Some((kept.unwrap_or(name), summary(&start, bytes)))
            });
            Some(all.collect())
        });
        let known = &mut known.borrow_mut()[board];
        *known = listed.unwrap_or_else(|| known.clone());
        known.clone()
    }

    /// Gives a board a volume that begins with a word, or overwrites the word.
    pub fn put(&self, board: &str, name: &'static str, word: &'static str) {
        let board = number(board);
        self.whole().with(move |it| match it.size(board, name) {
            Some(_) => it.overwrite(board, name, word.as_bytes()),
            None => it.put(board, name, word.as_bytes(), VOLUME_MIB),
        });
    }

    /// Gives a board a blank disk. One that is on reboots for that.
    pub fn wipe(&self, board: &str) {
        let board = number(board);
        self.whole().with(move |it| {
            let was_on = it.is_on(board);
            it.replace_disk(board, FakeDisk::with_pool());
            if was_on {
                it.turn_on(board);
                it.sleep(Duration::from_secs(10));
            }
        });
    }

    pub fn plug(&self, board: &str) {
        let board = number(board);
        self.whole().with(move |it| {
            let blank = FakeDisk::default();
            blank.state().sectors = Some(1 << 21);
            it.plug(board, &[&blank, &FakeDisk::with_pool()]);
        });
    }

    pub fn power(&self, board: &str, on: bool) {
        self.listing(board);
        let board = number(board);
        self.whole().with(move |it| match on {
            true => it.turn_on(board),
            false => it.turn_off(board),
        });
    }

    /// Keeps the boards from filling volumes, or lets them again.
    pub fn stall(&self, on: bool) {
        match self {
            Self::Real(real, _) => real.boards.with(move |it| it.drops_streams = on),
            Self::Scripted(boards) => _ = NAMES.map(|it| boards.disk(it, |disk| disk.stalls = on)),
        }
    }

    pub fn is_filling(&self, board: &str) -> bool {
        let Self::Real(real, _) = self else {
            return self.script().disk(board, |disk| disk.is_filling());
        };
        let board = number(board);
        let names = real.boards.with(move |it| it.datasets(board));
        let mut roles = names.iter().map(|it| Role::parse(it));
        roles.any(|it| matches!(it, Some(Role::IncompleteVolume(_))))
    }

    /// Waits until `lacks` has nothing to complain about. A busy machine slows real boards, so their clock counts.
    pub fn eventually(&self, lacks: impl Fn() -> Option<String>) {
        let begun = Instant::now();
        let now = || match self {
            Self::Real(real, _) => real.boards.with(|it| it.now()),
            Self::Scripted(_) => begun.elapsed(),
        };
        let deadline = now() + crate::boards::TIMEOUT;
        while let Some(complaint) = lacks() {
            assert!(now() < deadline, "{complaint}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn state(&self) -> Box<test_kit::FullState> {
        match self {
            Self::Real(real, _) => real
                .boards
                .with(|it| it.state(|state| Box::new(state.clone()))),
            Self::Scripted(boards) => boards.cluster_state(),
        }
    }
}
