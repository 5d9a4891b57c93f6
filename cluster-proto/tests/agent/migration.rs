//! Agents that move a guest: what the host is told, in which order.

use cluster_proto::agent::ArrivalStatus;
use cluster_proto::ids::{BoardId, Epoch, GuestId, Micros, MigrationId, Span};
use cluster_proto::node::Local;
use cluster_proto::state::types::{EventKind, Operation, Outcome, Reason};
use test_kit::{Cluster, OutgoingMigration};

use super::{WEB, new_cluster};

/// A cluster in which a guest is being moved: from where, where to, in which epoch, and which move it is.
fn moving() -> (Cluster, usize, usize, Epoch, MigrationId) {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let source = cluster.owner(WEB).expect("just seen");
    let destination = (source + 1) % 3;
    let to = Some(BoardId(destination as u8));
    let ordered = cluster.submit(Operation::Migrate {
        guest: WEB,
        to,
        downtime: None,
    });
    assert_eq!(ordered, Outcome::Done { number: 0 });
    cluster.run_until("a move", Span::millis(1_000), |cluster| {
        cluster.boards[source].migrations.contains_key(&WEB)
    });
    let OutgoingMigration {
        epoch,
        id,
        to: there,
    } = cluster.boards[source].migrations[&WEB];
    assert_eq!(there.at(), destination);
    (cluster, source, destination, epoch, id)
}

fn ready(cluster: &mut Cluster, source: usize, epoch: Epoch, id: MigrationId) {
    let guest = WEB;
    let event = Local::Ready { guest, epoch, id };
    cluster.boards[source].events.push_back(event);
}

fn stays(cluster: &mut Cluster, source: usize, epoch: Epoch, id: MigrationId, reason: Reason) {
    let guest = WEB;
    let event = Local::Stays {
        guest,
        epoch,
        id,
        reason,
    };
    cluster.boards[source].events.push_back(event);
}

fn seen(cluster: &Cluster, what: EventKind) -> bool {
    let mut events = cluster.agents[0].node().cluster_state().events.iter();
    events.any(|event| event.what == what && event.guest == Some(WEB))
}

#[test]
fn a_guest_is_handed_over_and_goes_on_from_what_arrived() {
    let (mut cluster, source, destination, epoch, id) = moving();
    cluster.boards[destination].arrived.insert(WEB, id);
    let starts = cluster.boards[destination].started.len();
    ready(&mut cluster, source, epoch, id);
    cluster.run_until(
        "the guest at its destination",
        Span::millis(1_000),
        |cluster| cluster.owner(WEB) == Some(destination),
    );
    let next = Epoch(epoch.0 + 1);
    assert_eq!(
        cluster.boards[destination].started[starts..],
        [(WEB, next)],
        "it starts once, under the next epoch"
    );
    cluster.run_until("no copy at the source", Span::millis(1_000), |cluster| {
        cluster.boards[source].guests.is_empty()
    });
    assert!(cluster.boards[source].migrations.is_empty());
    assert!(cluster.boards[destination].guests[&WEB].until > Micros(0));
}

#[test]
fn what_did_not_arrive_is_not_started_and_the_guest_fails_over() {
    let (mut cluster, source, destination, epoch, id) = moving();
    ready(&mut cluster, source, epoch, id);
    cluster.run_until("the guest anywhere", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
            && cluster.agents[0].node().cluster_state().epoch(WEB).0 > epoch.0 + 1
    });
    assert!(
        !cluster.boards[destination]
            .started
            .contains(&(WEB, Epoch(epoch.0 + 1)))
    );
}

#[test]
fn a_source_that_changes_its_mind_waits_for_the_ledger() {
    let (mut cluster, source, destination, epoch, id) = moving();
    cluster.boards[destination].arrived.insert(WEB, id);
    ready(&mut cluster, source, epoch, id);
    stays(&mut cluster, source, epoch, id, Reason::DestinationLost);
    cluster.run_until("an answer", Span::millis(1_000), |cluster| {
        cluster.agents[source].node().cluster_state().epoch(WEB).0 == epoch.0 + 1
    });
    cluster.run(Span::millis(300));
    // The question that came first decided; either way there is one copy, and it runs.
    let owner = cluster.owner(WEB).expect("it runs");
    let copy = cluster.boards[owner].guests[&WEB];
    assert!(!copy.frozen && copy.until > Micros(0));
    assert!(copy.epoch.0 > epoch.0);
    assert!(owner == source || owner == destination);
    assert_eq!(owner == source, seen(&cluster, EventKind::Stayed));
}

#[test]
fn a_move_that_is_called_off_is_abandoned_and_the_copy_runs_on() {
    let (mut cluster, source, _, epoch, _) = moving();
    let cancelled = cluster.submit(Operation::CancelMove { guest: WEB });
    assert_eq!(cancelled, Outcome::Done { number: 0 });
    cluster.run_until("the end of the move", Span::millis(1_000), |cluster| {
        cluster.boards[source].migrations.is_empty()
    });
    let copy = cluster.boards[source].guests[&WEB];
    assert_eq!((copy.epoch, copy.frozen), (epoch, false));
}

#[test]
fn a_board_that_cannot_move_guests_is_drained_all_the_same() {
    let (mut cluster, source, _, epoch, id) = moving();
    let refuse = |cluster: &mut Cluster, id| {
        cluster.boards[source].migrations.clear();
        stays(cluster, source, epoch, id, Reason::CannotMove);
    };
    refuse(&mut cluster, id);
    cluster.run_until("the refusal", Span::millis(1_000), |cluster| {
        seen(cluster, EventKind::Stayed)
    });
    let board = BoardId(source as u8);
    cluster.submit(Operation::Drain {
        board,
        on: true,
        downtime: None,
    });
    // What an earlier order came to does not count: the guest is not stopped without another try.
    cluster.run_until("another try", Span::millis(1_000), |cluster| {
        cluster.boards[source].migrations.contains_key(&WEB)
    });
    let OutgoingMigration {
        epoch: again, id, ..
    } = cluster.boards[source].migrations[&WEB];
    assert_eq!(again, epoch, "it still runs");
    refuse(&mut cluster, id);
    cluster.run_until("the guest elsewhere", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some_and(|owner| owner != source)
    });
    assert!(cluster.boards[source].guests.is_empty());
}

#[test]
fn the_destination_waits_for_this_guest_and_no_other() {
    let (mut cluster, source, destination, epoch, id) = moving();
    let asks = |cluster: &mut Cluster, guest, epoch, id| {
        cluster.await_guest(destination, guest, epoch, id)
    };
    cluster.run(Span::millis(300));
    assert_eq!(asks(&mut cluster, WEB, epoch, id), ArrivalStatus::Here);
    let other = MigrationId(id.0 - 1);
    assert_eq!(asks(&mut cluster, WEB, epoch, other), ArrivalStatus::Over);
    let later = MigrationId(id.0 + 1_000);
    assert_eq!(asks(&mut cluster, WEB, epoch, later), ArrivalStatus::NotYet);
    assert_eq!(
        asks(&mut cluster, GuestId(1), epoch, id),
        ArrivalStatus::Over
    );
    cluster.submit(Operation::CancelMove { guest: WEB });
    cluster.run_until("the move's end", Span::millis(1_000), |cluster| {
        cluster.boards[source].migrations.is_empty()
    });
    cluster.run(Span::millis(300));
    assert_eq!(asks(&mut cluster, WEB, epoch, id), ArrivalStatus::Over);
}
