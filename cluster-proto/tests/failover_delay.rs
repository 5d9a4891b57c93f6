//! What the cluster state allows while a guest waits for its fenced board, and what ends the wait.

use cluster_proto::ids::*;
use cluster_proto::placement::{Choice, choose, free_mib};
use cluster_proto::state::types::*;

use crate::scene::{DESTINATION, GUEST, SOURCE, Scene};

const DONE: Outcome = Outcome::Done { number: GUEST.0 };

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
    // The guest has no copy on that board, so nothing is forced.
    for operation in [Operation::Force { guest, board }, restore] {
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

/// The guest has no delay, and waits because other guests have taken 800 of the 1,024 MiB of each other board.
fn without_room() -> Scene {
    let mut scene = Scene::new();
    for (name, board) in [("a", 1), ("b", 2)] {
        let other = scene.add(name);
        scene.redefine(other, |it| it.memory_mib = 800);
        scene.run(other, BoardId(board));
    }
    scene.fence(SOURCE);
    assert!(scene.0.awaits_board(GUEST));
    scene
}

#[test]
fn a_guest_without_room_elsewhere_resumes_unless_its_board_has_rebooted() {
    for (incarnation, phase) in [(1, Phase::Running), (2, Phase::Unowned)] {
        let mut scene = without_room();
        join(&mut scene, SOURCE, incarnation);
        assert_eq!(scene.guest().phase, phase);
    }
}

#[test]
fn a_fence_for_a_reboot_leaves_no_guest_waiting() {
    let mut scene = Scene::new();
    scene.fence(SOURCE);
    scene.run_with_volume(VolumeKind::Local);
    let (board, tenure, reason) = (SOURCE, scene.0.tenure(SOURCE), Reason::Rebooted);
    scene.apply(Command::Fence {
        board,
        tenure,
        reason,
    });
    assert_eq!(scene.guest().phase, Phase::Unowned);
}

#[test]
fn of_two_guests_with_room_for_one_the_less_important_waits() {
    let mut scene = Scene::new();
    let [important, neighbour] = ["important", "neighbour"].map(|it| scene.add(it));
    scene.revise(important, |it| it.priority = 9);
    scene.run(important, SOURCE);
    scene.run(neighbour, DESTINATION);
    scene.fence(BoardId(2));
    scene.fence(SOURCE);
    assert_eq!(scene.0.guest(important).unwrap().phase, Phase::Unowned);
    assert!(scene.0.awaits_board(GUEST));
}

#[test]
fn a_waiting_guest_is_judged_by_its_pending_definition() {
    let mut scene = without_room();
    assert_eq!(choose(&scene.0, GUEST), Choice::Nowhere);
    scene.redefine(GUEST, |it| it.memory_mib = 200);
    assert_eq!(choose(&scene.0, GUEST), Choice::Board(DESTINATION));
    assert_eq!(free_mib(&scene.0, SOURCE), 1_024 - 400);

    let mut scene = Scene::new();
    scene.redefine(GUEST, |it| it.memory_mib = 2_000);
    scene.fence(SOURCE);
    assert!(scene.0.awaits_board(GUEST));
}

#[test]
fn a_pending_definition_without_the_volume_frees_a_waiting_guest() {
    for kind in [VolumeKind::Local, VolumeKind::Replicated] {
        let mut scene = with_only_copy(kind);
        assert_eq!(choose(&scene.0, GUEST), Choice::Nowhere);
        scene.redefine(GUEST, |it| it.volumes.clear());
        assert_eq!(choose(&scene.0, GUEST), Choice::Board(DESTINATION));
    }
}

/// The guest has no delay, and waits because only its board has all of its data.
fn with_only_copy(kind: VolumeKind) -> Scene {
    let mut scene = Scene::new();
    scene.fence(SOURCE);
    scene.run_with_volume(kind);
    if kind == VolumeKind::Replicated {
        scene.in_sync(&[SOURCE]);
    }
    scene.fence(SOURCE);
    assert!(scene.0.awaits_board(GUEST));
    scene
}

#[test]
fn a_waiting_guest_holds_up_the_resync_of_a_board_that_could_run_it() {
    let drain = |board| Operation::Drain {
        board,
        on: true,
        downtime: None,
    };
    assert!(
        !with_only_copy(VolumeKind::Replicated)
            .0
            .holds_up_resync(GUEST)
    );
    let mut scene = Scene::new();
    scene.fence(SOURCE);
    scene.run_with_volume(VolumeKind::Replicated);
    scene.in_sync(&[SOURCE, DESTINATION]);
    let (guest, boards) = (GUEST, BoardSet(0b111));
    assert_eq!(scene.order(Operation::Relocate { guest, boards }), DONE);
    scene.order(drain(DESTINATION));
    scene.fence(SOURCE);
    assert!(scene.0.awaits_board(GUEST));
    assert_eq!(choose(&scene.0, GUEST), Choice::Nowhere);
    assert!(scene.0.holds_up_resync(GUEST));
    scene.order(drain(BoardId(2)));
    assert!(!scene.0.holds_up_resync(GUEST));
}

#[test]
fn a_force_ends_the_wait_unless_it_is_refused() {
    let mut scene = with_only_copy(VolumeKind::Replicated);
    let force = |board| Operation::Force {
        guest: GUEST,
        board,
    };
    let why = Denied::Running;
    assert_eq!(scene.order(force(BoardId(2))), Outcome::Refused { why });
    assert!(scene.0.awaits_board(GUEST));
    assert_eq!(scene.order(force(DESTINATION)), DONE);
    join(&mut scene, SOURCE, 1);
    assert_eq!(scene.guest().phase, Phase::Unowned);
    assert_eq!(choose(&scene.0, GUEST), Choice::Board(DESTINATION));
}

#[test]
fn a_deletion_ends_the_wait() {
    let mut scene = without_room();
    assert_eq!(scene.order(Operation::DeleteGuest { guest: GUEST }), DONE);
    assert!(scene.0.guest(GUEST).is_none());
}

#[test]
fn removing_the_board_ends_the_wait_unless_it_is_refused() {
    let dismiss = Operation::Dismiss { board: SOURCE };
    let mut scene = with_only_copy(VolumeKind::Local);
    let why = Denied::LocalVolume;
    assert_eq!(scene.order(dismiss.clone()), Outcome::Refused { why });
    assert!(scene.0.awaits_board(GUEST));

    let mut scene = without_room();
    assert_eq!(scene.order(dismiss), Outcome::Done { number: NO_NUMBER });
    assert_eq!(
        (scene.guest().phase, scene.guest().wanted),
        (Phase::Unowned, Wanted::Running)
    );
}
