//! Starts that have to wait for a busy board.

use cluster_proto::ids::{GuestId, Span};
use test_kit::Cluster;

use super::new_cluster;

/// How soon an agent must retry a start.
const BUSY_RETRY: Span = Span::millis(1);

#[test]
fn a_busy_board_is_asked_again_soon_and_the_guest_has_not_failed() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.script.is_busy = true;
    let waits = |cluster: &Cluster| cluster.boards.iter().position(|it| it.busy_starts > 0);
    cluster.run_until("a start", Span::millis(3_000), |cluster| {
        waits(cluster).is_some()
    });
    let board = waits(&cluster).expect("just seen");
    for _ in 0..10 {
        cluster.run(Span::millis(7));
        let agent = &cluster.agents[board];
        assert!(agent.deadline() <= cluster.now.after(BUSY_RETRY));
    }
    cluster.script.is_busy = false;
    cluster.run(Span::millis(5));
    assert_eq!(cluster.boards[board].started.len(), 1);
    cluster.run_until("the end of retries", Span::millis(10), |cluster| {
        cluster.agents[board].deadline() > cluster.now.after(BUSY_RETRY)
    });
    let agent = &cluster.agents[board];
    assert_eq!(
        agent
            .node()
            .cluster_state()
            .guest(GuestId(0))
            .map(|it| it.failures),
        Some(0)
    );
}

#[test]
fn a_guest_whose_start_had_to_wait_may_send_at_once() {
    // At any point between two renewals of the lease.
    for waited_ms in (10..60).step_by(10) {
        let mut cluster = new_cluster(&[0, 1, 2]);
        cluster.script.is_busy = true;
        let waits = |cluster: &Cluster| cluster.boards.iter().position(|it| it.busy_starts > 0);
        cluster.run_until("a start", Span::millis(3_000), |cluster| {
            waits(cluster).is_some()
        });
        let board = waits(&cluster).expect("just seen");
        cluster.run(Span::millis(waited_ms));
        cluster.script.is_busy = false;
        cluster.run(Span::millis(5));
        assert!(cluster.boards[board].guests[&GuestId(0)].until > cluster.now);
    }
}
