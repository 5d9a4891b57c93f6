//! Years of restarts must leave the boards' heaps as they were. The boards use the image's allocator.

use std::task::Poll;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::manifest::{Backing, Disk, DiskSize, Guest, MachineOptions, Serial};
use cluster_proto::state::types::{CONTAINER_SERIAL, Operation};
use storage::Kind;

use super::cluster::Cluster;
use crate::replication::VolumeChange;
use crate::testing::package::{SILENT_KERNEL, disk_guest, guest, replicated};
use crate::testing::{FakeDisk, heap, program};

const APP: GuestId = GuestId(0);
/// A round has this many restarts, and a snapshot and a migration on each of two boards.
const RESTARTS_PER_ROUND: u64 = 50;

struct Scene {
    cluster: Cluster,
    changes: u64,
}

impl Scene {
    fn new() -> Self {
        heap::enable();
        let mut disks = disk_guest("app", &[replicated("data")]).disks;
        disks.extend([Disk {
            backing: Backing::Ephemeral {
                image: SILENT_KERNEL,
                size: DiskSize::from_sectors(1).unwrap(),
                overlay: None,
            },
            read_only: true,
            serial: Serial::new(CONTAINER_SERIAL).unwrap(),
        }]);
        let machine = MachineOptions {
            has_agent_port: true,
            ..MachineOptions::KERNEL
        };
        let container = Guest {
            kernel: SILENT_KERNEL,
            disks,
            machine,
            ..guest("app")
        };
        let disk = || Some(FakeDisk::with_pool().with_volume("data", Kind::Thin, 1));
        let mut scene = Self {
            cluster: Cluster::start_with(3, &[container], disk),
            changes: 0,
        };
        scene.cluster.max_step_us = 4 * program::PERIOD_US;
        scene.settle();
        scene
    }

    fn settle(&mut self) {
        self.cluster.run_until("it runs with two copies", |it| {
            it.owner("app").is_some() && it.state(2, |state| state.in_sync(APP).len() == 2)
        });
    }

    fn owner(&self) -> usize {
        self.cluster.owner("app").unwrap()
    }

    /// Does something that starts the container in a new epoch.
    fn cause_start(&mut self, cause: impl FnOnce(&mut Cluster)) {
        let epoch = |cluster: &Cluster| {
            let mut copies = cluster.boards.iter().flat_map(|it| it.running_containers());
            copies.next().map(|(copy, _)| copy.1)
        };
        let before = epoch(&self.cluster);
        cause(&mut self.cluster);
        let has_started = |it: &Cluster| epoch(it) > before;
        self.cluster.run_until("it runs again", has_started);
        self.settle();
    }

    fn exit(&mut self) {
        let board = self.owner();
        self.cause_start(|cluster| {
            let board = &cluster.boards[board];
            board.machine.select();
            let guest = &board.running_containers()[0].1.guest;
            let end = || guest.end(&board.core, el2_hyp::guest::Stop::PowerOff);
            heap::within(board.machine.heap, end);
        });
    }

    fn change(&mut self, change: &VolumeChange) {
        self.changes += 1;
        let (board, request) = (self.owner(), self.changes);
        self.cluster.run_until("the volume is changed", |it| {
            let board = &it.boards[board];
            board.machine.select();
            let poll = || board.parts.replication.change("data", request, change);
            let result = heap::within(board.machine.heap, poll);
            result.map(Result::unwrap) == Poll::Ready(())
        });
    }

    /// Ends with the container on the board on which it began.
    fn round(&mut self, restarts: u64) {
        for _ in 0..2 {
            // Exits in a row would be spaced out by the back-off.
            self.exit();
            for _ in 1..restarts / 2 {
                self.cause_start(|it| it.execute(Operation::Restart { guest: APP }));
            }
            let id = self.changes + 1;
            let name = "nightly".try_into().unwrap();
            self.cluster.run_ms(200);
            self.change(&VolumeChange::Snapshot { id, name, time: 0 });
            let to = Some(BoardId(1 - self.owner() as u8));
            self.cause_start(|it| {
                it.execute(Operation::Migrate {
                    guest: APP,
                    to,
                    downtime: None,
                })
            });
            self.cluster.run_ms(200);
            self.change(&VolumeChange::DeleteSnapshot { id });
        }
    }

    /// Each board's used heap, largest free block and free page frames.
    fn memory(&mut self) -> Vec<[usize; 3]> {
        self.cluster.run_ms(10_000);
        let boards = self.cluster.boards.iter();
        Vec::from_iter(boards.map(|board| {
            let heap = board.machine.heap.unwrap();
            [
                heap.used_bytes(),
                heap.largest_free_block(),
                board.free_frames(),
            ]
        }))
    }
}

fn keeps_its_memory(rounds: u64, restarts: u64) {
    let mut scene = Scene::new();
    // Some tables are allocated when they are first needed.
    (0..2).for_each(|_| scene.round(4));
    let before = scene.memory();
    assert!(before.iter().all(|it| it[0] > 0), "{before:?}");
    (0..rounds).for_each(|_| scene.round(restarts));
    assert_eq!(scene.memory(), before);
}

#[test]
fn a_few_restarts_snapshots_and_migrations_leave_the_heap_as_it_was() {
    keeps_its_memory(2, 6);
}

#[test]
fn ten_thousand_restarts_leave_the_heap_as_it_was() {
    keeps_its_memory(10_000 / RESTARTS_PER_ROUND, RESTARTS_PER_ROUND);
}
