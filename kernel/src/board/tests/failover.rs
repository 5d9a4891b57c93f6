//! An unprotected guest in a cluster of three: leases, fencing, and restarts on another board.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Operation, Outcome, Wanted};

use super::cluster::Cluster;
use crate::testing::disk_program::{Drive, Io};
use crate::testing::package::guest;
use crate::testing::package::{disk_guest, replicated};
use crate::testing::{FakeDisk, program};

const WEB: GuestId = GuestId(0);

/// Returns the cluster and the board on which it has placed the guest.
fn cluster() -> (Cluster, usize) {
    let mut cluster = Cluster::start(3, &[guest("web")]);
    cluster.run_ms(500);
    let home = cluster.owner("web").unwrap();
    (cluster, home)
}

#[test]
fn a_guest_boots_elsewhere_when_its_board_dies() {
    let (mut cluster, home) = cluster();
    let epoch = cluster.state(home, |state| state.epoch(WEB));
    cluster.boards[home].kill();
    cluster.run_until("another board sends", |cluster| {
        cluster.senders().len() == 2
    });
    assert_eq!(cluster.boots(), 2);
    assert!(cluster.state(cluster.senders()[1], |state| state.epoch(WEB)) > epoch);
    assert!(cluster.longest_gap_ms() < 1_000);
}

#[test]
fn an_isolated_board_falls_silent_before_its_guest_starts_elsewhere() {
    let (mut cluster, home) = cluster();
    cluster.isolate(home);
    cluster.run_ms(1_500);
    assert!(cluster.boards[home].parts.guests.is_frozen(0));
    let successor = cluster.owner("web").unwrap();

    cluster.heal();
    cluster.run_until("the old copy is gone", |cluster| {
        cluster.boards[home].parts.guests.all().count() == 0
    });
    assert_eq!(cluster.senders(), [home, successor]);
}

#[test]
fn a_board_that_hung_past_its_lease_sends_nothing_when_it_wakes() {
    let (mut cluster, home) = cluster();
    cluster.boards[home].is_hung = true;
    cluster.run_until("another board sends", |cluster| {
        cluster.senders().len() == 2
    });
    cluster.boards[home].is_hung = false;
    cluster.run_until("the old copy is gone", |cluster| {
        cluster.boards[home].parts.guests.all().count() == 0
    });
    assert_eq!(cluster.senders().len(), 2);
}

#[test]
fn a_guest_is_frozen_without_a_quorum_and_runs_once_when_it_returns() {
    let (mut cluster, home) = cluster();
    cluster.drops = Box::new(|hop| hop.to.is_some());
    cluster.run_ms(1_000);
    assert!(cluster.boards[home].parts.guests.is_frozen(0));
    cluster.heal();
    cluster.run_ms(1_000);
    assert!(cluster.longest_gap_ms() > 700);
    // The owner either renews its lease or is fenced first. Both are safe.
    assert_eq!(
        cluster
            .boards
            .iter()
            .filter(|board| board.runs("web"))
            .count(),
        1
    );
    assert!(cluster.senders().len() <= 2);
}

#[test]
fn the_loss_of_any_other_board_goes_unnoticed() {
    for offset in [1, 2] {
        let (mut cluster, home) = cluster();
        cluster.boards[(home + offset) % 3].kill();
        cluster.run_ms(1_000);
        assert_eq!(cluster.owner("web"), Some(home));
        assert!(cluster.longest_gap_ms() * 1_000 < 2 * program::PERIOD_US);
    }
}

#[test]
fn the_cluster_restarts_a_guest_that_stops_or_hangs() {
    for key in [program::KEY_POWER_OFF, program::KEY_WATCHDOG] {
        let (mut cluster, home) = cluster();
        cluster.boards[home].type_keys(&[key]);
        cluster.run_until("it has booted again", |cluster| cluster.boots() == 2);
    }
}

#[test]
fn a_members_console_cannot_overrule_the_cluster() {
    let (mut cluster, home) = cluster();
    for key in ["f", "r", "m", "c"] {
        cluster.boards[home].command(key);
    }
    cluster.run_ms(100);
    assert_eq!(cluster.boards[home].logged("the cluster decides"), 4);
    assert_eq!((cluster.owner("web"), cluster.boots()), (Some(home), 1));
}

#[test]
fn a_committed_command_outlives_a_power_cut_of_all_boards() {
    let mut cluster = Cluster::start_with(3, &[guest("web"), guest("db")], || {
        Some(FakeDisk::with_pool())
    });
    let outcome = cluster.submit(Operation::Want {
        guest: WEB,
        wanted: Wanted::Stopped,
    });
    assert!(!matches!(outcome, Outcome::Refused { .. }), "{outcome:?}");
    (0..3).for_each(|board| cluster.reboot(board));
    cluster.run_until("the other guest runs", |cluster| {
        cluster.owner("db").is_some()
    });
    cluster.run_ms(500);
    assert_eq!(cluster.owner("web"), None);
}

#[test]
fn a_guest_finds_its_writes_on_the_board_that_takes_over() {
    let guest = disk_guest("db", &[replicated("data")]);
    let drive = Drive::of(&guest, 0);
    let mut cluster = Cluster::start_with(3, &[guest], || {
        Some(FakeDisk::with_pool().with_volume("data", storage::Kind::Thin, 1))
    });
    cluster.io(drive, Io::Write(7, vec![5; 1024])).unwrap();
    cluster.run_ms(2_000);
    cluster.io(drive, Io::Write(9, vec![5; 512])).unwrap();
    cluster.boards[cluster.owner("db").unwrap()].kill();
    assert_eq!(cluster.io(drive, Io::Read(7, 1536)), Ok(vec![5; 1536]));
}
