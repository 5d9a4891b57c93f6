//! A cluster state with a running guest, and short ways to apply log entries to it.

use cluster_proto::ids::*;
use cluster_proto::limits::PAYLOAD;
use cluster_proto::manifest::Mac;
use cluster_proto::state::ClusterState;
use cluster_proto::state::page::Cursor;
use cluster_proto::state::types::*;
use cluster_proto::wire::codec::Writer;
use test_kit::{redefine, revise, volume};

pub const GUEST: GuestId = GuestId(0);
pub const SOURCE: BoardId = BoardId(0);
pub const DESTINATION: BoardId = BoardId(1);

/// A NIC whose MAC address ends with that byte.
pub fn nic(last: u8) -> Nic {
    Mac::new([2, 0, 0, 0, 0, last]).unwrap().into()
}

/// A guest that is not wanted to run.
pub fn stopped_guest(name: &str, memory_mib: u32) -> NewGuest {
    let mut guest = NewGuest::new(name.try_into().expect("short"), memory_mib);
    guest.settings.wanted = Wanted::Stopped;
    guest
}

/// The state as a reader gets it from a snapshot or journal.
pub fn reread<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
) -> ClusterState<B, G, D> {
    let (mut copy, mut at) = (ClusterState::new(), Cursor::START);
    while at != Cursor::END {
        let mut buffer = [0; PAYLOAD];
        let mut page = Writer::new(&mut buffer);
        at = state.write_page(at, &mut page);
        assert_ne!(page.used(), 0, "an item outgrew a page");
        copy.read_page(page.bytes()).unwrap();
    }
    copy
}

/// A cluster state of boards of 1,024 MiB, each in the tenure of its number plus one.
pub struct Scene<const G: usize = 4, const D: usize = 2>(pub ClusterState<4, G, D>);

impl Scene {
    /// Three boards, and a guest of 400 MiB that runs on the first.
    pub fn new() -> Self {
        let mut scene = Self::without_guests();
        assert_eq!(scene.add("web"), GUEST);
        scene.run(GUEST, SOURCE);
        scene
    }
}

impl<const G: usize, const D: usize> Scene<G, D> {
    pub fn without_guests() -> Self {
        let mut state = ClusterState::new();
        for (at, board) in state.boards[..3].iter_mut().enumerate() {
            *board = Some(Board {
                incarnation: Incarnation(1),
                tenure: Tenure(at as u64 + 1),
                capacity: Capacity::new(1_024, 4),
                ..Board::new(Default::default(), true, false)
            });
        }
        Self(state)
    }

    pub fn add(&mut self, name: &str) -> GuestId {
        let guest = NewGuest::new(name.try_into().expect("short"), 400);
        GuestId(self.0.create_guest(&guest).expect("room"))
    }

    pub fn redefine(&mut self, guest: GuestId, edit: impl FnOnce(&mut Definition)) -> Outcome {
        self.order(redefine(&self.0, guest, edit))
    }

    pub fn revise(&mut self, guest: GuestId, edit: impl FnOnce(&mut GuestSettings)) -> Outcome {
        self.order(revise(&self.0, guest, edit))
    }

    pub fn rename(&mut self, guest: GuestId, name: &str) -> Outcome {
        let (name, settings) = (
            name.try_into().expect("short"),
            self.0.guest(guest).unwrap().settings,
        );
        self.order(Operation::Revise {
            guest,
            name,
            settings,
        })
    }

    #[track_caller]
    pub fn add_volume(&mut self, guest: GuestId, volume: Volume) {
        let outcome = self.redefine(guest, |it| it.volumes.extend([volume]));
        assert_eq!(outcome, Outcome::Done { number: guest.0 });
    }

    /// Gives the guest a volume, and runs it anew on the first board.
    pub fn run_with_volume(&mut self, kind: VolumeKind) {
        self.add_volume(GUEST, volume("data", kind, SOURCE.0));
        let board = self.0.boards[usize::from(SOURCE.0)].as_mut();
        board.expect("a member").tenure = Tenure(99);
        self.run(GUEST, SOURCE);
    }

    /// The guest's owner has these boards in step.
    pub fn in_sync(&mut self, boards: &[BoardId]) {
        let from = self.0.replicas(GUEST).expect("volumes").generation;
        let replica = |&board| Replica {
            board,
            incarnation: Incarnation(1),
            name: 1,
        };
        let in_sync = boards.iter().map(replica).collect();
        let change = SetChange {
            sizes: [1].into_iter().collect(),
            from,
            to: from + 1,
            in_sync,
        };
        self.observe(GUEST, Observation::Replicated { change });
    }

    pub fn apply(&mut self, command: Command) -> Option<Outcome> {
        let index = self.0.index.next();
        let term = Term(1);
        let outcome = self.0.apply(index, &Entry { term, command });
        outcome.map(|outcome| outcome.1)
    }

    pub fn order(&mut self, operation: Operation) -> Outcome {
        let id = RequestId {
            operator: 1,
            request: self.0.index.0,
        };
        self.apply(Command::Operate { id, operation })
            .expect("an order has an outcome")
    }

    pub fn migrate(&mut self, to: Option<BoardId>) -> Outcome {
        self.order(Operation::Migrate {
            guest: GUEST,
            to,
            downtime: None,
        })
    }

    pub fn run(&mut self, guest: GuestId, board: BoardId) {
        let (epoch, tenure) = (self.0.epoch(guest), self.0.tenure(board));
        let reason = Reason::Placed;
        self.apply(Command::Place {
            guest,
            epoch,
            board,
            tenure,
            reason,
        });
        self.observe(guest, Observation::Running {});
    }

    pub fn observe(&mut self, guest: GuestId, seen: Observation) {
        let epoch = self.0.epoch(guest);
        self.apply(Command::Observe { guest, epoch, seen });
    }

    pub fn fence(&mut self, board: BoardId) {
        let tenure = self.0.tenure(board);
        let reason = Reason::Silent;
        self.apply(Command::Fence {
            board,
            tenure,
            reason,
        });
    }

    pub fn send(&mut self, to: BoardId) {
        let (epoch, tenure) = (self.0.epoch(GUEST), self.0.tenure(to));
        let reason = Reason::Drained;
        self.apply(Command::Send {
            guest: GUEST,
            epoch,
            to,
            tenure,
            reason,
        });
    }

    pub fn hand(&mut self, epoch: Epoch, complete: Option<MigrationId>) {
        let reason = Reason::None;
        self.apply(Command::Hand {
            guest: GUEST,
            epoch,
            complete,
            reason,
        });
    }

    pub fn guest(&self) -> &Guest {
        self.0.guest(GUEST).expect("nobody deletes it")
    }

    pub fn epoch(&self) -> Epoch {
        self.0.epoch(GUEST)
    }

    pub fn moving(&self) -> Option<MigrationId> {
        self.guest().moving.as_ref().map(|order| order.id)
    }

    pub fn last(&self) -> (EventKind, Reason, BoardId) {
        let event = self.0.events.iter().last().expect("something happened");
        let board = event.board.expect("moves have a board");
        (event.what, event.reason, board)
    }
}
