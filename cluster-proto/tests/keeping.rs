//! The keeper of a stopped guest's replicas, and guests' creation IDs, in the cluster state.

use cluster_proto::ids::*;
use cluster_proto::state::types::*;

use crate::scene::{DESTINATION, GUEST, SOURCE, Scene, reread};

const THIRD: BoardId = BoardId(2);
const DONE: Outcome = Outcome::Done { number: 0 };

fn refused(why: Denied) -> Outcome {
    Outcome::Refused { why }
}

fn want(scene: &mut Scene, wanted: Wanted) {
    assert_eq!(
        scene.order(Operation::Want {
            guest: GUEST,
            wanted
        }),
        DONE
    );
}

/// A stopped guest whose copies on these boards were in sync.
fn stopped(members: &[BoardId]) -> Scene {
    let mut scene = Scene::new();
    scene.fence(SOURCE);
    scene.run_with_volume(VolumeKind::Replicated);
    scene.in_sync(members);
    want(&mut scene, Wanted::Stopped);
    let reason = Reason::Operator;
    scene.observe(GUEST, Observation::Gone { reason });

    scene
}

fn request(scene: &Scene, board: BoardId) -> Operation {
    Operation::Keep {
        guest: GUEST,
        epoch: scene.epoch(),
        revision: scene.0.keeping_revision(GUEST),
        board,
    }
}

fn keep(scene: &mut Scene, board: BoardId) -> Outcome {
    scene.order(request(scene, board))
}

fn force(scene: &mut Scene, board: BoardId) -> Outcome {
    scene.order(Operation::Force {
        guest: GUEST,
        board,
    })
}

#[test]
fn only_a_copy_with_all_data_becomes_the_keeper_and_admits_the_other() {
    let mut scene = stopped(&[SOURCE]);
    let ran_in = scene.epoch();
    assert!(scene.0.needs_keeper(GUEST, BoardSet(0)));
    assert_eq!(keep(&mut scene, DESTINATION), refused(Denied::NoData));
    assert_eq!(keep(&mut scene, SOURCE), DONE);
    assert_eq!(scene.0.guest(GUEST).unwrap().phase, Phase::Unowned);
    assert_eq!(
        (scene.epoch().0, scene.0.run_epoch(GUEST)),
        (ran_in.0 + 1, ran_in)
    );
    scene.in_sync(&[SOURCE, DESTINATION]);
    assert_eq!(scene.0.in_sync(GUEST).len(), 2);
    assert!(!scene.0.needs_keeper(GUEST, BoardSet(0)));
    assert!(scene.0.needs_keeper(GUEST, BoardSet::of(DESTINATION)));
}

#[test]
fn a_keeper_that_has_ended_changes_no_set() {
    let endings: [fn(&mut Scene); 3] = [
        |scene| assert_eq!(force(scene, SOURCE), DONE),
        |scene| scene.0.reform(SOURCE),
        |scene| {
            let (guest, epoch, is_outdated) = (GUEST, scene.epoch(), false);
            scene.order(Operation::EndKeeping {
                guest,
                epoch,
                is_outdated,
            });
        },
    ];
    for end in endings {
        let mut scene = stopped(&[SOURCE]);
        keep(&mut scene, SOURCE);
        end(&mut scene);
        assert_eq!(scene.0.keeper(GUEST), None);
        let before = scene.0.replicas(GUEST).cloned();
        scene.in_sync(&[SOURCE, DESTINATION]);
        assert_eq!(scene.0.replicas(GUEST).cloned(), before);
    }
}

#[test]
fn a_start_a_fence_and_a_deletion_end_the_keeper() {
    let endings: [fn(&mut Scene); 3] = [
        |scene| {
            want(scene, Wanted::Running);
            scene.apply(Command::Place {
                guest: GUEST,
                epoch: scene.epoch(),
                board: SOURCE,
                tenure: scene.0.tenure(SOURCE),
                reason: Reason::Placed,
            });
            assert_eq!(scene.0.run_epoch(GUEST), scene.epoch());
        },
        |scene| scene.fence(SOURCE),
        |scene| assert_eq!(scene.order(Operation::DeleteGuest { guest: GUEST }), DONE),
    ];
    for end in endings {
        let mut scene = stopped(&[SOURCE]);
        keep(&mut scene, SOURCE);
        end(&mut scene);
        assert_eq!(scene.0.keeper(GUEST), None);
    }
}

#[test]
fn a_request_from_before_a_force_is_refused() {
    let mut scene = stopped(&[SOURCE]);
    let earlier = request(&scene, SOURCE);
    force(&mut scene, SOURCE);
    assert_eq!(scene.order(earlier), refused(Denied::Outdated));
}

#[test]
fn a_copy_that_is_being_overwritten_cannot_be_forced() {
    let mut scene = stopped(&[SOURCE]);
    keep(&mut scene, SOURCE);
    assert_eq!(force(&mut scene, DESTINATION), refused(Denied::NoData));
    scene.fence(SOURCE);
    assert_eq!(force(&mut scene, DESTINATION), DONE);
}

#[test]
fn an_outdated_copy_is_not_tried_again_until_the_set_changes() {
    let mut scene = stopped(&[SOURCE, DESTINATION]);
    keep(&mut scene, SOURCE);
    let (guest, epoch, is_outdated) = (GUEST, scene.epoch(), true);
    scene.order(Operation::EndKeeping {
        guest,
        epoch,
        is_outdated,
    });
    assert_eq!(keep(&mut scene, SOURCE), refused(Denied::NoData));
    assert_eq!(keep(&mut scene, DESTINATION), DONE);
    scene.in_sync(&[DESTINATION, SOURCE]);
    assert!(scene.0.may_keep(GUEST, SOURCE));
}

#[test]
fn an_absent_member_is_replaced_only_after_a_keeper_has_done_without_it() {
    let mut scene = stopped(&[SOURCE, DESTINATION]);
    scene.fence(DESTINATION);
    assert!(
        !scene.0.needs_keeper(GUEST, BoardSet(0)),
        "it may be back soon"
    );
    assert_eq!(scene.0.vacancy(GUEST).unwrap().board, DESTINATION);
    let volunteer = |scene: &mut Scene| {
        let (guest, generation) = (GUEST, scene.0.replicas(GUEST).unwrap().generation);
        scene.order(Operation::RebuildReplica {
            guest,
            generation,
            board: THIRD,
        })
    };
    assert_eq!(volunteer(&mut scene), refused(Denied::Outdated));
    keep(&mut scene, SOURCE);
    scene.in_sync(&[SOURCE]);
    assert_eq!(volunteer(&mut scene), DONE);
    assert!(scene.0.incomplete_copies(GUEST).has(THIRD));
    assert_eq!(
        scene.0.replicas(GUEST).unwrap().leaving(),
        Some(DESTINATION)
    );
}

#[test]
fn a_stopped_guest_keeps_only_a_copy_that_has_all_data() {
    let mut scene = stopped(&[SOURCE]);
    let localize = |board| Operation::LocalizeStopped {
        guest: GUEST,
        board,
    };
    assert_eq!(scene.order(localize(DESTINATION)), refused(Denied::NoData));
    assert_eq!(scene.order(localize(SOURCE)), DONE);
    let (guest, to) = (GUEST, THIRD);
    assert_eq!(scene.order(Operation::ReplicateStopped { guest, to }), DONE);
    assert_eq!(scene.0.with_data(GUEST), BoardSet::of(SOURCE));
    assert!(scene.0.needs_keeper(GUEST, BoardSet(0)));
}

#[test]
fn a_guest_in_a_reused_slot_has_another_creation_id() {
    let mut scene = stopped(&[SOURCE]);
    assert!(scene.guest().has_run);
    let guest = scene.add("db");
    let first = scene.0.guest(guest).unwrap().clone();
    assert!(!first.has_run);
    scene.order(Operation::DeleteGuest { guest });
    assert_eq!(scene.add("db"), guest);
    assert!(scene.0.guest(guest).unwrap().created_at > first.created_at);
}

#[test]
fn snapshots_have_keepers_and_creation_ids() {
    let mut scene = stopped(&[SOURCE]);
    scene.add("db");
    keep(&mut scene, SOURCE);
    assert_eq!(reread(&scene.0), scene.0);
}

#[test]
fn a_board_that_a_copy_has_left_is_not_reused_once_a_namesake_was_given_up_there() {
    let mut scene = stopped(&[SOURCE, DESTINATION]);
    let boards = BoardSet::of(SOURCE) | BoardSet::of(THIRD);
    scene.order(Operation::Relocate {
        guest: GUEST,
        boards,
    });
    let guest = scene.add("db");
    assert!(scene.0.may_force_former(GUEST, DESTINATION));
    scene.add_volume(
        guest,
        test_kit::volume("data", VolumeKind::Local, DESTINATION.0),
    );
    assert!(scene.0.has_had_copy(GUEST, DESTINATION));
    assert!(!scene.0.may_force_former(GUEST, DESTINATION));
    scene.order(Operation::DeleteGuest { guest });
    assert!(!scene.0.may_force_former(GUEST, DESTINATION));
}

fn move_replica(scene: &mut Scene, from: BoardId, to: BoardId) -> Outcome {
    let guest = GUEST;
    scene.order(Operation::MoveReplica { guest, from, to })
}

#[test]
fn a_moved_copy_leaves_only_when_the_others_are_in_sync_and_it_is_not_the_keeper() {
    let mut scene = stopped(&[SOURCE, DESTINATION]);
    let set = |scene: &Scene| scene.0.replicas(GUEST).unwrap().clone();
    assert_eq!(move_replica(&mut scene, SOURCE, THIRD), DONE);
    assert_eq!(
        (set(&scene).leaving(), set(&scene).rules.copies),
        (Some(SOURCE), 2)
    );
    assert_eq!(scene.0.in_sync(GUEST).len(), 2);
    assert_eq!(
        move_replica(&mut scene, DESTINATION, THIRD),
        refused(Denied::Moving)
    );
    // That would leave one copy in sync.
    assert_eq!(
        move_replica(&mut scene, DESTINATION, SOURCE),
        refused(Denied::NoData)
    );

    assert_eq!(keep(&mut scene, SOURCE), DONE);
    scene.in_sync(&[SOURCE, DESTINATION, THIRD]);
    assert_eq!(set(&scene).leaving(), Some(SOURCE));
    scene.order(Operation::EndKeeping {
        guest: GUEST,
        epoch: scene.epoch(),
        is_outdated: false,
    });
    let moved = [DESTINATION, THIRD].into_iter().collect();
    assert_eq!((set(&scene).boards, set(&scene).members()), (moved, moved));
    assert!(set(&scene).former.is_empty() && scene.0.has_had_copy(GUEST, SOURCE));
}
