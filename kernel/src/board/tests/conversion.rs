//! Boards convert their disks from extents to pools.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::datasets::{ConvertObstacle, DiskFormat, DiskReport};
use cluster_proto::service::jobs::{JobError, JobStatus};
use cluster_proto::state::types::{Operation, Wanted};
use hearth_convert::extents::table::DATA_START;
use storage::VolumeName;
use storage::label::MIN_DISK_BYTES;

use super::cluster::Cluster;
use crate::agent::convert_disk;
use crate::convert;
use crate::testing::FakeDisk;
use crate::testing::disk_program::{Drive, Io};
use crate::testing::package::{disk_guest, local, replicated};

fn large_disk() -> Option<FakeDisk> {
    Some(FakeDisk::with_extents(MIN_DISK_BYTES / 512))
}

fn ask(cluster: &Cluster, board: usize) -> JobStatus {
    cluster.boards[board].machine.select();
    convert_disk(&cluster.boards[board].core)
}

/// Returns when the board wants to restart.
fn request(cluster: &mut Cluster, board: usize) {
    cluster.run_until("it takes the request", |it| {
        ask(it, board) == JobStatus::Running { done: 0 }
    });
    cluster.run_until("it restarts", |it| {
        it.boards[board].logged("restarts the board") > 0
    });
}

fn obstacle(cluster: &Cluster) -> Option<ConvertObstacle> {
    let mut report = DiskReport::new(DiskFormat::Extents);
    convert::describe(cluster.boards[0].parts.disk.get().unwrap(), &mut report);
    report.convert_obstacle
}

fn want(cluster: &mut Cluster, wanted: Wanted) {
    cluster.submit(Operation::Want {
        guest: GuestId(0),
        wanted,
    });
}

#[test]
fn volumes_and_the_journal_outlive_the_conversion() {
    let guest = disk_guest("db", &[local("data")]);
    let drive = Drive::of(&guest, 0);
    let mut cluster = Cluster::start_with(3, &[guest], large_disk);
    cluster.io(drive, Io::Write(7, vec![5; 1024])).unwrap();
    assert_eq!(
        ask(&cluster, cluster.owner("db").unwrap()),
        JobError::Busy.into()
    );
    want(&mut cluster, Wanted::Stopped);
    (0..3).for_each(|board| request(&mut cluster, board));
    (0..3).for_each(|board| cluster.reboot(board));
    assert!(cluster.boards.iter().all(|it| it.parts.pool.is_present()));
    assert_eq!(ask(&cluster, 0), JobStatus::Done {});
    cluster.run_ms(3_000);
    assert_eq!(cluster.owner("db"), None);
    want(&mut cluster, Wanted::Running);
    assert_eq!(cluster.io(drive, Io::Read(7, 1024)), Ok(vec![5; 1024]));

    let owner = cluster.owner("db").unwrap();
    cluster.run_until("all blocks have checksums", |it| {
        it.boards[owner]
            .parts
            .pool
            .lock()
            .unwrap()
            .pool()
            .unverified_bytes()
            == 0
    });
    cluster.boards[owner].disk.as_ref().unwrap().rot(5);
    cluster.io(drive, Io::Read(7, 1024)).unwrap_err();
}

#[test]
fn a_conversion_waits_until_stale_checksums_are_erased() {
    let mut cluster = Cluster::start_with(3, &[], large_disk);
    cluster.boards[0].machine.select();
    cluster.boards[0]
        .parts
        .note_direct_access(&VolumeName::new("data").unwrap());
    assert_eq!(ask(&cluster, 0), JobError::Busy.into());
    request(&mut cluster, 0);
}

#[test]
fn a_small_disk_is_refused_with_the_reason() {
    let cluster = Cluster::start_with(3, &[], || Some(FakeDisk::formatted()));
    assert_eq!(ask(&cluster, 0), JobError::NoSpace.into());
    assert_eq!(obstacle(&cluster), Some(ConvertObstacle::TooSmall));
}

#[test]
fn a_failed_conversion_leaves_the_extents_and_is_not_repeated_unasked() {
    let mut cluster = Cluster::start_with(3, &[], large_disk);
    request(&mut cluster, 0);
    let medium = cluster.boards[0].disk.clone().unwrap();
    medium.cut_power();
    medium.state().worn = 8192..65536;
    let disk = medium.boot();
    assert!(disk.conversion_has_failed() && disk.table().is_some() && disk.can_hold_journal());
    cluster.reboot(0);
    assert!(!cluster.boards[0].parts.pool.is_present());
    assert_eq!(obstacle(&cluster), None);
}

#[test]
fn converted_replicas_are_still_in_sync_and_repair_earlier_rot() {
    let guest = disk_guest("db", &[replicated("data")]);
    let drive = Drive::of(&guest, 0);
    let mut cluster = Cluster::start_with(3, &[guest], large_disk);
    cluster.io(drive, Io::Write(8, vec![5; 4096])).unwrap();
    // Two barriers settle the block's checksum.
    cluster.run_ms(12_000);
    let owner = cluster.owner("db").unwrap();
    want(&mut cluster, Wanted::Stopped);
    (0..3).for_each(|board| request(&mut cluster, board));
    cluster.boards[owner]
        .disk
        .as_ref()
        .unwrap()
        .write(DATA_START.0 + 8, &[6; 512]);
    (0..3).for_each(|board| cluster.reboot(board));
    assert!(cluster.boards.iter().all(|it| it.parts.pool.is_present()));
    cluster.run_ms(3_000);
    want(&mut cluster, Wanted::Running);
    assert_eq!(cluster.io(drive, Io::Read(8, 4096)), Ok(vec![5; 4096]));
    assert_eq!(cluster.owner("db"), Some(owner));
}

#[test]
fn a_forced_copy_with_a_standalone_boards_writes_keeps_its_extents_until_it_has_run() {
    let guest = disk_guest("db", &[replicated("data")]);
    let drive = Drive::of(&guest, 0);
    let mut cluster = Cluster::start_with(3, &[guest], large_disk);
    cluster.io(drive, Io::Write(8, vec![5; 4096])).unwrap();
    cluster.run_ms(12_000);
    want(&mut cluster, Wanted::Stopped);
    cluster.run_ms(1_000);
    // The other copy still matches the checksum, and must not repair this one.
    let disk = cluster.boards[0].disk.as_ref().unwrap();
    disk.write(DATA_START.0 + 8, &[6; 4096]);
    cluster.execute(Operation::Force {
        guest: GuestId(0),
        board: BoardId(0),
    });
    for is_converted in [false, true] {
        want(&mut cluster, Wanted::Stopped);
        cluster.run_ms(100);
        request(&mut cluster, 0);
        cluster.reboot(0);
        assert_eq!(cluster.boards[0].parts.pool.is_present(), is_converted);
        want(&mut cluster, Wanted::Running);
        assert_eq!(cluster.io(drive, Io::Read(8, 4096)), Ok(vec![6; 4096]));
        cluster.run_ms(1_000);
    }
}
