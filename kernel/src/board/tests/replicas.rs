//! Guests with replicated volumes.

mod checks;
mod disk_recovery;
mod divergence;
mod evacuation;
mod full_pools;
mod hiccups;
mod incomplete;
mod outages;
mod power;
mod reclaiming;
mod recovery;
mod slow_disks;
mod stalls;
mod unreplicated;
mod versions;

use std::cell::Cell;
use std::task::Poll;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::BOARD_REPLICAS;
use cluster_proto::manifest::{Backing, Guest};
use cluster_proto::replication::pool::MAX_SNAPSHOT_NAME;
use cluster_proto::service::damage::Outcome;
use cluster_proto::state::types::{Operation, Protection};
use storage::requests::{OnFailure, Sectors};
use storage::{BLOCK_BYTES, Kind};

use super::cluster::Cluster;
use super::protection::ready_standby;
use crate::memory::FRAMES_PER_MIB;
use crate::replication::{ChangeError, VolumeChange};
use crate::testing::FakeDisk;
use crate::testing::disk_program::{Drive, Io, MAX_BYTES};
use crate::testing::package::{archive, disk_guest, local, replicated};
use crate::time::Ticks;

const DB: GuestId = GuestId(0);
const MIB_SECTORS: u64 = 2048;

fn pool() -> FakeDisk {
    FakeDisk::with_pool().with_volume("data", Kind::Thin, 1)
}

/// Some boards, usually three, with one guest.
struct Lab {
    cluster: Cluster,
    drive: Drive,
}

impl Lab {
    fn boot(volumes: &[Backing], disk: impl Fn(usize) -> FakeDisk) -> Self {
        Self::with_boards(3, volumes, disk)
    }

    fn with_boards(boards: u8, volumes: &[Backing], disk: impl Fn(usize) -> FakeDisk) -> Self {
        let (guest, board) = (disk_guest("db", volumes), Cell::new(0));
        let drive = Drive::of(&guest, 0);
        let cluster = Cluster::start_with(boards, &[guest], || {
            Some(disk(board.replace(board.get() + 1)))
        });
        let mut lab = Self { cluster, drive };
        lab.write(0, 1);
        lab
    }

    /// The guest runs on board 0, and board 1 is in sync.
    fn replicated(disk: impl Fn(usize) -> FakeDisk) -> Self {
        let mut lab = Self::boot(&[replicated("data")], disk);
        lab.wait_for_members(&[0, 1]);
        assert_eq!(lab.cluster.owner("db"), Some(0));
        lab
    }

    #[track_caller]
    fn wait_for_members(&mut self, boards: &[u8]) {
        let wanted = boards.iter().copied().map(BoardId).collect();
        self.cluster
            .run_until("the in-sync set is as expected", |cluster| {
                cluster.state(2, |state| {
                    state.replicas(DB).is_some_and(|it| it.members() == wanted)
                })
            });
        self.cluster.run_ms(20);
    }

    #[track_caller]
    fn write(&mut self, sector: u64, byte: u8) {
        self.cluster
            .io(self.drive, Io::Write(sector, vec![byte; BLOCK_BYTES]))
            .unwrap();
    }

    #[track_caller]
    fn expect(&mut self, sector: u64, byte: u8) {
        assert!(
            self.cluster
                .io(self.drive, Io::Read(sector, BLOCK_BYTES))
                .unwrap()
                == [byte; BLOCK_BYTES]
        );
    }

    fn change(&mut self, change: &VolumeChange) -> Result<(), ChangeError> {
        self.cluster.step();
        let request = crate::time::now().0;
        let replication = self.cluster.boards[self.cluster.owner("db").unwrap()]
            .parts
            .replication;
        let result = Cell::new(Poll::Pending);
        self.cluster.run_until("the change ends", |_| {
            result.set(replication.change("data", request, change));
            result.get().is_ready()
        });
        let Poll::Ready(result) = result.get() else {
            unreachable!()
        };
        result
    }

    fn snapshot(&mut self, id: u64, name: &str) -> Result<(), ChangeError> {
        self.change(&VolumeChange::Snapshot {
            id,
            name: name.try_into().unwrap(),
            time: 0,
        })
    }

    /// The first byte of a dataset in a board's pool; `None` if it is missing or damaged.
    fn first_byte(&mut self, board: usize, dataset: &str) -> Option<u8> {
        self.byte_of(board, dataset, 0)
    }

    /// The same for any of its blocks.
    fn byte_of(&mut self, board: usize, dataset: &str, block: u32) -> Option<u8> {
        let pool = self.cluster.boards[board].parts.pool;
        let queue = || pool.lock().unwrap();
        let dataset = queue().pool().find(dataset)?.id;
        let client = queue().open_client(OnFailure::Continue).unwrap();
        queue()
            .read(client, 0, Sectors::of_blocks(dataset, block..block + 1))
            .unwrap();
        self.cluster
            .run_until("the read ends", |_| queue().has_completion(client));
        queue()
            .take_completion(client)
            .and_then(|done| done.result.ok().map(|()| done.data[0]))
    }

    fn delete_ballast(&self, board: usize) {
        let mut queue = self.cluster.boards[board].parts.pool.lock().unwrap();
        queue
            .with_pool(|pool, _| pool.delete(pool.find("ballast").unwrap().id))
            .unwrap();
    }

    /// Carries out an operation while the guest writes, and checks those writes afterwards.
    #[track_caller]
    fn under_load(&mut self, operation: Operation, has_ended: impl Fn(&Cluster) -> bool) {
        self.cluster.execute(operation);
        for byte in (1..=u8::MAX).cycle().take(2_000) {
            let is_last = has_ended(&self.cluster);
            for write in [8, 16, 24]
                .map(|sector| self.drive.start(Io::Write(sector, vec![byte; BLOCK_BYTES])))
            {
                self.cluster.wait_for(write).unwrap();
            }
            self.expect(16, byte);
            if is_last {
                return;
            }
            self.cluster.run_ms(2);
        }
        panic!("the operation does not end");
    }
}

#[test]
fn unaligned_writes_survive_a_failover_and_a_resync() {
    let mut lab = Lab::replicated(|_| pool());
    let mut data = Vec::from_iter((0..MAX_BYTES).map(|at| (at / 512) as u8));
    lab.cluster
        .io(lab.drive, Io::Write(11, data.clone()))
        .unwrap();
    lab.cluster.io(lab.drive, Io::Discard(14, 300)).unwrap();
    data[3 * 512..303 * 512].fill(0);
    lab.cluster.boards[0].kill();
    lab.write(0, 2);
    lab.cluster.reboot(0);
    lab.wait_for_members(&[0, 1]);
    lab.cluster.boards[1].kill();
    assert!(lab.cluster.io(lab.drive, Io::Read(11, MAX_BYTES)) == Ok(data));
    lab.expect(0, 2);
}

#[test]
fn snapshots_reach_all_copies_even_one_that_was_away() {
    let mut lab = Lab::replicated(|_| pool());
    lab.snapshot(1, "one").unwrap();
    assert_eq!(lab.snapshot(2, "one"), Err(ChangeError::Exists));
    lab.write(0, 2);
    assert_eq!(lab.first_byte(1, "data@one"), Some(1));
    lab.cluster.boards[1].kill();
    lab.snapshot(2, "two").unwrap();
    lab.change(&VolumeChange::DeleteSnapshot { id: 1 }).unwrap();
    lab.write(0, 3);
    lab.cluster.reboot(1);
    lab.wait_for_members(&[0, 1]);
    for board in 0..2 {
        assert_eq!(
            ["data@one", "data@two", "data"].map(|it| lab.first_byte(board, it)),
            [None, Some(2), Some(3)]
        );
    }
}

#[test]
fn a_snapshot_includes_local_volumes() {
    let mut lab = Lab::boot(&[replicated("data"), local("log")], |_| {
        pool().with_volume("log", Kind::Thin, 1)
    });
    lab.snapshot(1, "one").unwrap();
    assert_eq!(
        ["data@one", "log@one"].map(|it| lab.first_byte(0, it)),
        [Some(1), Some(0)]
    );
}

#[test]
fn a_protected_guest_keeps_its_grown_volume_on_the_standby() {
    let mut lab = Lab::replicated(|_| pool());
    lab.under_load(
        Operation::Protect {
            guest: DB,
            wanted: Protection::Memory,
        },
        |it| ready_standby(it, 0).is_some(),
    );
    lab.change(&VolumeChange::Grow {
        sectors: 40 * MIB_SECTORS,
    })
    .unwrap();
    let drive = lab.drive;
    lab.cluster.run_until("the guest sees it", |_| {
        drive.sectors() == Some(40 * MIB_SECTORS)
    });
    lab.write(39 * MIB_SECTORS, 5);
    lab.cluster.run_ms(200);
    lab.cluster.boards[0].kill();
    lab.expect(39 * MIB_SECTORS, 5);
    assert!(lab.cluster.state(1, |state| state.guest(DB).unwrap().origin
        != cluster_proto::state::types::Origin::Fresh {}));
}

#[test]
fn a_local_volume_follows_its_running_guest_to_another_board() {
    let mut lab = Lab::boot(&[local("data")], |_| pool());
    let has_two = |it: &Cluster| {
        it.state(0, |state| {
            state.replicas(DB).is_some_and(|it| it.in_sync.len() == 2)
        })
    };
    lab.under_load(
        Operation::Replicate {
            guest: DB,
            to: BoardId(1),
        },
        has_two,
    );
    lab.under_load(
        Operation::Migrate {
            guest: DB,
            to: Some(BoardId(1)),
            downtime: None,
        },
        |it| it.owner("db") == Some(1),
    );
    lab.cluster.run_ms(100);
    lab.under_load(Operation::Localize { guest: DB }, |it| {
        it.boards[1].logged("on this board alone") == 1
    });
    lab.cluster.boards[0].kill();
    lab.expect(0, 1);
}

#[test]
fn a_rotten_block_is_repaired_for_the_guest_and_for_the_scrub() {
    let mut lab = Lab::replicated(|_| pool());
    let repairs = |cluster: &Cluster, board: usize| {
        let findings = cluster.boards[board].parts.damage.page(0).findings;
        findings
            .iter()
            .filter(|it| it.outcome == Outcome::Repaired)
            .count()
    };
    lab.write(0, 0x77);
    lab.snapshot(1, "one").unwrap();
    lab.write(0, 0x66);
    lab.cluster.boards[0].disk.as_ref().unwrap().rot(0x66);
    lab.expect(0, 0x66);
    assert_eq!(repairs(&lab.cluster, 0), 1);
    for (board, dataset, byte) in [
        (1, "data", 0x66),
        (1, "data@one", 0x77),
        (0, "data@one", 0x77),
    ] {
        lab.cluster.boards[board].disk.as_ref().unwrap().rot(byte);
        assert_eq!(lab.first_byte(board, dataset), None);
        lab.cluster.run_until("the repair begins", |it| {
            it.boards[board].parts.replication.repair_block(dataset, 0)
        });
        lab.cluster.run_ms(500);
        assert_eq!(
            lab.first_byte(board, dataset),
            Some(byte),
            "{dataset} on {board}"
        );
        let findings = lab.cluster.boards[board].parts.damage.page(0).findings;
        assert!(
            findings.iter().all(|it| it.outcome != Outcome::Unrepaired),
            "{findings:?}"
        );
    }
}

#[test]
fn a_full_follower_leaves_and_returns_and_the_last_copy_makes_the_guest_wait() {
    let mut lab = Lab::replicated(|board| {
        FakeDisk::with_pool()
            .with_volume("data", Kind::Thin, 100)
            .with_volume("ballast", Kind::Reserved, if board == 0 { 31 } else { 33 })
    });
    let waits = |cluster: &Cluster| cluster.boards[0].parts.replication.is_waiting_for_space(DB);
    let (write, sector) = (1..)
        .map(|chunk| chunk * 128)
        .find_map(|sector| {
            let write = lab.drive.start(Io::Write(sector, vec![7; BLOCK_BYTES]));
            lab.cluster.run_until("it ends or waits", |it| {
                write.answer().is_some() || waits(it)
            });
            write
                .answer()
                .map(Result::unwrap)
                .is_none()
                .then_some((write, sector))
        })
        .unwrap();
    lab.wait_for_members(&[0]);
    lab.cluster.run_ms(3_000);
    assert!(write.answer().is_none() && waits(&lab.cluster));
    assert_eq!(lab.cluster.boards[0].logged("pool is full"), 1);
    lab.expect(0, 1);
    lab.delete_ballast(0);
    lab.cluster.wait_for(write).unwrap();
    lab.delete_ballast(1);
    lab.wait_for_members(&[0, 1]);
    lab.cluster.boards[0].kill();
    lab.expect(sector, 7);
}

#[test]
fn an_idle_follower_has_no_deadline() {
    let lab = &mut Lab::replicated(|_| pool());
    lab.cluster.run_until("it rests", |it| {
        it.boards[1].parts.replication.next_due() == Ticks::NEVER
    });
    lab.write(0, 2);
    assert_eq!(lab.first_byte(1, "data"), Some(2));
}

#[test]
fn a_board_holds_all_its_replicas_in_little_memory() {
    let names = Vec::from_iter((0..BOARD_REPLICAS).map(|at| format!("db{at}")));
    let guest = |name: &String| Guest {
        allowed: 0b11,
        starts: Some(name) == names.last(),
        ..disk_guest(name, &[replicated(name)])
    };
    let guests = Vec::from_iter(names.iter().map(guest));
    let archives = (0..3).map(|board| archive(board, 3, &guests)).collect();
    let disk = || {
        Some(names.iter().fold(FakeDisk::with_pool(), |disk, name| {
            disk.with_volume(name, Kind::Thin, 1)
        }))
    };
    let mut lab = Lab {
        cluster: Cluster::boot(archives, disk),
        drive: Drive::of(guests.last().unwrap(), 0),
    };
    lab.write(0, 1);
    lab.cluster.run_ms(500);
    let follower = 1 - lab.cluster.owner(names.last().unwrap()).unwrap();
    assert_eq!(lab.first_byte(follower, names.last().unwrap()), Some(1));
    assert_eq!(
        lab.cluster.boards[follower]
            .parts
            .disk
            .get()
            .unwrap()
            .holders()
            .replicas(),
        BOARD_REPLICAS
    );
    let [with, without] =
        [follower, 2].map(|board| lab.cluster.boards[board].free_frames() / FRAMES_PER_MIB);
    assert!(
        without - with <= 18,
        "{without} MiB are free without replicas, and {with} with them"
    );
}

#[test]
fn a_fifth_volume_is_replicated_snapshotted_and_failed_over() {
    let names = ["data", "two", "three", "four", "five"];
    let volumes = names.map(replicated);
    let mut lab = Lab::boot(&volumes, |_| {
        names[1..]
            .iter()
            .fold(pool(), |disk, name| disk.with_volume(name, Kind::Thin, 1))
    });
    lab.drive = Drive::of(&disk_guest("db", &volumes), 4);
    lab.wait_for_members(&[0, 1]);
    lab.write(0, 5);
    let longest_name = "s".repeat(MAX_SNAPSHOT_NAME);
    lab.snapshot(1, &longest_name).unwrap();
    lab.write(0, 6);
    assert_eq!(lab.first_byte(1, &format!("five@{longest_name}")), Some(5));
    lab.cluster.boards[0].kill();
    lab.cluster
        .run_until("the failover", |it| it.owner("db") == Some(1));
    lab.expect(0, 6);
}
