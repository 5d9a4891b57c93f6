//! Guests of the cluster state that go on from a file: who may, where, and what is left when it comes to nothing.

use cluster_proto::ids::{BoardId, Epoch, GuestId, Incarnation, MigrationId, Tenure, Term};
use cluster_proto::placement::choose_in_class;
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{
    Board, Capacity, Class, Command, Denied, Entry, Guest, Incompatibility, Observation, Operation,
    Origin, Outcome, Phase, Reason, RequestId, VolumeKind, Wanted,
};
use test_kit::{add_volume, volume};

use crate::scene::stopped_guest;

const GUEST: GuestId = GuestId(0);
const ID: MigrationId = MigrationId::of_file(5);
const CLASS: Class = of_processor(9);
const OTHER: Class = of_processor(10);
/// Boards: two of the class, the second with more memory, and one of another.
const BOARDS: [(u32, Class); 3] = [(1_000, CLASS), (2_000, CLASS), (4_000, OTHER)];

const fn of_processor(processor: u32) -> Class {
    Class {
        processor,
        ..Class::NONE
    }
}

struct Scene(ClusterState<4, 4, 2>);

impl Scene {
    /// A guest of 400 MiB that was never started.
    fn new() -> Self {
        let mut state = ClusterState::new();
        for (at, (memory_mib, class)) in BOARDS.into_iter().enumerate() {
            state.boards[at] = Some(Board {
                incarnation: Incarnation(1),
                tenure: Tenure(at as u64 + 1),
                capacity: Capacity {
                    memory_mib,
                    cores: 4,
                    class,
                },
                ..Board::new(Default::default(), true, false)
            });
        }
        assert_eq!(state.create_guest(&stopped_guest("web", 400)), Ok(0));
        Self(state)
    }

    fn apply(&mut self, command: Command) -> Option<Outcome> {
        let entry = Entry {
            term: Term(1),
            command,
        };
        let outcome = self.0.apply(self.0.index.next(), &entry);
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

    fn restore(&mut self, class: Class, to: Option<BoardId>) -> Result<u16, Denied> {
        let (guest, id) = (GUEST, ID);
        self.order(Operation::Restore {
            guest,
            id,
            class,
            to,
        })
    }

    fn observe(&mut self, epoch: u64, seen: Observation) {
        self.apply(Command::Observe {
            guest: GUEST,
            epoch: Epoch(epoch),
            seen,
        });
    }

    fn guest(&self) -> &Guest {
        self.0.guest(GUEST).expect("nobody deletes it")
    }
}

#[test]
fn it_goes_to_the_best_board_of_its_class_and_is_wanted_when_it_runs_there() {
    let mut scene = Scene::new();
    assert_eq!(scene.restore(CLASS, None), Ok(0));
    let guest = scene.guest();
    assert_eq!(
        (guest.phase, guest.owner, guest.tenure),
        (Phase::Starting, BoardId(1), Tenure(2))
    );
    assert_eq!(
        (&guest.origin, guest.wanted),
        (&Origin::Restored { id: ID }, Wanted::Stopped)
    );
    assert_eq!(scene.0.epoch(GUEST), Epoch(1));
    // Not twice.
    assert_eq!(scene.restore(CLASS, None), Err(Denied::Running));
    // What an older copy says concerns nobody.
    scene.observe(0, Observation::Running {});
    assert_eq!(scene.guest().wanted, Wanted::Stopped);
    scene.observe(1, Observation::Running {});
    assert_eq!(
        (scene.guest().phase, scene.guest().wanted),
        (Phase::Running, Wanted::Running)
    );
    assert_eq!(scene.0.epoch(GUEST), Epoch(1));
}

#[test]
fn who_cannot_take_it_is_not_asked() {
    let mut scene = Scene::new();
    assert_eq!(scene.restore(of_processor(11), None), Err(Denied::NoBoard));
    assert_eq!(scene.restore(CLASS, Some(BoardId(2))), Err(Denied::NoBoard));
    assert_eq!(scene.restore(CLASS, Some(BoardId(3))), Err(Denied::Unknown));
    assert_eq!(
        choose_in_class(&scene.0, GUEST, &OTHER, None),
        Some(BoardId(2))
    );
    assert_eq!(scene.0.epoch(GUEST), Epoch(0), "nothing has changed");
    let id = MigrationId(5);
    let (guest, class, to) = (GUEST, CLASS, None);
    let indexed = Operation::Restore {
        guest,
        id,
        class,
        to,
    };
    assert_eq!(scene.order(indexed), Err(Denied::Invalid));
    assert_eq!(scene.restore(CLASS, Some(BoardId(0))), Ok(0));
    assert_eq!(scene.guest().owner, BoardId(0));
}

#[test]
fn a_guest_that_is_to_run_is_not_restored_and_one_with_a_volume_only_on_its_board() {
    let mut scene = Scene::new();
    let (guest, wanted) = (GUEST, Wanted::Running);
    scene
        .order(Operation::Want { guest, wanted })
        .expect("a guest");
    assert_eq!(scene.restore(CLASS, None), Err(Denied::Running));
    let wanted = Wanted::Stopped;
    scene
        .order(Operation::Want { guest, wanted })
        .expect("a guest");
    scene
        .order(add_volume(
            &scene.0,
            guest,
            volume("data", VolumeKind::Local, 0),
        ))
        .expect("room");
    assert_eq!(scene.restore(CLASS, Some(BoardId(1))), Err(Denied::NoBoard));
    assert_eq!(scene.restore(CLASS, None), Ok(0));
    assert_eq!(scene.guest().owner, BoardId(0));
}

#[test]
fn whatever_goes_wrong_leaves_it_stopped() {
    type Ends = fn(&mut Scene);
    let ends: [Ends; 3] = [
        |scene| {
            let reason = Reason::NotRestored;
            scene.observe(1, Observation::Gone { reason });
        },
        |scene| {
            scene.apply(Command::Fence {
                board: BoardId(1),
                tenure: Tenure(2),
                reason: Reason::Silent,
            });
        },
        |scene| {
            let (guest, wanted) = (GUEST, Wanted::Stopped);
            scene
                .order(Operation::Want { guest, wanted })
                .expect("a guest");
            let reason = Reason::Operator;
            scene.observe(1, Observation::Gone { reason });
        },
    ];
    for end in ends {
        let mut scene = Scene::new();
        assert_eq!(scene.restore(CLASS, None), Ok(0));
        end(&mut scene);
        let guest = scene.guest();
        assert_eq!(
            (guest.phase, guest.wanted),
            (Phase::Unowned, Wanted::Stopped)
        );
        // Late news of it starts nothing.
        scene.observe(1, Observation::Running {});
        assert_eq!(scene.guest().wanted, Wanted::Stopped);
        assert_eq!(scene.restore(CLASS, None), Ok(0));
        assert_eq!(scene.0.epoch(GUEST), Epoch(2));
    }
}

#[test]
fn a_class_tells_what_a_guest_would_miss() {
    let class = Class {
        processor: 0x410f_d083,
        features: 7,
        gic: 3,
        priorities: 1,
        frequency: 62_500_000,
        format: 4,
    };
    let missed = |change: fn(&mut Class)| {
        let mut there = class;
        change(&mut there);
        (class.incompatibility(&there), there.incompatibility(&class))
    };
    let both = |difference| (Some(difference), Some(difference));
    assert_eq!(missed(|_| ()), (None, None));
    assert_eq!(
        missed(|it| it.processor += 1),
        both(Incompatibility::Processor)
    );
    assert_eq!(
        missed(|it| it.features += 1),
        both(Incompatibility::Features)
    );
    assert_eq!(missed(|it| it.format += 1), both(Incompatibility::Format));
    let interrupts = Incompatibility::InterruptController;
    assert_eq!(missed(|it| it.gic = 2), both(interrupts));
    // More levels of priority than the guest uses do no harm.
    assert_eq!(missed(|it| it.priorities = 2), (None, Some(interrupts)));
    let (need, has) = (62_500_000, 54_000_000);
    let slower = Incompatibility::Frequency { need, has };
    assert_eq!(missed(|it| it.frequency = 54_000_000).0, Some(slower));
}
