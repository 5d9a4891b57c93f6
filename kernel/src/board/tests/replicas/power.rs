//! The whole cluster shuts down, and comes back from its disks.

use cluster_proto::ids::{GuestId, GuestSet};
use cluster_proto::state::events::EventKind;
use cluster_proto::state::types::{Operation, ShutdownStage, Wanted};
use storage::BLOCK_BYTES;

use super::super::cluster::Cluster;
use super::{FakeDisk, Lab, local, pool};
use crate::testing::package::guest;
use crate::time;

/// The test guests ignore their buttons, so each has its plug pulled after a second, with its writes unflushed.
fn shut_down(cluster: &mut Cluster, wake_after_s: Option<u32>) {
    cluster.execute(Operation::ShutDownCluster {
        force_after_s: 1,
        wake_after_s,
    });
}

#[track_caller]
fn wait_until_off(cluster: &mut Cluster, boards: &[usize]) {
    cluster.run_until("the boards are off", |it| {
        boards.iter().all(|board| !it.boards[*board].is_on())
    });
}

/// Waits until the guests run, and for longer than a board would take to halt again.
#[track_caller]
fn assert_stays_up(cluster: &mut Cluster, guests: &[&str], boards: &[usize]) {
    let all_run = |it: &Cluster| guests.iter().all(|name| it.owner(name).is_some());
    cluster.run_until("the guests run", all_run);
    cluster.run_ms(3_000);
    assert!(all_run(cluster) && boards.iter().all(|it| cluster.boards[*it].is_on()));
}

#[test]
fn every_write_survives_and_nothing_is_resynced() {
    let mut lab = Lab::replicated(|_| pool());
    for block in 0..20 {
        lab.write(block * 96, block as u8 + 2);
    }
    shut_down(&mut lab.cluster, None);
    wait_until_off(&mut lab.cluster, &[0, 1, 2]);
    for board in 0..3 {
        assert_eq!(lab.cluster.boards[board].logged("still busy"), 0);
        lab.cluster.reboot(board);
    }
    lab.cluster
        .run_until("it runs", |it| it.owner("db").is_some());
    for block in 0..20 {
        lab.expect(block * 96, block as u8 + 2);
    }
    lab.wait_for_members(&[0, 1]);
    let owner = &lab.cluster.boards[lab.cluster.owner("db").unwrap()];
    let resyncs = ["is in sync again", "0 KiB that were sent, and 0 compared"];
    assert_eq!(resyncs.map(|it| owner.logged(it)), [1, 1]);
    assert_eq!(owner.logged("alert"), 0);
}

#[test]
fn the_last_write_to_a_local_volume_survives() {
    let mut lab = Lab::boot(&[local("data")], |_| pool());
    lab.write(BLOCK_BYTES as u64 / 512, 7);
    shut_down(&mut lab.cluster, None);
    wait_until_off(&mut lab.cluster, &[0, 1, 2]);
    (0..3).for_each(|board| lab.cluster.reboot(board));
    lab.expect(BLOCK_BYTES as u64 / 512, 7);
}

#[test]
fn a_majority_is_enough_to_come_back_and_the_last_board_joins_later() {
    let mut lab = Lab::replicated(|_| pool());
    lab.write(0, 2);
    shut_down(&mut lab.cluster, None);
    wait_until_off(&mut lab.cluster, &[0, 1, 2]);
    (1..3).for_each(|board| lab.cluster.reboot(board));
    assert_stays_up(&mut lab.cluster, &["db"], &[1, 2]);
    lab.expect(0, 2);
    lab.cluster.reboot(0);
    lab.wait_for_members(&[0, 1]);
    assert_stays_up(&mut lab.cluster, &["db"], &[0, 1, 2]);
}

#[test]
fn a_board_that_was_cut_off_throughout_does_not_halt_afterwards() {
    let mut lab = Lab::replicated(|_| pool());
    lab.cluster.isolate(2);
    lab.cluster.run_ms(1_500);
    shut_down(&mut lab.cluster, None);
    wait_until_off(&mut lab.cluster, &[0, 1]);
    lab.cluster.heal();
    (0..2).for_each(|board| lab.cluster.reboot(board));
    assert_stays_up(&mut lab.cluster, &["db"], &[0, 1, 2]);
}

#[test]
fn a_board_that_has_missed_the_halt_stays_on_when_another_returns() {
    for returning in [&[0][..], &[0, 1]] {
        let mut cluster = Cluster::start_with(3, &[guest("web")], || Some(pool()));
        cluster.run_ms(300);
        let (guest, wanted) = (GuestId(0), Wanted::Stopped);
        cluster.execute(Operation::Want { guest, wanted });
        cluster.run_ms(300);
        // Without a guest to wait for, the others halt before they would fence it.
        cluster.isolate(2);
        shut_down(&mut cluster, None);
        wait_until_off(&mut cluster, &[0, 1]);
        cluster.heal();
        returning.iter().for_each(|it| cluster.reboot(*it));
        cluster.run_ms(10_000);
        assert!(!cluster.state(2, |it| it.is_shutting_down()));
    }
}

#[test]
fn boards_that_are_to_wake_idle_for_that_long() {
    let mut lab = Lab::replicated(|_| pool());
    shut_down(&mut lab.cluster, Some(600));
    wait_until_off(&mut lab.cluster, &[0, 1, 2]);
    for board in &lab.cluster.boards {
        let idles = board.idles_until().unwrap().since(time::now());
        assert_eq!(time::microseconds(idles).div_ceil(1_000_000), 600);
    }
}

/// `web` starts after `db`, although it has the lower slot.
fn ordered(disk: fn() -> Option<FakeDisk>) -> Cluster {
    let mut cluster = Cluster::start_with(3, &[guest("web"), guest("db")], disk);
    cluster.run_ms(300);
    cluster.execute(Operation::StartAfter {
        guest: GuestId(0),
        after: GuestSet::of(GuestId(1)),
    });
    cluster
}

#[test]
fn the_guests_return_in_order_whenever_the_power_fails() {
    let mut stages = Vec::new();
    // The first cut comes without a shutdown, and the last one after it.
    for cut_ms in [
        None,
        Some(0),
        Some(900),
        Some(1_500),
        Some(2_100),
        Some(3_000),
        Some(5_000),
    ] {
        let mut cluster = ordered(|| Some(FakeDisk::with_pool()));
        if let Some(cut_ms) = cut_ms {
            shut_down(&mut cluster, None);
            cluster.run_ms(cut_ms);
        }
        let (stage, since) = cluster.state(0, |it| (it.shutdown_stage(), it.index));
        stages.push(stage);
        (0..3).for_each(|board| cluster.reboot(board));
        assert_stays_up(&mut cluster, &["web", "db"], &[0, 1, 2]);
        let starts: Vec<_> = cluster.state(0, |state| {
            let events = state.events.iter().filter(|it| it.index > since);
            let starts = events.filter(|it| matches!(it.what, EventKind::Owned | EventKind::Ran));
            starts.map(|it| it.name.to_string()).collect()
        });
        assert_eq!(starts, ["db", "db", "web", "web"], "cut at {cut_ms:?}");
    }
    stages.dedup();
    let (guests, boards) = (ShutdownStage::Guests, ShutdownStage::Boards);
    assert_eq!(stages, [None, Some(guests), Some(boards)]);
}

#[test]
fn boards_without_disks_halt_and_begin_again_from_their_packages() {
    let mut cluster = ordered(|| None);
    shut_down(&mut cluster, None);
    wait_until_off(&mut cluster, &[0, 1, 2]);
    (0..3).for_each(|board| cluster.reboot(board));
    assert_stays_up(&mut cluster, &["web", "db"], &[0, 1, 2]);
}
