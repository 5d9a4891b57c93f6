//! What an operator changes while the cluster runs: boards that come and go for good, and guests that are described
//! anew.

use cluster_proto::guest_from_state::manifest_guest;
use cluster_proto::ids::{BoardId, BoardSet, GuestId, Incarnation, Tenure, Term};
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::*;
use test_kit::{add_volume, create, redefine, revise, volume};

use crate::scene::{nic, reread};

const WEB: GuestId = GuestId(0);

struct Scene(Box<ClusterState<8, 4, 4>>);

impl Scene {
    /// So many boards that are in, and a guest that runs on the first.
    fn new(boards: u8) -> Self {
        let mut scene = Self(Box::new(ClusterState::new()));
        for at in 0..boards {
            let name = format!("board{at}");
            assert_eq!(scene.admit(at, &name, false, 0), Ok(()));
            scene.join(BoardId(at));
        }
        scene.make("web", 200, Wanted::Running);
        scene.run(WEB, BoardId(0));
        scene
    }

    fn apply(&mut self, command: Command) -> Option<Outcome> {
        let (index, term) = (self.0.index.next(), Term(1));
        let outcome = self.0.apply(index, &Entry { term, command });
        outcome.map(|outcome| outcome.1)
    }

    fn order(&mut self, operation: Operation) -> Result<u16, Denied> {
        let id = RequestId {
            operator: 1,
            request: self.0.index.0,
        };
        match self.apply(Command::Operate { id, operation }) {
            Some(Outcome::Done { number }) => Ok(number),
            Some(Outcome::Refused { why }) => Err(why),
            None => panic!("an order has an outcome"),
        }
    }

    fn admit(&mut self, at: u8, name: &str, witness: bool, edition: u32) -> Result<(), Denied> {
        let admit = Operation::Admit {
            board: BoardId(at),
            name: name.try_into().expect("short"),
            witness,
            edition,
        };
        self.order(admit).map(|_| ())
    }

    fn join(&mut self, board: BoardId) {
        self.apply(Command::Join {
            board,
            incarnation: Incarnation(1),
            after: self.0.index,
            capacity: Capacity::new(1_024, 4),
        });
    }

    fn make(&mut self, name: &str, memory_mib: u32, wanted: Wanted) -> GuestId {
        let mut guest = NewGuest::new(name.try_into().expect("short"), memory_mib);
        guest.settings.wanted = wanted;
        (guest.definition.nics, guest.definition.kernel) = ([nic(1)].into(), [1; 32]);
        GuestId(self.order(create(guest)).expect("room"))
    }

    fn resize(&mut self, guest: GuestId, memory_mib: u32) {
        assert_eq!(
            self.order(redefine(&self.0, guest, |it| it.memory_mib = memory_mib)),
            Ok(guest.0)
        );
    }

    fn run(&mut self, guest: GuestId, board: BoardId) {
        let (epoch, tenure) = (self.0.epoch(guest), self.0.tenure(board));
        self.apply(Command::Place {
            guest,
            epoch,
            board,
            tenure,
            reason: Reason::Placed,
        });
        self.observe(guest, Observation::Running {});
    }

    fn observe(&mut self, guest: GuestId, seen: Observation) {
        let epoch = self.0.epoch(guest);
        self.apply(Command::Observe { guest, epoch, seen });
    }

    fn gone(&mut self, guest: GuestId) {
        let reason = Reason::Operator;
        self.observe(guest, Observation::Gone { reason });
    }

    fn disk(&mut self, guest: GuestId, name: &str, kind: VolumeKind, board: BoardId) {
        let volume = Volume {
            size_mib: 10,
            image: [7; 32],
            ..volume(name, kind, board.0)
        };
        assert!(self.order(add_volume(&self.0, guest, volume)).is_ok());
    }
}

#[test]
fn a_board_that_is_needed_is_not_removed() {
    let mut scene = Scene::new(2);
    let dismiss = |at| Operation::Dismiss { board: BoardId(at) };
    assert_eq!(scene.order(dismiss(0)), Err(Denied::Running));
    assert_eq!(scene.order(dismiss(7)), Err(Denied::Unknown));
    let db = scene.make("db", 100, Wanted::Stopped);
    scene.disk(db, "data", VolumeKind::Local, BoardId(1));
    assert_eq!(scene.order(dismiss(1)), Err(Denied::LocalVolume));
    assert!(scene.order(Operation::DeleteGuest { guest: db }).is_ok());
    let only =
        |scene: &mut Scene, on| scene.order(revise(&scene.0, WEB, |it| it.allowed = BoardSet(on)));
    assert!(only(&mut scene, 0b10).is_ok());
    assert_eq!(scene.order(dismiss(1)), Err(Denied::NoBoard));
    assert!(only(&mut scene, 0b11).is_ok());
    assert!(scene.order(dismiss(1)).is_ok());
    assert_eq!(scene.0.guest(WEB).unwrap().settings.allowed, BoardSet(0b1));
    scene.gone(WEB);
    assert_eq!(
        scene.order(dismiss(0)),
        Err(Denied::NoBoard),
        "the last one"
    );
}

#[test]
fn a_removed_board_comes_back_by_a_newer_description_alone() {
    let mut scene = Scene::new(3);
    let edition = 4;
    assert!(scene.order(Operation::Follow { edition }).is_ok());
    assert!(
        scene
            .order(Operation::Dismiss { board: BoardId(2) })
            .is_ok()
    );
    assert_eq!(scene.admit(2, "board2", false, 3), Err(Denied::Outdated));
    assert_eq!(scene.admit(2, "board1", false, 5), Err(Denied::Taken));
    assert_eq!(scene.admit(2, "board2", false, 5), Ok(()));
    let older = Operation::Follow { edition: 3 };
    assert_eq!(scene.order(older), Err(Denied::Outdated));
    assert_eq!(scene.0.settings.edition, 4);
}

#[test]
fn a_guest_is_changed_when_it_ends_and_keeps_its_name_and_place() {
    let mut scene = Scene::new(2);
    scene.resize(WEB, 400);
    scene.disk(WEB, "root", VolumeKind::Ephemeral, BoardId(0));
    assert_eq!(
        (
            scene.0.definition(WEB).memory_mib,
            scene.0.volumes().count()
        ),
        (200, 0),
        "it runs"
    );
    assert!(
        scene
            .order(revise(&scene.0, WEB, |it| it.stay = true))
            .is_ok()
    );

    let restart = Operation::Stop {
        guest: WEB,
        then: PowerOffAction::Restart,
        timeout_s: 60,
    };
    assert!(scene.order(restart).is_ok());
    assert!(scene.0.forced_shutdown(WEB).is_some());
    scene.gone(WEB);
    let guest = scene.0.guest(WEB).unwrap();
    assert_eq!(
        (guest.name.as_str(), scene.0.definition(WEB).memory_mib),
        ("web", 400)
    );
    assert_eq!(
        (guest.wanted, guest.phase, guest.pending),
        (Wanted::Running, Phase::Unowned, None)
    );
    assert!(scene.0.is_to_stay(WEB));
    assert!(scene.0.all_volumes().map(|it| it.guest).eq([WEB]));
}

#[test]
fn whatever_ends_a_guest_applies_its_last_change_and_removing_it_frees_all_definitions() {
    let definitions = |scene: &Scene| scene.0.definitions.iter().flatten().count();
    let mut scene = Scene::new(2);
    scene.resize(WEB, 400);
    scene.resize(WEB, 500);
    assert_eq!(definitions(&scene), 2, "the first change is dropped");
    let tenure = scene.0.tenure(BoardId(0));
    scene.apply(Command::Fence {
        board: BoardId(0),
        tenure,
        reason: Reason::Silent,
    });
    assert_eq!(
        (scene.0.definition(WEB).memory_mib, definitions(&scene)),
        (500, 1)
    );

    scene.run(WEB, BoardId(1));
    scene.resize(WEB, 600);
    let stop = Operation::Want {
        guest: WEB,
        wanted: Wanted::Stopped,
    };
    assert!(scene.order(stop).is_ok());
    scene.gone(WEB);
    assert!(scene.order(Operation::DeleteGuest { guest: WEB }).is_ok());
    assert_eq!((scene.0.guests().count(), definitions(&scene)), (0, 0));
}

#[test]
fn what_a_guest_has_besides_is_described_and_travels() {
    let mut scene = Scene::new(1);
    let db = scene.make("db", 120, Wanted::Stopped);
    scene.disk(db, "root", VolumeKind::Ephemeral, BoardId(0));
    let rules = NicRules {
        macs: [[0, 0, 0x5e, 0, 1, 5]].into_iter().collect(),
        multicast: Some(5000),
        ..NicRules::default()
    };
    let equip = redefine(&scene.0, db, |it| {
        (it.virtio_console, it.entropy) = (true, false);
        it.nics.extend([Nic {
            rules: rules.clone(),
            ..nic(9)
        }]);
        (it.volumes[0].read_only, it.volumes[0].serial) = (true, "db-root".try_into().unwrap());
    });
    assert!(scene.order(equip).is_ok());
    let guest = manifest_guest(&scene.0, db, scene.0.definition(db))
        .unwrap()
        .guest;
    assert_eq!((guest.memory.get(), guest.nics.len()), (120, 2));
    assert_eq!((guest.virtio_console, guest.entropy), (true, false));
    assert!(guest.disks[0].read_only);
    assert!(guest.nics[0].rules.is_default() && guest.nics[1].rules == rules);
    assert_eq!(guest.disks[0].serial.as_str(), "db-root");

    scene.resize(WEB, 400);
    scene.apply(Command::Clock {
        at: 1_800_000_000_000,
    });
    assert_eq!(reread(&scene.0), *scene.0);
}

/// A board with a tenure that is removed is out; the next life under its number begins anew.
#[test]
fn a_number_that_is_used_again_begins_without_a_tenure() {
    let mut scene = Scene::new(3);
    let board = BoardId(2);
    assert_ne!(scene.0.tenure(board), Tenure(0));
    assert!(scene.order(Operation::Dismiss { board }).is_ok());
    assert_eq!(scene.0.tenure(board), Tenure(0));
    scene.admit(2, "epsilon", false, 1).unwrap();
    let expected = Board::new("epsilon".try_into().unwrap(), false, false);
    assert_eq!(scene.0.board(board), Some(&expected));
}
