//! What an agent does for standbys beyond passing words on.

use super::lab::Lab;
use super::*;
use crate::state::types::Protection;

#[test]
fn a_busy_board_is_asked_again_soon_and_the_guest_has_not_failed() {
    let mut lab = Lab::new(&[0, 1, 2]);
    lab.bodies.iter_mut().for_each(|it| it.is_busy = true);
    let waits = |lab: &Lab| lab.agents.iter().position(|it| it.pending[0].is_some());
    lab.until("a start", Span::millis(3_000), |lab| waits(lab).is_some());
    let board = waits(&lab).expect("just seen");
    for _ in 0..10 {
        lab.run(Span::millis(7));
        let agent = &lab.agents[board];
        assert!(agent.deadline() <= agent.now.after(BUSY_RETRY));
    }
    lab.bodies[board].is_busy = false;
    lab.run(Span::millis(5));
    assert_eq!(lab.bodies[board].started.len(), 1);
    let agent = &lab.agents[board];
    assert_eq!(agent.retry_at, None);
    assert_eq!(
        agent
            .node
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
        let mut lab = Lab::new(&[0, 1, 2]);
        lab.bodies.iter_mut().for_each(|it| it.is_busy = true);
        let waits = |lab: &Lab| lab.agents.iter().position(|it| it.pending[0].is_some());
        lab.until("a start", Span::millis(3_000), |lab| waits(lab).is_some());
        let board = waits(&lab).expect("just seen");
        lab.run(Span::millis(waited_ms));
        lab.bodies[board].is_busy = false;
        lab.run(Span::millis(5));
        assert!(lab.bodies[board].copies[&GuestId(0)].until > lab.agents[board].now);
    }
}

#[test]
fn a_backup_without_an_address_is_given_up() {
    let mut lab = Lab::new(&[0, 1, 2]);
    let agent = &mut lab.agents[0];
    agent.peers.clear();
    let (guest, epoch, id) = (GuestId(0), Epoch(1), MigrationId(9));
    let (to, wanted) = (BoardId(1), Protection::Memory);
    let (_, out) = node_and_out!(agent, &mut lab.bodies[0]);
    out.emit(Effect::Protect {
        guest,
        epoch,
        id,
        to,
        wanted,
    });
    let told = agent.deferred.pop_front();
    assert!(matches!(
        told,
        Some(Local::Unbacked {
            id: MigrationId(9),
            ..
        })
    ));
}
