//! Guests that reset themselves.

use cluster_proto::ids::BoardId;
use cluster_proto::limits::{BACKOFF_MIN, QUICK_REBOOTS};
use cluster_proto::state::types::{Operation, Protection};

use super::cluster::Cluster;
use super::protection::ready_standby;
use super::streams::WEB;
use crate::testing::package::guest;
use crate::testing::program::{KEY_RESET, KEY_WATCHDOG};

/// Has the guest end by that key. Returns its failures once it runs again, and for how many microseconds it was away.
fn end_by(lab: &mut Cluster, key: u8) -> (u8, u64) {
    lab.run_ms(200);
    let boots = lab.boots();
    lab.boards[lab.owner("web").unwrap()].type_keys(&[key]);
    lab.run_until("it has booted again", |it| it.boots() > boots);
    let gap = lab
        .received
        .windows(2)
        .rfind(|it| it[0].number >= it[1].number)
        .unwrap();
    (
        lab.state(0, |it| it.guest(WEB).unwrap().failures),
        gap[1].at_us - gap[0].at_us,
    )
}

#[test]
fn reboots_stay_on_their_board_and_only_a_loop_is_slowed_down() {
    let mut lab = Cluster::with_first_board_running(guest("web"));
    // Placement alone would prefer the first board.
    lab.execute(Operation::Migrate {
        guest: WEB,
        to: Some(BoardId(2)),
        downtime: None,
    });
    lab.run_until("it has migrated", |it| it.senders() == [0, 2]);

    for _ in 0..QUICK_REBOOTS {
        let (failures, away) = end_by(&mut lab, KEY_RESET);
        assert!(failures == 0 && away < BACKOFF_MIN.0, "{failures} {away}");
    }
    assert_eq!(lab.senders(), [0, 2]);

    for doublings in 0..2 {
        let (failures, away) = end_by(&mut lab, KEY_RESET);
        assert!(
            failures == doublings + 1 && away >= BACKOFF_MIN.0 << doublings,
            "{failures} {away}"
        );
    }
}

#[test]
fn a_watchdog_reset_is_a_failure_that_does_not_delay_a_later_reboot() {
    let mut lab = Cluster::with_first_board_running(guest("web"));
    assert_eq!(end_by(&mut lab, KEY_WATCHDOG).0, 1);
    let (failures, away) = end_by(&mut lab, KEY_RESET);
    assert!(failures == 1 && away < BACKOFF_MIN.0, "{failures} {away}");
}

#[test]
fn a_protected_guest_reboots_in_place_and_gets_a_standby_again() {
    let mut lab = Cluster::with_first_board_running(guest("web"));
    lab.execute(Operation::Protect {
        guest: WEB,
        wanted: Protection::Memory,
    });
    lab.run_until("it has a standby", |it| ready_standby(it, 0).is_some());
    assert_eq!(end_by(&mut lab, KEY_RESET).0, 0);
    lab.run_until("it has a new standby", |it| ready_standby(it, 0).is_some());
    assert_eq!(lab.senders(), [0]);
}
