//! A guest starts with a further volume only from a copy that is known to have all of it.

use cluster_proto::ids::*;
use cluster_proto::placement::{Choice, choose};
use cluster_proto::state::types::*;
use test_kit::{create, keep, volume};

use crate::scene::{DESTINATION, GUEST, SOURCE, reread, stopped_guest};

type Scene = crate::scene::Scene<4, 9>;

const BOTH: [BoardId; 2] = [SOURCE, DESTINATION];

fn logs() -> Volume {
    volume("logs", VolumeKind::Replicated, SOURCE.0)
}

impl Scene {
    /// A guest that runs with `data` in sync on the first two boards.
    fn with_replicas() -> Self {
        let mut scene = Self::without_guests();
        scene.add("web");
        scene.run_with_volume(VolumeKind::Replicated);
        scene.in_sync(&BOTH);
        scene
    }

    fn gain_logs(&mut self, complete: &[BoardId]) {
        self.order(keep("logs", complete));
        self.add_volume(GUEST, logs());
    }

    fn end_run(&mut self) {
        let reason = Reason::Operator;
        self.observe(GUEST, Observation::Gone { reason });
    }

    fn lose_logs(&mut self, board: BoardId) {
        self.order(Operation::LackVolumes {
            guest: GUEST,
            board,
        });
    }

    fn joining(&self) -> Vec<bool> {
        self.0.volumes_of(GUEST).map(|it| it.is_joining).collect()
    }

    /// Adds a stopped guest that has `logs`, of which only the second board is known to have all data.
    fn add_logger(&mut self) -> GuestId {
        let mut logger = stopped_guest("logger", 64);
        logger.definition.volumes.extend([logs()]);
        logger.first_copy = Some(DESTINATION);
        let Outcome::Done { number } = self.order(create(logger)) else {
            panic!("the guest is refused");
        };
        GuestId(number)
    }
}

#[test]
fn only_the_boards_with_a_complete_copy_of_a_kept_volume_stay_in_sync() {
    let mut scene = Scene::with_replicas();
    scene.gain_logs(&[DESTINATION]);
    assert_eq!(reread(&scene.0), scene.0);
    scene.end_run();
    assert_eq!(scene.0.with_data(GUEST), BoardSet::of(DESTINATION));
}

#[test]
fn a_volume_is_joining_until_all_its_copies_are_in_sync() {
    let mut scene = Scene::with_replicas();
    scene.gain_logs(&BOTH);
    scene.end_run();
    scene.run(GUEST, SOURCE);
    scene.in_sync(&[SOURCE]);
    assert_eq!(scene.joining(), [false, true]);
    scene.in_sync(&BOTH);
    assert_eq!(scene.joining(), [false, false]);
}

#[test]
fn a_copy_is_chosen_if_only_joining_volumes_are_left() {
    let mut scene = Scene::with_replicas();
    scene.gain_logs(&[DESTINATION]);
    scene.end_run();
    scene.redefine(GUEST, |it| _ = it.volumes.remove(0));
    let set = scene.0.replicas(GUEST).unwrap();
    assert_eq!((set.forced, set.first), (true, DESTINATION));
    assert_eq!(scene.joining(), [false]);
}

#[test]
fn a_guest_restarts_as_it_was_until_a_board_with_its_data_has_its_new_volume() {
    let mut scene = Scene::with_replicas();
    scene.gain_logs(&[SOURCE]);
    scene.lose_logs(SOURCE);
    scene.end_run();
    assert!(matches!(choose(&scene.0, GUEST), Choice::Board(_)));
    assert!(scene.0.is_change_blocked(GUEST));
    scene.order(keep("logs", &[DESTINATION]));
    assert_eq!(scene.0.pending(GUEST), None);
    assert_eq!(scene.0.with_data(GUEST), BoardSet::of(DESTINATION));
}

#[test]
fn a_draft_cannot_declare_a_copy_complete() {
    let mut scene = Scene::with_replicas();
    let complete_on = CopyBoards::new(BoardSet::from_iter(BOTH));
    scene.add_volume(
        GUEST,
        Volume {
            complete_on,
            ..logs()
        },
    );
    assert_eq!(scene.0.provided_on(GUEST), Some(BoardSet(0)));
}

#[test]
fn a_volume_passes_to_a_guest_only_when_its_former_one_gives_it_up() {
    let mut scene = Scene::with_replicas();
    let logger = scene.add_logger();
    scene.add_volume(GUEST, logs());
    scene.end_run();
    assert_eq!(
        scene.0.former_user(GUEST, scene.0.pending(GUEST).unwrap()),
        Some(logger)
    );
    scene.order(Operation::DeleteGuest { guest: logger });
    assert_eq!(scene.0.pending(GUEST), None);
    assert_eq!(scene.0.with_data(GUEST), BoardSet::of(DESTINATION));
}

#[test]
fn first_replicas_do_not_wait_for_the_board_whose_failure_ends_the_run() {
    let mut scene = Scene::without_guests();
    scene.add("web");
    scene.run(GUEST, SOURCE);
    scene.gain_logs(&BOTH);
    scene.0.boards[SOURCE.at()].as_mut().unwrap().tenure = Tenure(0);
    scene.end_run();
    assert_eq!(scene.0.with_data(GUEST), BoardSet::of(DESTINATION));
}

#[test]
fn a_reform_prefers_no_copy_of_a_pending_volume() {
    for (complete, is_kept) in [(&BOTH[..], true), (&[SOURCE], false)] {
        let mut scene = Scene::with_replicas();
        scene.gain_logs(complete);
        scene.0.reform(SOURCE);
        assert_eq!(scene.0.is_change_blocked(GUEST), !is_kept);
    }
}

#[test]
fn a_change_that_is_dropped_leaves_the_volume_kept_as_it_was() {
    let mut scene = Scene::with_replicas();
    scene.gain_logs(&BOTH);
    scene.lose_logs(SOURCE);
    let (guest, expected) = (GUEST, scene.guest().revision);
    scene.order(Operation::DiscardChange { guest, expected });
    let kept = scene.0.kept_volumes().next().unwrap();
    assert_eq!(kept.current, BoardSet::of(DESTINATION));
}

#[test]
fn a_board_that_returns_counts_only_if_no_other_has_the_volume() {
    for (complete, left) in [(&BOTH[..], SOURCE), (&[DESTINATION], DESTINATION)] {
        let mut scene = Scene::with_replicas();
        scene.gain_logs(complete);
        scene.in_sync(&[SOURCE]);
        scene.in_sync(&BOTH);
        assert_eq!(scene.0.provided_on(GUEST), Some(BoardSet::of(left)));
    }
}

#[test]
fn a_later_change_leaves_a_volume_joining_while_a_board_has_not_marked_it() {
    let mut scene = Scene::with_replicas();
    scene.gain_logs(&BOTH);
    scene.end_run();
    scene.run(GUEST, SOURCE);
    scene.in_sync(&[SOURCE]);
    scene.end_run();
    scene.redefine(GUEST, |it| it.vcpus = 2);
    assert_eq!(scene.joining(), [false, true]);
}

#[test]
fn a_reform_right_after_the_change_does_not_forget_which_copy_is_complete() {
    let mut scene = Scene::with_replicas();
    scene.gain_logs(&[DESTINATION]);
    scene.end_run();
    scene.0.reform(SOURCE);
    assert_eq!(scene.0.with_data(GUEST), BoardSet::of(DESTINATION));
}
