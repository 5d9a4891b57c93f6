//! Boards create a volume only while nothing can have written to it, and grow one only where that is safe.

use cluster_proto::agent::VolumeJobs;
use cluster_proto::ids::*;
use cluster_proto::state::readiness::{VolumeReport, volume_wait};
use cluster_proto::state::types::*;
use test_kit::{create, volume};

use crate::scene::{DESTINATION, GUEST, SOURCE, reread, stopped_guest};

type Scene = crate::scene::Scene<3, 7>;

const THIRD: BoardId = BoardId(2);
const DONE: Outcome = Outcome::Done { number: GUEST.0 };

fn blank(name: &str, kind: VolumeKind) -> Volume {
    Volume {
        is_blank: true,
        size_mib: 4,
        ..volume(name, kind, SOURCE.0)
    }
}

impl Scene {
    fn with_blank(kind: VolumeKind) -> Self {
        let (mut scene, mut guest) = (Self::without_guests(), stopped_guest("db", 64));
        guest.definition.volumes.extend([blank("data", kind)]);
        assert_eq!(scene.order(create(guest)), DONE);
        scene
    }

    /// A guest that runs with `data` on the first two boards, and gets a blank volume `logs` at its next start.
    fn with_pending_blank() -> Self {
        let mut scene = Self::without_guests();
        scene.add("web");
        scene.run_with_volume(VolumeKind::Replicated);
        scene.in_sync(&[SOURCE, DESTINATION]);
        scene.add_volume(GUEST, blank("logs", VolumeKind::Replicated));
        scene
    }

    fn confirm_on(&mut self, board: BoardId) {
        let (guest, expected) = (GUEST, self.guest().revision);
        let confirmation = Operation::ConfirmCreated {
            guest,
            expected,
            board,
        };
        assert_eq!(self.order(confirmation), DONE);
    }

    fn stop(&mut self) {
        let reason = Reason::Operator;
        self.observe(GUEST, Observation::Gone { reason });
    }

    fn boards_where(&self, is_due: impl Fn(&VolumeJobs<'_, 4, 3, 7>, &Volume) -> bool) -> BoardSet {
        let has_job = |&board: &BoardId| {
            let state = &self.0;
            let jobs = VolumeJobs { state, board };
            jobs.volumes().any(|it| is_due(&jobs, it))
        };
        self.0.board_set().iter().filter(has_job).collect()
    }

    /// The boards that would create a volume if they lacked it.
    fn creators(&self) -> BoardSet {
        self.boards_where(|jobs, it| jobs.creation(it).is_some())
    }

    /// The boards that would grow a copy of 1 MiB.
    fn growers(&self) -> BoardSet {
        self.boards_where(|jobs, it| jobs.growth(it, 1 << 20).is_some())
    }

    fn must_wait_on(&self, board: BoardId) -> bool {
        volume_wait(&self.0, GUEST, board, &|_| VolumeReport::READY).is_some()
    }
}

fn both() -> BoardSet {
    BoardSet::from_iter([SOURCE, DESTINATION])
}

#[test]
fn a_guest_waits_for_its_blank_volume_which_is_created_only_until_all_copies_exist() {
    let mut scene = Scene::with_blank(VolumeKind::Replicated);
    assert_eq!(reread(&scene.0), scene.0);
    assert!(scene.must_wait_on(SOURCE));
    scene.confirm_on(SOURCE);
    assert!(!scene.must_wait_on(SOURCE) && scene.must_wait_on(DESTINATION));
    assert_eq!(scene.creators(), both());
    scene.confirm_on(DESTINATION);
    assert!(scene.creators().is_empty() && !scene.must_wait_on(DESTINATION));
}

#[test]
fn a_guest_gets_no_owner_that_has_yet_to_create_its_volume() {
    let mut scene = Scene::with_blank(VolumeKind::Local);
    let restore = Operation::Restore {
        guest: GUEST,
        id: MigrationId::of_file(5),
        class: scene.0.board(SOURCE).unwrap().capacity.class,
        to: None,
    };
    let why = Denied::NoData;
    assert_eq!(scene.order(restore), Outcome::Refused { why });

    scene.0.guest_mut(GUEST).unwrap().wanted = Wanted::Running;
    let runs_on = |scene: &mut Scene, board| {
        scene.run(GUEST, board);
        scene.guest().phase == Phase::Running
    };
    assert!(!runs_on(&mut scene, SOURCE));
    scene.confirm_on(SOURCE);
    assert!(!runs_on(&mut scene, DESTINATION));
    assert!(runs_on(&mut scene, SOURCE));
}

#[test]
fn no_board_creates_a_volume_that_may_have_been_written() {
    let (guest, board) = (GUEST, SOURCE);
    let ends: [&dyn Fn(&mut Scene); 3] = [
        &|it| {
            it.run(guest, board);
            it.in_sync(&[board]);
        },
        &|it| assert_eq!(it.order(Operation::Force { guest, board }), DONE),
        &|it| it.0.reform(board),
    ];
    for end in ends {
        let mut scene = Scene::with_blank(VolumeKind::Replicated);
        scene.0.guest_mut(guest).unwrap().wanted = Wanted::Running;
        scene.confirm_on(board);
        end(&mut scene);
        assert!(scene.creators().is_empty());
    }
}

#[test]
fn a_draft_cannot_make_an_existing_volume_blank() {
    let mut scene = Scene::with_blank(VolumeKind::Local);
    scene.confirm_on(SOURCE);
    let id = scene.0.definition(GUEST).volumes[0].id;
    assert_eq!(
        scene.redefine(GUEST, |it| it.volumes[0].is_blank = true),
        DONE
    );
    assert!(scene.creators().is_empty());

    assert_eq!(scene.order(Operation::DeleteGuest { guest: GUEST }), DONE);
    let mut heir = stopped_guest("heir", 64);
    let volumes = &mut heir.definition.volumes;
    volumes.extend([blank("data", VolumeKind::Local)]);
    assert_eq!(scene.order(create(heir)), DONE);
    assert_ne!(scene.0.definition(GUEST).volumes[0].id, id);
    assert_eq!(scene.0.copy_role(SOURCE, "data", id), CopyRole::Kept);
}

#[test]
fn a_confirmation_does_not_cover_the_volumes_of_a_later_change() {
    let mut scene = Scene::with_pending_blank();
    let (guest, expected, board) = (GUEST, scene.guest().revision, SOURCE);
    scene.confirm_on(board);
    scene.add_volume(guest, blank("more", VolumeKind::Replicated));
    let late = Operation::ConfirmCreated {
        guest,
        expected,
        board,
    };
    let why = Denied::Changed;
    assert_eq!(scene.order(late), Outcome::Refused { why });
    assert_eq!(scene.0.provided_on(guest), Some(BoardSet(0)));
}

#[test]
fn a_pending_blank_volume_takes_effect_only_where_it_is_confirmed() {
    let mut scene = Scene::with_pending_blank();
    scene.stop();
    assert!(scene.0.pending(GUEST).is_some() && !scene.must_wait_on(SOURCE));
    scene.confirm_on(DESTINATION);
    assert!(scene.0.pending(GUEST).is_none());
    assert_eq!(scene.0.with_data(GUEST), BoardSet::of(DESTINATION));
}

#[test]
fn a_guest_restarts_without_a_local_volume_that_its_board_has_not_created() {
    let mut scene = Scene::without_guests();
    scene.add("web");
    scene.run_with_volume(VolumeKind::Local);
    scene.add_volume(GUEST, blank("logs", VolumeKind::Local));
    scene.stop();
    assert!(scene.0.pending(GUEST).is_some() && !scene.must_wait_on(SOURCE));
    scene.confirm_on(SOURCE);
    assert!(scene.0.pending(GUEST).is_none() && scene.creators().is_empty());
}

#[test]
fn a_volume_stays_blank_while_an_in_sync_member_lacks_it() {
    let mut scene = Scene::with_pending_blank();
    scene.redefine(GUEST, |it| it.volumes.truncate(1));
    scene.stop();
    scene.add_volume(GUEST, blank("logs", VolumeKind::Replicated));
    scene.confirm_on(SOURCE);
    scene.run(GUEST, SOURCE);
    assert_eq!(scene.creators(), both());
    scene.in_sync(&[SOURCE]);
    assert!(scene.creators().is_empty());
}

#[test]
fn a_pending_volume_stays_blank_for_a_board_that_takes_a_copy_over() {
    let mut scene = Scene::with_pending_blank();
    both().iter().for_each(|it| scene.confirm_on(it));
    let (guest, from, to) = (GUEST, DESTINATION, THIRD);
    assert_eq!(
        scene.order(Operation::MoveReplica { guest, from, to }),
        DONE
    );
    assert!(scene.creators().has(to));
    scene.confirm_on(to);
    assert_eq!(scene.0.provided_on(guest), Some(scene.0.board_set()));

    scene.0.reform(SOURCE);
    assert!(scene.creators().is_empty());
}

#[test]
fn only_the_owner_grows_the_volume_of_a_guest_that_has_one() {
    let mut scene = Scene::with_pending_blank();
    scene.redefine(GUEST, |it| it.volumes.truncate(1));
    let (guest, volume) = (GUEST, scene.0.definition(GUEST).volumes[0].id);
    assert!(scene.growers().is_empty());
    for mib in [800, 8] {
        assert_eq!(
            scene.order(Operation::GrowVolume { guest, volume, mib }),
            DONE
        );
    }
    assert_eq!(scene.growers(), BoardSet::of(SOURCE));
    scene.redefine(guest, |it| it.volumes[0].size_mib = 0);
    scene.stop();
    assert_eq!(scene.0.definition(guest).volumes[0].size_mib, 8);
    assert_eq!(scene.growers(), both());
}
