//! Three boards with the real pool, volume jobs and replication, in virtual time.

use std::fs;
use std::net::SocketAddrV4;
use std::path::Path;
use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Operation, Phase, Wanted};
use hearth_client::Environment;
use tempfile::TempDir;
use test_boards::{Boards, BoardsHandle, DISK_KERNEL, FakeDisk, SharedBoards};

use super::rig::{BOARDS, MIB, Rig, World, pack_board};
use crate::fake::START;
use crate::fake::simulation::{self, Simulation};

/// The size of the disks. Their pools have about 36 MiB for volumes.
const DISK_BYTES: usize = 64 * MIB;
const CLUSTER: &str = "\
cluster = { name = 'home', patience = 1500 }
board = [
  { name = 'alpha', address = '10.7.0.1/24' },
  { name = 'beta', address = '10.7.0.2/24' },
  { name = 'gamma', address = '10.7.0.3/24' },
]
";
/// The guests of most tests. `data` is on alpha and beta.
pub const GUESTS: &str = "\
[[guest]]
name = 'db'
memory = 16
kernel = 'disks'
nic = [{}]
disk = [{ image = 'rows.img', volume = 'data', size = 13, copies = 2 }]
[[guest]]
name = 'files'
memory = 32
kernel = 'disks'
board = 'gamma'
nic = [{}]
disk = [{ image = 'seed.img', volume = 'store', copies = 1 }]
";

pub struct RealBoards {
    boards: SharedBoards,
    folder: TempDir,
}

impl World for RealBoards {
    fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn environment(&self) -> Environment {
        simulation::environment(self.boards.handle(), |now| START + now)
    }

    fn sleep(&self, duration: Duration) {
        self.boards.handle().with(|it| it.sleep(duration));
    }
}

pub fn blank_disk() -> FakeDisk {
    FakeDisk::with_pool_of(DISK_BYTES as u64)
}

impl Rig<RealBoards> {
    /// Boots boards with empty pools, whose boot packages have these tables.
    pub fn real(tables: &str) -> Self {
        Self::real_named("home", tables)
    }

    pub fn real_named(cluster: &str, tables: &str) -> Self {
        Self::real_from(&(CLUSTER.replace("home", cluster) + tables), &BOARDS)
    }

    /// Boots these boards of a whole configuration.
    pub fn real_from(configuration: &str, boards: &[&str]) -> Self {
        Self::boot(configuration, boards, DISK_BYTES)
    }

    /// Like [`Self::real`], with disks on which a thin trial has its margin.
    pub fn roomy(tables: &str) -> Self {
        Self::boot(&(CLUSTER.to_owned() + tables), &BOARDS, 2048 * MIB)
    }

    fn boot(configuration: &str, boards: &[&str], disk_bytes: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        fs::write(path("cluster.toml"), configuration).unwrap();
        fs::write(path("disks"), DISK_KERNEL).unwrap();
        fs::write(path("count.elf"), "a kernel that idles").unwrap();
        fs::write(path("rows.img"), "rows").unwrap();
        fs::write(path("seed.img"), "mail").unwrap();
        let packages = boards.iter().map(|board| {
            pack_board(&path("cluster.toml"), board, &path("boot.cpio")).unwrap();
            fs::read(path("boot.cpio")).unwrap()
        });
        let boards = Boards::boot(
            packages.collect(),
            boards
                .iter()
                .map(|_| FakeDisk::with_pool_of(disk_bytes as u64))
                .collect(),
        );
        let boards = SharedBoards::new(boards);
        Self::of(RealBoards { boards, folder })
    }

    pub fn handle(&self) -> BoardsHandle {
        self.fake.boards.handle()
    }

    #[track_caller]
    pub fn boards<T>(&self, action: impl FnOnce(&mut Boards) -> T) -> T {
        self.handle().with(action)
    }

    /// Turns a board on or off, and lets the cluster react.
    pub fn power(&self, board: usize, on: bool) {
        self.boards(|it| match on {
            true => it.turn_on(board),
            false => it.turn_off(board),
        });
        self.fake.sleep(Duration::from_secs(12));
    }

    /// Gives the cluster an order, as another operator would.
    pub fn submit(&self, operation: Operation) {
        self.boards(|it| it.submit(operation));
        self.settle();
    }

    pub fn want(&self, guest: GuestId, wanted: Wanted) {
        self.submit(Operation::Want { guest, wanted });
        assert_eq!(self.runs(guest), wanted == Wanted::Running);
    }

    pub fn runs(&self, guest: GuestId) -> bool {
        self.boards(|it| {
            it.state(|state| {
                let found = state.guest(guest);
                found.is_some_and(|it| it.phase == Phase::Running)
            })
        })
    }

    /// Every volume of the boards that are on with its first four bytes, once they are idle.
    pub fn volumes(&self) -> Vec<String> {
        self.settle();
        let mut all = Vec::new();
        self.boards(|boards| {
            for (board, name) in BOARDS.iter().enumerate() {
                let datasets = boards.is_on(board).then(|| boards.datasets(board));
                for volume in datasets.iter().flatten().filter(|it| is_volume(it)) {
                    let word = boards.read(board, volume, 4).unwrap();
                    all.push(format!("{name}/{volume}: {}", word.escape_ascii()));
                }
            }
        });
        all.sort();
        all
    }

    pub fn has(&self, volume: &str) -> bool {
        self.volumes().iter().any(|it| it == volume)
    }
}

/// False for snapshots, templates, kept boot images and the boards' own records.
fn is_volume(dataset: &str) -> bool {
    dataset.starts_with(|it: char| it.is_ascii_lowercase()) && !dataset.contains(['@', '='])
}

impl Simulation for BoardsHandle {
    /// Its port.
    type Socket = u16;

    fn now(&self) -> Duration {
        self.with(|it| it.now())
    }

    fn sleep(&self, duration: Duration) {
        self.with(|it| it.sleep(duration));
    }

    fn socket(&self) -> u16 {
        self.with(Boards::open_socket)
    }

    fn send(&self, port: &u16, to: SocketAddrV4, bytes: &[u8]) {
        self.with(|it| it.send(*port, to, bytes));
    }

    fn receive(&self, port: &u16, timeout: Duration) -> Option<(SocketAddrV4, Vec<u8>)> {
        self.with(|it| it.receive(*port, timeout))
    }
}
