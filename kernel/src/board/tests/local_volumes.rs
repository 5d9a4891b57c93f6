//! Guests with local volumes in a pool.

use cluster_proto::service::damage::Outcome;
use storage::requests::OnFailure;
use storage::{BLOCK_BYTES, Kind, Pool, Properties};

use super::cluster::Cluster;
use crate::testing::FakeDisk;
use crate::testing::disk_program::{Drive, Io, MAX_BYTES, Ticket};
use crate::testing::package::{disk_guest, local};

const IO_ERROR: u8 = 1;

/// Board 0 runs a guest on the thin volume `data`. The volume `ballast` reserves most of the pool.
pub fn start(boards: u8) -> (Cluster, Drive) {
    let guest = disk_guest("db", &[local("data")]);
    let disk = || {
        Some(
            FakeDisk::with_pool()
                .with_volume("data", Kind::Thin, 100)
                .with_volume("ballast", Kind::Reserved, 33),
        )
    };
    let drive = Drive::of(&guest, 0);
    (Cluster::start_with(boards, &[guest], disk), drive)
}

/// Changes board 0's catalog, as a job does.
pub fn change(lab: &mut Cluster, change: fn(&mut Pool) -> storage::Result<()>) {
    let queue = || lab.boards[0].parts.pool.lock().unwrap();
    let client = queue().open_client(OnFailure::Stop).unwrap();
    queue().change(client, 0, Box::new(change)).unwrap();
    let pool = lab.boards[0].parts.pool;
    lab.run_until("the change is made", |_| {
        pool.lock().unwrap().has_completion(client)
    });
    pool.lock()
        .unwrap()
        .take_completion(client)
        .unwrap()
        .result
        .unwrap();
}

/// The damaged blocks that board 0 reports.
pub fn unrepaired(lab: &Cluster) -> Vec<String> {
    let findings = lab.boards[0].parts.damage.page(0).findings.into_iter();
    findings
        .filter(|it| it.outcome == Outcome::Unrepaired)
        .map(|it| format!("{} {:?}", it.volume, it.blocks()))
        .collect()
}

fn pattern(seed: usize, bytes: usize) -> Vec<u8> {
    let sectors = (0..bytes / 512).map(|at| [(seed * 31 + at) as u8 | 1; 512]);
    Vec::from_iter(sectors).into_flattened()
}

fn waits_for_space(lab: &Cluster) -> bool {
    let pool = lab.boards[0].parts.pool;
    let volume = pool.lock().unwrap().pool().find("data").unwrap().id;
    pool.waits_for_space(volume)
}

/// Writes until the pool is full. Returns the write that waits, and its sector.
fn fill(lab: &mut Cluster, drive: Drive, mut sector: u64) -> (Ticket, u64) {
    loop {
        let write = drive.start(Io::Write(sector, pattern(1, MAX_BYTES)));
        lab.run_until("it ends or waits", |lab| {
            write.answer().is_some() || waits_for_space(lab)
        });
        match write.answer() {
            Some(answer) => assert_eq!(answer, Ok(vec![])),
            None => return (write, sector),
        }
        sector += 1000;
    }
}

#[test]
fn unaligned_writes_and_discards_survive_a_power_cut_after_a_flush() {
    const SECTORS: usize = MAX_BYTES / 512;
    for boards in [1, 3] {
        let (mut lab, drive) = start(boards);
        // Together these exceed the buffers, and neighbours share blocks.
        let mut model = [vec![0; 3 * 512], pattern(0, 6 * MAX_BYTES)].concat();
        let parts = model[3 * 512..]
            .chunks(MAX_BYTES)
            .zip((3..).step_by(SECTORS));
        for write in Vec::from_iter(parts.map(|(data, at)| drive.start(Io::Write(at, data.into()))))
        {
            lab.wait_for(write).unwrap();
        }
        lab.io(drive, Io::Discard(5, 300)).unwrap();
        lab.io(drive, Io::WriteZeroes(1001, 2)).unwrap();
        model[5 * 512..305 * 512].fill(0);
        model[1001 * 512..1003 * 512].fill(0);
        lab.io(drive, Io::Flush).unwrap();
        lab.reboot(0);
        let parts = model.chunks(MAX_BYTES).zip((0..).step_by(SECTORS));
        for (read, data) in
            Vec::from_iter(parts.map(|(data, at)| (drive.start(Io::Read(at, data.len())), data)))
        {
            assert!(lab.wait_for(read).unwrap() == data);
        }
    }
}

#[test]
fn plugged_writes_complete() {
    let (mut lab, drive) = start(1);
    let writes = Vec::from_iter(
        (0..60).map(|at| drive.start(Io::Write(8 * at as u64, pattern(at, BLOCK_BYTES)))),
    );
    writes
        .into_iter()
        .for_each(|write| _ = lab.wait_for(write).unwrap());
    let all = Vec::from_iter((0..60).flat_map(|at| pattern(at, BLOCK_BYTES)));
    assert!(lab.io(drive, Io::Read(0, all.len())) == Ok(all));
}

#[test]
fn unflushed_writes_survive_a_clean_shutdown_and_an_idle_time() {
    let (mut lab, drive) = start(1);
    for way in 0..3 {
        lab.io(drive, Io::Write(8, pattern(way, BLOCK_BYTES)))
            .unwrap();
        match way {
            0 => lab.boards[0].command("q"),
            1 => lab.boards[0].parts.pool.request_restart(),
            _ => lab.run_ms(2_100),
        }
        lab.run_ms(5);
        assert_eq!(lab.boards[0].is_on(), way == 2);
        lab.reboot(0);
        assert!(lab.io(drive, Io::Read(8, BLOCK_BYTES)) == Ok(pattern(way, BLOCK_BYTES)));
    }
}

#[test]
fn an_idle_pool_applies_its_log_and_discards_what_has_become_free() {
    const BYTES: usize = 9 << 20;
    let (mut lab, drive) = start(1);
    change(&mut lab, |pool| {
        pool.delete(pool.find("ballast").unwrap().id)
    });
    let pool = lab.boards[0].parts.pool;
    let used = || pool.lock().unwrap().pool().usage().used;
    for offset in (0..BYTES as u64).step_by(MAX_BYTES) {
        lab.io(drive, Io::Write(offset / 512, vec![0; MAX_BYTES]))
            .unwrap();
    }
    lab.io(drive, Io::Discard(0, (BYTES + MAX_BYTES) as u32 / 512))
        .unwrap();
    lab.run_ms(2500);
    let discarded = lab.boards[0]
        .disk
        .as_ref()
        .unwrap()
        .state()
        .discarded
        .clone();
    assert!(used() == 0 && !discarded.is_empty());
    assert!(
        discarded
            .iter()
            .all(|it| it.start % 8192 == 0 && it.end - it.start == 8192)
    );

    lab.io(drive, Io::Write(0, pattern(1, BLOCK_BYTES)))
        .unwrap();
    lab.run_ms(29_000);
    assert_eq!(used(), 0);
    lab.run_ms(2000);
    assert!(used() > 0);
}

#[test]
fn a_rotten_block_is_an_error_and_is_reported_until_it_is_overwritten() {
    let (mut lab, drive) = start(1);
    let data = [[1; BLOCK_BYTES], [0x77; BLOCK_BYTES]].concat();
    lab.io(drive, Io::Write(128, data)).unwrap();
    lab.boards[0].disk.as_ref().unwrap().rot(0x77);
    assert_eq!(lab.io(drive, Io::Read(3, MAX_BYTES)), Err(IO_ERROR));
    assert_eq!(lab.io(drive, Io::Write(137, vec![2; 512])), Err(IO_ERROR));
    assert_eq!(lab.io(drive, Io::Discard(3, 135)), Err(IO_ERROR));
    assert_eq!(lab.io(drive, Io::Read(135, 512)), Ok(vec![1; 512]));
    assert_eq!(unrepaired(&lab), ["data 17..18"]);
    assert_eq!(lab.boards[0].logged("is not repaired so far"), 1);
    lab.io(drive, Io::Write(136, vec![2; BLOCK_BYTES])).unwrap();
    assert_eq!(lab.io(drive, Io::Read(137, 512)), Ok(vec![2; 512]));
    assert!(unrepaired(&lab).is_empty());
}

#[test]
fn a_write_to_a_full_pool_waits_for_a_discard_or_a_deletion() {
    let (mut lab, drive) = start(1);
    let (write, sector) = fill(&mut lab, drive, 0);
    lab.run_ms(500);
    lab.io(drive, Io::Read(0, 512)).unwrap();
    lab.io(drive, Io::Flush).unwrap();
    assert_eq!(
        (write.answer(), lab.boards[0].logged("the pool is full")),
        (None, 1)
    );
    lab.io(drive, Io::Discard(0, 2000)).unwrap();
    lab.wait_for(write).unwrap();

    let (write, sector) = fill(&mut lab, drive, sector + 1000);
    change(&mut lab, |pool| {
        pool.delete(pool.find("ballast").unwrap().id)
    });
    lab.wait_for(write).unwrap();
    assert!(!waits_for_space(&lab));
    assert!(lab.io(drive, Io::Read(sector, MAX_BYTES)) == Ok(pattern(1, MAX_BYTES)));
}

#[test]
fn a_guest_that_waits_for_space_can_be_destroyed() {
    let (mut lab, drive) = start(1);
    let free = lab.boards[0].free_frames();
    fill(&mut lab, drive, 0);
    lab.boards[0].command("r");
    lab.run_ms(300);
    assert!(!waits_for_space(&lab));
    assert_eq!(lab.io(drive, Io::Read(0, 512)), Ok(pattern(1, 512)));
    assert_eq!(lab.boards[0].free_frames(), free);
}

#[test]
fn a_reset_of_the_device_cancels_a_write_that_waits_for_space() {
    let (mut lab, drive) = start(1);
    fill(&mut lab, drive, 0);
    drive.reset();
    assert_eq!(lab.io(drive, Io::Read(0, 512)), Ok(pattern(1, 512)));
    assert!(!waits_for_space(&lab));
}

#[test]
fn flushed_writes_that_are_dropped_at_boot_raise_an_alert() {
    let (mut lab, drive) = start(1);
    lab.io(drive, Io::Write(0, vec![0x77; BLOCK_BYTES]))
        .unwrap();
    lab.io(drive, Io::Flush).unwrap();
    lab.boards[0].disk.as_ref().unwrap().rot(0x77);
    lab.reboot(0);
    assert_eq!(lab.io(drive, Io::Read(0, 512)), Ok(vec![0; 512]));
    assert_eq!(lab.boards[0].logged("alert DroppedWrites"), 1);
}

#[test]
fn a_running_guest_can_use_what_its_volume_has_grown_by() {
    const OLD_SECTORS: u64 = 100 << 11;
    let (mut lab, drive) = start(1);
    assert_eq!(
        lab.io(drive, Io::Write(OLD_SECTORS, vec![1; 512])),
        Err(IO_ERROR)
    );
    change(&mut lab, |pool| {
        let old = pool.find("data").unwrap();
        pool.update(
            old.id,
            Properties {
                blocks: 2 * old.properties.blocks,
                ..old.properties.clone()
            },
        )
    });
    lab.run_until("the guest is told", |_| {
        drive.sectors() == Some(2 * OLD_SECTORS)
    });
    lab.io(drive, Io::Write(OLD_SECTORS, vec![1; 512])).unwrap();
    assert_eq!(lab.io(drive, Io::Read(OLD_SECTORS, 512)), Ok(vec![1; 512]));
}

#[test]
fn a_stalled_device_resumes_although_its_requests_never_reach_the_disk() {
    let (mut lab, drive) = start(1);
    lab.io(drive, Io::Flush).unwrap();
    let holes = drive.start(Io::Burst(0, 32));
    lab.run_ms(20);
    assert_eq!(holes.answer(), Some(Ok(vec![0; 512])));
}

#[test]
fn a_volume_has_one_holder() {
    let guests = ["one", "two"].map(|name| disk_guest(name, &[local("data")]));
    let archive = crate::testing::package::archive(0, 1, &guests);
    let mut lab = Cluster::boot(vec![archive], || {
        Some(FakeDisk::with_pool().with_volume("data", Kind::Thin, 1))
    });
    lab.io(Drive::of(&guests[0], 0), Io::Flush).unwrap();
    assert!(!lab.boards[0].runs("two") && lab.boards[0].logged("another guest has it") > 0);
}

#[test]
fn a_failed_or_lost_disk_fails_requests_instead_of_hanging_them() {
    let (mut lab, drive) = start(1);
    let disk = lab.boards[0].disk.clone().unwrap();
    lab.io(drive, Io::Write(0, vec![1; 512])).unwrap();
    disk.state().failures = 1;
    assert_eq!(lab.io(drive, Io::Flush), Err(IO_ERROR));
    assert_eq!(lab.io(drive, Io::Write(0, vec![2; 512])), Err(IO_ERROR));
    assert_eq!(lab.io(drive, Io::Read(0, 512)), Ok(vec![1; 512]));
    assert_eq!(lab.boards[0].logged("alert Disk: the pool is read-only"), 1);

    disk.state().is_hung = true;
    let read = drive.start(Io::Read(0, 512));
    lab.run_ms(5);
    disk.state().is_gone = true;
    assert_eq!(lab.wait_for(read), Err(IO_ERROR));
    assert_eq!(lab.io(drive, Io::Read(0, 512)), Err(IO_ERROR));
    assert!(unrepaired(&lab).is_empty());
}
