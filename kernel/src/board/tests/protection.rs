//! Checkpoints, held output, and failover to the standby.
//!
//! If output ever left before its checkpoint was safe, the client would see a number twice after a failover, and
//! [`Cluster::boots`] would count that as a second start. A torn checkpoint fails the guest's own memory check.

use cluster_proto::state::types::{Operation, Protection};

use super::cluster::Cluster;
use super::streams::WEB;
use crate::testing::package::guest;
use crate::testing::program::KEY_RESET;

const OWNER: usize = 0;

/// A cluster whose guest is protected, and the board of its standby.
pub fn protected(wanted: Protection) -> (Cluster, usize) {
    let mut cluster = Cluster::with_guest_on_first_board();
    cluster.execute(Operation::Protect { guest: WEB, wanted });
    cluster.run_until("the standby is ready", |cluster| {
        ready_standby(cluster, OWNER).is_some()
    });
    cluster.run_ms(50);
    let standby = ready_standby(&cluster, OWNER).unwrap();
    (cluster, standby)
}

pub fn ready_standby(cluster: &Cluster, seen_by: usize) -> Option<usize> {
    let standby = cluster.state(seen_by, |state| state.protection_state(WEB).backup)?;
    standby.ready.then_some(standby.board.0.into())
}

#[track_caller]
fn expect_failover(cluster: &mut Cluster, standby: usize) {
    cluster.run_until("another board sends", |cluster| {
        cluster.senders().len() == 2
    });
    cluster.let_guest_check_its_memory();
    assert_eq!(
        (cluster.senders(), cluster.boots()),
        (vec![OWNER, standby], 1)
    );
}

#[test]
fn frames_and_console_output_wait_for_the_standbys_ack() {
    let (mut cluster, standby) = protected(Protection::Memory);
    cluster.drops = Box::new(move |hop| hop.is_stream() && hop.from == Some(standby));
    cluster.run_ms(20);
    let released = cluster.received.len();
    cluster.boards[OWNER].uart.take_output();

    cluster.run_ms(300);
    assert_eq!(cluster.received.len(), released);
    assert_eq!(cluster.boards[OWNER].uart.take_output(), "");
    assert!(cluster.boards[OWNER].parts.protections.stats.recent()[0].lag_us >= 300_000);

    cluster.heal();
    cluster.run_until("output is released", |cluster| {
        cluster.received.len() > released
    });
    cluster.run_ms(20);
    assert!(
        cluster.received.len() > released + 40,
        "the guest has kept running"
    );
    assert!(
        cluster.boards[OWNER]
            .uart
            .take_output()
            .contains("0123456789")
    );
    cluster.assert_nothing_lost();
}

#[test]
fn the_standby_takes_over_wherever_the_stream_is_cut() {
    for chunks in 0..12 {
        let (mut cluster, standby) = protected(Protection::Memory);
        let mut sent = 0;
        cluster.drops = Box::new(move |hop| {
            let is_chunk = hop.is_stream() && hop.from == Some(OWNER);
            sent += u32::from(is_chunk);
            is_chunk && sent > chunks
        });
        cluster.run_ms(50);
        cluster.boards[OWNER].kill();
        expect_failover(&mut cluster, standby);
        assert!(cluster.longest_gap_ms() < 1_000);
    }
}

#[test]
fn a_guest_fails_over_under_packet_loss_and_is_protected_again() {
    for percent in [2, 10, 25] {
        let (mut cluster, standby) = protected(Protection::Memory);
        cluster.lose_stream_frames(percent);
        cluster.let_guest_check_its_memory();
        cluster.assert_nothing_lost();
        cluster.boards[OWNER].kill();
        expect_failover(&mut cluster, standby);
        cluster.run_until("the third board is the standby", |cluster| {
            ready_standby(cluster, standby) == Some(3 - standby)
        });
    }
}

#[test]
fn an_isolated_owner_never_releases_what_it_holds() {
    let (mut cluster, standby) = protected(Protection::Memory);
    cluster.isolate(OWNER);
    cluster.run_ms(20);
    cluster.boards[OWNER].uart.take_output();
    cluster.run_ms(4_000);
    cluster.heal();
    cluster.run_until("the old copy is gone", |cluster| {
        !cluster.boards[OWNER].parts.guests.is_running(0)
    });
    expect_failover(&mut cluster, standby);
    assert!(
        !cluster.boards[OWNER]
            .uart
            .take_output()
            .contains("0123456789")
    );
}

#[test]
fn losing_the_standby_delays_output_but_loses_none() {
    let (mut cluster, standby) = protected(Protection::Memory);
    cluster.boards[standby].kill();
    cluster.run_until("the third board is the standby", |cluster| {
        ready_standby(cluster, OWNER) == Some(3 - standby)
    });
    cluster.let_guest_check_its_memory();
    cluster.assert_nothing_lost();
    assert!((100..1_000).contains(&cluster.longest_gap_ms()));
}

#[test]
fn output_stays_held_until_the_cluster_has_dropped_a_silent_standby() {
    let (mut cluster, _) = protected(Protection::Memory);
    cluster.lose_stream_frames(100);
    cluster.run_ms(20);
    let released = cluster.received.len();
    cluster.run_until("output is released", |cluster| {
        cluster.received.len() > released
    });
    assert_eq!(ready_standby(&cluster, OWNER), None);
    assert_eq!(
        cluster.boards[OWNER].logged("drops its standby: it does not answer"),
        1
    );
    cluster.run_ms(100);
    cluster.assert_nothing_lost();
}

#[test]
fn snapshot_protection_holds_nothing_and_rolls_back() {
    let (mut cluster, standby) = protected(Protection::Snapshot);
    cluster.let_guest_check_its_memory();
    assert!(cluster.longest_gap_ms() < 15);
    cluster.boards[OWNER].kill();
    let count = cluster.received.len();
    cluster.let_guest_check_its_memory();
    let resumed = cluster.received[count];
    assert_eq!(resumed.board, standby);
    assert!((2..count as u64).contains(&resumed.number));
}

#[test]
fn a_protected_guest_can_migrate() {
    let (mut cluster, _) = protected(Protection::Memory);
    cluster.execute(Operation::Migrate {
        guest: WEB,
        to: None,
        downtime: None,
    });
    cluster.run_until("it has a new owner and standby", |cluster| {
        cluster.senders().len() == 2 && ready_standby(cluster, OWNER).is_some()
    });
    cluster.let_guest_check_its_memory();
    cluster.assert_nothing_lost();
}

#[test]
fn a_rehearsal_ends_on_request_or_on_a_reboot_and_leaks_nothing() {
    let mut lab = Cluster::start(1, &[guest("web")]);
    let free_frames = [None, Some(KEY_RESET)].map(|key| {
        lab.boards[0].command("c");
        lab.run_until_logged(0, "guest web has a standby");
        lab.let_guest_check_its_memory();
        lab.assert_nothing_lost();
        match key {
            Some(key) => lab.boards[0].type_keys(&[key]),
            None => lab.boards[0].command("c"),
        }
        lab.let_guest_check_its_memory();
        assert_eq!(lab.copies(), 1);
        lab.boards[0].free_frames()
    });
    assert_eq!(lab.boots(), 2);
    assert_eq!(free_frames[0], free_frames[1]);
}
