//! The scrub of a board's pool.

use cluster_proto::ids::GuestId;
use cluster_proto::service::damage::{Outcome, Subject};
use cluster_proto::service::datasets::ScrubReport;
use storage::label::PoolLabel;
use storage::{BLOCK_BYTES, ERASE_BYTES, Kind, Snapshot};

use super::cluster::Cluster;
use super::local_volumes::{change, start, unrepaired};
use crate::pool::checksum;
use crate::testing::disk_program::{Drive, Io, MAX_BYTES};
use crate::testing::package::{disk_guest, replicated};
use crate::testing::{FakeDisk, advance_us};
use crate::time::now_micros;

const MINUTE_US: u64 = 60_000_000;
const DAY_US: u64 = 24 * 60 * MINUTE_US;
/// The contents of block 300.
const MARK: u8 = 0x77;

fn written() -> (Cluster, Drive) {
    let (mut lab, drive) = start(1);
    for at in 0..4 {
        lab.io(drive, Io::Write(at * 512, vec![1; MAX_BYTES]))
            .unwrap();
    }
    lab.io(drive, Io::Write(300 * 8, vec![MARK; BLOCK_BYTES]))
        .unwrap();
    (lab, drive)
}

fn status(lab: &Cluster) -> ScrubReport {
    lab.boards[0].parts.pool.scrub_status()
}

fn check(lab: &mut Cluster, volume: Option<&str>) -> ScrubReport {
    lab.boards[0].parts.pool.start_check(volume);
    lab.run_until("the check ends", |lab| !status(lab).is_running);
    status(lab)
}

fn skip(lab: &mut Cluster, microseconds: u64) {
    advance_us(microseconds);
    lab.step();
}

#[test]
fn a_check_finds_rot_in_a_volume_and_in_its_snapshot() {
    let (mut lab, drive) = written();
    change(&mut lab, |pool| {
        pool.snapshot(&[Snapshot {
            volume: pool.find("data").unwrap().id,
            name: "data@old".try_into().unwrap(),
            metadata: [0; _],
        }])
    });
    lab.boards[0].disk.as_ref().unwrap().rot(MARK);
    assert_eq!(check(&mut lab, Some("ballast")).bad_blocks, 0);
    let report = check(&mut lab, Some("data"));
    assert_eq!((report.bad_blocks, report.finished_at), (2, None));
    assert_eq!(unrepaired(&lab).len(), 2);
    lab.io(drive, Io::Discard(300 * 8, 8)).unwrap();
    assert_eq!(unrepaired(&lab), ["data@old 300..301"]);
    change(&mut lab, |pool| {
        pool.delete(pool.find("data@old").unwrap().id)
    });
    assert!(unrepaired(&lab).is_empty());
    let report = check(&mut lab, None);
    assert!(
        report.bad_blocks == 0
            && report.checked_bytes >= 4 * MAX_BYTES as u64
            && report.finished_at.is_some()
    );
}

#[test]
fn a_check_clears_the_report_of_an_error_that_has_passed() {
    let (mut lab, drive) = written();
    lab.run_ms(50);
    lab.io(drive, Io::Read(0, 512)).unwrap();
    lab.boards[0].disk.as_ref().unwrap().state().failures = 3;
    lab.io(drive, Io::Read(0, 512)).unwrap_err();
    check(&mut lab, Some("ballast"));
    assert_eq!(unrepaired(&lab), ["data 0..1"]);
    check(&mut lab, Some("data"));
    assert!(unrepaired(&lab).is_empty());
}

#[test]
fn the_monthly_scrub_starts_by_itself_and_continues_after_a_restart() {
    let (mut lab, _) = written();
    skip(&mut lab, MINUTE_US);
    skip(&mut lab, 29 * DAY_US);
    restart(&mut lab);
    lab.boards[0].disk.as_ref().unwrap().rot(MARK);
    skip(&mut lab, MINUTE_US);
    assert!(!status(&lab).is_running);
    skip(&mut lab, DAY_US);
    assert!(status(&lab).is_running);
    restart(&mut lab);
    assert!(status(&lab).is_running);
    skip(&mut lab, MINUTE_US);
    lab.run_until("it ends", |lab| status(lab).finished_at.is_some());
    assert_eq!(unrepaired(&lab), ["data 300..301"]);
    skip(&mut lab, DAY_US);
    assert_eq!(lab.boards[0].logged("the monthly scrub starts"), 0);
}

#[test]
fn damage_that_was_listed_under_a_deleted_dataset_is_searched_for_in_the_others() {
    let (mut lab, _) = written();
    lab.boards[0].disk.as_ref().unwrap().rot(MARK);
    lab.boards[0].parts.damage.block_damaged("ballast", 300);
    change(&mut lab, |pool| {
        pool.delete(pool.find("ballast").unwrap().id)
    });
    lab.run_until("it is found", |lab| unrepaired(lab) == ["data 300..301"]);
}

fn restart(lab: &mut Cluster) {
    lab.boards[0].command("q");
    lab.step();
    lab.reboot(0);
}

#[test]
fn known_damage_is_listed_again_after_each_restart_until_it_is_gone() {
    let (mut lab, drive) = written();
    lab.boards[0].disk.as_ref().unwrap().rot(MARK);
    lab.io(drive, Io::Read(300 * 8, 512)).unwrap_err();
    for _ in 0..2 {
        restart(&mut lab);
        assert_eq!(lab.boards[0].logged("alert EarlierDamage"), 1);
        lab.run_ms(10);
    }
    skip(&mut lab, MINUTE_US);
    lab.run_until("it ends", |lab| status(lab).finished_at.is_some());
    assert_eq!(unrepaired(&lab), ["data 300..301"]);
    lab.io(drive, Io::Discard(300 * 8, 8)).unwrap();
    restart(&mut lab);
    assert_eq!(lab.boards[0].logged("alert EarlierDamage"), 0);
}

#[test]
fn the_monthly_scrub_is_slower_than_a_check_and_gives_way_to_a_guest() {
    let (mut lab, drive) = written();
    check(&mut lab, None);
    let [requested, idle, busy] = [0, 1, 2].map(|way| {
        match way {
            0 => lab.boards[0].parts.pool.start_check(None),
            _ => skip(&mut lab, 31 * DAY_US),
        }
        let started = now_micros().0;
        while status(&lab).is_running {
            match way {
                2 => drop(lab.io(drive, Io::Read(0, 512))),
                _ => lab.step(),
            }
        }
        now_micros().0 - started
    });
    assert!(
        idle > 2 * requested && busy > 2 * idle,
        "{requested} {idle} {busy}"
    );
}

#[test]
fn a_check_has_a_run_of_rotten_blocks_repaired_on_either_replica() {
    const BLOCKS: usize = 40;
    let guest = disk_guest("db", &[replicated("data")]);
    let drive = Drive::of(&guest, 0);
    let mut lab = Cluster::start_with(3, &[guest], || {
        Some(FakeDisk::with_pool().with_volume("data", Kind::Thin, 1))
    });
    lab.run_until("both copies are in sync", |lab| {
        lab.state(0, |state| {
            state
                .replicas(GuestId(0))
                .is_some_and(|it| it.members().0 == 0b11)
        })
    });
    lab.io(drive, Io::Write(0, vec![MARK; BLOCKS * BLOCK_BYTES]))
        .unwrap();
    for board in [1, 0] {
        let parts = lab.boards[board].parts;
        lab.boards[board].disk.as_ref().unwrap().rot(MARK);
        for bad_blocks in [BLOCKS as u64, 0] {
            parts.pool.start_check(Some("data"));
            lab.run_until("the check ends", |_| !parts.pool.scrub_status().is_running);
            assert_eq!(parts.pool.scrub_status().bad_blocks, bad_blocks);
            lab.run_until("all are repaired", |_| {
                let findings = parts.damage.page(0).findings;
                findings.iter().all(|it| it.outcome == Outcome::Repaired)
            });
        }
    }
}

#[test]
fn a_lost_mirror_of_the_metadata_is_reported_by_the_boot_that_repairs_it() {
    let (mut lab, _) = written();
    let mut disk = lab.boards[0].disk.clone().unwrap();
    lab.boards[0].kill();
    // The first mirror follows the two erase blocks of the cluster's journal.
    let journal = PoolLabel::find(&mut disk, checksum)
        .unwrap()
        .journal_offsets()[0];
    disk.write(
        (journal + 2 * ERASE_BYTES) / 512,
        &vec![0; ERASE_BYTES as usize],
    );
    for expected in [vec![(Subject::TableCopy, Outcome::Repaired)], vec![]] {
        lab.reboot(0);
        lab.run_ms(10);
        let findings = lab.boards[0].parts.damage.page(0).findings;
        let found = Vec::from_iter(findings.iter().map(|it| (it.subject, it.outcome)));
        assert_eq!(found, expected);
    }
}
