//! Agents of a guest that goes to or comes from a file: what the host is told, and what whatever goes wrong leaves
//! behind.

use cluster_proto::agent::RestoreProgress;
use cluster_proto::ids::{BoardId, Epoch, Micros, MigrationId, Span};
use cluster_proto::state::types::{Class, Denied, Operation, Outcome, Phase, Reason, Wanted};
use test_kit::Cluster;

use super::{WEB, new_cluster};

const ID: MigrationId = MigrationId::of_file(7);
/// How long an agent waits for an upload that makes no progress.
const START_TIMEOUT: Span = Span::millis(5_000);
const DONE: Outcome = Outcome::Done { number: 0 };

fn runs(cluster: &Cluster) -> bool {
    cluster.agents[0]
        .node()
        .cluster_state()
        .guest(WEB)
        .is_some_and(|guest| guest.phase == Phase::Running)
}

fn is_stopped(cluster: &Cluster) -> bool {
    let guest = cluster.agents[0].node().cluster_state().guest(WEB);
    guest.is_some_and(|it| (it.phase, it.wanted) == (Phase::Unowned, Wanted::Stopped))
}

/// A cluster whose guest was stopped, and is to come from a file to board 1.
fn coming() -> (Cluster, Epoch) {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("a running guest", Span::millis(3_000), runs);
    let (guest, wanted) = (WEB, Wanted::Stopped);
    let restore = Operation::Restore {
        guest,
        id: ID,
        class: Class::NONE,
        to: Some(BoardId(1)),
    };
    let why = Denied::Running;
    assert_eq!(cluster.submit(restore.clone()), Outcome::Refused { why });
    cluster.submit(Operation::Want { guest, wanted });
    cluster.run_until("a stopped guest", Span::millis(2_000), is_stopped);
    let epoch = cluster.agents[0].node().cluster_state().epoch(WEB);
    assert_eq!(cluster.submit(restore), DONE);
    cluster.run_until("an owner", Span::millis(1_000), |cluster| {
        cluster.agents[1]
            .node()
            .copy(WEB)
            .is_some_and(|copy| copy.1.0 == epoch.0 + 1)
    });
    (cluster, Epoch(epoch.0 + 1))
}

#[test]
fn a_guest_starts_when_all_of_it_has_come_and_is_wanted_from_then_on() {
    let (mut cluster, epoch) = coming();
    let starts = cluster.boards[1].started.len();
    // While it comes it is waited for, however long that takes.
    cluster.boards[1]
        .restores
        .insert(WEB, (ID, RestoreProgress::Some));
    cluster.run(Span(2 * START_TIMEOUT.0));
    assert_eq!(
        cluster.boards[1].started.len(),
        starts,
        "not before it is here"
    );
    let guest = cluster.agents[0]
        .node()
        .cluster_state()
        .guest(WEB)
        .expect("a guest");
    assert_eq!(
        (guest.phase, guest.wanted),
        (Phase::Starting, Wanted::Stopped)
    );
    cluster.boards[1]
        .restores
        .insert(WEB, (ID, RestoreProgress::All));
    cluster.boards[1].arrived.insert(WEB, ID);
    cluster.run_until("a running guest", Span::millis(1_000), runs);
    cluster.run(Span::millis(200));
    assert_eq!(cluster.boards[1].started[starts..], [(WEB, epoch)]);
    assert!(cluster.boards[1].guests[&WEB].until > Micros(0));
    let guest = cluster.agents[0]
        .node()
        .cluster_state()
        .guest(WEB)
        .expect("a guest");
    assert_eq!((guest.wanted, guest.owner), (Wanted::Running, BoardId(1)));
}

/// What a board has of it, and what becomes of the guest then.
fn comes_to_nothing(brought: RestoreProgress) {
    let (mut cluster, _) = coming();
    let started: usize = cluster.boards.iter().map(|board| board.started.len()).sum();
    cluster.boards[1].restores.insert(WEB, (ID, brought));
    let long = Span(START_TIMEOUT.0 + 2_000_000);
    cluster.run_until("a stopped guest", long, is_stopped);
    cluster.run(Span::millis(3_000));
    assert!(is_stopped(&cluster));
    let guest = cluster.agents[0]
        .node()
        .cluster_state()
        .guest(WEB)
        .expect("a guest");
    assert_eq!(guest.reason, Reason::NotRestored);
    let now: usize = cluster.boards.iter().map(|board| board.started.len()).sum();
    assert_eq!(now, started, "nothing was started in its place");
    assert!(cluster.boards.iter().all(|board| board.guests.is_empty()));
    // It can be tried again, under another name.
    let again = Operation::Restore {
        guest: WEB,
        id: MigrationId::of_file(8),
        class: Class::NONE,
        to: None,
    };
    assert_eq!(cluster.submit(again), DONE);
}

#[test]
fn what_is_refused_leaves_the_guest_stopped() {
    comes_to_nothing(RestoreProgress::Refused);
}

#[test]
fn a_tool_that_brings_nothing_leaves_the_guest_stopped() {
    comes_to_nothing(RestoreProgress::Nothing);
}

#[test]
fn an_operator_ends_the_waiting() {
    let (mut cluster, _) = coming();
    cluster.boards[1]
        .restores
        .insert(WEB, (ID, RestoreProgress::Some));
    let (guest, wanted) = (WEB, Wanted::Stopped);
    cluster.submit(Operation::Want { guest, wanted });
    cluster.run_until("a stopped guest", Span::millis(1_000), is_stopped);
    // What has come by then is nobody's.
    cluster.boards[1]
        .restores
        .insert(WEB, (ID, RestoreProgress::All));
    cluster.boards[1].arrived.insert(WEB, ID);
    cluster.run(Span::millis(1_000));
    assert!(is_stopped(&cluster) && cluster.boards[1].guests.is_empty());
}

#[test]
fn a_board_that_is_lost_leaves_the_guest_stopped() {
    let (mut cluster, epoch) = coming();
    cluster.boards[1]
        .restores
        .insert(WEB, (ID, RestoreProgress::Some));
    cluster.turn_off(1);
    cluster.run_until("a stopped guest", Span::millis(3_000), is_stopped);
    cluster.run(Span::millis(2_000));
    assert!(is_stopped(&cluster));
    assert_eq!(cluster.agents[0].node().cluster_state().epoch(WEB), epoch);
}
