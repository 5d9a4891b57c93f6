//! Disks that fail and answer again.

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::Addressee;
use cluster_proto::ids::VolumeId;
use cluster_proto::limits::DISK_STALL;
use cluster_proto::service::alerts::Kind as AlertKind;
use cluster_proto::service::jobs::{JobError, JobRequest, JobTask};
use cluster_proto::service::sd_card::{CardStep, Trouble};
use cluster_proto::state::types::Wanted;
use disk_layout::slots::BootChoice;

use super::*;
use crate::board::tests::growth::{SMALL_SECTORS, flashed_card};
use crate::disk::HANG_TIMEOUT_US;
use crate::testing::advance_us;
use crate::upgrade::tests::{CHOICE_SECTOR, DIGEST, sealed};

const RECOVERED: &str = "alert DiskErrors: the disk had failed and is in use again";
const RESTARTED: &str = "guest db is restarted";
pub(super) const GIVEN_UP: &str = "the disk is not used any more";
const IO_ERROR: u8 = 1;

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// The disk is unplugged, and loses its cache.
    Gone,
    RefusesWrites,
    Hangs,
}

pub(super) const FAULTS: [Fault; 3] = [Fault::Gone, Fault::RefusesWrites, Fault::Hangs];

impl Lab {
    /// The third board has a volume of the same name, and so does not take a copy over.
    fn with_two_copies() -> Self {
        Self::replicated(|_| pool())
    }

    pub(super) fn set(&mut self, board: usize, fault: Fault, is_faulty: bool) {
        let disk = self.disk(board);
        match fault {
            Fault::Gone => disk.state().is_gone = is_faulty,
            Fault::RefusesWrites => disk.state().refuses_writes = is_faulty,
            Fault::Hangs => disk.state().is_hung = is_faulty,
        }
        self.cluster.step();
    }

    /// Lets a disk fail while the guest writes to sector 16 and flushes, and waits until the board has noticed.
    fn fail_under_load(&mut self, board: usize, fault: Fault) {
        self.set(board, fault, true);
        self.drive.start(Io::Write(16, vec![9; BLOCK_BYTES]));
        self.drive.start(Io::Flush);
        if let Fault::Hangs = fault {
            self.wait_seconds(HANG_TIMEOUT_US / 1_000_000 - 1);
            assert_eq!(self.cluster.boards[board].logged(GIVEN_UP), 0);
            self.wait_for_log(board, GIVEN_UP, 1);
        }
        self.wait_for_log(board, "alert Disk:", 1);
    }

    fn wait_for_log(&mut self, board: usize, text: &str, count: usize) {
        self.cluster
            .run_until(text, |it| it.boards[board].logged(text) >= count);
    }

    /// One board, whose guest has a local volume.
    fn standalone() -> Self {
        Self::with_boards(1, &[local("data")], |_| pool())
    }

    fn reinsert_disk(&mut self) {
        self.set(0, Fault::Gone, true);
        self.set(0, Fault::Gone, false);
    }

    /// Skips a pause between two recoveries. Only a standalone board has no lease to lose by that.
    fn skip_pause(&mut self) {
        self.cluster.run_ms(1_100);
        advance_us(1_100_000_000);
        self.cluster.run_ms(1_100);
    }

    fn fail_flush(&mut self) {
        self.write(8, 2);
        self.disk(0).state().denies_flush = true;
        assert_eq!(self.cluster.io(self.drive, Io::Flush), Err(IO_ERROR));
    }

    fn flush(&mut self) {
        self.cluster.io(self.drive, Io::Flush).unwrap();
    }
}

#[test]
fn a_replica_rejoins_and_its_guest_keeps_every_write() {
    for (fault, board) in FAULTS.into_iter().flat_map(|it| [(it, 0), (it, 1)]) {
        let mut lab = Lab::with_two_copies();
        lab.write(8, 2);
        lab.cluster.run_ms(5);
        lab.set(board, fault, true);
        lab.drive.start(Io::Write(16, vec![9; BLOCK_BYTES]));
        lab.drive.start(Io::Flush);
        lab.wait_seconds(match fault {
            Fault::Hangs => 13,
            _ => 3,
        });
        let other = 1 - board;
        lab.wait_for_members(&[other as u8]);
        lab.write(24, 3);
        assert_eq!(lab.cluster.boards[board].logged(RECOVERED), 0);
        lab.set(board, fault, false);
        // A follower's disk that has only stalled has nothing to recover from.
        if !matches!((fault, board), (Fault::Hangs, 1)) {
            lab.wait_for_log(board, RECOVERED, 1);
        }
        lab.wait_for_members(&[0, 1]);
        let starts = [0, 1].map(|it| lab.cluster.boards[it].logged("is to start here"));
        assert_eq!((lab.cluster.owner("db"), starts), (Some(other), [1, 0]));
        lab.cluster.boards[other].kill();
        lab.expect(8, 2);
        lab.expect(24, 3);
        assert_eq!(lab.cluster.owner("db"), Some(board), "{fault:?}");
    }
}

#[test]
fn a_sole_replica_starts_again_with_what_was_flushed() {
    let mut lab = Lab::with_two_copies();
    lab.cluster.boards[1].kill();
    lab.write(8, 2);
    lab.flush();
    lab.write(8, 3);
    lab.set(0, Fault::Gone, true);
    lab.cluster
        .run_until("the guest stops", |it| it.owner("db").is_none());
    lab.set(0, Fault::Gone, false);
    lab.wait_for_log(0, RECOVERED, 1);
    lab.cluster.run_ms(3_000);
    lab.expect(8, 2);
    lab.cluster.reboot(1);
    lab.wait_for_members(&[0, 1]);
}

#[test]
fn a_member_that_has_lost_writes_leaves_the_guest_to_one_that_has_them() {
    let mut lab = Lab::with_two_copies();
    lab.flush();
    lab.write(8, 2);
    // Board 0 stops the guest, but has no time to flush its write.
    lab.set(0, Fault::Hangs, true);
    let want = |wanted| Operation::Want { guest: DB, wanted };
    lab.cluster.execute(want(Wanted::Stopped));
    lab.cluster.run_ms(500);
    lab.set(0, Fault::Gone, true);
    lab.set(0, Fault::Hangs, false);
    lab.set(0, Fault::Gone, false);
    lab.wait_for_log(0, RECOVERED, 1);
    assert_eq!(lab.byte_of(0, "data", 1), Some(0));
    lab.cluster.execute(want(Wanted::Running));
    lab.cluster.run_ms(3_000);
    lab.expect(8, 2);
    lab.wait_for_members(&[0, 1]);
    assert_eq!(lab.byte_of(0, "data", 1), Some(2));
}

#[test]
fn a_guest_with_a_local_volume_is_restarted_after_an_error() {
    for (fault, boards) in FAULTS.into_iter().flat_map(|it| [(it, 1), (it, 3)]) {
        let mut lab = Lab::with_boards(boards, &[local("data")], |_| pool());
        lab.flush();
        lab.fail_under_load(0, fault);
        let write = Io::Write(8, vec![3; BLOCK_BYTES]);
        assert_eq!(lab.cluster.io(lab.drive, write), Err(IO_ERROR));
        lab.set(0, fault, false);
        lab.wait_for_log(0, RECOVERED, 1);
        lab.cluster.run_ms(1_000);
        assert_eq!(lab.cluster.boards[0].logged(RESTARTED), 1, "{fault:?}");
        lab.expect(0, 1);
        lab.write(8, 2);
        lab.flush();
        lab.cluster.reboot(0);
        lab.expect(8, 2);
    }
}

#[test]
fn a_guest_that_noticed_nothing_goes_on_unless_it_has_lost_a_write() {
    for is_flushed in [true, false] {
        let mut lab = Lab::boot(&[local("data")], |_| pool());
        lab.cluster.run_ms(3_000);
        lab.write(8, 2);
        if is_flushed {
            lab.flush();
        }
        lab.set(0, Fault::Gone, true);
        lab.set(0, Fault::Gone, false);
        lab.wait_for_log(0, RECOVERED, 1);
        lab.cluster.run_ms(1_000);
        assert_eq!(lab.cluster.boards[0].logged(RESTARTED) == 0, is_flushed);
        lab.expect(8, if is_flushed { 2 } else { 0 });
        lab.write(8, 3);
    }
}

#[test]
fn an_unconfirmed_flush_restarts_only_the_guest_that_asked_for_it() {
    let guests = [("db", "data"), ("web", "pages")].map(|it| disk_guest(it.0, &[local(it.1)]));
    let [drive, other] = guests.each_ref().map(|it| Drive::of(it, 0));
    let disk = || Some(pool().with_volume("pages", Kind::Thin, 1));
    let cluster = Cluster::start_with(1, &guests, disk);
    let mut lab = Lab { cluster, drive };
    lab.write(0, 1);
    lab.flush();
    // The other guest's flush covers this write too.
    lab.write(8, 2);
    lab.disk(0).state().denies_flush = true;
    assert_eq!(lab.cluster.io(other, Io::Flush), Err(IO_ERROR));
    lab.wait_for_log(0, RECOVERED, 1);
    assert_eq!(lab.cluster.boards[0].logged("guest web is restarted"), 1);
    assert_eq!(lab.cluster.boards[0].logged(RESTARTED), 0);
    lab.expect(8, 2);
}

#[test]
fn a_failed_write_restarts_its_guest_only_if_the_disk_has_not_worked_since() {
    for has_worked in [true, false] {
        let mut lab = Lab::standalone();
        lab.flush();
        lab.cluster.run_ms(10);
        lab.set(0, Fault::RefusesWrites, true);
        let write = Io::Write(8, vec![2; BLOCK_BYTES]);
        assert_eq!(lab.cluster.io(lab.drive, write), Err(IO_ERROR));
        lab.set(0, Fault::RefusesWrites, false);
        if has_worked {
            lab.flush();
            lab.reinsert_disk();
        } else {
            lab.disk(0).state().denies_flush = true;
        }
        lab.wait_for_log(0, RECOVERED, 1);
        assert_eq!(lab.cluster.boards[0].logged(RESTARTED) == 0, has_worked);
    }
}

#[test]
fn a_tools_change_is_not_taken_for_the_write_whose_place_it_has() {
    let mut lab = Lab::standalone();
    lab.flush();
    lab.write(8, 2);
    lab.set(0, Fault::Gone, true);
    let disk = lab.disk(0);
    disk.replace_with(&disk.image().with_volume("new", Kind::Thin, 1));
    lab.wait_for_log(0, RESTARTED, 1);
}

#[test]
fn another_an_older_or_a_changed_disk_is_refused_and_left_alone() {
    let mut lab = Lab::boot(&[local("data")], |_| pool());
    lab.flush();
    let (disk, older) = (lab.disk(0).clone(), lab.disk(0).image());
    lab.write(0, 2);
    lab.flush();
    lab.set(0, Fault::Gone, true);
    let right = disk.image();
    let mut another = FakeDisk::with_pool();
    let label = storage::label::PoolLabel::new(storage::Device::bytes(&another), 0, 2).unwrap();
    label.format(&mut another, crate::pool::checksum).unwrap();
    let mut reflashed = right.image();
    let bytes = storage::Device::bytes(&reflashed);
    let blank = storage::label::PoolLabel::blank(bytes, 0).unwrap();
    for (offset, label) in &blank.copies(bytes, crate::pool::checksum)[1..] {
        storage::Device::write(&mut reflashed, *offset, label).unwrap();
    }
    storage::Device::flush(&mut reflashed).unwrap();
    for (wrong, reason, times) in [
        (another, "since it is another disk", 1),
        (older, "since it lacks writes that had been flushed", 1),
        (reflashed, "since it is another disk", 2),
        (
            right.image().with_volume("new", Kind::Thin, 1),
            "since it has been written to elsewhere",
            1,
        ),
    ] {
        disk.replace_with(&wrong);
        lab.wait_for_log(0, reason, times);
        lab.cluster.run_ms(500);
        assert!(disk.equals(&wrong), "{reason}");
        assert_eq!(lab.cluster.io(lab.drive, Io::Read(0, 512)), Err(IO_ERROR));
    }
    disk.replace_with(&right);
    lab.wait_for_log(0, RECOVERED, 1);
    lab.cluster.run_ms(1_000);
    lab.expect(0, 2);
}

#[test]
fn a_disk_that_only_reads_keeps_serving_reads() {
    let mut lab = Lab::boot(&[local("data")], |_| pool());
    lab.flush();
    lab.write(8, 2);
    lab.fail_under_load(0, Fault::RefusesWrites);
    lab.cluster.run_ms(10_000);
    let refusal = "alert Disk: the disk has failed and is not taken back";
    assert_eq!(lab.cluster.boards[0].logged(refusal), 1);
    lab.expect(0, 1);
    assert_eq!(lab.cluster.boards[0].logged(RESTARTED), 0);
}

#[test]
fn a_board_reports_whether_its_journal_works() {
    let mut lab = Lab::with_two_copies();
    let has_journal = |cluster: &Cluster| {
        let member = cluster.boards[0].parts.member;
        member.inspect(|it| it.node().disk_of(BoardId(2)).unwrap().has_journal)
    };
    assert!(has_journal(&lab.cluster));
    lab.set(2, Fault::Gone, true);
    // This gives the journal something to write.
    lab.cluster.execute(Operation::Balance { on: true });
    (lab.cluster).run_until("the journal is given up", |it| !has_journal(it));
    lab.set(2, Fault::Gone, false);
    lab.wait_for_log(2, RECOVERED, 1);
    lab.cluster.run_until("the journal is back", has_journal);
}

#[test]
fn the_journals_come_back_and_the_alert_ends() {
    let mut lab = Lab::with_two_copies();
    for board in 0..3 {
        let log = lab.cluster.boards[board].parts.log;
        // The rig only logs alerts.
        log.raise(AlertKind::Disk, format_args!("the disk is gone"));
        lab.set(board, Fault::Gone, true);
        lab.cluster.run_ms(500);
        assert!(log.alert(0).unwrap().cleared_at.is_none());
        lab.set(board, Fault::Gone, false);
        lab.wait_for_log(board, RECOVERED, 1);
        assert!(log.alert(0).unwrap().cleared_at.is_some());
        lab.wait_for_members(&[0, 1]);
        let findings = lab.cluster.boards[board].parts.damage.page(0).findings;
        assert!(findings.is_empty(), "an unplugged disk is not damaged");
    }
    lab.cluster.execute(Operation::Want {
        guest: DB,
        wanted: Wanted::Stopped,
    });
    lab.cluster.run_ms(1_000);
    let era = |lab: &Lab| (lab.cluster.boards[0].parts.member).inspect(|it| it.node().era());
    let before = era(&lab);
    (0..3).for_each(|board| lab.cluster.reboot(board));
    // With their old storage IDs the voters would have to begin a new era.
    lab.cluster.run_ms(3_000);
    assert_eq!(era(&lab), before);
    assert!(lab.cluster.owner("db").is_none());
    lab.cluster.execute(Operation::Want {
        guest: DB,
        wanted: Wanted::Running,
    });
    lab.expect(0, 1);
}

#[test]
fn a_disk_that_keeps_failing_requests_is_taken_back_ever_later() {
    let mut lab = Lab::standalone();
    for (count, pause_ms) in (1..).zip([1_000, 4_000, 16_000]) {
        lab.fail_flush();
        lab.cluster.run_ms(pause_ms - 100);
        assert_eq!(lab.cluster.boards[0].logged(RECOVERED), count - 1);
        lab.cluster.run_ms(2_100);
        assert_eq!(lab.cluster.boards[0].logged(RECOVERED), count);
    }
}

#[test]
fn a_disk_that_keeps_going_away_is_always_taken_back_at_once() {
    let mut lab = Lab::standalone();
    for count in 1..=8 {
        lab.reinsert_disk();
        lab.cluster.run_ms(2_000);
        assert_eq!(lab.cluster.boards[0].logged(RECOVERED), count);
    }
}

#[test]
fn a_stall_or_a_fault_during_the_recovery_fences_nobody() {
    let mut lab = Lab::with_two_copies();
    lab.set(1, Fault::Gone, true);
    lab.set(1, Fault::Gone, false);
    let disk = lab.disk(1).clone();
    disk.state()
        .stalls
        .extend([0, 0, 0, 5_000_000, 0, 60_000_000]);
    lab.cluster.run_ms(8_000);
    assert_eq!(lab.cluster.boards[1].logged(RECOVERED), 0);
    lab.set(1, Fault::Gone, true);
    disk.replace_with(&disk.image());
    lab.wait_for_log(1, RECOVERED, 1);
    lab.wait_for_members(&[0, 1]);
    assert_eq!(lab.cluster.boards[1].logged("no lease"), 0);
    lab.cluster.boards[0].kill();
    lab.expect(0, 1);
}

#[test]
fn one_stuck_request_is_noticed_while_others_complete() {
    let mut lab = Lab::standalone();
    lab.cluster.run_ms(3_000);
    lab.disk(0).state().holds_request = true;
    let write = lab.drive.start(Io::Write(8, vec![2; BLOCK_BYTES]));
    for _ in 0..HANG_TIMEOUT_US / 500_000 - 1 {
        lab.cluster.run_ms(500);
        lab.expect(0, 1);
    }
    lab.cluster.run_ms(3_000);
    assert_eq!(write.answer(), Some(Err(IO_ERROR)));
    lab.cluster.run_ms(3_000);
    assert_eq!(lab.cluster.boards[0].logged(RECOVERED), 0);
    lab.disk(0).state().holds_request = false;
    lab.wait_for_log(0, RECOVERED, 1);
}

#[test]
fn a_request_that_waits_behind_many_stalls_is_not_stuck() {
    let mut lab = Lab::standalone();
    lab.disk(0).state().stalls.extend([DISK_STALL.0; 5]);
    for read in [(); 5].map(|()| lab.drive.start(Io::Read(0, BLOCK_BYTES))) {
        lab.cluster.wait_for(read).unwrap();
    }
    assert_eq!(lab.cluster.boards[0].logged("alert Disk:"), 0);
}

/// A board without guests that has booted from an SD card with partitions.
fn board_with_card() -> (Cluster, FakeDisk) {
    let card = flashed_card(BootChoice::Usual(0), false, SMALL_SECTORS);
    (Cluster::start_with(1, &[], || Some(card.clone())), card)
}

#[test]
fn a_hung_disk_fails_a_volume_job_and_an_upgrade() {
    let (mut cluster, card) = board_with_card();
    let parts = cluster.boards[0].parts;
    (parts.upgrade).initialise(parts.disk.get().unwrap(), card.boot_source(0));
    let upgrade = |step| parts.upgrade.step(step, &DIGEST, || sealed(1));
    upgrade(CardStep::Write);
    cluster.run_ms(100);

    card.state().is_hung = true;
    let job = JobRequest {
        id: 1,
        task: JobTask::Create {
            name: "new".try_into().unwrap(),
            volume_id: VolumeId::from_random(1),
            mib: 1,
            is_thin: false,
            origin: None,
        },
    };
    let tool = Endpoint {
        address: [0; 4],
        port: 0,
        station: [0; 6],
    };
    let poll_job = || parts.volumes.run_job(&job, (tool, Addressee::Nobody), &[]);
    assert!(upgrade(CardStep::Try).busy);
    for _ in 0..HANG_TIMEOUT_US / 1_000_000 + 2 {
        poll_job();
        cluster.run_ms(1_000);
    }
    assert_eq!(poll_job(), JobError::DiskFailed.into());
    for state in [CardStep::Look, CardStep::Write].map(upgrade) {
        assert_eq!((state.busy, state.trouble), (false, Trouble::Disk));
    }

    // The late completion restarts nothing, and the image is given up.
    card.state().is_hung = false;
    cluster.run_until_logged(0, RECOVERED);
    upgrade(CardStep::Look);
    cluster.run_until("the spare partition is erased", |_| {
        parts.upgrade.is_confirmed()
    });
    assert_eq!(card.read(CHOICE_SECTOR, 1), BootChoice::Usual(0).sector());
    assert_eq!(
        cluster.boards[0].logged("the upgrade restarts the board"),
        0
    );
    upgrade(CardStep::Write);
    cluster.run_ms(100);
    assert_eq!(upgrade(CardStep::Look).checked, 512);
}

#[test]
fn a_card_that_was_flashed_with_other_partitions_is_refused() {
    let (mut cluster, card) = board_with_card();
    card.state().is_gone = true;
    cluster.run_ms(10);
    let (right, wrong, mut table) = (card.image(), card.image(), card.read(0, 1));
    // The fourth partition starts at half its former sector, so a new label does not overwrite the old one.
    table[446 + 3 * 16 + 9] /= 2;
    wrong.write(0, &table);
    card.replace_with(&wrong);
    cluster.run_until_logged(0, "since it is another disk");
    assert!(card.equals(&wrong));
    card.replace_with(&right);
    cluster.run_until_logged(0, RECOVERED);
}

#[test]
fn a_pool_stays_read_only_at_its_fifth_relapse() {
    let mut lab = Lab::standalone();
    let refusal = "alert Disk: the disk has failed and is not taken back, since it fails again";
    for failures in 1..=6 {
        lab.fail_flush();
        lab.skip_pause();
        let counts = [RESTARTED, refusal].map(|it| lab.cluster.boards[0].logged(it));
        assert_eq!(counts, [failures.min(5), usize::from(failures == 6)]);
    }
    lab.expect(0, 1);
    // A disk that is lost serves no reads, so it is always worth another attempt.
    lab.reinsert_disk();
    lab.skip_pause();
    lab.write(8, 3);
}

#[test]
fn failures_of_replicas_neither_delay_nor_prevent_the_pools_recovery() {
    let mut lab = Lab::standalone();
    let disk = lab.cluster.boards[0].parts.disk.get().unwrap();
    for _ in 0..5 {
        disk.note_failure();
        lab.skip_pause();
        assert!(!disk.has_failed());
    }
    disk.note_failure();
    lab.cluster.run_ms(1_100);
    lab.fail_flush();
    lab.wait_for_log(0, RESTARTED, 1);
}
