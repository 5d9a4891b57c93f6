//! Moves in the cluster state: what may be ordered, what ends one, and which copy is the guest.

use cluster_proto::ids::{BoardId, GuestId, Incarnation, MigrationId};
use cluster_proto::limits::{DOWNTIME_MS_MAX, DOWNTIME_MS_MIN};
use cluster_proto::placement::{Choice, Verdict, choose, choose_live, verdict, verdict_live, why};
use cluster_proto::state::types::{
    Command, Denied, EventKind, Incompatibility, Observation, Operation, Origin, Outcome, Phase,
    Reason, Replica, SetChange, VolumeKind,
};

use crate::scene::{DESTINATION, GUEST, SOURCE, Scene};

/// A scene in which the guest is on its way to [`DESTINATION`].
fn moving() -> (Scene, MigrationId) {
    let mut scene = Scene::new();
    assert_eq!(
        scene.migrate(Some(DESTINATION)),
        Outcome::Done { number: 0 }
    );
    let id = scene.moving().expect("just ordered");
    assert_eq!(
        id,
        MigrationId(scene.0.index.0),
        "a move has its decree's index"
    );
    (scene, id)
}

fn refused(why: Denied) -> Outcome {
    Outcome::Refused { why }
}

#[test]
fn an_order_that_cannot_be_says_why() {
    let mut scene = Scene::new();
    let unknown = Operation::Migrate {
        guest: GuestId(3),
        to: None,
        downtime: None,
    };
    assert_eq!(scene.order(unknown), refused(Denied::Unknown));
    assert_eq!(scene.migrate(Some(BoardId(3))), refused(Denied::Unknown));
    assert_eq!(scene.migrate(Some(SOURCE)), refused(Denied::AlreadyThere));
    for downtime in [0, DOWNTIME_MS_MIN - 1, DOWNTIME_MS_MAX + 1] {
        let order = Operation::Migrate {
            guest: GUEST,
            to: None,
            downtime: Some(downtime),
        };
        assert_eq!(scene.order(order), refused(Denied::Invalid));
        let drain = Operation::Drain {
            board: SOURCE,
            on: true,
            downtime: Some(downtime),
        };
        assert_eq!(scene.order(drain), refused(Denied::Invalid));
    }
    let cancel = Operation::CancelMove { guest: GUEST };
    assert_eq!(scene.order(cancel), refused(Denied::NotMoving));
    scene.fence(DESTINATION);
    assert_eq!(scene.migrate(Some(DESTINATION)), refused(Denied::NoBoard));
    scene.fence(BoardId(2));
    assert_eq!(scene.migrate(None), refused(Denied::NoBoard));
    scene.fence(SOURCE);
    assert_eq!(scene.migrate(None), refused(Denied::NotRunning));
    scene.order(Operation::Restart { guest: GUEST });
    scene.run_with_volume(VolumeKind::Local);
    assert_eq!(scene.migrate(None), refused(Denied::LocalVolume));
    assert_eq!(scene.moving(), None);
}

#[test]
fn a_guest_that_moves_is_not_sent_elsewhere() {
    let (mut scene, id) = moving();
    assert_eq!(scene.migrate(Some(BoardId(2))), refused(Denied::Moving));
    assert_eq!(scene.migrate(None), Outcome::Done { number: 0 });
    scene.send(BoardId(2));
    assert_eq!(scene.moving(), Some(id));
}

#[test]
fn the_destination_that_has_all_has_the_guest() {
    let (mut scene, id) = moving();
    let before = scene.epoch();
    scene.hand(before, Some(id));
    assert_eq!(scene.epoch().0, before.0 + 1);
    let guest = scene.guest();
    assert_eq!((guest.owner, guest.phase), (DESTINATION, Phase::Starting));
    assert_eq!(guest.tenure, scene.0.tenure(DESTINATION));
    assert_eq!(guest.origin, Origin::Arrived { id });
    assert_eq!((scene.moving(), guest.stays), (None, 0));
    assert_eq!(
        scene.last(),
        (EventKind::Handed, Reason::Operator, DESTINATION)
    );
    // Whoever asks again, or asks to keep it, is too late.
    let after = scene.0.guests.clone();
    scene.hand(before, Some(id));
    scene.hand(before, None);
    assert_eq!(scene.0.guests, after);
    // It fails there, and starts anew from its images.
    scene.observe(
        GUEST,
        Observation::Gone {
            reason: Reason::StartFailed,
        },
    );
    scene.run(GUEST, BoardId(2));
    assert_eq!(scene.guest().origin, Origin::Fresh {});
}

#[test]
fn of_two_questions_the_first_decides() {
    let (mut scene, id) = moving();
    let before = scene.epoch();
    scene.hand(before, None);
    let kept = |scene: &Scene| {
        let guest = scene.guest();
        assert_eq!((guest.owner, guest.phase), (SOURCE, Phase::Running));
        assert_eq!(guest.origin, Origin::Kept {});
        assert_eq!(scene.epoch().0, before.0 + 1);
        assert_eq!((scene.moving(), guest.stays), (None, 1));
    };
    kept(&scene);
    assert_eq!(scene.last().0, EventKind::Stayed);
    scene.hand(before, Some(id));
    kept(&scene);
}

#[test]
fn whoever_takes_a_drain_back_keeps_the_guest_that_was_leaving() {
    let drain = |on| Operation::Drain {
        board: SOURCE,
        on,
        downtime: None,
    };
    let mut scene = Scene::new();
    scene.order(drain(true));
    scene.send(DESTINATION);
    assert!(scene.moving().is_some());
    scene.order(drain(false));
    assert_eq!(scene.moving(), None);
    assert_eq!(scene.last(), (EventKind::Stayed, Reason::Operator, SOURCE));
    // An operator's own order to move it stands.
    scene.migrate(Some(DESTINATION));
    scene.order(drain(false));
    assert!(scene.moving().is_some());
}

#[test]
fn a_question_about_another_move_keeps_the_guest() {
    let (mut scene, first) = moving();
    assert_eq!(
        scene.order(Operation::CancelMove { guest: GUEST }),
        Outcome::Done { number: 0 }
    );
    assert_eq!(scene.last(), (EventKind::Stayed, Reason::Operator, SOURCE));
    assert_eq!(
        scene.migrate(Some(DESTINATION)),
        Outcome::Done { number: 0 }
    );
    assert!(scene.moving().is_some_and(|second| second != first));
    scene.hand(scene.epoch(), Some(first));
    assert_eq!(scene.guest().owner, SOURCE);
    assert_eq!(scene.guest().origin, Origin::Kept {});
    assert_eq!(scene.moving(), None);
}

#[test]
fn a_question_after_the_order_was_cancelled_keeps_the_guest() {
    let (mut scene, id) = moving();
    scene.order(Operation::CancelMove { guest: GUEST });
    let before = scene.epoch();
    scene.hand(before, Some(id));
    assert_eq!(scene.epoch().0, before.0 + 1);
    assert_eq!(scene.guest().owner, SOURCE);
    assert_eq!(scene.guest().stays, 1, "it counts once");
    assert_eq!(scene.guest().stay, Reason::Operator);
}

#[test]
fn whatever_changes_the_owner_or_the_phase_ends_the_move() {
    let (mut scene, _) = moving();
    scene.fence(SOURCE);
    assert_eq!(
        (scene.guest().phase, scene.moving()),
        (Phase::Unowned, None)
    );
    let (mut scene, _) = moving();
    scene.observe(
        GUEST,
        Observation::Gone {
            reason: Reason::Crashed,
        },
    );
    assert_eq!(
        (scene.guest().phase, scene.moving()),
        (Phase::Unowned, None)
    );
    let (mut scene, id) = moving();
    let before = scene.epoch();
    scene.order(Operation::Restart { guest: GUEST });
    assert_eq!(
        (scene.guest().phase, scene.moving()),
        (Phase::Leaving, None)
    );
    scene.hand(before, Some(id));
    assert_eq!((scene.guest().owner, scene.epoch()), (SOURCE, before));
}

#[test]
fn a_destination_that_is_put_out_ends_the_move_and_nothing_else() {
    let (mut scene, id) = moving();
    let before = scene.epoch();
    scene.fence(BoardId(2));
    assert_eq!(scene.moving(), Some(id));
    scene.fence(DESTINATION);
    assert_eq!((scene.moving(), scene.epoch()), (None, before));
    let guest = scene.guest();
    assert_eq!((guest.owner, guest.phase), (SOURCE, Phase::Running));
    assert_eq!((guest.stays, guest.stay), (1, Reason::DestinationLost));
}

#[test]
fn an_owner_gives_up_the_move_that_it_names_and_no_other() {
    let (mut scene, id) = moving();
    let reason = Reason::NotConverged;
    let stays = |id| Observation::Stays { id, reason };
    scene.observe(GUEST, stays(MigrationId(id.0 + 1)));
    assert_eq!(scene.moving(), Some(id));
    scene.observe(GUEST, stays(id));
    assert_eq!(scene.last(), (EventKind::Stayed, reason, SOURCE));
    let explained = why(&scene.0, GUEST).expect("known");
    assert_eq!((explained.moving, explained.stays), (None, 1));
    assert_eq!(explained.stay, reason);
}

#[test]
fn after_a_board_that_would_not_take_it_another_has_its_turn() {
    let (mut scene, id) = moving();
    let refuse = |scene: &mut Scene, id| {
        let reason = Reason::DestinationRefused;
        scene.observe(GUEST, Observation::Stays { id, reason });
    };
    refuse(&mut scene, id);
    assert_eq!(choose_live(&scene.0, GUEST), Some(BoardId(2)));
    scene.send(BoardId(2));
    let id = scene.moving().expect("it fits");
    refuse(&mut scene, id);
    assert_eq!(choose_live(&scene.0, GUEST), Some(DESTINATION));
    // A drain that is ordered now begins with the best one.
    scene.fence(DESTINATION);
    assert_eq!(choose_live(&scene.0, GUEST), Some(BoardId(2)), "or none");
}

#[test]
fn a_guest_on_its_way_has_its_room_at_both_ends() {
    let (mut scene, _) = moving();
    let left = |scene: &Scene, guest, board| match verdict(&scene.0, guest, board) {
        Verdict::Fits { left } | Verdict::Memory { left, .. } => left,
        other => panic!("{other:?}"),
    };
    let other = scene.add("other");
    assert_eq!(left(&scene, other, SOURCE), 1_024 - 800);
    assert_eq!(left(&scene, other, DESTINATION), 1_024 - 800);
    assert_eq!(left(&scene, GUEST, DESTINATION), 1_024 - 400, "its own");
    assert_eq!(choose(&scene.0, other), Choice::Board(BoardId(2)));
    for place in [0, 1] {
        if let Some(guest) = &mut scene.0.guests[place].guest {
            guest.settings.apart = 7;
        }
    }
    assert_eq!(verdict(&scene.0, other, DESTINATION), Verdict::Apart(GUEST));
}

#[test]
fn a_guest_goes_on_within_its_class_only() {
    let mut scene = Scene::new();
    assert_eq!(choose_live(&scene.0, GUEST), Some(DESTINATION));
    if let Some(board) = &mut scene.0.boards[1] {
        board.capacity.class.frequency = 2;
    }
    assert_eq!(choose_live(&scene.0, GUEST), Some(BoardId(2)));
    assert_eq!(
        verdict_live(&scene.0, GUEST, DESTINATION),
        Verdict::Class(Incompatibility::Frequency { need: 0, has: 2 })
    );
    assert_eq!(scene.migrate(Some(DESTINATION)), refused(Denied::NoBoard));
    assert!(matches!(
        verdict(&scene.0, GUEST, DESTINATION),
        Verdict::Fits { .. }
    ));
}

#[test]
fn the_largest_guest_on_its_way_fits_a_page() {
    let (mut scene, id) = moving();
    let guest = scene.0.guest_mut(GUEST).unwrap();
    guest.name = "n"
        .repeat(guest.name.capacity())
        .as_str()
        .try_into()
        .expect("full");
    guest.origin = Origin::Arrived { id };
    let line = &mut scene.0.definition_mut(GUEST).unwrap().command_line;
    *line = "x"
        .repeat(line.capacity())
        .as_str()
        .try_into()
        .expect("full");
    assert_eq!(crate::scene::reread(&scene.0), scene.0);
}

#[test]
fn how_long_a_guest_may_be_still_is_in_the_order_of_its_move() {
    let mut scene = Scene::new();
    let of_order = |scene: &Scene| scene.guest().moving.as_ref().and_then(|it| it.downtime);
    let order = |downtime| Operation::Migrate {
        guest: GUEST,
        to: Some(DESTINATION),
        downtime,
    };
    let done = Outcome::Done { number: 0 };
    assert_eq!(scene.order(order(Some(DOWNTIME_MS_MIN))), done);
    assert_eq!(of_order(&scene), Some(DOWNTIME_MS_MIN));
    // The same again is no other order; another is.
    assert_eq!(scene.order(order(None)), done);
    assert_eq!(
        scene.order(order(Some(DOWNTIME_MS_MAX))),
        refused(Denied::Moving)
    );
    scene.order(Operation::CancelMove { guest: GUEST });
    assert_eq!(scene.order(order(None)), done);
    assert_eq!(of_order(&scene), None);
    scene.order(Operation::CancelMove { guest: GUEST });
    let drain = |on, downtime| Operation::Drain {
        board: SOURCE,
        on,
        downtime,
    };
    scene.order(drain(true, Some(DOWNTIME_MS_MAX)));
    scene.send(DESTINATION);
    assert_eq!(of_order(&scene), Some(DOWNTIME_MS_MAX));
    scene.order(Operation::CancelMove { guest: GUEST });
    // What a drain allowed ends with it.
    scene.order(drain(false, None));
    scene.send(DESTINATION);
    assert_eq!(of_order(&scene), None);
}

/// A guest whose volumes are on two boards goes to the other one, and only as long as that has all of its data.
#[test]
fn replicated_volumes_say_where_a_guest_may_go() {
    let mut scene = Scene::new();
    scene.fence(SOURCE);
    scene.run_with_volume(VolumeKind::Replicated);
    assert_eq!(scene.migrate(None), refused(Denied::NoBoard));

    let in_sync = |scene: &mut Scene, boards: &[BoardId]| {
        let from = scene.0.replicas(GUEST).expect("a volume").generation;
        let replica = |board: &BoardId| Replica {
            board: *board,
            incarnation: Incarnation(1),
            name: 7,
        };
        let change = SetChange {
            sizes: [1].into_iter().collect(),
            from,
            to: from + 1,
            in_sync: boards.iter().map(replica).collect(),
        };
        scene.observe(GUEST, Observation::Replicated { change });
    };
    in_sync(&mut scene, &[SOURCE, DESTINATION]);
    let other = scene.migrate(Some(BoardId(2)));
    assert_eq!(other, refused(Denied::NoBoard));
    assert_eq!(scene.migrate(None), Outcome::Done { number: 0 });
    let hand = |scene: &mut Scene| {
        let order = scene.0.guest(GUEST).and_then(|it| it.moving.clone());
        let epoch = scene.0.epoch(GUEST);
        scene.apply(Command::Hand {
            guest: GUEST,
            epoch,
            complete: order.map(|it| it.id),
            reason: Reason::None,
        });
        let guest = scene.0.guest(GUEST).expect("it is there");
        (guest.owner, guest.stay)
    };
    in_sync(&mut scene, &[SOURCE]);
    assert_eq!(hand(&mut scene), (SOURCE, Reason::OldVolumes));
    in_sync(&mut scene, &[SOURCE, DESTINATION]);
    assert_eq!(scene.migrate(None), Outcome::Done { number: 0 });
    assert_eq!(hand(&mut scene), (DESTINATION, Reason::None));
}
