//! What boards delete by themselves to get space back: the snapshots of backups, and former copies.

use super::*;

const BACKUP: &str = "data@auto-backup-1";

fn has(cluster: &Cluster, board: usize, dataset: &str) -> bool {
    let queue = cluster.boards[board].parts.pool.lock().unwrap();
    queue.pool().find(dataset).is_some()
}

impl Lab {
    /// Boards 0 and 1 have a thin volume of 4 MiB. Board 2 has none, and about 10 MiB of free space.
    fn with_spare_board() -> Self {
        Self::replicated(|board| match board {
            2 => FakeDisk::with_pool().with_volume("ballast", Kind::Reserved, 24),
            _ => FakeDisk::with_pool().with_volume("data", Kind::Thin, 4),
        })
    }

    /// Writes to each chunk of the first 4 MiB.
    fn touch_chunks(&mut self, byte: u8) {
        (0..4 * MIB_SECTORS)
            .step_by(128)
            .for_each(|at| self.write(at, byte));
    }
}

#[test]
fn each_full_copy_drops_a_backups_snapshot_and_the_guest_does_not_wait() {
    let mut lab = Lab::with_ballast(&[replicated("data")]);
    lab.write_mib();
    lab.snapshot(1, "auto-backup-1").unwrap();
    lab.discard_mib();
    (0..2).for_each(|board| lab.fill(board));
    lab.cluster
        .io(lab.drive, Io::Write(64, vec![5; MAX_BYTES]))
        .unwrap();
    lab.cluster.io(lab.drive, Io::Flush).unwrap();
    for board in 0..2 {
        assert!(!has(&lab.cluster, board, BACKUP));
        assert_eq!(lab.byte_of(board, "data", 40), Some(5));
    }
}

#[test]
fn a_guest_waits_rather_than_lose_any_other_snapshot() {
    const KEPT: [&str; 3] = ["mine", "diverged-1", "before-rollback"];
    let mut lab = Lab::with_ballast(&[replicated("data"), local("log")]);
    lab.write_mib();
    lab.snapshot(1, "auto-backup-1").unwrap();
    for (id, name) in (2..).zip(KEPT) {
        lab.snapshot(id, name).unwrap();
    }
    lab.discard_mib();
    let finish = lab.overfill(&[0]);
    for volume in ["data", "log"] {
        let exists = |name: &str| has(&lab.cluster, 0, &format!("{volume}@{name}"));
        assert!(!exists("auto-backup-1") && KEPT.into_iter().all(exists));
    }
    lab.delete_ballast(0);
    finish(&mut lab);
}

#[test]
fn an_eviction_during_a_resync_costs_the_follower_no_other_snapshot() {
    let mut lab = Lab::with_spare_board();
    lab.cluster.boards[1].kill();
    for (id, name) in [(2, "auto-backup-1"), (3, "one"), (4, "two")] {
        lab.touch_chunks(id);
        lab.snapshot(id.into(), name).unwrap();
    }
    lab.write(0, 5);
    lab.cluster.reboot(1);
    lab.cluster
        .run_until("the first pass has ended", |it| has(it, 1, BACKUP));
    assert!(!has(&lab.cluster, 1, "data@one"));
    lab.cluster.run_until("nothing more can go", |it| {
        !it.boards[0].parts.pool.lock().unwrap().make_space(None)
    });
    lab.wait_for_members(&[0, 1]);
    for (block, live) in [(0, 5), (63 * 16, 4)] {
        assert_eq!(
            [BACKUP, "data@one", "data@two", "data"].map(|it| lab.byte_of(1, it, block)),
            [None, Some(3), Some(4), Some(live)]
        );
    }
}

#[test]
fn a_copy_that_was_replaced_is_removed_once_the_new_one_is_in_sync() {
    let mut lab = Lab::with_spare_board();
    lab.delete_ballast(2);
    lab.fill(1);
    lab.touch_chunks(2);
    lab.cluster
        .run_until("the former copy is gone", |it| !has(it, 1, "data"));
    let in_sync = lab.cluster.state(1, |state| state.in_sync(DB));
    assert_eq!(in_sync.0, 0b101);
    assert_eq!(lab.byte_of(2, "data", 63 * 16), Some(2));
}

#[test]
fn a_new_copy_needs_room_for_the_snapshots_and_a_former_one_keeps_its_own() {
    let mut lab = Lab::with_spare_board();
    for (id, name) in [(2, "one"), (3, "two")] {
        lab.touch_chunks(id);
        lab.snapshot(id.into(), name).unwrap();
    }
    lab.fill(1);
    lab.touch_chunks(4);
    // The volume alone would fit on board 2, but with its snapshots it takes 12 MiB.
    lab.cluster.run_ms(12_000);
    assert!(!has(&lab.cluster, 2, "data"));
    lab.delete_ballast(2);
    lab.wait_for_members(&[0, 2]);
    lab.cluster.run_ms(2_500);
    for board in [1, 2] {
        assert_eq!(lab.first_byte(board, "data@one"), Some(2));
    }
}
