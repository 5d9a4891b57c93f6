//! Guests that migrate away from a failed disk.

use cluster_proto::limits::JOURNAL_GRACE;
use cluster_proto::state::types::{EventKind, Reason, Wanted};

use super::disk_recovery::{FAULTS, Fault};
use super::*;
use crate::migration::Stage;

const STOPPED: &str = "cannot migrate to another copy";

impl Lab {
    fn starts(&self) -> usize {
        let boards = self.cluster.boards.iter();
        boards.map(|it| it.logged("is to start here")).sum()
    }

    fn migrations(&self) -> Vec<Reason> {
        self.cluster.state(2, |state| {
            let events = state.events.iter();
            let handovers = events.filter(|it| it.what == EventKind::Handed);
            handovers.map(|it| it.reason).collect()
        })
    }

    /// Fails the owner's disk so many `steps` into a batch of requests, all of which must succeed on board 1.
    fn evacuate_under_load(&mut self, fault: Fault, steps: usize) {
        self.write(8, 2);
        let (starts, long) = (self.starts(), vec![4; MAX_BYTES]);
        let read = self.drive.start(Io::Read(8, BLOCK_BYTES));
        let others = [Io::Write(1_024, long.clone()), Io::Flush].map(|it| self.drive.start(it));
        (0..steps).for_each(|_| self.cluster.step());
        self.set(0, fault, true);
        let later = [Io::Write(16, vec![3; BLOCK_BYTES]), Io::Flush].map(|it| self.drive.start(it));
        assert!(self.cluster.wait_for(read) == Ok(vec![2; BLOCK_BYTES]));
        for request in others.into_iter().chain(later) {
            self.cluster.wait_for(request).unwrap();
        }
        self.wait_for_members(&[1]);
        self.expect(8, 2);
        self.expect(16, 3);
        assert!(self.cluster.io(self.drive, Io::Read(1_024, MAX_BYTES)) == Ok(long));
        assert_eq!(self.starts(), starts, "{fault:?} after {steps} steps");
        assert_eq!(self.migrations(), [Reason::DiskFailed]);
    }

    /// Unplugs the owner's disk under a write, and holds the migration once the destination has accepted it.
    fn held_in_evacuation() -> Self {
        let mut lab = Self::replicated(|_| pool());
        lab.cluster.boards[0].command(&format!("h{}", char::from(Stage::Accepted as u8)));
        lab.drive.start(Io::Write(16, vec![3; BLOCK_BYTES]));
        lab.set(0, Fault::Gone, true);
        lab.cluster.run_until_logged(0, "hold: guest db waits");
        lab
    }
}

#[test]
fn a_guest_sees_neither_an_error_nor_a_reboot_when_its_disk_fails() {
    for fault in FAULTS {
        Lab::replicated(|_| pool()).evacuate_under_load(fault, 0);
    }
    for fault in [Fault::Gone, Fault::RefusesWrites] {
        for steps in [1, 2, 3, 5, 8] {
            Lab::replicated(|_| pool()).evacuate_under_load(fault, steps);
        }
    }
}

#[test]
fn a_protected_guest_keeps_its_memory_when_its_disk_fails() {
    for steps in [0, 3, 9] {
        let mut lab = Lab::replicated(|_| pool());
        let wanted = Protection::Memory;
        lab.under_load(Operation::Protect { guest: DB, wanted }, |it| {
            ready_standby(it, 0).is_some()
        });
        lab.evacuate_under_load(Fault::Gone, steps);
    }
}

#[test]
fn a_guest_does_not_migrate_back_and_forth_between_two_failed_disks() {
    let mut lab = Lab::replicated(|_| pool());
    lab.cluster.io(lab.drive, Io::Flush).unwrap();
    (0..2).for_each(|board| lab.disk(board).state().is_gone = true);
    lab.cluster.run_ms(10_000);
    assert!(lab.migrations().is_empty() && lab.cluster.owner("db").is_none());
    (0..2).for_each(|board| lab.set(board, Fault::Gone, false));
    lab.expect(0, 1);
}

#[test]
fn a_guest_that_loses_its_destination_restarts_when_its_disk_is_back() {
    let mut lab = Lab::held_in_evacuation();
    lab.cluster.run_ms(500);
    lab.cluster.boards[1].kill();
    lab.cluster.run_ms(JOURNAL_GRACE.0 / 1_000);
    assert_eq!(lab.cluster.boards[0].logged(STOPPED), 0);
    lab.cluster.run_ms(8_000);
    lab.cluster.run_until_logged(0, STOPPED);
    lab.set(0, Fault::Gone, false);
    lab.write(8, 2);
    assert!(lab.cluster.owner("db") == Some(0) && lab.starts() > 1);
}

#[test]
fn a_cancelled_evacuation_is_repeated_and_a_stop_ends_it() {
    let mut lab = Lab::held_in_evacuation();
    lab.cluster.execute(Operation::CancelMove { guest: DB });
    lab.cluster.run_until("it migrates again", |it| {
        it.boards[0].logged("guest db migrates") == 2
    });
    let wanted = Wanted::Stopped;
    lab.cluster.execute(Operation::Want { guest: DB, wanted });
    lab.cluster.run_until("it stops", |it| it.copies() == 0);
}

#[test]
fn a_guest_that_also_has_a_local_volume_is_stopped() {
    let disk = |_| pool().with_volume("log", Kind::Thin, 1);
    let mut lab = Lab::boot(&[replicated("data"), local("log")], disk);
    lab.wait_for_members(&[0, 1]);
    lab.set(0, Fault::Gone, true);
    lab.cluster.run_until_logged(0, STOPPED);
    lab.set(0, Fault::Gone, false);
    lab.cluster.run_ms(3_000);
    lab.write(8, 2);
    assert_eq!(lab.migrations(), []);
}

#[test]
fn a_guest_with_three_copies_goes_to_the_one_that_works() {
    for (failed, working) in [(1, 2), (2, 1)] {
        let mut lab = Lab::with_boards(5, &[replicated("data")], |_| pool());
        lab.wait_for_members(&[0, 1]);
        let boards = (0..3).map(BoardId).collect();
        lab.cluster
            .execute(Operation::Relocate { guest: DB, boards });
        lab.wait_for_members(&[0, 1, 2]);
        lab.disk(failed).state().is_gone = true;
        lab.set(0, Fault::Gone, true);
        lab.expect(0, 1);
        assert_eq!((lab.cluster.owner("db"), lab.starts()), (Some(working), 1));
    }
}

/// Of two boards without a witness, board 0 is the only voter.
pub(super) fn two_boards(disk: fn() -> FakeDisk) -> Lab {
    let mut lab = Lab::with_boards(2, &[replicated("data")], |_| disk());
    lab.cluster.run_until("there are two copies", |it| {
        it.state(0, |state| state.in_sync(DB).len() == 2)
    });
    lab.cluster.run_ms(100);
    lab
}

#[test]
fn two_boards_restart_no_guest_if_a_disk_returns_in_time() {
    for board in 0..2 {
        let mut lab = two_boards(pool);
        lab.write(8, 2);
        lab.set(board, Fault::Gone, true);
        let write = lab.drive.start(Io::Write(16, vec![3; BLOCK_BYTES]));
        lab.cluster.run_ms(12_000);
        lab.set(board, Fault::Gone, false);
        lab.cluster.wait_for(write).unwrap();
        lab.expect(8, 2);
        assert_eq!(
            (lab.cluster.owner("db"), lab.starts()),
            (Some(1 - board), 1)
        );
    }
}

#[test]
fn two_boards_reform_if_their_voters_disk_stays_away() {
    let mut lab = two_boards(pool);
    let era = |it: &Cluster| (it.boards[0].parts.member).inspect(|it| it.node().era());
    let before = era(&lab.cluster);
    lab.set(0, Fault::Gone, true);
    lab.cluster.run_ms(JOURNAL_GRACE.0 / 1_000 - 1_000);
    assert_eq!(era(&lab.cluster), before);
    lab.cluster.run_until("a new era", |it| era(it) != before);
}

#[test]
fn a_guest_migrates_to_a_pool_whose_disk_takes_fewer_segments() {
    let mut lab = Lab::replicated(|board| {
        let disk = pool();
        disk.state().segment_limit = (board != 0).then_some(32);
        disk
    });
    let segments = |board: usize| {
        lab.cluster.boards[board]
            .parts
            .disk
            .get()
            .unwrap()
            .limits()
            .pieces
    };
    assert!(segments(0) > segments(1));
    lab.evacuate_under_load(Fault::Gone, 1);
}
