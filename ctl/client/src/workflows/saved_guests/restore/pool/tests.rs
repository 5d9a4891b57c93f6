//! Restores on whole boards, with the real pool and replication.

use std::fs;
use std::net::SocketAddrV4;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_proto::state::types::Wanted;
use test_boards::{Boards, BoardsHandle, DISK_KERNEL, FakeDisk, SharedBoards};

use super::*;
use crate::fake::START;
use crate::fake::simulation::{Simulation, environment};
use crate::{ClusterConfig, ConfigSource, startup};

const MIB: usize = 1 << 20;
const VOLUMES: [&str; 2] = ["data", "logs"];
const CLUSTER: &str = "\
cluster = { name = 'home', patience = 1500 }
board = [
  { name = 'alpha', address = '10.7.0.1/24' },
  { name = 'beta', address = '10.7.0.2/24' },
  { name = 'gamma', address = '10.7.0.3/24' },
]
[[guest]]
name = 'db'
memory = 16
kernel = 'disks'
disk = [
  { name = 'data', image = 'seed.img', volume = 'data', size = 2, copies = 2 },
  { name = 'logs', image = 'seed.img', volume = 'logs', size = 2, copies = 2 },
]
";

/// Records the states in which the tool could leave the volumes of the first board, if it were killed.
#[derive(Clone)]
struct Watched {
    boards: BoardsHandle,
    /// The first word of each volume, without repetitions. `None` until recording begins.
    states: Arc<Mutex<Option<Vec<String>>>>,
}

impl Simulation for Watched {
    type Socket = u16;

    fn now(&self) -> Duration {
        self.boards.with(|it| it.now())
    }

    fn sleep(&self, duration: Duration) {
        self.boards.with(|it| it.sleep(duration));
    }

    fn socket(&self) -> u16 {
        self.boards.with(Boards::open_socket)
    }

    fn send(&self, port: &u16, to: SocketAddrV4, bytes: &[u8]) {
        if let Some(states) = &mut *self.states.lock().unwrap() {
            let words = self
                .boards
                .with(|it| VOLUMES.map(|name| it.read(0, name, 4).unwrap()));
            states.push(words.join(&b' ').escape_ascii().to_string());
            states.dedup();
        }
        self.boards.with(|it| it.send(*port, to, bytes));
    }

    fn receive(&self, port: &u16, timeout: Duration) -> Option<(SocketAddrV4, Vec<u8>)> {
        self.boards.with(|it| it.receive(*port, timeout))
    }
}

#[test]
fn all_volumes_change_at_one_moment_and_their_copies_follow() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name| folder.path().join(name);
    fs::write(path("cluster.toml"), CLUSTER).unwrap();
    fs::write(path("disks"), DISK_KERNEL).unwrap();
    fs::write(path("seed.img"), "seed").unwrap();
    let packages = ["alpha", "beta", "gamma"].map(|board| {
        let arguments = hearth_pack::Arguments {
            cluster: path("cluster.toml"),
            output: path("boot.cpio"),
            board: Some(board.into()),
            key: None,
        };
        hearth_pack::pack(&arguments, &(Arc::new(()) as _)).unwrap();
        fs::read(path("boot.cpio")).unwrap()
    });
    let pools = packages
        .iter()
        .map(|_| FakeDisk::with_pool_of(64 * MIB as u64))
        .collect();
    let shared = SharedBoards::new(Boards::boot(packages.into(), pools));
    let (boards, states) = (shared.handle(), Arc::default());
    let watched = Watched { boards, states };
    let config = ClusterConfig::load(&ConfigSource::new(path("cluster.toml"))).unwrap();
    let client =
        &mut Client::connect(config, environment(watched.clone(), |now| START + now)).unwrap();
    startup::wait_until_up(client, Some(Duration::from_secs(60))).unwrap();
    let (guest, settle) = (GuestId(0), || watched.sleep(Duration::from_secs(5)));
    let want = |client: &mut Client, wanted| {
        submit(client, Operation::Want { guest, wanted }).unwrap();
        settle();
    };
    settle();
    // The file has zeros at the first place, and ends before the second.
    for offset in [2 * CHUNK, MIB + CHUNK] {
        watched.boards.with(|it| it.write("db", offset, b"news"));
    }
    want(client, Wanted::Stopped);
    let before = watched
        .boards
        .with(|it| it.read(0, "data", usize::MAX).unwrap());

    // `data` has grown since the save, and `logs` is smaller than it was.
    let mut file = vec![0; 4 * MIB];
    for offset in [0, 5 * CHUNK, MIB, 3 * MIB + CHUNK] {
        file[offset..][..4].copy_from_slice(b"file");
    }
    fs::write(path("db.hearth"), &file).unwrap();
    let volumes =
        [("data", 0, MIB), ("logs", MIB, 3 * MIB)].map(|(name, from, bytes)| PoolVolume {
            name: VolumeName::new(name).unwrap(),
            present_bytes: 2 * MIB as u64,
            stored: StoredVolume {
                name: name.into(),
                from: from as u64,
                bytes: bytes as u64,
            },
            staged_as: VolumeName::new(&format!("{name}-restoring-1")).unwrap(),
        });
    let restore = PoolRestore::check(client, guest, BoardId(0), volumes.into()).unwrap();
    let read = |board, name| {
        watched
            .boards
            .with(|it| it.read(board, name, usize::MAX).unwrap())
    };
    let datasets = |board| {
        let mut all = watched.boards.with(|it| it.datasets(board));
        all.retain(|it| VOLUMES.iter().any(|name| it.contains(name)));
        all.sort();
        all
    };

    *watched.states.lock().unwrap() = Some(Vec::new());
    restore.run(client, &path("db.hearth")).unwrap();
    restore.undo(client).unwrap();
    let states = watched.states.lock().unwrap().take().unwrap();
    assert_eq!(states, ["seed seed", "file file", "seed seed"]);
    assert!(read(0, "data") == before);
    settle();
    assert_eq!(datasets(0), VOLUMES);

    restore.run(client, &path("db.hearth")).unwrap();
    want(client, Wanted::Running);
    // The resync of the second copy takes a while.
    watched.sleep(Duration::from_secs(15));
    for board in [0, 1] {
        assert!(read(board, "data") == [&file[..MIB], &vec![0; MIB]].concat());
        assert!(read(board, "logs") == file[MIB..]);
        assert!(read(board, "data@before-restore-1") == before);
        assert_eq!(
            datasets(board),
            [
                "data",
                "data@before-restore-1",
                "logs",
                "logs@before-restore-1"
            ]
        );
    }
}
