//! The order in which guests start and end, and shutdowns of the whole cluster.

use cluster_proto::ids::{BoardSet, GuestId, GuestSet, Index, Span};
use cluster_proto::limits::{DEPENDENCY_TIMEOUT, HALT_DELAY};
use cluster_proto::state::events::EventKind;
use cluster_proto::state::types::{
    Denied, Operation, Outcome, PowerOffAction, Protection, ShutdownStage, Wanted,
};
use test_kit::{Cluster, Migrations, PowerButton, create, example_kernel, new_guest, revise};

use super::WEB;

const APP: GuestId = GuestId(1);
const DB: GuestId = GuestId(2);
const SECOND: Span = Span::millis(1_000);
const SOON: Span = Span::millis(10_000);

#[track_caller]
fn done(cluster: &mut Cluster, operation: Operation) {
    let outcome = cluster.submit(operation);
    assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
}

fn start_after(guest: GuestId, other: GuestId) -> Operation {
    let after = GuestSet::of(other);
    Operation::StartAfter { guest, after }
}

fn want(cluster: &mut Cluster, guest: GuestId, wanted: Wanted) {
    done(cluster, Operation::Want { guest, wanted });
    cluster.run(SECOND);
}

fn shut_down(force_after_s: u16) -> Operation {
    Operation::ShutDownCluster {
        force_after_s,
        wake_after_s: None,
    }
}

/// `web` starts after `app`, and that after `db`, which is the reverse of their slots. All run, each on its own board.
fn chain() -> Cluster {
    let mut cluster = Cluster::example();
    cluster.script.power_button = PowerButton::Obeyed;
    for name in ["app", "db"] {
        done(&mut cluster, create(new_guest(name, example_kernel().0)));
    }
    done(&mut cluster, start_after(WEB, APP));
    done(&mut cluster, start_after(APP, DB));
    cluster.run(SECOND);
    cluster
}

/// The guests' events of these kinds since the log entry `since`.
fn history(cluster: &Cluster, since: Index, kinds: &[EventKind]) -> Vec<(EventKind, GuestId)> {
    let events = cluster.state().events.iter();
    let events = events.filter(|it| it.index > since && kinds.contains(&it.what));
    events.filter_map(|it| Some((it.what, it.guest?))).collect()
}

#[track_caller]
fn run_until_halting(cluster: &mut Cluster) {
    cluster.run_until("all guests have ended", SOON, |it| {
        it.state().shutdown_stage() == Some(ShutdownStage::Boards)
    });
}

#[track_caller]
fn run_until_all_run(cluster: &mut Cluster) {
    cluster.run_until("all guests run", SOON, |it| {
        [WEB, APP, DB].iter().all(|id| it.owner(*id).is_some())
    });
}

#[track_caller]
fn assert_started_in_order(cluster: &mut Cluster, since: Index) {
    run_until_all_run(cluster);
    let kinds = [EventKind::Owned, EventKind::Ran];
    let expected = [DB, APP, WEB].map(|guest| kinds.map(|kind| (kind, guest)));
    assert_eq!(history(cluster, since, &kinds), expected.concat());
}

#[test]
fn guests_end_in_reverse_order_and_stay_wanted() {
    let mut cluster = chain();
    let since = cluster.state().index;
    done(&mut cluster, shut_down(60));
    run_until_halting(&mut cluster);
    let kinds = [EventKind::ShuttingDown, EventKind::Left];
    let expected = [WEB, APP, DB].map(|guest| kinds.map(|kind| (kind, guest)));
    assert_eq!(history(&cluster, since, &kinds), expected.concat());
    let since = cluster.state().index;
    cluster.run(Span(HALT_DELAY.0 + SECOND.0));
    assert!(cluster.boards.iter().all(|it| it.halted.is_some()));

    let state = cluster.agents[0].node().cluster_state();
    assert!(state.guests().all(|it| it.2.wanted == Wanted::Running));
    let mut events = state.events.iter();
    assert!(!events.any(|it| it.index > since && it.what == EventKind::Fenced));
}

#[test]
fn a_new_cluster_starts_its_guests_in_order() {
    let mut cluster = chain();
    let state = Box::new(cluster.state().clone());
    for spec in &mut cluster.specs {
        for guest in [APP, DB] {
            let name = &state.guest(guest).unwrap().name;
            spec.initial_state
                .create_guest(&new_guest(name, example_kernel().0))
                .unwrap();
        }
        for (id, _, guest) in state.guests() {
            spec.initial_state.guest_mut(id).unwrap().after = guest.after.clone();
        }
    }
    (0..3).for_each(|board| cluster.boot(board));
    assert_started_in_order(&mut cluster, Index(0));
}

#[test]
fn a_cancelled_shutdown_starts_the_guests_again_but_for_one_that_is_to_stay_off() {
    let mut cluster = chain();
    cluster.script.power_button = PowerButton::Ignored;
    done(&mut cluster, shut_down(3));
    done(
        &mut cluster,
        Operation::Shutdown {
            guest: DB,
            then: PowerOffAction::Stop,
            timeout_s: 30,
            force: true,
        },
    );
    cluster.run(Span::millis(4_000));
    assert_eq!(cluster.owner(WEB), None);
    let epoch = cluster.state().epoch(APP);
    done(&mut cluster, Operation::CancelClusterShutdown {});
    cluster.script.power_button = PowerButton::Obeyed;
    cluster.run(Span::millis(40_000));
    assert!(cluster.owner(WEB).is_some() && cluster.owner(APP).is_some());
    assert_eq!(cluster.state().epoch(APP), epoch, "its plug was not pulled");
    assert_eq!(cluster.state().guest(DB).unwrap().wanted, Wanted::Stopped);
    assert!(cluster.off.is_empty());
}

#[test]
fn no_command_keeps_a_guest_running_or_stops_the_halt() {
    let mut cluster = chain();
    cluster.script.power_button = PowerButton::Ignored;
    done(&mut cluster, shut_down(3_600));
    want(&mut cluster, WEB, Wanted::Running);
    let too_late = Outcome::Refused {
        why: Denied::ShuttingDown,
    };
    let migrate = Operation::Migrate {
        guest: DB,
        to: None,
        downtime: None,
    };
    assert_eq!(cluster.submit(migrate), too_late);
    // A second command hurries the first.
    done(&mut cluster, shut_down(1));
    run_until_halting(&mut cluster);
    assert_eq!(
        cluster.submit(Operation::CancelClusterShutdown {}),
        too_late
    );
    assert_eq!(cluster.submit(shut_down(1)), too_late);
}

#[test]
fn nothing_fails_over_or_migrates_and_a_lost_board_holds_nothing_up() {
    for is_disarmed in [false, true] {
        let mut cluster = chain();
        cluster.script.power_button = PowerButton::Ignored;
        cluster.script.migrations = Migrations::Endless;
        let protect = Operation::Protect {
            guest: DB,
            wanted: Protection::Memory,
        };
        let migrate = Operation::Migrate {
            guest: APP,
            to: None,
            downtime: None,
        };
        let disarm = Operation::DisarmAll { on: is_disarmed };
        [protect, migrate, disarm]
            .into_iter()
            .for_each(|it| done(&mut cluster, it));
        cluster.run_until("the standby is ready", SOON, |it| {
            let standby = it.state().protection_state(DB).backup;
            standby.is_some_and(|it| it.ready)
        });
        let (lost, since) = (cluster.owner(DB).unwrap(), cluster.state().index);
        done(&mut cluster, shut_down(2));
        assert!(cluster.state().guest(APP).unwrap().moving.is_none());
        cluster.turn_off(lost);
        run_until_halting(&mut cluster);
        let kinds = [EventKind::Owned, EventKind::Continued, EventKind::Handed];
        assert_eq!(history(&cluster, since, &kinds), []);
    }
}

#[test]
fn a_board_that_reboots_meanwhile_halts_with_the_others() {
    let mut cluster = chain();
    cluster.script.power_button = PowerButton::Ignored;
    done(&mut cluster, shut_down(2));
    cluster.boot(cluster.owner(DB).unwrap());
    cluster.run(SOON);
    assert!(cluster.boards.iter().all(|it| it.halted.is_some()));
}

#[test]
fn a_board_that_reboots_while_the_others_halt_starts_no_guest() {
    let mut cluster = chain();
    done(&mut cluster, shut_down(60));
    run_until_halting(&mut cluster);
    let rebooted = (0..3).find(|it| Some(*it) != cluster.leader()).unwrap();
    cluster.boot(rebooted);
    cluster.run(SOON);
    let halted = cluster.boards.iter().filter(|it| it.halted.is_some());
    assert_eq!(halted.count(), 2);
}

fn stop(guest: GuestId) -> Operation {
    Operation::Shutdown {
        guest,
        then: PowerOffAction::Stop,
        timeout_s: 30,
        force: false,
    }
}

#[test]
fn a_cancelled_shutdown_pulls_no_plug_that_the_operator_would_not_have() {
    let mut cluster = chain();
    cluster.script.power_button = PowerButton::Ignored;
    done(&mut cluster, stop(WEB));
    done(&mut cluster, shut_down(3));
    done(&mut cluster, Operation::CancelClusterShutdown {});
    cluster.run(SOON);
    assert!(cluster.owner(WEB).is_some());
}

#[test]
fn repeated_commands_do_not_give_a_guest_more_time() {
    let mut cluster = chain();
    cluster.script.power_button = PowerButton::Ignored;
    done(&mut cluster, shut_down(3));
    for _ in 0..4 {
        done(&mut cluster, stop(WEB));
        want(&mut cluster, WEB, Wanted::Running);
    }
    assert_eq!(cluster.owner(WEB), None);
}

#[test]
fn the_order_holds_across_a_guest_that_is_stopped() {
    let mut cluster = chain();
    want(&mut cluster, APP, Wanted::Stopped);
    let since = cluster.state().index;
    done(&mut cluster, shut_down(60));
    run_until_halting(&mut cluster);
    let kinds = [EventKind::ShuttingDown, EventKind::Left];
    let expected = [WEB, DB].map(|guest| kinds.map(|kind| (kind, guest)));
    assert_eq!(history(&cluster, since, &kinds), expected.concat());
}

fn pin_db(cluster: &mut Cluster, board: usize) {
    let pin = revise(cluster.state(), DB, |it| it.allowed = BoardSet(1 << board));
    done(cluster, pin);
}

/// `db` should run, but is allowed only on a board that is off.
fn with_unplaceable_db() -> Cluster {
    let mut cluster = chain();
    for guest in [WEB, APP, DB] {
        want(&mut cluster, guest, Wanted::Stopped);
    }
    let board = (0..3).find(|it| Some(*it) != cluster.leader()).unwrap();
    pin_db(&mut cluster, board);
    cluster.turn_off(board);
    cluster.run(SECOND);
    want(&mut cluster, DB, Wanted::Running);
    cluster
}

#[test]
fn a_dependency_that_cannot_run_holds_a_chain_back_only_for_a_while() {
    let mut cluster = with_unplaceable_db();
    want(&mut cluster, APP, Wanted::Running);
    want(&mut cluster, WEB, Wanted::Running);
    let since = cluster.state().index;
    cluster.run(Span(DEPENDENCY_TIMEOUT.0 - SOON.0));
    assert_eq!((cluster.owner(APP), cluster.owner(WEB)), (None, None));
    cluster.run(SOON);
    let kinds = [EventKind::Owned, EventKind::Ran];
    let expected = [APP, WEB].map(|guest| kinds.map(|kind| (kind, guest)));
    assert_eq!(history(&cluster, since, &kinds), expected.concat());
}

#[test]
fn a_stopped_or_deleted_dependency_holds_nothing_back() {
    let mut cluster = with_unplaceable_db();
    want(&mut cluster, WEB, Wanted::Running);
    assert!(cluster.owner(WEB).is_some(), "app is stopped");
    want(&mut cluster, APP, Wanted::Running);
    assert_eq!(cluster.owner(APP), None);
    done(&mut cluster, Operation::DeleteGuest { guest: DB });
    cluster.run(SECOND);
    assert!(cluster.owner(APP).is_some() && cluster.state().dependencies(APP).is_empty());
}

#[test]
fn a_failover_does_not_wait_for_a_dependency() {
    let mut cluster = chain();
    let lost = cluster.owner(APP).unwrap();
    pin_db(&mut cluster, lost);
    done(&mut cluster, Operation::Restart { guest: DB });
    cluster.run(SECOND);
    assert_eq!(cluster.owner(DB), Some(lost));
    cluster.turn_off(lost);
    cluster.run(SECOND);
    assert!(cluster.state().awaits_board(DB));
    assert!(cluster.owner(APP).is_some_and(|it| it != lost));
}

#[test]
fn cycles_unknown_guests_and_times_out_of_range_are_refused() {
    let mut cluster = chain();
    let wake_after = |seconds| Operation::ShutDownCluster {
        force_after_s: 1,
        wake_after_s: Some(seconds),
    };
    for (operation, why) in [
        (start_after(DB, WEB), Denied::Invalid),
        (start_after(DB, DB), Denied::Invalid),
        (start_after(DB, GuestId(9)), Denied::Unknown),
        (start_after(GuestId(9), DB), Denied::Unknown),
        (shut_down(u16::MAX), Denied::Invalid),
        (wake_after(0), Denied::Invalid),
        (wake_after(u32::MAX), Denied::Invalid),
    ] {
        assert_eq!(cluster.submit(operation), Outcome::Refused { why });
    }
}
