//! Which copy wins after an old card or a rollback, and what is kept of the other.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::replication::lineage::Lineage;
use cluster_proto::service::jobs::{NewSnapshot, ReplicaRank};
use cluster_proto::state::types::{Operation, Phase, Wanted};
use storage::label::PoolLabel;
use storage::{CHUNK_BYTES, Kind};

use super::{DB, Io, Lab, VolumeChange, local, pool, replicated};
use crate::testing::disk_program::Drive;
use crate::testing::package::disk_guest;
use crate::volumes::{RollbackTarget, take_snapshot};

/// By then the idle pools have made everything durable, and no barrier has begun yet.
pub(super) const IDLE_SYNC_MS: u64 = 3_200;

impl Lab {
    /// The three boards without a copy are a majority, since a board with an old card loses its vote.
    pub(super) fn of_five() -> Self {
        let mut lab = Self::with_boards(5, &[replicated("data")], |_| pool());
        lab.wait_for_members(&[0, 1]);
        lab
    }

    /// The dataset names and IDs of the snapshots that a board has taken by itself.
    pub(super) fn diverged(&self, board: usize) -> Vec<(String, u64)> {
        let queue = self.cluster.boards[board].parts.pool.lock().unwrap();
        let all = queue
            .pool()
            .datasets()
            .map(|it| (it.properties.name.to_string(), it.metadata().id));
        all.filter(|it| it.0.contains("@diverged-")).collect()
    }

    /// The first byte of the only snapshot that a board has taken by itself.
    #[track_caller]
    fn kept_byte(&mut self, board: usize) -> Option<u8> {
        let [(name, _)] = self.diverged(board).try_into().unwrap();
        self.first_byte(board, &name)
    }

    #[track_caller]
    fn assert_nothing_diverged(&self) {
        for (at, board) in self.cluster.boards.iter().enumerate() {
            assert_eq!(
                (self.diverged(at), board.logged("alert DivergedCopy")),
                (vec![], 0),
                "board {at}"
            );
        }
    }

    fn waiting_alert(&self, board: usize) -> Option<String> {
        let mut alerts = (0..).map_while(|index| self.cluster.boards[board].parts.log.alert(index));
        let alert = alerts.find(|it| it.kind == "resync_waits" && it.cleared_at.is_none());
        alert.map(|it| it.text.to_string())
    }

    pub(super) fn write_flushed(&mut self, byte: u8) {
        self.write(0, byte);
        self.cluster.io(self.drive, Io::Flush).unwrap();
    }

    /// Restarts a board, and waits until these are in sync with their present incarnations.
    #[track_caller]
    pub(super) fn rejoin(&mut self, board: usize, members: &[u8]) {
        let replica = |cluster: &super::Cluster| {
            cluster.state(4, |it| {
                it.replicas(DB).unwrap().on(BoardId(board as u8)).copied()
            })
        };
        let (before, wanted) = (
            replica(&self.cluster),
            members.iter().copied().map(BoardId).collect(),
        );
        self.cluster.reboot(board);
        self.cluster.run_until("it is in sync again", |it| {
            replica(it) != before && it.state(4, |state| state.in_sync(DB) == wanted)
        });
        self.cluster.run_ms(100);
    }

    /// Board 1 has a 1 and snapshot 1. Board 0 has flushed a 2 alone and is off, and the guest is forced to board 1.
    fn forced_to_the_older_copy() -> Self {
        let mut lab = Self::of_five();
        lab.snapshot(1, "one").unwrap();
        lab.cluster.boards[1].kill();
        lab.write_flushed(2);
        lab.cluster.boards[0].kill();
        lab.cluster.reboot(1);
        lab.cluster.run_ms(1_500);
        lab.force(1);
        lab.expect(0, 1);
        lab
    }

    /// Cuts both copies' power. Board `loser` returns without the last write, a 2.
    fn lose_last_write(&mut self, loser: usize, is_flushed: bool) {
        self.cluster.io(self.drive, Io::Flush).unwrap();
        let old = self.disk(loser).image();
        self.write(0, 2);
        if is_flushed {
            self.cluster.io(self.drive, Io::Flush).unwrap();
        }
        self.cluster.run_ms(IDLE_SYNC_MS);
        self.cluster.boards[1 - loser].kill();
        self.cluster.boards[loser].disk = Some(old);
        self.cluster.reboot(loser);
    }

    pub(super) fn force(&mut self, board: u8) {
        self.cluster.execute(Operation::Force {
            guest: DB,
            board: BoardId(board),
        });
    }

    /// A stopped guest that has flushed a 2 since snapshot 1.
    pub(super) fn stopped_after_snapshot() -> Self {
        let mut lab = Self::of_five();
        lab.snapshot(1, "one").unwrap();
        lab.write(0, 2);
        lab.cluster.io(lab.drive, Io::Flush).unwrap();
        lab.cluster.run_ms(IDLE_SYNC_MS);
        lab.want(Wanted::Stopped, Phase::Unowned);
        lab
    }

    /// Rolls one copy back to snapshot 1, and restarts its board.
    fn roll_back(&mut self, board: u8) {
        self.force(board);
        let rank = ReplicaRank {
            board: BoardId(board),
            generation: self
                .cluster
                .state(2, |it| it.replicas(DB).unwrap().generation),
        };
        let keep = NewSnapshot {
            name: "before".try_into().unwrap(),
            id: 10 + u64::from(board),
            time: 0,
        };
        let (volumes, target) = (["data".try_into().unwrap()], RollbackTarget { id: 1, rank });
        self.edit(board.into(), |pool| {
            take_snapshot(pool, &volumes, &keep, Some(target))
        })
        .unwrap();
        self.cluster.run_ms(IDLE_SYNC_MS);
        self.cluster.reboot(board.into());
        self.cluster.run_ms(1_500);
    }
}

#[test]
fn an_absent_board_keeps_the_flushed_write_that_an_old_card_lacks() {
    for (old, further) in [(0, 1), (1, 0)] {
        let mut lab = Lab::of_five();
        lab.lose_last_write(old, true);
        lab.expect(0, 1);
        lab.write(0, 3);
        lab.cluster.io(lab.drive, Io::Flush).unwrap();
        // Nothing that is needed may be in RAM only.
        lab.cluster.reboot(old);
        lab.expect(0, 3);
        lab.cluster.reboot(further);
        lab.wait_for_members(&[0, 1]);
        let [(name, id)] = lab.diverged(further).try_into().unwrap();
        assert_eq!(
            [&name, "data"].map(|it| lab.first_byte(further, it)),
            [Some(2), Some(3)]
        );
        assert_eq!(lab.cluster.boards[old].logged("alert DivergedCopy"), 1);

        lab.change(&VolumeChange::DeleteSnapshot { id }).unwrap();
        lab.cluster.reboot(further);
        lab.cluster.run_until("it is resynced again", |it| {
            it.boards[old].logged("is in sync again") == 2
        });
        assert_eq!(lab.diverged(further), []);
    }
}

#[test]
fn a_board_that_cannot_run_the_guest_keeps_its_flushed_write() {
    let mut lab = Lab::boot(&[replicated("data"), local("log")], |_| {
        pool().with_volume("log", Kind::Thin, 1)
    });
    lab.wait_for_members(&[0, 1]);
    lab.lose_last_write(0, true);
    lab.cluster.reboot(1);
    lab.cluster.run_until("it is resynced", |it| {
        it.boards[0].logged("is in sync again") == 1
    });
    let [(name, _)] = lab.diverged(1).try_into().unwrap();
    assert_eq!(
        [&name, "data"].map(|it| lab.first_byte(1, it)),
        [Some(2), Some(1)]
    );
}

#[test]
fn a_copy_is_not_overwritten_while_it_has_no_slot_for_its_snapshot() {
    let mut lab = Lab::of_five();
    lab.fill_catalog(1);
    lab.lose_last_write(0, true);
    lab.write(0, 3);
    for _ in 0..2 {
        lab.cluster.reboot(1);
        // The owner tries a full follower every 10 s.
        lab.cluster.run_ms(11_000);
        assert_eq!(
            (lab.first_byte(1, "data"), lab.diverged(1)),
            (Some(2), vec![])
        );
        let alert = lab.waiting_alert(1).unwrap();
        assert!(
            alert.starts_with("volume data may have writes")
                && alert.ends_with("(`hearth volume list`)")
        );
        assert_eq!(lab.cluster.boards[0].logged("alert DivergedCopy"), 0);
    }
    lab.edit(1, |pool| pool.delete(pool.find("empty0").unwrap().id))
        .unwrap();
    lab.wait_for_members(&[0, 1]);
    assert_eq!(lab.waiting_alert(1), None);
    assert_eq!(lab.cluster.boards[0].logged("alert DivergedCopy"), 1);
    let [(name, _)] = lab.diverged(1).try_into().unwrap();
    assert_eq!(
        [&name, "data"].map(|it| lab.first_byte(1, it)),
        [Some(2), Some(3)]
    );
}

#[test]
fn an_unflushed_write_is_dropped_without_a_trace() {
    let mut lab = Lab::of_five();
    lab.lose_last_write(0, false);
    lab.expect(0, 1);
    lab.cluster.reboot(1);
    assert_eq!(lab.first_byte(1, "data"), Some(2));
    lab.wait_for_members(&[0, 1]);
    assert_eq!(
        (lab.first_byte(1, "data"), lab.diverged(1)),
        (Some(1), vec![])
    );
    assert_eq!(lab.cluster.boards[0].logged("alert DivergedCopy"), 0);
}

#[test]
fn a_guest_waits_for_a_member_whose_board_is_about_to_join() {
    let mut lab = Lab::of_five();
    lab.cluster.io(lab.drive, Io::Flush).unwrap();
    let old = lab.disk(0).image();
    lab.write(0, 2);
    lab.cluster.io(lab.drive, Io::Flush).unwrap();
    lab.want(Wanted::Stopped, Phase::Unowned);
    lab.cluster.boards[0].disk = Some(old);
    (0..2).for_each(|board| lab.cluster.reboot(board));
    lab.cluster.run_ms(3_000);
    // The others know that it has restarted, and still hear it, but it cannot join again.
    lab.cluster.drops = Box::new(|hop| hop.to == Some(1));
    lab.cluster.run_until("it is out", |it| {
        it.state(2, |state| state.tenure(BoardId(1)).0 == 0)
    });
    lab.want(Wanted::Running, Phase::Unowned);
    lab.cluster.run_ms(1_000);
    let is_in = [0, 1].map(|board| lab.cluster.state(2, |it| it.tenure(BoardId(board)).0 != 0));
    assert_eq!((is_in, lab.cluster.owner("db")), ([true, false], None));
    lab.cluster.heal();
    lab.cluster
        .run_until("it has the guest", |it| it.owner("db") == Some(1));
    lab.expect(0, 2);
}

#[test]
fn a_rollback_outlives_the_cluster_state_although_its_disk_missed_its_admission() {
    let mut lab = Lab::stopped_after_snapshot();
    lab.edit(1, |pool| {
        let volume = pool.find("data").unwrap();
        let (id, mut metadata) = (volume.id, volume.metadata());
        let mut replica = ReplicaMetadata::read(&metadata.replication).unwrap();
        (replica.generation, replica.members) = (replica.generation - 1, BoardSet::of(BoardId(0)));
        metadata.replication[..ReplicaMetadata::BYTES].copy_from_slice(&replica.to_bytes());
        pool.set_metadata(id, &metadata.encode())
    })
    .unwrap();
    lab.roll_back(1);
    for board in 0..5 {
        let mut disk = lab.disk(board).image();
        for offset in PoolLabel::find(&mut disk, disk_layout::checksum)
            .unwrap()
            .journal_offsets()
        {
            disk.write(offset / 512, &vec![0; 8 * CHUNK_BYTES]);
        }
        lab.cluster.boards[board].disk = Some(disk);
        lab.cluster.reboot(board);
    }
    lab.wait_for_members(&[0, 1]);
    lab.expect(0, 1);
    assert_eq!(
        (lab.first_byte(0, "data@before"), lab.diverged(0)),
        (Some(2), vec![])
    );
}

#[test]
fn a_rollback_is_repeated_on_another_copy_if_its_board_is_lost() {
    let mut lab = Lab::stopped_after_snapshot();
    lab.roll_back(0);
    lab.cluster.boards[0].kill();
    lab.cluster.run_ms(1_000);
    lab.roll_back(1);
    lab.want(Wanted::Running, Phase::Running);
    lab.expect(0, 1);
    lab.write(0, 3);
    lab.cluster.reboot(0);
    lab.wait_for_members(&[0, 1]);
    assert_eq!(
        (lab.first_byte(0, "data"), lab.diverged(0)),
        (Some(3), vec![])
    );
}

#[test]
fn the_unflushed_writes_of_a_stopped_guest_outlive_a_power_cut() {
    let mut lab = Lab::of_five();
    lab.write(0, 2);
    lab.want(Wanted::Stopped, Phase::Unowned);
    lab.cluster.run_ms(200);
    for board in [0, 1] {
        lab.cluster.reboot(board);
        assert_eq!(lab.first_byte(board, "data"), Some(2));
    }
}

#[test]
fn a_forced_copy_that_is_restored_does_not_overwrite_the_newer_one() {
    let mut lab = Lab::forced_to_the_older_copy();
    lab.write_flushed(3);
    lab.snapshot(2, "two").unwrap();
    lab.want(Wanted::Stopped, Phase::Unowned);
    // A restore is a rollback to a snapshot that has the backup's data.
    lab.roll_back(1);
    lab.want(Wanted::Running, Phase::Running);
    lab.expect(0, 1);
    lab.rejoin(0, &[0, 1]);
    assert_eq!(
        (lab.kept_byte(0), lab.first_byte(0, "data")),
        (Some(2), Some(1))
    );
}

#[test]
fn writes_of_the_only_copy_are_kept_however_much_has_happened_since() {
    let mut lab = Lab::forced_to_the_older_copy();
    for byte in 3..10 {
        lab.cluster.reboot(1);
        lab.write_flushed(byte);
    }
    lab.rejoin(0, &[0, 1]);
    assert_eq!(
        (lab.kept_byte(0), lab.first_byte(0, "data")),
        (Some(2), Some(9))
    );
}

#[test]
fn a_write_that_was_flushed_just_before_the_power_cut_is_kept() {
    let mut lab = Lab::of_five();
    lab.write_flushed(1);
    let old = lab.disk(0).image();
    lab.write_flushed(2);
    lab.cluster.boards[1].kill();
    lab.cluster.boards[0].disk = Some(old);
    lab.cluster.reboot(0);
    lab.expect(0, 1);
    lab.rejoin(1, &[0, 1]);
    assert_eq!(lab.kept_byte(1), Some(2));
}

#[test]
fn a_board_that_was_off_through_many_restarts_and_a_rollback_keeps_nothing() {
    let mut lab = Lab::of_five();
    lab.snapshot(1, "one").unwrap();
    lab.write_flushed(2);
    lab.cluster.boards[1].kill();
    for byte in 3..10 {
        lab.write_flushed(byte);
        lab.cluster.reboot(0);
    }
    lab.expect(0, 9);
    lab.want(Wanted::Stopped, Phase::Unowned);
    lab.roll_back(0);
    lab.want(Wanted::Running, Phase::Running);
    lab.expect(0, 1);
    lab.change(&VolumeChange::DeleteSnapshot { id: 10 })
        .unwrap();
    lab.rejoin(1, &[0, 1]);
    assert_eq!(lab.first_byte(1, "data"), Some(1));
    lab.assert_nothing_diverged();
}

#[test]
fn a_third_board_that_was_off_through_many_failovers_keeps_nothing() {
    let mut lab = Lab::of_five();
    let boards = BoardSet(0b111);
    lab.cluster.adopt(2, "data");
    lab.cluster
        .execute(Operation::Relocate { guest: DB, boards });
    lab.cluster.run_until("all are in sync", |it| {
        it.state(4, |state| state.in_sync(DB) == boards)
    });
    // Board 1 leaves first, so it knows the last writes of board 2 only from its resync.
    lab.cluster.boards[1].kill();
    lab.write_flushed(2);
    lab.cluster.boards[2].kill();
    lab.write_flushed(3);
    lab.rejoin(1, &[0, 1]);
    for byte in 4..11 {
        let owner = lab.cluster.owner("db").unwrap();
        lab.cluster.boards[owner].kill();
        lab.write_flushed(byte);
        lab.rejoin(owner, &[0, 1]);
    }
    assert_eq!(lab.cluster.owner("db"), Some(1));
    lab.rejoin(2, &[0, 1, 2]);
    assert_eq!(lab.first_byte(2, "data"), Some(10));
    lab.assert_nothing_diverged();
}

impl Lab {
    /// Like [`of_five`](Self::of_five), with a second volume. Returns its drive too.
    pub(super) fn with_two_volumes() -> (Self, Drive) {
        let volumes = [replicated("data"), replicated("two")];
        let mut lab = Self::with_boards(5, &volumes, |_| pool().with_volume("two", Kind::Thin, 1));
        lab.wait_for_members(&[0, 1]);
        (lab, Drive::of(&disk_guest("db", &volumes), 1))
    }
}

#[test]
fn an_unflushed_write_to_a_second_volume_is_dropped_without_a_trace() {
    let (mut lab, second) = Lab::with_two_volumes();
    let first = core::mem::replace(&mut lab.drive, second);
    lab.write(0, 1);
    lab.cluster.io(first, Io::Write(0, vec![1; 4096])).unwrap();
    lab.lose_last_write(0, false);
    lab.expect(0, 1);
    lab.rejoin(1, &[0, 1]);
    assert_eq!(lab.first_byte(1, "two"), Some(1));
    lab.assert_nothing_diverged();
}

#[test]
fn a_copy_whose_volumes_come_from_different_replicas_is_kept() {
    let (mut lab, _) = Lab::with_two_volumes();
    lab.cluster.boards[1].kill();
    lab.write_flushed(2);
    lab.want(Wanted::Stopped, Phase::Unowned);
    lab.edit(0, |pool| {
        let volume = pool.find("two").unwrap();
        let (id, mut metadata) = (volume.id, volume.metadata());
        let mut replica = ReplicaMetadata::read(&metadata.replication).unwrap();
        replica.name += 1;
        metadata.replication[..ReplicaMetadata::BYTES].copy_from_slice(&replica.to_bytes());
        pool.set_metadata(id, &metadata.encode())
    })
    .unwrap();
    lab.cluster.run_ms(IDLE_SYNC_MS);
    lab.cluster.boards[0].kill();
    lab.cluster.reboot(1);
    lab.cluster.run_ms(1_500);
    lab.force(1);
    lab.want(Wanted::Running, Phase::Running);
    lab.expect(0, 1);
    lab.rejoin(0, &[0, 1]);
    let kept = lab
        .diverged(0)
        .into_iter()
        .find(|it| it.0.starts_with("data@"));
    assert_eq!(lab.first_byte(0, &kept.unwrap().0), Some(2));
}

#[test]
fn a_local_write_to_a_replica_is_entered_in_its_lineage() {
    let is_entered = |lab: &Lab| {
        let queue = lab.cluster.boards[0].parts.pool.lock().unwrap();
        let metadata = queue.pool().find("data").unwrap().metadata();
        let stored = Lineage::read(&metadata.replication[Lineage::OFFSET..]);
        let mut entered = stored;
        entered.note_local_write();
        entered == stored
    };
    let mut lab = Lab::replicated(|_| pool());
    lab.cluster.execute(Operation::Localize { guest: DB });
    lab.cluster.run_until("it is local", |it| {
        it.boards[0].logged("on this board alone") == 1
    });
    assert!(!is_entered(&lab));
    lab.write(0, 2);
    assert!(is_entered(&lab));
}
