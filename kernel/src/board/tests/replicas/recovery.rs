//! How replicas in pools get over old cards, rot and full pools.

use cluster_proto::ids::BoardId;
use cluster_proto::service::damage::Outcome;
use cluster_proto::state::types::{Operation, Phase, Wanted};
use storage::dataset_info::{Metadata, Role};
use storage::{BLOCK_BYTES, CHUNK_BLOCKS, Error, Kind, Pool};

use super::{DB, FakeDisk, Io, Lab, VolumeChange, local, pool, replicated};

impl Lab {
    pub(super) fn disk(&self, board: usize) -> &FakeDisk {
        self.cluster.boards[board].disk.as_ref().unwrap()
    }

    pub(super) fn want(&mut self, wanted: Wanted, phase: Phase) {
        self.cluster.execute(Operation::Want { guest: DB, wanted });
        self.cluster.run_until("the guest obeys", |it| {
            it.state(2, |state| state.guest(DB).unwrap().phase == phase)
        });
    }

    pub(super) fn edit<T>(
        &mut self,
        board: usize,
        edit: impl Fn(&mut Pool) -> storage::Result<T>,
    ) -> storage::Result<T> {
        loop {
            let pool = self.cluster.boards[board].parts.pool;
            let result = pool.lock().unwrap().with_pool(|pool, _| edit(pool));
            match result {
                Err(Error::Busy) => self.cluster.step(),
                result => return result,
            }
        }
    }

    /// Reserves all free space of a board's pool.
    pub(super) fn fill(&mut self, board: usize) {
        for bit in (0..12).rev() {
            let name = format!("ballast{bit}");
            let ballast =
                Role::Volume(&name).properties(Kind::Reserved, CHUNK_BLOCKS << bit, &Metadata::NEW);
            let created = self.edit(board, |pool| pool.create(ballast.clone(), None));
            assert!(matches!(created, Ok(_) | Err(Error::Full)));
        }
    }

    /// Board 0 gets a card that lacks the last flushed write, a 2, and all boards restart.
    fn put_back_old_card(&mut self) {
        self.cluster.io(self.drive, Io::Flush).unwrap();
        let old = self.disk(0).image();
        self.write(0, 2);
        self.cluster.io(self.drive, Io::Flush).unwrap();
        self.cluster.boards[0].disk = Some(old);
        (0..3).for_each(|board| self.cluster.reboot(board));
    }
}

#[test]
fn an_old_card_does_not_undo_a_single_flushed_write() {
    let mut lab = Lab::replicated(|_| pool());
    lab.put_back_old_card();
    lab.cluster
        .run_until("the other board has the guest", |it| {
            it.owner("db") == Some(1)
        });
    lab.expect(0, 2);
    lab.wait_for_members(&[0, 1]);
    assert_eq!(lab.first_byte(0, "data"), Some(2));
}

#[test]
fn a_guest_that_cannot_run_on_the_further_copy_starts_all_the_same() {
    let mut lab = Lab::boot(&[replicated("data"), local("log")], |_| {
        pool().with_volume("log", Kind::Thin, 1)
    });
    lab.wait_for_members(&[0, 1]);
    lab.put_back_old_card();
    lab.cluster.run_until("it has opened its volumes", |it| {
        it.boards[0].logged("is in sync again") == 1
    });
    assert_eq!(
        lab.cluster.boards[0].logged("another board has newer data"),
        2
    );
    assert_eq!(lab.cluster.boards[0].logged("alert OlderCopy"), 1);
}

#[test]
fn a_snapshot_that_only_the_follower_has_is_copied_when_the_guest_moves_there() {
    let mut lab = Lab::replicated(|_| pool());
    lab.snapshot(1, "one").unwrap();
    lab.write(0, 2);
    lab.edit(0, |pool| pool.delete(pool.find("data@one").unwrap().id))
        .unwrap();
    let migrate = Operation::Migrate {
        guest: DB,
        to: Some(BoardId(1)),
        downtime: None,
    };
    lab.under_load(migrate, |it| it.owner("db") == Some(1));
    lab.wait_for_members(&[0, 1]);
    assert_eq!(
        ["data@one", "data"].map(|it| lab.first_byte(0, it)),
        [Some(1), Some(2)]
    );
}

#[test]
fn damage_that_is_found_while_the_guest_is_stopped_is_repaired_at_its_start() {
    for board in 0..2 {
        let mut lab = Lab::replicated(|_| pool());
        lab.write(0, 0x77);
        lab.snapshot(1, "one").unwrap();
        lab.write(0, 0x66);
        lab.snapshot(2, "two").unwrap();
        lab.want(Wanted::Stopped, Phase::Unowned);
        for byte in [0x66, 0x77] {
            lab.disk(board).rot(byte);
        }
        let parts = lab.cluster.boards[board].parts;
        parts.pool.start_check(Some("data"));
        lab.cluster
            .run_until("the check ends", |_| !parts.pool.scrub_status().is_running);
        assert_eq!(parts.pool.scrub_status().bad_blocks, 3);
        lab.want(Wanted::Running, Phase::Running);
        lab.cluster.run_until("all is repaired", |_| {
            parts
                .damage
                .page(0)
                .findings
                .iter()
                .all(|it| it.outcome == Outcome::Repaired)
        });
        lab.cluster.run_ms(50);
        let found = ["data@one", "data@two", "data"].map(|it| lab.first_byte(board, it));
        assert_eq!(found, [0x77, 0x66, 0x66].map(Some));
    }
}

#[test]
fn a_block_that_the_owner_repairs_stays_shared_with_its_snapshot() {
    let mut lab = Lab::replicated(|_| pool());
    lab.write(0, 0x77);
    lab.snapshot(1, "one").unwrap();
    let stored_at = lab.disk(0).find(&[0x77; 512]);
    lab.disk(0).rot(0x77);
    lab.expect(0, 0x77);
    lab.cluster.run_ms(100);
    assert_eq!(lab.first_byte(0, "data@one"), Some(0x77));
    assert_eq!(lab.disk(0).find(&[0x77; 512]), stored_at);
}

#[test]
fn a_block_that_a_follower_repairs_stays_shared_with_its_snapshot() {
    let mut lab = Lab::replicated(|_| pool());
    lab.write(0, 0x77);
    lab.snapshot(1, "one").unwrap();
    lab.disk(1).rot(0x77);
    let parts = lab.cluster.boards[1].parts;
    parts.pool.start_check(Some("data"));
    lab.cluster.run_until("the block is repaired", |_| {
        let findings = parts.damage.page(0).findings;
        !findings.is_empty() && findings.iter().all(|it| it.outcome == Outcome::Repaired)
    });
    lab.cluster.run_ms(100);
    let found = ["data@one", "data"].map(|it| lab.first_byte(1, it));
    assert_eq!(found, [Some(0x77); 2]);
    assert_eq!(lab.disk(1).find(&[0x77; 512]).len(), BLOCK_BYTES / 512);
}

#[test]
fn a_full_pool_repairs_a_shared_block_and_keeps_its_guest() {
    let mut lab = Lab::replicated(|_| pool());
    lab.write(0, 0x77);
    lab.snapshot(1, "one").unwrap();
    lab.fill(0);
    lab.disk(0).rot(0x77);
    lab.expect(0, 0x77);
    lab.cluster.run_ms(100);
    assert_eq!(lab.cluster.boards[0].logged("disk has failed"), 0);
    assert_eq!(lab.first_byte(0, "data@one"), Some(0x77));
}

#[test]
fn a_full_follower_that_inherits_the_guest_lets_snapshots_be_deleted() {
    let mut lab = Lab::replicated(|_| pool());
    lab.snapshot(1, "one").unwrap();
    lab.fill(1);
    lab.drive.start(Io::Write(0, vec![2; 32 * BLOCK_BYTES]));
    lab.cluster.run_until("the follower is full", |it| {
        it.boards[1].logged("pool is full") > 0
    });
    lab.cluster.boards[0].kill();
    let replication = lab.cluster.boards[1].parts.replication;
    lab.cluster.run_until("the guest waits there", |_| {
        replication.is_waiting_for_space(DB)
    });
    assert!(replication.is_owner_of("data"));
    let deletion = VolumeChange::DeleteSnapshot { id: 1 };
    assert_eq!(replication.change("data", 1, &deletion), Ok(()).into());
}

#[test]
fn a_blank_disk_gets_its_copy_although_the_guest_leaves_its_volume_alone() {
    let mut lab = Lab::replicated(|_| pool());
    lab.cluster.io(lab.drive, Io::Flush).unwrap();
    lab.want(Wanted::Stopped, Phase::Unowned);
    lab.cluster.reboot(0);
    lab.cluster.run_ms(1_500);
    lab.cluster.boards[1].disk = Some(FakeDisk::with_pool());
    lab.cluster.reboot(1);
    lab.want(Wanted::Running, Phase::Running);
    lab.wait_for_members(&[0]);
    lab.wait_for_members(&[0, 1]);
    assert_eq!(lab.first_byte(1, "data"), Some(1));
}

#[test]
fn a_reform_forgets_which_copy_was_forced() {
    let mut lab = Lab::replicated(|_| pool());
    lab.want(Wanted::Stopped, Phase::Unowned);
    lab.cluster.execute(Operation::Force {
        guest: DB,
        board: BoardId(0),
    });
    lab.cluster.run_ms(100);
    let mut state = lab.cluster.state(2, |state| Box::new(state.clone()));
    assert!(!state.has_data_on(DB, BoardId(1)));
    state.reform(BoardId(2));
    assert!(state.has_data_on(DB, BoardId(1)));
}
