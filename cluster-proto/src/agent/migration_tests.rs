//! Agents that move a guest: what hands are told, in which order.

use super::ArrivalStatus;
use super::lab::Lab;
use crate::ids::{BoardId, Epoch, GuestId, Micros, MigrationId, Span};
use crate::node::Local;
use crate::state::types::{EventKind, Operation, Outcome, Reason};

const GUEST: GuestId = GuestId(0);

/// A lab in which a guest is being moved: from where, where to, in which epoch, and which move it is.
fn moving() -> (Lab, usize, usize, Epoch, MigrationId) {
    let mut lab = Lab::new(&[0, 1, 2]);
    lab.until("a running guest", Span::millis(3_000), |lab| {
        lab.owner().is_some()
    });
    let source = lab.owner().expect("just seen");
    let destination = (source + 1) % 3;
    let to = Some(BoardId(destination as u8));
    let ordered = lab.order(Operation::Migrate {
        guest: GUEST,
        to,
        downtime: None,
    });
    assert_eq!(ordered, Outcome::Done { number: 0 });
    lab.until("a move", Span::millis(1_000), |lab| {
        lab.bodies[source].moves.contains_key(&GUEST)
    });
    let (epoch, id, there) = lab.bodies[source].moves[&GUEST];
    assert_eq!(there.at(), destination);
    (lab, source, destination, epoch, id)
}

fn ready(lab: &mut Lab, source: usize, epoch: Epoch, id: MigrationId) {
    let guest = GUEST;
    let event = Local::Ready { guest, epoch, id };
    lab.bodies[source].events.push_back(event);
}

fn stays(lab: &mut Lab, source: usize, epoch: Epoch, id: MigrationId, reason: Reason) {
    let guest = GUEST;
    let event = Local::Stays {
        guest,
        epoch,
        id,
        reason,
    };
    lab.bodies[source].events.push_back(event);
}

fn seen(lab: &Lab, what: EventKind) -> bool {
    let mut events = lab.agents[0].node().cluster_state().events.iter();
    events.any(|event| event.what == what && event.guest == Some(GUEST))
}

#[test]
fn a_guest_is_handed_over_and_goes_on_from_what_arrived() {
    let (mut lab, source, destination, epoch, id) = moving();
    lab.bodies[destination].arrived.insert(GUEST, id);
    let starts = lab.bodies[destination].started.len();
    ready(&mut lab, source, epoch, id);
    lab.until("the guest at its destination", Span::millis(1_000), |lab| {
        lab.owner() == Some(destination)
    });
    let next = Epoch(epoch.0 + 1);
    assert_eq!(
        lab.bodies[destination].started[starts..],
        [(GUEST, next)],
        "it starts once, under the next epoch"
    );
    lab.until("no copy at the source", Span::millis(1_000), |lab| {
        lab.bodies[source].copies.is_empty()
    });
    assert!(lab.bodies[source].moves.is_empty());
    assert!(lab.bodies[destination].copies[&GUEST].until > Micros(0));
}

#[test]
fn what_did_not_arrive_is_not_started_and_the_guest_fails_over() {
    let (mut lab, source, destination, epoch, id) = moving();
    ready(&mut lab, source, epoch, id);
    lab.until("the guest anywhere", Span::millis(3_000), |lab| {
        lab.owner().is_some() && lab.agents[0].node().cluster_state().epoch(GUEST).0 > epoch.0 + 1
    });
    assert!(
        !lab.bodies[destination]
            .started
            .contains(&(GUEST, Epoch(epoch.0 + 1)))
    );
}

#[test]
fn a_source_that_changes_its_mind_waits_for_the_ledger() {
    let (mut lab, source, destination, epoch, id) = moving();
    lab.bodies[destination].arrived.insert(GUEST, id);
    ready(&mut lab, source, epoch, id);
    stays(&mut lab, source, epoch, id, Reason::DestinationLost);
    lab.until("an answer", Span::millis(1_000), |lab| {
        lab.agents[source].node().cluster_state().epoch(GUEST).0 == epoch.0 + 1
    });
    lab.run(Span::millis(300));
    // The question that came first decided; either way there is one copy, and it runs.
    let owner = lab.owner().expect("it runs");
    let copy = lab.bodies[owner].copies[&GUEST];
    assert!(!copy.frozen && copy.until > Micros(0));
    assert!(copy.epoch.0 > epoch.0);
    assert!(owner == source || owner == destination);
    assert_eq!(owner == source, seen(&lab, EventKind::Stayed));
}

#[test]
fn a_move_that_is_called_off_is_abandoned_and_the_copy_runs_on() {
    let (mut lab, source, _, epoch, _) = moving();
    let cancelled = lab.order(Operation::CancelMove { guest: GUEST });
    assert_eq!(cancelled, Outcome::Done { number: 0 });
    lab.until("the end of the move", Span::millis(1_000), |lab| {
        lab.bodies[source].moves.is_empty()
    });
    let copy = lab.bodies[source].copies[&GUEST];
    assert_eq!((copy.epoch, copy.frozen), (epoch, false));
}

#[test]
fn a_board_that_cannot_move_guests_is_drained_all_the_same() {
    let (mut lab, source, _, epoch, id) = moving();
    let refuse = |lab: &mut Lab, id| {
        lab.bodies[source].moves.clear();
        stays(lab, source, epoch, id, Reason::CannotMove);
    };
    refuse(&mut lab, id);
    lab.until("the refusal", Span::millis(1_000), |lab| {
        seen(lab, EventKind::Stayed)
    });
    let board = BoardId(source as u8);
    lab.order(Operation::Drain {
        board,
        on: true,
        downtime: None,
    });
    // What an earlier order came to does not count: the guest is not stopped without another try.
    lab.until("another try", Span::millis(1_000), |lab| {
        lab.bodies[source].moves.contains_key(&GUEST)
    });
    let (again, id, _) = lab.bodies[source].moves[&GUEST];
    assert_eq!(again, epoch, "it still runs");
    refuse(&mut lab, id);
    lab.until("the guest elsewhere", Span::millis(3_000), |lab| {
        lab.owner().is_some_and(|owner| owner != source)
    });
    assert!(lab.bodies[source].copies.is_empty());
}

#[test]
fn the_destination_waits_for_this_guest_and_no_other() {
    let (mut lab, source, destination, epoch, id) = moving();
    let asks = |lab: &mut Lab, guest, epoch, id| {
        let now = Micros(0);
        let (agent, body) = (&mut lab.agents[destination], &mut lab.bodies[destination]);
        agent.await_guest(now, (guest, epoch, id), body)
    };
    lab.run(Span::millis(300));
    assert_eq!(asks(&mut lab, GUEST, epoch, id), ArrivalStatus::Here);
    let other = MigrationId(id.0 - 1);
    assert_eq!(asks(&mut lab, GUEST, epoch, other), ArrivalStatus::Over);
    let later = MigrationId(id.0 + 1_000);
    assert_eq!(asks(&mut lab, GUEST, epoch, later), ArrivalStatus::NotYet);
    assert_eq!(asks(&mut lab, GuestId(1), epoch, id), ArrivalStatus::Over);
    lab.order(Operation::CancelMove { guest: GUEST });
    lab.until("the move's end", Span::millis(1_000), |lab| {
        lab.bodies[source].moves.is_empty()
    });
    lab.run(Span::millis(300));
    assert_eq!(asks(&mut lab, GUEST, epoch, id), ArrivalStatus::Over);
}
