//! What services mean for the start order, and a shutdown of the cluster for groups.

use super::*;

#[test]
fn a_dependency_that_is_a_back_end_is_up_when_it_passes_its_check() {
    let mut cluster = Cluster::without_guests();
    let (db, guest) = (
        cluster.running("db", 64, BOARDS[0]),
        cluster.stopped("web", 64),
    );
    let after = GuestSet::of(db);
    cluster.done(Operation::StartAfter { guest, after });
    let wanted = Wanted::Running;
    cluster.done(Operation::Want { guest, wanted });
    let awaited = |it: &Cluster| it.0.awaited_guests(guest, it.0.board_set());
    assert_eq!(awaited(&cluster), GuestSet::EMPTY);
    cluster.serve(service("www", 50, &[db]));
    assert_eq!(awaited(&cluster), after);
    cluster.report(db, BackendChange::Healthy);
    assert_eq!(awaited(&cluster), GuestSet::EMPTY);
}

#[test]
fn a_shutdown_keeps_a_groups_members_and_its_roll_finishes_afterwards() {
    let mut cluster = Cluster::with_group(group(2, 9), 64);
    cluster.done(Operation::RollGroup {
        group: WEB,
        all: true,
    });
    let members = cluster.web().members;
    cluster.done(Operation::ShutDownCluster {
        force_after_s: 60,
        wake_after_s: None,
    });
    for member in members.iter() {
        let reason = Reason::PoweredOff;
        cluster.observe(member, Observation::Gone { reason });
        cluster.run(member, BOARDS[0]);
    }
    assert_eq!(cluster.0.shutdown_stage(), Some(ShutdownStage::Boards));
    assert!(cluster.0.owned_guests().is_empty() && cluster.web().members == members);

    cluster.fence(BOARDS[0]);
    cluster.rejoin(BOARDS[0]);
    assert!(cluster.0.is_shutting_down(), "that board has not rebooted");
    cluster.fence(BOARDS[0]);
    cluster.apply(Command::Join {
        board: BOARDS[0],
        incarnation: Incarnation(2),
        after: cluster.0.index,
        capacity: Capacity::new(1_024, 4),
    });
    cluster.settle();
    assert_eq!(cluster.0.ready_members(WEB).len(), 2);
    assert!(cluster.web().outdated.is_empty());
}
