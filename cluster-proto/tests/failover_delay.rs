//! What the cluster state allows while a guest waits for its fenced board, and what ends the wait.

use cluster_proto::ids::*;
use cluster_proto::placement::free_mib;
use cluster_proto::state::types::*;

use crate::scene::{DESTINATION, GUEST, SOURCE, Scene};

fn with_delay() -> Scene {
    let mut scene = Scene::new();
    let policy = GuestPolicy {
        failover_delay_ms: 10_000,
        ..GuestPolicy::NONE
    };
    let guest = GUEST;
    scene.order(Operation::SetPolicy { guest, policy });
    scene
}

fn waiting() -> Scene {
    let mut scene = with_delay();
    scene.fence(SOURCE);
    assert!(scene.0.awaits_board(GUEST));
    scene
}

fn join(scene: &mut Scene, board: BoardId, incarnation: u64) {
    scene.apply(Command::Join {
        board,
        incarnation: Incarnation(incarnation),
        after: scene.0.index,
        capacity: Capacity::new(1_024, 4),
    });
}

#[test]
fn only_the_guest_with_a_delay_waits_and_it_resumes_in_the_next_epoch() {
    let mut scene = with_delay();
    let other = scene.add("other");
    scene.run(other, SOURCE);
    let epoch = scene.epoch();
    scene.fence(SOURCE);
    assert_eq!(scene.0.guest(other).unwrap().phase, Phase::Unowned);
    assert_eq!(free_mib(&scene.0, SOURCE), 1_024 - 400);
    join(&mut scene, SOURCE, 1);
    assert_eq!(scene.epoch().0, epoch.0 + 1);
    assert_eq!(scene.guest().tenure, scene.0.tenure(SOURCE));
    assert_eq!(scene.guest().origin, Origin::Kept {});
    assert_eq!(scene.last(), (EventKind::Resumed, Reason::None, SOURCE));
}

#[test]
fn nothing_else_gets_a_waiting_guest_or_its_volumes() {
    let mut scene = waiting();
    let (guest, board, before) = (GUEST, DESTINATION, (scene.guest().clone(), scene.epoch()));
    let restore = Operation::Restore {
        guest,
        id: MigrationId::of_file(1),
        class: Class::NONE,
        to: None,
    };
    let dismiss = Operation::Dismiss { board: SOURCE };
    for operation in [
        Operation::Force { guest, board },
        Operation::DeleteGuest { guest },
        restore,
        dismiss,
    ] {
        let why = Denied::Running;
        assert_eq!(scene.order(operation), Outcome::Refused { why });
    }
    let why = Denied::NotRunning;
    assert_eq!(scene.migrate(None), Outcome::Refused { why });
    scene.send(DESTINATION);
    scene.run(GUEST, DESTINATION);
    scene.hand(scene.epoch(), None);
    assert_eq!((scene.guest().clone(), scene.epoch()), before);
}

#[test]
fn a_wait_that_has_ended_is_never_resumed() {
    let (guest, wanted) = (GUEST, Wanted::Stopped);
    let endings: [&dyn Fn(&mut Scene); 4] = [
        &|scene| _ = scene.order(Operation::Restart { guest }),
        &|scene| _ = scene.order(Operation::Want { guest, wanted }),
        &|scene| scene.0.reform(SOURCE),
        &|scene| join(scene, SOURCE, 2),
    ];
    for end in endings {
        let mut scene = waiting();
        end(&mut scene);
        join(&mut scene, SOURCE, 1);
        assert_eq!(scene.guest().phase, Phase::Unowned);
    }
}

#[test]
fn the_fence_ends_a_migration_and_its_late_hand_over_does_nothing() {
    let mut scene = with_delay();
    scene.send(DESTINATION);
    let (epoch, migration) = (scene.epoch(), scene.moving());
    scene.fence(SOURCE);
    scene.hand(epoch, migration);
    join(&mut scene, SOURCE, 1);
    scene.hand(epoch, migration);
    assert_eq!((scene.guest().owner, scene.moving()), (SOURCE, None));
    assert_eq!(scene.epoch().0, epoch.0 + 1);
}

#[test]
fn a_guest_that_has_just_arrived_waits_and_then_starts_from_its_copy() {
    let mut scene = with_delay();
    scene.send(DESTINATION);
    let id = scene.moving().unwrap();
    scene.hand(scene.epoch(), Some(id));
    let epoch = scene.epoch();
    scene.fence(DESTINATION);
    join(&mut scene, DESTINATION, 1);
    let guest = scene.guest();
    assert_eq!((guest.phase, scene.epoch()), (Phase::Starting, epoch));
    assert_eq!(guest.origin, Origin::Arrived { id });
    assert_eq!(guest.tenure, scene.0.tenure(DESTINATION));
}
