//! Snapshots, rollbacks and differences.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::manifest::Guest;
use cluster_proto::service::jobs::{
    ExportMode, JobError, JobStatus, JobTask, NewSnapshot, Origin, ReplicaRank,
};
use cluster_proto::service::volume_stream::CHUNK;
use cluster_proto::state::types::{Operation, Wanted};
use storage::Kind;
use storage::dataset_info::MAX_SNAPSHOTS;

use super::tool::{Tool, name, names, new_snapshot, remove, volume};
use crate::replication::pool_version;
use crate::testing::FakeDisk;
use crate::testing::disk_program::{Drive, Io};
use crate::testing::package::{disk_guest, local, replicated};

const CHUNK_SECTORS: u32 = 128;

fn disk() -> Option<FakeDisk> {
    Some(
        FakeDisk::with_pool()
            .with_volume("a", Kind::Thin, 2)
            .with_volume("b", Kind::Reserved, 1),
    )
}

fn snapshot(id: u64) -> Origin {
    Origin::Snapshot {
        volume: name("a"),
        id,
    }
}

fn write(tool: &mut Tool, drive: Drive, chunk: u32, byte: u8) {
    tool.lab
        .io(
            drive,
            Io::Write((chunk * CHUNK_SECTORS).into(), vec![byte; 4096]),
        )
        .unwrap();
}

fn want(tool: &mut Tool, wanted: Wanted) {
    tool.lab.execute(Operation::Want {
        guest: GuestId(0),
        wanted,
    });
    tool.lab.run_ms(500);
}

/// A running guest has taken snapshot 1 of `a`. Then it has overwritten, discarded, grown and added something.
fn changed_since_snapshot(guest: Guest) -> Tool {
    let (drive, mut tool) = (Drive::of(&guest, 0), Tool::start(&[guest], disk));
    (0..3).for_each(|chunk| write(&mut tool, drive, chunk, 1));
    tool.lab.run_ms(500);
    tool.snapshot(&["a"], 1).unwrap();
    write(&mut tool, drive, 1, 2);
    tool.lab
        .io(
            drive,
            Io::Discard((2 * CHUNK_SECTORS).into(), CHUNK_SECTORS),
        )
        .unwrap();
    tool.run(JobTask::Grow {
        name: name("a"),
        mib: 4,
    })
    .unwrap();
    tool.lab.run_ms(200);
    write(&mut tool, drive, 40, 2);
    tool
}

#[test]
fn a_difference_has_data_and_discards_in_either_direction() {
    let mut tool = changed_since_snapshot(disk_guest("db", &[local("a")]));
    tool.snapshot(&["a"], 2).unwrap();
    assert_eq!(
        tool.export(snapshot(2), Some(1), ExportMode::Verified),
        "1=2 2+1=zeros 40=2"
    );
    assert_eq!(
        tool.export(snapshot(1), Some(2), ExportMode::Verified),
        "1=1 2=1"
    );
    assert_eq!(tool.export(snapshot(1), Some(2), ExportMode::Ranges), "1+2");
    let unknown = tool.open_export(snapshot(1), Some(3), ExportMode::Ranges);
    assert_eq!(tool.finish(&unknown), Err(JobError::NotFound));
    tool.run(JobTask::Measure {}).unwrap();
    let (entry, chunk) = (&tool.entries()[0], CHUNK as u64);
    assert_eq!(
        (entry.used_bytes, entry.snapshot_bytes, entry.is_taken),
        (3 * chunk, Some(2 * chunk), true)
    );
}

#[test]
fn a_rollback_keeps_the_present_and_the_size() {
    let mut tool = changed_since_snapshot(disk_guest("db", &[local("a")]));
    let rollback = |id| JobTask::Rollback {
        volumes: names(&["a", "b"]),
        id,
        keep: new_snapshot(2),
        rank: ReplicaRank::default(),
    };
    assert_eq!(tool.run(rollback(1)), Err(JobError::InUse));
    want(&mut tool, Wanted::Stopped);
    assert_eq!(tool.run(rollback(7)), Err(JobError::NotFound));
    for _ in 0..2 {
        tool.run(rollback(1)).unwrap();
        tool.cut_power();
        assert_eq!(tool.catalog(0), "a a@s1 a@s2 b b@s2");
    }
    assert_eq!(tool.contents(volume("a")), "0=1 1=1 2=1");
    assert_eq!(tool.contents(snapshot(2)), "0=1 1=2 40=2");
    assert!(
        tool.entries()
            .iter()
            .any(|it| it.snapshot.is_empty() && it.bytes == 4 << 20 && it.is_thin)
    );
}

#[test]
fn snapshots_are_limited_unique_and_go_with_their_volume() {
    let mut tool = Tool::start(&[], disk);
    (1..=MAX_SNAPSHOTS as u64).for_each(|id| tool.snapshot(&["a"], id).unwrap());
    assert_eq!(tool.snapshot(&["a"], 5), Ok(()));
    assert_eq!(
        tool.snapshot(&["b", "a"], 100),
        Err(JobError::TooManySnapshots)
    );
    assert_eq!(tool.entries().len(), 2 + MAX_SNAPSHOTS);
    let edition = tool.volumes().datasets(0).edition;
    tool.run(JobTask::DeleteSnapshot {
        volumes: names(&["b", "a"]),
        id: 5,
    })
    .unwrap();
    assert_ne!(tool.volumes().datasets(0).edition, edition);
    let snapshot = NewSnapshot {
        id: 100,
        ..new_snapshot(6)
    };
    assert_eq!(
        tool.run(JobTask::Snapshot {
            volumes: names(&["a"]),
            snapshot
        }),
        Err(JobError::Exists)
    );
    tool.snapshot(&["b", "a"], 100).unwrap();
    assert_eq!(tool.run(remove("a", false)), Err(JobError::InUse));
    tool.run(remove("a", true)).unwrap();
    assert_eq!(tool.catalog(0), "b b@s100");
}

/// Waits until board 1 has the same `a` as board 0, and these datasets.
#[track_caller]
fn await_copy(tool: &mut Tool, catalog: &str) {
    let version = |tool: &Tool, board: usize| {
        pool_version(
            &tool.lab.boards[board]
                .parts
                .pool
                .lock()
                .unwrap()
                .pool()
                .find("a")
                .unwrap(),
        )
    };
    tool.wait_for(|tool| {
        (tool.catalog(1) == catalog
            && version(tool, 0) != 0
            && version(tool, 0) == version(tool, 1))
        .then_some(())
    });
}

#[test]
fn jobs_on_one_replica_reach_the_other() {
    let guest = disk_guest("db", &[replicated("a")]);
    let (drive, mut tool) = (Drive::of(&guest, 0), changed_since_snapshot(guest));
    let take = |id| JobTask::Snapshot {
        volumes: names(&["a"]),
        snapshot: new_snapshot(id),
    };
    assert_eq!(tool.run_on(1, take(2)), JobError::Interrupted.into());
    assert_eq!(tool.run_on(0, take(2)), JobStatus::Done {});
    assert_eq!(tool.catalog(1), "a a@s1 a@s2 b");

    want(&mut tool, Wanted::Stopped);
    tool.run(JobTask::DeleteSnapshot {
        volumes: names(&["a"]),
        id: 2,
    })
    .unwrap();
    tool.lab.execute(Operation::Force {
        guest: GuestId(0),
        board: BoardId(0),
    });
    tool.run(JobTask::Rollback {
        volumes: names(&["a"]),
        id: 1,
        keep: new_snapshot(3),
        rank: ReplicaRank::default(),
    })
    .unwrap();
    want(&mut tool, Wanted::Running);
    write(&mut tool, drive, 5, 5);
    await_copy(&mut tool, "a a@s1 a@s3 b");
    tool.lab.run_ms(200);
    tool.lab.boards[0].kill();
    tool.lab
        .run_until("it fails over", |lab| lab.owner("db") == Some(1));
    let bytes = [1, 2, 5, 40].map(|chunk| {
        tool.lab
            .io(drive, Io::Read((chunk * CHUNK_SECTORS).into(), 512))
            .unwrap()[0]
    });
    assert_eq!(bytes, [1, 1, 5, 0]);
}

#[test]
fn a_board_with_an_empty_pool_makes_its_copy_again() {
    let mut tool = changed_since_snapshot(disk_guest("db", &[replicated("a")]));
    tool.lab.boards[1].disk = Some(FakeDisk::with_pool());
    tool.lab.reboot(1);
    await_copy(&mut tool, "a a@s1");
}
