//! What an operator changes while the cluster runs: boards that come and go for good, and guests that are described
//! anew.

use cluster_proto::guest_from_state::guest_definition;
use cluster_proto::ids::{BoardId, BoardSet, GuestId, Incarnation, MigrationId, Tenure, Term};
use cluster_proto::manifest::NicRules;
use cluster_proto::state::ClusterState;
use cluster_proto::state::page::Cursor;
use cluster_proto::state::types::{
    Board, Capacity, Class, Command, Denied, DeviceSpec, DiskSpec, Entry, GuestSpec, Observation,
    Operation, Outcome, Phase, Reason, RequestId, Volume, VolumeKind, Wanted,
};
use cluster_proto::wire::codec::Writer;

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
        let spec = GuestSpec {
            wanted,
            mac: [2, 0, 0, 0, 0, 1],
            kernel: [1; 32],
            ..GuestSpec::new(name.try_into().expect("short"), memory_mib)
        };
        GuestId(self.order(Operation::CreateGuest { spec }).expect("room"))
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
            name: name.try_into().expect("short"),
            guest,
            kind,
            board,
            size_mib: 10,
            image: [7; 32],
        };
        assert!(self.order(Operation::CreateVolume { volume }).is_ok());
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
    let only = |on: u64| Operation::Revise {
        guest: WEB,
        name: "web".try_into().unwrap(),
        priority: 1,
        apart: 0,
        allowed: BoardSet(on),
        wanted: Wanted::Running,
        stay: false,
    };
    assert!(scene.order(only(0b10)).is_ok());
    assert_eq!(scene.order(dismiss(1)), Err(Denied::NoBoard));
    assert!(scene.order(only(0b11)).is_ok());
    assert!(scene.order(dismiss(1)).is_ok());
    assert_eq!(scene.0.guest(WEB).unwrap().spec.allowed, BoardSet(0b1));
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
fn a_guest_is_replaced_when_it_ends_and_keeps_its_name_and_place() {
    let mut scene = Scene::new(2);
    let next = scene.make("web.next", 400, Wanted::Stopped);
    scene.disk(next, "root", VolumeKind::Ephemeral, BoardId(0));
    let replace = |now| Operation::Replace {
        guest: WEB,
        by: next,
        now,
    };
    assert!(scene.order(replace(false)).is_ok());
    assert_eq!(scene.0.guest(WEB).unwrap().spec.memory_mib, 200, "it runs");
    let stay = Operation::Revise {
        guest: WEB,
        name: "web".try_into().unwrap(),
        priority: 1,
        apart: 0,
        allowed: BoardSet(0),
        wanted: Wanted::Running,
        stay: true,
    };
    assert!(scene.order(stay).is_ok());
    let start = Operation::Want {
        guest: next,
        wanted: Wanted::Running,
    };
    assert_eq!(scene.order(start), Err(Denied::Invalid));

    assert!(scene.order(replace(true)).is_ok());
    assert!(scene.0.forced_shutdown(WEB).is_some());
    scene.gone(WEB);
    let guest = scene.0.guest(WEB).unwrap();
    assert_eq!(
        (guest.spec.name.as_str(), guest.spec.memory_mib),
        ("web", 400)
    );
    assert_eq!(
        (guest.wanted, guest.phase),
        (Wanted::Running, Phase::Unowned)
    );
    assert!(scene.0.guest(next).is_none());
    assert!(scene.0.is_to_stay(WEB) && !scene.0.is_to_stay(next));
    let volumes: Vec<_> = scene
        .0
        .volumes
        .iter()
        .flatten()
        .map(|it| it.guest)
        .collect();
    assert_eq!(volumes, [WEB]);
}

#[test]
fn whatever_ends_a_guest_puts_its_successor_in_its_place_and_removing_it_removes_both() {
    let mut scene = Scene::new(2);
    let first = scene.make("first", 400, Wanted::Stopped);
    let second = scene.make("second", 500, Wanted::Stopped);
    let replace = |by| Operation::Replace {
        guest: WEB,
        by,
        now: false,
    };
    assert!(scene.order(replace(first)).is_ok());
    assert!(scene.order(replace(second)).is_ok());
    assert!(scene.0.guest(first).is_none(), "it is not wanted any more");
    let tenure = scene.0.tenure(BoardId(0));
    scene.apply(Command::Fence {
        board: BoardId(0),
        tenure,
        reason: Reason::Silent,
    });
    assert_eq!(scene.0.guest(WEB).unwrap().spec.memory_mib, 500);

    let third = scene.make("third", 600, Wanted::Stopped);
    scene.run(WEB, BoardId(1));
    assert!(scene.order(replace(third)).is_ok());
    let other = scene.make("other", 100, Wanted::Stopped);
    let both = Operation::Replace {
        guest: other,
        by: third,
        now: false,
    };
    assert_eq!(scene.order(both), Err(Denied::Invalid), "it is web's");
    let restore = Operation::Restore {
        guest: third,
        id: MigrationId::of_file(1),
        class: Class::NONE,
        to: None,
    };
    assert_eq!(scene.order(restore), Err(Denied::Invalid));
    assert!(scene.order(Operation::DeleteGuest { guest: other }).is_ok());
    let stop = Operation::Want {
        guest: WEB,
        wanted: Wanted::Stopped,
    };
    assert!(scene.order(stop).is_ok());
    scene.gone(WEB);
    assert!(scene.order(Operation::DeleteGuest { guest: WEB }).is_ok());
    assert_eq!(scene.0.guests().count(), 0);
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
    let device_spec = DeviceSpec {
        virtio_console: true,
        entropy: false,
        cards: [[2, 0, 0, 0, 0, 9]].into_iter().collect(),
        disks: [DiskSpec {
            read_only: true,
            overlay_mib: None,
            serial: "db-root".try_into().unwrap(),
        }]
        .into_iter()
        .collect(),
        rules: [NicRules::default(), rules.clone()].into_iter().collect(),
    };
    let equip = |guest| Operation::Equip {
        guest,
        devices: device_spec.clone(),
    };
    assert_eq!(scene.order(equip(WEB)), Err(Denied::Running));
    assert!(scene.order(equip(db)).is_ok());
    let guest = guest_definition(&scene.0, db).unwrap().guest;
    assert_eq!((guest.memory.get(), guest.nics.len()), (120, 2));
    assert_eq!((guest.virtio_console, guest.entropy), (true, false));
    assert!(guest.disks[0].read_only);
    assert!(guest.nics[0].rules.is_default() && guest.nics[1].rules == rules);
    assert_eq!(guest.disks[0].serial.as_str(), "db-root");

    scene.apply(Command::Clock {
        at: 1_800_000_000_000,
    });
    let (mut copy, mut at) = (Box::new(ClusterState::<8, 4, 4>::new()), Cursor::START);

    let mut scratch = [0; 600];
    while at != Cursor::END {
        let mut page = Writer::new(&mut scratch);
        at = scene.0.write_page(at, &mut page);
        copy.read_page(page.bytes()).unwrap();
    }
    assert_eq!(copy, scene.0);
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
