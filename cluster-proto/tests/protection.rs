//! Standbys in the cluster state: who may have one, what takes it away, and where a guest goes on.

use cluster_proto::ids::*;
use cluster_proto::placement::{Choice, choose, choose_standby};
use cluster_proto::state::types::*;
use cluster_proto::wire::codec::{Reader, Wire, Writer};
use test_kit::{create, volume};

use crate::scene::{DESTINATION as BACKUP, GUEST, SOURCE as OWNER, Scene, reread};

const THIRD: BoardId = BoardId(2);
const REFUSED: Outcome = Outcome::Refused {
    why: Denied::LocalVolume,
};

impl Scene {
    fn protect(&mut self, guest: GuestId, wanted: Protection) -> Outcome {
        self.order(Operation::Protect { guest, wanted })
    }

    fn back(&mut self, guest: GuestId, to: BoardId) -> Option<MigrationId> {
        self.protect(guest, Protection::Memory);
        let (epoch, tenure) = (self.0.epoch(guest), self.0.tenure(to));
        self.apply(Command::Back {
            guest,
            epoch,
            to,
            tenure,
        });
        self.0.protection_state(guest).backup.map(|it| it.id)
    }

    fn backed(mut self) -> Self {
        let id = self.back(GUEST, BACKUP).expect("room");
        self.observe(GUEST, Observation::Backed { id });
        self
    }

    fn protection(&self) -> &ProtectionState {
        self.0.protection_state(GUEST)
    }

    fn settings(&mut self, guest: GuestId) -> &mut GuestSettings {
        &mut self.0.guest_mut(guest).expect("a guest").settings
    }

    /// Asserts that the guest's last two events tell of its lost memory.
    #[track_caller]
    fn assert_lost(&self, reason: Reason, board: BoardId) {
        let its = self.0.events.iter().filter(|it| it.guest == Some(GUEST));
        let told: Vec<_> = its.map(|it| (it.what, it.reason, it.board)).collect();
        let last = [EventKind::Unbacked, EventKind::Left].map(|it| (it, reason, Some(board)));
        assert!(told.ends_with(&last), "{told:?}");
        assert_eq!(
            (self.guest().phase, self.protection().backup),
            (Phase::Unowned, None)
        );
    }
}

fn replicated() -> Scene {
    let mut scene = Scene::new();
    scene.fence(OWNER);
    scene.run_with_volume(VolumeKind::Replicated);
    scene
}

#[test]
fn volumes_and_protection_go_together_or_not_whichever_comes_first() {
    let cases = [
        (VolumeKind::Ephemeral, Protection::Snapshot, true),
        (VolumeKind::Replicated, Protection::Memory, true),
        (VolumeKind::Replicated, Protection::Snapshot, false),
        (VolumeKind::Local, Protection::Memory, false),
        (VolumeKind::Local, Protection::Snapshot, false),
        (VolumeKind::Local, Protection::None, true),
    ];
    for (kind, wanted, may) in cases {
        let expected = |guest: GuestId| {
            if may {
                Outcome::Done { number: guest.0 }
            } else {
                REFUSED
            }
        };
        let data = volume("data", kind, OWNER.0);
        // The volume of the guest that runs is only pending.
        let idle = GuestId(1);
        for guest in [GUEST, idle] {
            let [mut protected, mut with_volume] = [Scene::new(), Scene::new()];
            assert_eq!([protected.add("idle"), with_volume.add("idle")], [idle; 2]);
            assert_eq!(
                protected.protect(guest, wanted),
                Outcome::Done { number: guest.0 }
            );
            with_volume.add_volume(guest, data.clone());
            let outcomes = [
                protected.redefine(guest, |it| it.volumes.extend([data.clone()])),
                with_volume.protect(guest, wanted),
            ];
            assert_eq!(
                outcomes,
                [expected(guest), expected(guest)],
                "{kind:?} {wanted:?} {guest:?}"
            );
        }
        let mut both = NewGuest::new("both".try_into().expect("short"), 400);
        (both.protection, both.definition.volumes) = (wanted, [data].into());
        assert_eq!(
            Scene::new().order(create(both)),
            expected(idle),
            "{kind:?} {wanted:?}"
        );
    }
}

#[test]
fn the_backup_is_the_other_replica_in_step_and_the_guest_goes_on_there() {
    let mut scene = replicated();
    assert_eq!(scene.back(GUEST, BACKUP), None, "no set is known");
    scene.in_sync(&[OWNER]);
    assert_eq!(scene.back(GUEST, BACKUP), None);
    scene.in_sync(&[OWNER, BACKUP]);
    assert_eq!(scene.back(GUEST, THIRD), None);
    let mut scene = scene.backed();
    let id = scene.protection().backup.expect("named").id;
    scene.fence(OWNER);
    assert_eq!(scene.last(), (EventKind::Continued, Reason::Silent, BACKUP));
    assert_eq!(scene.guest().origin, Origin::Arrived { id });
}

#[test]
fn what_takes_a_replica_out_of_the_set_takes_the_backup_away() {
    let ways: [fn(&mut Scene); 5] = [
        |it| it.in_sync(&[OWNER]),
        |it| {
            let boards = [OWNER, THIRD].into_iter().collect();
            it.order(Operation::Relocate {
                guest: GUEST,
                boards,
            });
        },
        |it| it.fence(BACKUP),
        |it| it.0.reform(OWNER),
        |it| it.0.reform(BACKUP),
    ];
    for (at, way) in ways.iter().enumerate() {
        let mut scene = replicated();
        scene.in_sync(&[OWNER, BACKUP]);
        let mut scene = scene.backed();
        way(&mut scene);
        assert_eq!(scene.protection().backup, None, "way {at}");
    }
}

#[test]
fn events_say_when_memory_is_lost() {
    for [first, second] in [[OWNER, BACKUP], [BACKUP, OWNER]] {
        let mut scene = Scene::new().backed();
        scene.fence(first);
        scene.fence(second);
        scene.assert_lost(Reason::Silent, second);
    }
    let mut unready = Scene::new();
    unready.back(GUEST, BACKUP).expect("room");
    unready.fence(OWNER);
    unready.assert_lost(Reason::Silent, OWNER);
    let mut reformed = Scene::new().backed();
    reformed.0.reform(BACKUP);
    reformed.assert_lost(Reason::Reformed, OWNER);
}

#[test]
fn a_backup_that_cannot_start_is_no_failure_of_the_guest() {
    let ended = |reason| {
        let mut scene = Scene::new().backed();
        scene.fence(OWNER);
        scene.observe(GUEST, Observation::Gone { reason });
        scene
    };
    let scene = ended(Reason::StartFailed);
    scene.assert_lost(Reason::StartFailed, BACKUP);
    assert_eq!(scene.guest().failures, 0);
    assert_eq!(ended(Reason::Crashed).guest().failures, 1);
}

#[test]
fn boards_that_refuse_take_turns_and_count_until_one_is_ready_or_fenced() {
    for is_fenced in [false, true] {
        let mut scene = Scene::new();
        scene.protect(GUEST, Protection::Memory);
        let next = |scene: &mut Scene| {
            let to = choose_standby(&scene.0, GUEST, BoardSet(0)).expect("room");
            let (epoch, tenure) = (scene.epoch(), scene.0.tenure(to));
            scene.apply(Command::Back {
                guest: GUEST,
                epoch,
                to,
                tenure,
            });
            scene.protection().backup.expect("named")
        };
        for turn in [BACKUP, THIRD, BACKUP] {
            let Standby { id, board, .. } = next(&mut scene);
            assert_eq!(board, turn);
            let reason = Reason::DestinationRefused;
            scene.observe(GUEST, Observation::Unbacked { id, reason });
        }
        let Standby { id, board, .. } = next(&mut scene);
        assert_eq!(scene.protection().lapses, 3);
        match is_fenced {
            true => scene.fence(board),
            false => scene.observe(GUEST, Observation::Backed { id }),
        }
        assert_eq!(scene.protection().lapses, 0);
    }
}

#[test]
fn a_backup_ends_with_whatever_it_rests_on() {
    let ways: [fn(&mut Scene); 7] = [
        |it| it.send(THIRD),
        |it| it.hand(it.epoch(), None),
        |it| _ = it.protect(GUEST, Protection::Snapshot),
        |it| _ = it.order(Operation::Restart { guest: GUEST }),
        |it| _ = it.order(Operation::Dismiss { board: BACKUP }),
        |it| {
            it.settings(GUEST).allowed = [OWNER, THIRD].into_iter().collect();
            it.apply(Command::Begin {});
        },
        |it| {
            let other = it.add("twin");
            it.settings(GUEST).apart = 1;
            it.settings(other).apart = 1;
            it.run(other, BACKUP);
        },
    ];
    for (at, way) in ways.iter().enumerate() {
        let mut scene = Scene::new().backed();
        let id = scene.protection().backup.expect("named").id;
        way(&mut scene);
        assert_eq!(scene.protection().backup, None, "way {at}");
        scene.observe(GUEST, Observation::Backed { id });
        scene.fence(OWNER);
        assert_eq!(scene.guest().phase, Phase::Unowned, "way {at}");
    }
}

#[test]
fn a_guest_avoids_the_room_of_backups_and_else_takes_that_of_the_least() {
    let mut scene = Scene::new().backed();
    let (least, new) = (scene.add("least"), scene.add("new"));
    scene.settings(least).priority = 0;
    scene.run(least, OWNER);
    scene.back(least, BACKUP).expect("room");
    assert_eq!(choose(&scene.0, new), Choice::Board(THIRD));
    scene.run(new, BACKUP);
    assert_eq!(scene.0.standbys_on(BACKUP).collect::<Vec<_>>(), [GUEST]);
}

#[test]
fn a_backup_needs_room_for_the_images_too() {
    let mut scene = Scene::new().backed();
    scene.protect(GUEST, Protection::None);
    let (other, digest) = (scene.add("db"), [7; 32]);
    scene.run(other, THIRD);
    scene.back(other, BACKUP).expect("room");
    assert_eq!(choose_standby(&scene.0, GUEST, BoardSet(0)), Some(BACKUP));
    scene.0.definition_mut(GUEST).unwrap().kernel = digest;
    scene.order(Operation::HoldImage {
        digest,
        size: 300 << 20,
        board: OWNER,
        holds: true,
    });
    assert_eq!(choose_standby(&scene.0, GUEST, BoardSet(0)), None);
}

#[test]
fn a_backup_survives_the_ledgers_pages() {
    let state = Scene::new().backed().0;
    assert_eq!(reread(&state), state);
}

#[test]
fn what_is_said_of_backups_has_these_bytes() {
    fn same<T: Wire + PartialEq + std::fmt::Debug>(value: T, hex: &str) {
        let mut room = [0; 32];
        let mut to = Writer::new(&mut room);
        value.put(&mut to).expect("room");
        let bytes: String = to.bytes().iter().map(|it| format!("{it:02x}")).collect();
        assert_eq!(bytes, hex.replace(' ', ""));
        assert_eq!(T::get(&mut Reader::new(to.bytes())), Ok(value));
    }
    let (guest, epoch, to, tenure, id) =
        (GuestId(1), Epoch(2), BoardId(3), Tenure(4), MigrationId(5));
    let (reason, wanted) = (Reason::Drained, Protection::Memory);
    same(
        Command::Back {
            guest,
            epoch,
            to,
            tenure,
        },
        "0f 0100 0200000000000000 03 0400000000000000",
    );
    same(
        Command::Unback { guest, id, reason },
        "10 0100 0500000000000000 07",
    );
    same(Observation::Backed { id }, "05 0500000000000000");
    same(
        Observation::Unbacked { id, reason },
        "06 0500000000000000 07",
    );
    same(Operation::Protect { guest, wanted }, "18 0100 02");
}
