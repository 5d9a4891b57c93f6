//! Copies of a guest's volumes in the cluster state: a second one comes and goes while the guest runs, and a lost one
//! is taken over.

use cluster_proto::ids::*;
use cluster_proto::placement::{Choice, choose, pinned_by_volume};
use cluster_proto::state::types::*;
use test_kit::volume;

use crate::scene::{DESTINATION, GUEST, SOURCE, Scene};

const THIRD: BoardId = BoardId(2);
const DONE: Outcome = Outcome::Done { number: 0 };
const REPLICATE: Operation = Operation::Replicate {
    guest: GUEST,
    to: DESTINATION,
};
const LOCALIZE: Operation = Operation::Localize { guest: GUEST };

fn refused(why: Denied) -> Outcome {
    Outcome::Refused { why }
}

fn with(kind: VolumeKind) -> Scene {
    let mut scene = Scene::new();
    scene.fence(SOURCE);
    scene.run_with_volume(kind);
    scene
}

/// The guest has gone to the other board with its local volume.
fn moved() -> Scene {
    let mut scene = with(VolumeKind::Local);
    assert_eq!(scene.order(REPLICATE), DONE);
    assert_eq!(scene.0.with_data(GUEST), BoardSet(SOURCE.bit()));
    assert_eq!(scene.migrate(Some(DESTINATION)), refused(Denied::NoBoard));
    scene.in_sync(&[SOURCE, DESTINATION]);
    assert_eq!(scene.migrate(Some(DESTINATION)), DONE);
    assert_eq!(scene.order(LOCALIZE), refused(Denied::Moving));
    scene.hand(scene.epoch(), scene.moving());
    assert_eq!(scene.order(LOCALIZE), refused(Denied::NotRunning));
    scene.observe(GUEST, Observation::Running {});
    assert_eq!(scene.order(LOCALIZE), DONE);
    scene
}

#[test]
fn a_local_volume_moves_with_its_guest_and_holds_it_there() {
    let mut scene = moved();
    assert_eq!(pinned_by_volume(&scene.0, GUEST), Some(DESTINATION));
    assert_eq!(scene.0.replicas(GUEST), None);
    scene.fence(DESTINATION);
    assert_eq!(choose(&scene.0, GUEST), Choice::Nowhere);
}

#[test]
fn a_guest_that_is_described_anew_finds_its_volume_where_that_has_moved() {
    for (name, home) in [("data", DESTINATION), ("other", SOURCE)] {
        let mut scene = moved();
        let volumes = [volume(name, VolumeKind::Local, SOURCE.0)].into();
        let describe = |it: &mut Definition| (it.volumes, it.described_home) = (volumes, None);
        assert_eq!(scene.redefine(GUEST, describe), DONE);
        let its = &scene.0.pending(GUEST).expect("it runs").volumes[0];
        assert_eq!(scene.0.boards_of(its), BoardSet(home.bit()));
        let replicate = Operation::Replicate {
            guest: GUEST,
            to: THIRD,
        };
        assert_eq!(scene.order(replicate), refused(Denied::Invalid));
        scene.observe(
            GUEST,
            Observation::Gone {
                reason: Reason::Operator,
            },
        );
        assert_eq!(pinned_by_volume(&scene.0, GUEST), Some(home));
        assert_eq!(scene.0.current_home(GUEST, SOURCE), home);
    }
}

#[test]
fn only_a_copy_that_is_known_to_have_everything_becomes_the_only_one() {
    let mut scene = with(VolumeKind::Replicated);
    assert_eq!(scene.order(REPLICATE), refused(Denied::Invalid));
    assert_eq!(scene.order(LOCALIZE), refused(Denied::NoData));
    scene.in_sync(&[SOURCE]);
    let protect = |wanted| Operation::Protect {
        guest: GUEST,
        wanted,
    };
    scene.order(protect(Protection::Memory));
    assert_eq!(scene.order(LOCALIZE), refused(Denied::LocalVolume));
    scene.order(protect(Protection::None));
    assert_eq!(scene.order(LOCALIZE), DONE);
}

#[test]
fn a_change_keeps_one_copy_only_of_a_guest_that_has_ended_and_where_all_data_is() {
    let replaced = |name: &str, board: BoardId, has_ended| {
        let mut scene = with(VolumeKind::Replicated);
        scene.in_sync(&[SOURCE]);
        if has_ended {
            let reason = Reason::Operator;
            scene.observe(GUEST, Observation::Gone { reason });
        }
        scene.redefine(GUEST, |it| {
            it.volumes = [volume(name, VolumeKind::Local, board.0)].into()
        })
    };
    assert_eq!(replaced("data", SOURCE, false), refused(Denied::NoData));
    assert_eq!(replaced("data", DESTINATION, true), refused(Denied::NoData));
    assert_eq!(replaced("data", SOURCE, true), DONE);
    assert_eq!(replaced("other", DESTINATION, false), DONE);
}

#[test]
fn a_third_copy_is_chosen_by_the_ledger_only_before_the_first_use() {
    let rules = |copies, min_copies| Operation::SetRules {
        guest: GUEST,
        rules: ReplicaRules {
            copies,
            min_copies,
            ..ReplicaRules::DEFAULT
        },
    };
    let keep_on = |boards: &[BoardId]| Operation::Relocate {
        guest: GUEST,
        boards: boards.iter().copied().collect(),
    };
    let all = [SOURCE, DESTINATION, THIRD];
    let mut scene = with(VolumeKind::Replicated);
    for (copies, min_copies) in [(1, 1), (4, 1), (2, 3)] {
        assert_eq!(
            scene.order(rules(copies, min_copies)),
            refused(Denied::Invalid)
        );
    }
    assert_eq!(scene.order(rules(3, 3)), DONE);
    scene.in_sync(&[SOURCE, THIRD, THIRD]);
    assert!(scene.0.in_sync(GUEST).is_empty(), "nobody counts twice");
    scene.in_sync(&all);
    assert_eq!(scene.0.in_sync(GUEST), all.into_iter().collect());
    assert_eq!(scene.order(rules(2, 1)), refused(Denied::Invalid));
    assert_eq!(scene.order(keep_on(&all[1..])), refused(Denied::NoData));
    assert_eq!(scene.order(keep_on(&all[..1])), refused(Denied::NoBoard));
    assert_eq!(scene.order(keep_on(&all[..2])), DONE);
    let (what, _, board) = scene.last();
    assert_eq!((what, board), (EventKind::OutOfStep, THIRD));
    let set = scene.0.replicas(GUEST).expect("it has some");
    assert_eq!((set.rules.copies, set.rules.min_copies), (2, 2));
    assert_eq!(scene.order(keep_on(&all)), DONE);
    assert_eq!(scene.0.lagging(GUEST), BoardSet::of(THIRD));
}

#[test]
fn a_copy_is_taken_over_once_and_only_while_it_is_lost() {
    let mut scene = with(VolumeKind::Replicated);
    scene.in_sync(&[SOURCE]);
    let volunteer = |generation| Operation::RebuildReplica {
        guest: GUEST,
        generation,
        board: THIRD,
    };
    assert_eq!(
        scene.order(volunteer(1)),
        refused(Denied::Outdated),
        "it is being brought up to date"
    );
    let decline = |board| Operation::Decline {
        guest: GUEST,
        board,
        why: Some(ReplicaObstacle::NoRoom),
    };
    assert_eq!(scene.order(decline(SOURCE)), refused(Denied::NoBoard));
    assert_eq!(scene.order(decline(DESTINATION)), DONE);
    assert_eq!(scene.order(volunteer(0)), refused(Denied::Outdated));
    assert_eq!(scene.order(volunteer(1)), DONE);
    assert_eq!(scene.last(), (EventKind::Rebuilding, Reason::None, THIRD));
    assert_eq!(scene.order(volunteer(1)), refused(Denied::Outdated));
    let set = scene.0.replicas(GUEST).expect("it has some");
    assert_eq!(set.staying(), [SOURCE, THIRD].into_iter().collect());
    assert_eq!(set.leaving(), Some(DESTINATION));
}

#[test]
fn rules_out_of_their_range_are_refused() {
    let mut scene = with(VolumeKind::Replicated);
    for (min_copies, timeout_s, is_taken) in [
        (0, 10, false),
        (3, 10, false),
        (1, 0, false),
        (1, 601, false),
        (2, 600, true),
    ] {
        let rules = ReplicaRules {
            copies: 2,
            min_copies,
            patience_s: timeout_s,
            replace_after_s: 0,
        };
        let outcome = scene.order(Operation::SetRules {
            guest: GUEST,
            rules,
        });
        assert_eq!(outcome == DONE, is_taken, "{rules:?}");
    }
}
