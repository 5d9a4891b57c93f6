//! The cluster state knows each volume by its ID, from its creation until the last board has deleted it.

use cluster_proto::ids::*;
use cluster_proto::state::types::*;
use test_kit::{create, redefine, volume};

use crate::scene::{DESTINATION, GUEST, SOURCE, reread, stopped_guest};

/// Three definitions, and four volumes.
type Scene = crate::scene::Scene<3, 4>;

const THIRD: BoardId = BoardId(2);
const DELETED: CopyRole = CopyRole::Deleted {
    unless_snapshot: false,
};

fn name(text: &str) -> Name {
    text.try_into().unwrap()
}

impl Scene {
    #[track_caller]
    fn done(&mut self, operation: Operation) {
        let outcome = self.order(operation);
        assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
    }

    /// Creates a stopped guest whose volume `data` starts on `board`, and returns the volume's ID.
    fn add_with_data(&mut self, guest: &str, kind: VolumeKind, board: BoardId) -> VolumeId {
        let mut new = stopped_guest(guest, 64);
        new.definition
            .volumes
            .extend([volume("data", kind, board.0)]);
        self.done(create(new));
        self.0.volume_on("data", BoardSet::of(board)).unwrap()
    }

    /// Has a replicated volume `data` kept on the first two boards.
    fn with_kept_volume() -> (Self, VolumeId) {
        let mut scene = Self::without_guests();
        let id = scene.add_with_data("db", VolumeKind::Replicated, SOURCE);
        scene.done(Operation::DeleteGuest { guest: GUEST });
        (scene, id)
    }

    fn record(&mut self, text: &str, bits: u64) {
        let volume = DetachedVolume {
            id: VolumeId::from_random(bits),
            name: name(text),
            fate: VolumeFate::Kept,
            boards: BoardSet::of(SOURCE),
            current: BoardSet::of(SOURCE),
        };
        self.done(Operation::RecordVolume { volume });
    }

    fn delete(&mut self, id: VolumeId, boards: BoardSet) -> Outcome {
        let name = name("data");
        self.order(Operation::DeleteVolume { id, name, boards })
    }

    fn confirm(&mut self, board: BoardId, id: VolumeId) {
        let volumes = [id].into_iter().collect();
        self.done(Operation::ConfirmAbsent { board, volumes });
    }

    fn roles(&self, id: VolumeId) -> [CopyRole; 3] {
        [SOURCE, DESTINATION, THIRD].map(|board| self.0.copy_role(board, "data", id))
    }

    fn kept(&self) -> Vec<&str> {
        self.0.kept_volumes().map(|it| it.name.as_str()).collect()
    }
}

#[test]
fn a_volume_outlives_its_guest_and_passes_to_the_next_with_its_id() {
    let (mut scene, id) = Scene::with_kept_volume();
    assert_eq!(
        scene.roles(id),
        [CopyRole::Kept, CopyRole::Kept, CopyRole::Former]
    );
    assert_eq!(reread(&scene.0), scene.0);
    assert_eq!(
        scene.add_with_data("heir", VolumeKind::Local, DESTINATION),
        id
    );
    assert_eq!(
        scene.roles(id),
        [
            CopyRole::Former,
            CopyRole::Attached(GUEST),
            CopyRole::Former
        ]
    );
    assert!(scene.0.detached.is_empty());
    let why = Denied::Unknown;
    assert_eq!(
        scene.delete(id, scene.0.board_set()),
        Outcome::Refused { why }
    );
}

#[test]
fn a_namesake_on_another_board_is_another_volume() {
    let (mut scene, id) = Scene::with_kept_volume();
    assert_ne!(scene.add_with_data("other", VolumeKind::Local, THIRD), id);
    assert_eq!(scene.kept(), ["data"]);
}

#[test]
fn a_deletion_lasts_until_each_board_has_confirmed_it_and_frees_the_name_at_once() {
    let (mut scene, id) = Scene::with_kept_volume();
    scene.0.disks.pools = scene.0.board_set();
    scene.delete(id, scene.0.board_set());
    assert_eq!(scene.roles(id), [DELETED; 3]);
    let new = scene.add_with_data("db", VolumeKind::Replicated, SOURCE);
    assert_ne!(new, id);
    scene.confirm(SOURCE, id);
    scene.confirm(THIRD, id);
    scene.confirm(DESTINATION, new);
    assert_eq!(
        scene.roles(id),
        [CopyRole::Foreign, DELETED, CopyRole::Foreign]
    );
    scene.confirm(DESTINATION, id);
    assert!(scene.0.detached.is_empty());
    assert_eq!(scene.roles(new)[..2], [CopyRole::Attached(GUEST); 2]);
}

#[test]
fn a_copy_that_is_wanted_again_is_not_deleted() {
    let (mut scene, id) = Scene::with_kept_volume();
    scene.delete(id, BoardSet::of(DESTINATION));
    assert_eq!(scene.roles(id)[..2], [CopyRole::Kept, DELETED]);
    assert_eq!(
        scene.add_with_data("db", VolumeKind::Replicated, SOURCE),
        id
    );
    assert_eq!(scene.roles(id)[1], CopyRole::Attached(GUEST));
    scene.done(Operation::DeleteGuest { guest: GUEST });
    assert_eq!(scene.roles(id)[1], CopyRole::Kept);
    scene.confirm(DESTINATION, id);
    assert_eq!(scene.roles(id)[1], CopyRole::Kept);
}

#[test]
fn a_kept_volume_is_outdated_once_a_copy_that_may_have_been_newer_is_gone() {
    let (one, other) = (BoardSet::of(SOURCE), BoardSet::of(DESTINATION));
    // The complete copies, and whether the volume is outdated once the first copy is lost, or else deleted.
    for (current, expected) in [
        (one, [true, true]),
        (other, [false, false]),
        (one | other, [false, false]),
        (BoardSet(0), [true, false]),
    ] {
        let are_outdated = [false, true].map(|is_deleted| {
            let (mut scene, id) = Scene::with_kept_volume();
            scene.0.detached[0].current = current;
            if is_deleted {
                scene.delete(id, one);
            }
            scene.confirm(SOURCE, id);
            assert_eq!(scene.roles(id)[1], CopyRole::Kept);
            assert_eq!(reread(&scene.0), scene.0);
            scene.0.kept_volumes().any(DetachedVolume::is_outdated)
        });
        assert_eq!(are_outdated, expected, "{current:?}");
    }
}

#[test]
fn a_reform_deletes_nothing() {
    let (mut scene, id) = Scene::with_kept_volume();
    scene.record("spare", 7);
    scene.delete(id, scene.0.board_set());
    scene.0.reform(SOURCE);
    assert_eq!(scene.roles(id), [CopyRole::Foreign; 3]);
    assert_eq!(scene.kept(), ["spare"]);
    assert!(scene.0.detached[0].current.is_empty());
}

#[test]
fn what_a_change_drops_is_kept_once_no_definition_has_it() {
    let mut scene = Scene::without_guests();
    scene.add_with_data("db", VolumeKind::Local, SOURCE);
    let wanted = Wanted::Running;
    scene.done(Operation::Want {
        guest: GUEST,
        wanted,
    });
    scene.run(GUEST, SOURCE);
    for new in ["first", "second"] {
        scene.done(redefine(&scene.0, GUEST, |it| {
            it.volumes[0].name = name(new)
        }));
    }
    assert_eq!(scene.kept(), ["first"]);
    let expected = scene.0.guest(GUEST).unwrap().revision;
    scene.done(Operation::DiscardChange {
        guest: GUEST,
        expected,
    });
    assert_eq!(scene.kept(), ["first", "second"]);
    scene.done(redefine(&scene.0, GUEST, |it| {
        it.volumes[0].name = name("first")
    }));
    assert_eq!(scene.kept(), ["second"]);
    let reason = Reason::Operator;
    scene.observe(GUEST, Observation::Gone { reason });
    assert_eq!(scene.kept(), ["second", "data"]);
}

#[test]
fn a_full_table_forgets_deletions_first_and_then_the_oldest_volume() {
    let (mut scene, id) = Scene::with_kept_volume();
    scene.record("a", 1);
    scene.delete(id, scene.0.board_set());
    for (bits, text) in (2..).zip(["b", "c", "d"]) {
        scene.record(text, bits);
    }
    assert_eq!(scene.kept(), ["a", "b", "c", "d"]);
    assert_eq!(scene.roles(id), [CopyRole::Foreign; 3]);
    scene.add_with_data("db", VolumeKind::Local, SOURCE);
    assert_eq!(scene.kept(), ["b", "c", "d"]);
}

#[test]
fn a_dataset_without_an_id_counts_only_for_an_inherited_volume_on_its_board() {
    let mut scene = Scene::without_guests();
    scene.add_with_data("db", VolumeKind::Replicated, SOURCE);
    let ids = |scene: &Scene| {
        [SOURCE, DESTINATION, THIRD].map(|it| scene.0.dataset_id(it, "data", VolumeId::NONE))
    };
    assert_eq!(ids(&scene), [VolumeId::NONE; 3]);
    scene.0.identify_inherited_volumes();
    let inherited = VolumeId::inherited("db", "data");
    assert_eq!(ids(&scene), [inherited, inherited, VolumeId::NONE]);
    let other = VolumeId::from_random(u64::MAX);
    assert!(other.is_valid() && !other.is_inherited() && inherited.is_valid());
    assert_eq!(scene.0.dataset_id(SOURCE, "data", other), other);
}
