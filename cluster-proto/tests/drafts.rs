//! Drafts create and change guests whole or not at all, and a change applies only to the revision that it names.

use cluster_proto::ids::*;
use cluster_proto::limits::{DRAFT_PART_BYTES, DRAFT_PARTS, GROUP_NAME_BYTES, STAGED_PARTS};
use cluster_proto::manifest::MAX_GUEST_DISKS;
use cluster_proto::state::types::*;
use proptest::prelude::*;
use test_kit::{change_of, commit, create, volume};

use crate::limits::{longest_address, longest_guest};
use crate::scene::{GUEST, SOURCE, reread, stopped_guest};

/// Three definitions, with eight volumes among them.
type Scene = crate::scene::Scene<3, 8>;

const DONE: Outcome = Outcome::Done { number: GUEST.0 };
const STAGED: Outcome = Outcome::Done { number: NO_NUMBER };

impl Scene {
    fn with_running_guest() -> Self {
        let mut scene = Self::without_guests();
        scene.add("web");
        scene.run(GUEST, SOURCE);
        scene
    }

    /// Stages all but the last part of a draft that creates the longest guest, and returns that part.
    fn stage_longest(&mut self, draft: u64) -> Operation {
        let guest = longest_guest(0, MAX_GUEST_DISKS);
        let mut parts = Draft::Create { guest }.operations(draft).unwrap();
        assert_eq!(parts.len(), DRAFT_PARTS);
        let last = parts.pop().unwrap();
        for part in parts {
            assert_eq!(self.order(part), STAGED);
        }
        last
    }

    /// Asserts that the operation is refused for that reason, and changes nothing but the staged parts.
    #[track_caller]
    fn refuses(&mut self, operation: Operation, why: Denied) {
        let mut before = self.0.clone();
        assert_eq!(self.order(operation), Outcome::Refused { why });
        (before.index, before.term) = (self.0.index, self.0.term);
        (before.answers, before.staged) = (self.0.answers.clone(), self.0.staged.clone());
        assert_eq!(self.0, before);
    }

    /// The change that gives the guest 500 MiB.
    fn enlargement(&self) -> Operation {
        test_kit::redefine(&self.0, GUEST, |it| it.memory_mib = 500)
    }

    fn end(&mut self) {
        let reason = Reason::Operator;
        self.observe(GUEST, Observation::Gone { reason });
    }
}

fn with_volumes(name: &str, volumes: impl IntoIterator<Item = Volume>) -> NewGuest {
    let mut guest = stopped_guest(name, 64);
    guest.definition.volumes.extend(volumes);
    guest
}

fn local_volumes(count: usize) -> impl Iterator<Item = Volume> {
    (0..count).map(|at| volume(&format!("data{at}"), VolumeKind::Local, 0))
}

fn longest_group() -> GroupSpec {
    GroupSpec {
        name: "g".repeat(GROUP_NAME_BYTES).as_str().try_into().unwrap(),
        min: 1,
        max: 1,
        busy_percent: 70,
        addresses: Some(AddressRange {
            first: longest_address(21),
            count: 9,
        }),
        manager: Manager::File,
    }
}

#[test]
fn nothing_of_a_guest_is_visible_until_its_last_part_creates_all_of_it() {
    let mut scene = Scene::without_guests();
    let last = scene.stage_longest(1);
    assert_eq!((scene.0.guests().count(), scene.0.events.len()), (0, 0));
    assert!(scene.0.definitions.iter().all(Option::is_none));

    assert_eq!(scene.order(last), DONE);
    let expected = longest_guest(0, MAX_GUEST_DISKS);
    assert_eq!(
        (&scene.guest().name, &scene.guest().policy),
        (&expected.name, &expected.policy)
    );
    assert_eq!(*scene.0.definition(GUEST), expected.definition);
    assert!(scene.0.staged.is_empty());
}

#[test]
fn staged_parts_survive_a_snapshot() {
    let mut scene = Scene::without_guests();
    let last = scene.stage_longest(1);
    let mut copy = crate::scene::Scene(reread(&scene.0));
    assert_eq!([scene.order(last.clone()), copy.order(last)], [DONE, DONE]);
    assert_eq!(copy.0, scene.0);
}

#[test]
fn newer_drafts_evict_the_oldest_and_no_other() {
    let mut scene = Scene::without_guests();
    let kept = (STAGED_PARTS / (DRAFT_PARTS - 1)) as u64;
    let last_parts: Vec<_> = (0..=kept).map(|draft| scene.stage_longest(draft)).collect();
    scene.refuses(last_parts[0].clone(), Denied::Evicted);
    assert_eq!(scene.order(last_parts[1].clone()), DONE);
    scene.refuses(last_parts[2].clone(), Denied::Taken);
    assert!(
        scene.0.staged.iter().all(|it| it.draft > 2),
        "a refused draft leaves no parts"
    );
}

#[test]
fn a_refused_draft_changes_nothing() {
    let mut scene = Scene::with_running_guest();
    scene.order(create(with_volumes("db", local_volumes(5))));
    let oversized = Volume {
        size_mib: u32::MAX,
        ..volume("big", VolumeKind::Ephemeral, 0)
    };
    for (last, why) in [
        (oversized, Denied::Invalid),
        (volume("far", VolumeKind::Local, 1), Denied::Invalid),
        (volume("lost", VolumeKind::Replicated, 3), Denied::Unknown),
        (volume("data0", VolumeKind::Replicated, 0), Denied::Taken),
        (volume("data0", VolumeKind::Local, 0), Denied::Taken),
    ] {
        let guest = with_volumes("new", local_volumes(1).chain([last]));
        scene.refuses(
            test_kit::redefine(&scene.0, GUEST, |it| *it = guest.definition.clone()),
            why,
        );
        scene.refuses(create(guest), why);
    }
    scene.refuses(create(with_volumes("web", local_volumes(1))), Denied::Taken);
    scene.refuses(
        create(with_volumes("new", local_volumes(4))),
        Denied::Capacity,
    );
    scene.refuses(
        test_kit::redefine(&scene.0, GUEST, |it| it.volumes.extend(local_volumes(4))),
        Denied::Capacity,
    );
    let spec = GroupSpec {
        addresses: None,
        ..longest_group()
    };
    let template = with_volumes("template", local_volumes(1));
    scene.refuses(
        commit(&Draft::Group {
            group: None,
            spec,
            template,
        }),
        Denied::LocalVolume,
    );

    assert_eq!(scene.order(scene.enlargement()), DONE);
    scene.refuses(create(stopped_guest("new", 64)), Denied::Capacity);
}

#[test]
fn a_change_that_is_based_on_an_earlier_revision_is_refused() {
    let mut scene = Scene::with_running_guest();
    let (guest, expected, stale) = (GUEST, scene.guest().revision, scene.enlargement());
    assert_eq!(scene.redefine(GUEST, |it| it.vcpus = 2), DONE);
    scene.refuses(stale, Denied::Changed);
    scene.refuses(
        Operation::DiscardChange { guest, expected },
        Denied::Changed,
    );

    let (expected, stale) = (scene.guest().revision, scene.enlargement());
    assert_eq!(
        scene.order(Operation::DiscardChange { guest, expected }),
        DONE
    );
    assert_eq!(scene.0.pending(GUEST), None);
    scene.refuses(stale, Denied::Changed);

    assert_eq!(scene.order(scene.enlargement()), DONE);
    let stale = scene.enlargement();
    scene.end();
    scene.refuses(stale, Denied::Changed);
}

#[test]
fn a_change_of_a_deleted_guest_is_refused_for_another_with_its_slot_and_name() {
    let mut scene = Scene::without_guests();
    scene.order(create(stopped_guest("web", 64)));
    let stale = scene.enlargement();
    scene.order(Operation::DeleteGuest { guest: GUEST });
    assert_eq!(scene.order(create(stopped_guest("web", 64))), DONE);
    scene.refuses(stale, Denied::Changed);
}

#[test]
fn a_guest_keeps_its_uid_and_a_later_namesake_gets_another() {
    let mut scene = Scene::with_running_guest();
    let uid = scene.guest().uid();
    assert_eq!(
        [
            scene.order(scene.enlargement()),
            scene.rename(GUEST, "shop")
        ],
        [DONE, DONE]
    );
    scene.end();
    assert_eq!(
        (scene.0.definition(GUEST).memory_mib, scene.guest().uid()),
        (500, uid)
    );

    scene.order(Operation::DeleteGuest { guest: GUEST });
    assert_eq!(scene.order(create(stopped_guest("web", 64))), DONE);
    assert_ne!(scene.guest().uid(), uid);
}

#[test]
fn in_a_full_cluster_only_a_guest_without_an_owner_can_be_changed() {
    let mut scene = Scene::without_guests();
    for (name, count) in [("web", 4), ("db", 4), ("job", 0)] {
        let mut guest = with_volumes(name, local_volumes(count));
        guest.settings.wanted = Wanted::Running;
        scene.0.create_guest(&guest).unwrap();
    }
    scene.run(GUEST, SOURCE);
    scene.refuses(scene.enlargement(), Denied::Capacity);
    scene.end();
    assert_eq!(scene.order(scene.enlargement()), DONE);
    assert_eq!(
        (
            scene.0.definition(GUEST).memory_mib,
            scene.0.volumes().count()
        ),
        (500, 8)
    );
}

#[test]
fn the_longest_drafts_fit_their_parts() {
    let mut guest = longest_guest(0, MAX_GUEST_DISKS);
    guest.first_copy = Some(SOURCE);
    assert!(guest.definition.is_valid() && longest_group().is_valid());
    let change = change_of(&Scene::with_running_guest().0, GUEST, |it| {
        *it = guest.definition.clone()
    });
    let (group, spec, template) = (Some(GroupId(0)), longest_group(), guest.clone());
    for draft in [
        Draft::Create { guest },
        Draft::Change { change },
        Draft::Group {
            group,
            spec,
            template,
        },
    ] {
        assert_eq!(draft.operations(1).map(|it| it.len()), Ok(DRAFT_PARTS));
    }
}

#[test]
fn a_draft_that_is_cut_short_or_too_long_is_refused() {
    let mut scene = Scene::with_running_guest();
    let faults: [fn(&mut DraftPart); 3] = [
        |it| it.bytes.clear(),
        |it| _ = it.bytes.pop(),
        |it| it.bytes.extend([0]),
    ];
    for fault in faults {
        let Operation::Commit { mut part } = scene.enlargement() else {
            panic!("a draft ends with a commit");
        };
        fault(&mut part);
        scene.refuses(Operation::Commit { part }, Denied::Invalid);
    }
    let full = |number| DraftPart {
        draft: 1,
        number: number as u8,
        bytes: [0; DRAFT_PART_BYTES].into(),
    };
    for part in (0..DRAFT_PARTS).map(full) {
        assert_eq!(scene.order(Operation::Stage { part }), STAGED);
    }
    scene.refuses(
        Operation::Commit {
            part: full(DRAFT_PARTS),
        },
        Denied::Invalid,
    );
}

proptest! {
    #[test]
    fn garbage_is_no_draft(tag in 0u8..4, rest in prop::collection::vec(any::<u8>(), 0..DRAFT_PART_BYTES)) {
        let bytes = [tag].into_iter().chain(rest).collect();
        let part = DraftPart { draft: 1, number: 0, bytes };
        Scene::with_running_guest().refuses(Operation::Commit { part }, Denied::Invalid);
    }
}
