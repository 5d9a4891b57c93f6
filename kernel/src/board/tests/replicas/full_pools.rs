//! What goes on while a pool is full.

use cluster_proto::state::types::{
    CheckProbe, CheckVerdict, EventKind, Origin, Phase, Reason, Wanted,
};
use storage::dataset_info::{Metadata, Role};

use super::*;
use crate::board::tests::checks::strict_check;

impl Lab {
    /// Boards 0 and 1 are in sync, and have 4 MiB of ballast. The guest has written only its first block.
    pub(super) fn with_ballast(volumes: &[Backing]) -> Self {
        let mut lab = Self::boot(volumes, |_| {
            FakeDisk::with_pool()
                .with_volume("data", Kind::Thin, 16)
                .with_volume("log", Kind::Thin, 1)
                .with_volume("ballast", Kind::Reserved, 4)
        });
        lab.wait_for_members(&[0, 1]);
        lab
    }

    /// Leaves a board no slot for a dataset. The first volume that it makes is `empty0`.
    pub(super) fn fill_catalog(&mut self, board: usize) {
        for number in 0.. {
            let name = format!("empty{number}");
            let empty = Role::Volume(&name).properties(Kind::Thin, 1, &Metadata::NEW);
            if let Err(error) = self.edit(board, |pool| pool.create(empty.clone(), None)) {
                assert_eq!(error, storage::Error::TooManyDatasets);
                break;
            }
        }
    }

    fn is_waiting(&self) -> bool {
        self.cluster.boards[0]
            .parts
            .replication
            .is_waiting_for_space(DB)
    }

    /// Fills these pools, and starts a write that does not fit. Returns a check that it ends well.
    pub(super) fn overfill(&mut self, boards: &[usize]) -> impl FnOnce(&mut Self) + use<> {
        boards.iter().for_each(|board| self.fill(*board));
        let data = Vec::from_iter((0..MAX_BYTES).map(|at| (at / 512 % 251) as u8));
        // It starts in a chunk that the volume has, so a part of it may fit.
        let write = self.drive.start(Io::Write(64, data.clone()));
        let replication = self.cluster.boards[0].parts.replication;
        self.cluster
            .run_until("it waits", |_| replication.is_waiting_for_space(DB));
        move |lab| {
            lab.cluster.wait_for(write).unwrap();
            assert!(lab.cluster.io(lab.drive, Io::Read(64, MAX_BYTES)) == Ok(data));
        }
    }

    /// Why the guest has left a board, each time.
    fn departures(&self) -> Vec<Reason> {
        self.cluster.state(2, |state| {
            let events = state.events.iter().filter(|it| it.what == EventKind::Left);
            events.map(|it| it.reason).collect()
        })
    }

    fn wait_for_failover(&mut self) {
        self.cluster
            .run_until("the follower has the guest", |it| it.owner("db") == Some(1));
        self.cluster.run_ms(200);
        assert_eq!(self.departures(), [Reason::PoolFull]);
        assert_eq!(
            self.cluster
                .state(2, |state| state.guest(DB).unwrap().failures),
            0
        );
    }

    /// Writes 1 MiB, starting 8 MiB into the volume.
    pub(super) fn write_mib(&mut self) {
        (0..MIB_SECTORS)
            .step_by(128)
            .for_each(|at| self.write(8 * MIB_SECTORS + at, 3));
    }

    pub(super) fn discard_mib(&mut self) {
        self.cluster
            .io(self.drive, Io::Discard(8 * MIB_SECTORS, MIB_SECTORS as u32))
            .unwrap();
    }
}

#[test]
fn a_snapshot_behind_a_waiting_write_fails_and_lets_others_be_deleted() {
    let mut lab = Lab::with_ballast(&[replicated("data"), local("log")]);
    lab.write_mib();
    lab.snapshot(1, "one").unwrap();
    lab.discard_mib();
    let finish = lab.overfill(&[0]);
    assert_eq!(lab.snapshot(2, "two"), Err(ChangeError::Full));
    lab.change(&VolumeChange::DeleteSnapshot { id: 1 }).unwrap();
    finish(&mut lab);
}

#[test]
fn a_refused_snapshot_leaves_its_name_free_on_the_follower() {
    let mut lab = Lab::with_ballast(&[replicated("data"), local("log")]);
    let finish = lab.overfill(&[0]);
    assert_eq!(lab.snapshot(1, "one"), Err(ChangeError::Full));
    lab.delete_ballast(0);
    finish(&mut lab);
    lab.wait_for_members(&[0, 1]);
    lab.write(0, 2);
    lab.snapshot(2, "one").unwrap();
    assert_eq!(lab.first_byte(1, "data@one"), Some(2));
}

#[test]
fn returned_writes_are_kept_only_if_a_power_cut_has_interrupted_their_flush() {
    // Before the follower leaves the set, and after it has joined again. A flush that only the follower has completed
    // looks the same as one that the owner's disk has not kept.
    for (ms, flushes, kept) in [(1_500, false, 0), (1_500, true, 1), (4_000, true, 0)] {
        let mut lab = Lab::with_ballast(&[replicated("data"), local("log")]);
        let _ = lab.overfill(&[0]);
        if flushes {
            lab.drive.start(Io::Flush);
        }
        lab.cluster.run_ms(ms);
        (0..3).for_each(|board| lab.cluster.reboot(board));
        lab.cluster.run_until("it is resynced", |it| {
            it.boards[0].logged("is in sync again") == 1
        });
        assert_eq!(lab.cluster.boards[0].logged("alert DivergedCopy"), kept);
        for block in [0, 9, 40] {
            assert_eq!(lab.byte_of(0, "data", block), lab.byte_of(1, "data", block));
        }
    }
}

#[test]
fn reads_flushes_and_discards_pass_a_waiting_write_and_make_space_for_it() {
    let mut lab = Lab::with_ballast(&[replicated("data")]);
    lab.write_mib();
    let finish = lab.overfill(&[0, 1]);
    lab.expect(0, 1);
    lab.cluster.io(lab.drive, Io::Flush).unwrap();
    assert!(lab.is_waiting());
    lab.discard_mib();
    finish(&mut lab);
}

#[test]
fn a_guest_stays_between_two_full_pools_and_goes_to_the_one_that_gets_space() {
    let mut lab = Lab::with_ballast(&[replicated("data")]);
    // Otherwise the third board would take a copy over.
    lab.fill(2);
    let _ = lab.overfill(&[0, 1]);
    lab.cluster.run_ms(5_000);
    assert!(lab.is_waiting() && lab.departures().is_empty());
    lab.delete_ballast(1);
    lab.wait_for_members(&[0, 1]);
    lab.wait_for_failover();
    lab.write_mib();
    lab.expect(0, 1);
}

#[test]
fn a_guest_that_can_run_nowhere_else_waits_with_equal_copies() {
    let mut lab = Lab::with_ballast(&[replicated("data"), local("log")]);
    let finish = lab.overfill(&[0]);
    lab.wait_for_members(&[0]);
    lab.wait_for_members(&[0, 1]);
    lab.cluster.run_ms(3_000);
    assert!(lab.is_waiting() && lab.departures().is_empty());
    for board in 0..2 {
        assert_eq!(
            [9, 40].map(|block| lab.byte_of(board, "data", block)),
            [Some(8), Some(0)]
        );
    }
    lab.delete_ballast(0);
    finish(&mut lab);
}

#[test]
fn a_waiting_guest_can_be_stopped_and_deleted() {
    let mut lab = Lab::with_ballast(&[replicated("data")]);
    let _ = lab.overfill(&[0, 1]);
    lab.wait_for_members(&[0]);
    lab.want(Wanted::Stopped, Phase::Unowned);
    lab.cluster.execute(Operation::DeleteGuest { guest: DB });
    lab.cluster
        .run_until("both boards release the volume", |it| {
            it.boards
                .iter()
                .all(|it| it.parts.disk.get().unwrap().holders().replicas() == 0)
        });
    assert_eq!(lab.first_byte(0, "data"), Some(1));
}

#[test]
fn a_protected_guest_resumes_on_its_standby() {
    let mut lab = Lab::with_ballast(&[replicated("data")]);
    let protect = Operation::Protect {
        guest: DB,
        wanted: Protection::Memory,
    };
    lab.under_load(protect, |it| ready_standby(it, 0).is_some());
    let finish = lab.overfill(&[0]);
    lab.wait_for_failover();
    finish(&mut lab);
    let origin = lab
        .cluster
        .state(2, |state| state.guest(DB).unwrap().origin.clone());
    assert!(matches!(origin, Origin::Arrived { .. }));
}

#[test]
fn a_follower_without_a_slot_for_a_snapshot_returns_when_one_is_freed() {
    let mut lab = Lab::replicated(|_| pool());
    lab.fill_catalog(1);
    lab.snapshot(1, "one").unwrap();
    lab.wait_for_members(&[0]);
    lab.edit(1, |pool| pool.delete(pool.find("empty0").unwrap().id))
        .unwrap();
    lab.wait_for_members(&[0, 1]);
    assert_eq!(lab.first_byte(1, "data@one"), Some(1));
}

#[test]
fn a_deletion_frees_a_full_copy_even_if_that_has_missed_a_growth() {
    for grows in [false, true] {
        let mut lab = Lab::with_ballast(&[replicated("data")]);
        // The third board cannot take the copy over.
        lab.fill(2);
        let (first, sectors) = (8 * MIB_SECTORS, 6 * MIB_SECTORS);
        (first..first + sectors)
            .step_by(128)
            .for_each(|at| lab.write(at, 3));
        lab.snapshot(1, "one").unwrap();
        let discard = Io::Discard(first, sectors as u32);
        lab.cluster.io(lab.drive, discard).unwrap();
        let _ = lab.overfill(&[0]);
        lab.wait_for_failover();
        lab.write_mib();
        lab.wait_for_members(&[1]);
        if grows {
            let sectors = 18 * MIB_SECTORS;
            lab.change(&VolumeChange::Grow { sectors }).unwrap();
        }
        lab.cluster.run_ms(2_000);
        assert_eq!(lab.first_byte(0, "data@one"), Some(1));
        lab.change(&VolumeChange::DeleteSnapshot { id: 1 }).unwrap();
        lab.cluster.run_ms(1_000);
        assert_eq!(lab.first_byte(0, "data@one"), None, "grows: {grows}");
        lab.wait_for_members(&[0, 1]);
    }
}

#[test]
fn a_check_does_not_fail_while_a_write_waits_for_space() {
    let mut lab = Lab::with_ballast(&[replicated("data"), local("log")]);
    let finish = lab.overfill(&[0]);
    let mut policy = strict_check(CheckProbe::Agent {});
    policy.check.as_mut().unwrap().startup_s = 1;
    lab.cluster
        .execute(Operation::SetPolicy { guest: DB, policy });
    let is_pending = |it: &Cluster| {
        it.state(2, |it| {
            it.check_status(DB).unwrap().verdict == CheckVerdict::Pending {}
        })
    };
    lab.cluster.run_ms(3_000);
    assert!(is_pending(&lab.cluster));
    lab.delete_ballast(0);
    finish(&mut lab);
    lab.cluster
        .run_until("the check fails", |it| !is_pending(it));
}
