//! A hand-made [`ClusterView`], for tests of code that interprets or renders one. Its methods panic when misused.

use cluster_proto::ids::{
    BoardId, BoardSet, Era, GuestId, Incarnation, Index, Micros, StorageId, Tenure, Term,
};
use cluster_proto::state::types::{
    Board, Capacity, Command, Definition, Denied, Entry, Guest, NewGuest, Observation, Operation,
    Outcome, Reason, Replica, ReplicaPlan, ReplicaRules, Replicas, RequestId, SetChange, Volume,
    VolumeKind,
};
use cluster_proto::wire::message::{Role, Status};
use hearth_pack::FullClusterState;

use crate::ClusterView;
use crate::cluster::connection::BoardReport;
use crate::operations::events::{EventRecord, records};

/// The guest.
pub const WEB: GuestId = GuestId(0);

/// The board on which it starts.
pub const ALPHA: BoardId = BoardId(0);

/// Another board.
pub const BETA: BoardId = BoardId(1);

/// Another board, with more memory.
pub const GAMMA: BoardId = BoardId(2);

/// A view that changes by applying log commands to it directly.
pub struct Scene(pub ClusterView);

impl Default for Scene {
    fn default() -> Self {
        Self::new()
    }
}

impl Scene {
    /// Boards of one class, and the guest `web` of 400 MiB on `alpha`.
    pub fn new() -> Self {
        let mut state = Box::new(FullClusterState::new());
        for (at, (name, memory_mib)) in [("alpha", 1_000), ("beta", 1_000), ("gamma", 2_000)]
            .into_iter()
            .enumerate()
        {
            state.boards[at] = Some(Board {
                incarnation: Incarnation(1),
                tenure: Tenure(at as u64 + 1),
                capacity: Capacity::new(memory_mib, 4),
                ..Board::new(name.try_into().expect("short"), true, false)
            });
        }
        let mut scene = Self(ClusterView {
            state,
            era: Era {
                generation: 1,
                nonce: 1,
            },
            source: ALPHA,
            leader: None,
            reports: vec![None; 3],
            migrations: Vec::new(),
            asleep: cluster_proto::ids::GuestSet::EMPTY,
            package: None,
            unix_ms: 1_800_000_000_000,
        });
        assert_eq!(scene.create("web", 400), WEB);
        scene.place(WEB, ALPHA);
        scene
    }

    /// A new guest, without an owner.
    pub fn create(&mut self, name: &str, memory_mib: u32) -> GuestId {
        let guest = NewGuest::new(name.try_into().expect("short"), memory_mib);
        GuestId(self.0.state.create_guest(&guest).expect("room"))
    }

    /// Has a guest run on a board.
    pub fn place(&mut self, guest: GuestId, board: BoardId) {
        self.apply(Command::Place {
            guest,
            epoch: self.0.state.epoch(guest),
            board,
            tenure: self.0.state.tenure(board),
            reason: Reason::Placed,
        });
        self.observe(guest, Observation::Running {});
    }

    /// Applies a log command.
    pub fn apply(&mut self, command: Command) -> Option<Outcome> {
        let state = &mut self.0.state;
        let entry = Entry {
            term: Term(1),
            command,
        };
        let outcome = state.apply(state.index.next(), &entry);
        outcome.map(|outcome| outcome.1)
    }

    /// Applies a report of the guest's owner.
    pub fn observe(&mut self, guest: GuestId, seen: Observation) {
        let epoch = self.0.state.epoch(guest);
        self.apply(Command::Observe { guest, epoch, seen });
    }

    /// Applies an operation that must be accepted.
    pub fn submit(&mut self, operation: Operation) {
        assert_eq!(self.refused(operation), None);
    }

    /// Applies an operation, and returns the reason if it is refused.
    pub fn refused(&mut self, operation: Operation) -> Option<Denied> {
        let id = RequestId {
            operator: 1,
            request: self.0.state.index.0,
        };
        match self.apply(Command::Operate { id, operation }) {
            Some(Outcome::Refused { why }) => Some(why),
            _ => None,
        }
    }

    /// Starts a migration of `web`.
    pub fn migrate(&mut self, to: BoardId) {
        let to = Some(to);
        self.submit(Operation::Migrate {
            guest: WEB,
            to,
            downtime: None,
        });
    }

    /// Aborts the migration of `web`.
    pub fn abort_migration(&mut self, reason: Reason) {
        let id = self.web().moving.as_ref().expect("a move").id;
        self.observe(WEB, Observation::Stays { id, reason });
    }

    /// Ends the migration of `web`: hands it over if the copy is `complete`, and keeps it otherwise.
    pub fn hand_over(&mut self, complete: bool, reason: Reason) {
        let order = self.web().moving.as_ref().filter(|_| complete);
        let complete = order.map(|order| order.id);
        self.apply(Command::Hand {
            guest: WEB,
            epoch: self.0.state.epoch(WEB),
            complete,
            reason,
        });
    }

    /// Gives `web` a volume with replicas on `alpha` and `beta`.
    pub fn replicate(&mut self) {
        let volume = Volume {
            size_mib: 1,
            ..Volume::new(
                "data".try_into().expect("short"),
                VolumeKind::Replicated,
                ALPHA,
            )
        };
        self.definition().volumes.extend([volume]);
        self.0.state.guest_mut(WEB).expect("web").replicas = Replicas::planned(ReplicaPlan {
            boards: [ALPHA, BETA].into_iter().collect(),
            first: ALPHA,
            rules: ReplicaRules::DEFAULT,
        });
    }

    /// The definition of `web`.
    pub fn definition(&mut self) -> &mut Definition {
        self.0.state.definition_mut(WEB).expect("nobody deletes it")
    }

    /// Sets the in-sync set of `web`.
    pub fn in_sync(&mut self, boards: &[BoardId]) {
        let from = self.0.state.replicas(WEB).expect("a volume").generation;
        let replica = |board: &BoardId| Replica {
            board: *board,
            incarnation: Incarnation(1),
            name: 1,
        };
        let change = SetChange {
            sizes: [1].into_iter().collect(),
            from,
            to: from + 1,
            in_sync: boards.iter().map(replica).collect(),
        };
        self.observe(WEB, Observation::Replicated { change });
    }

    /// Fences a board.
    pub fn fence(&mut self, board: BoardId) {
        self.apply(Command::Fence {
            board,
            tenure: self.0.state.tenure(board),
            reason: Reason::Silent,
        });
    }

    /// Has the three boards answer, with these manifest hashes.
    pub fn pack(&mut self, packed: [u64; 3]) {
        let report = |manifest| BoardReport {
            status: Status {
                era: self.0.era,
                memory: StorageId(1),
                term: Term(1),
                role: Role::Follower,
                leader: None,
                commit: self.0.state.index,
                last: self.0.state.index,
                last_term: Term(1),
                votes: true,
                reforming: false,
                tenure: Tenure(1),
                stamp: Micros(1),
                leaseless_ms: 0,
                config_at: Index(1),
                unwanted: BoardSet(0),
                manifest,
            },
            echoes: Vec::new(),
            notes: Vec::new(),
        };
        self.0.reports = packed.map(report).map(Some).to_vec();
    }

    /// The events so far.
    pub fn events(&self) -> Vec<EventRecord> {
        records(&self.0)
    }

    /// The guest.
    pub fn web(&self) -> &Guest {
        self.0.state.guest(WEB).expect("nobody deletes it")
    }

    /// A board's entry in the cluster state.
    pub fn board(&mut self, board: BoardId) -> &mut Board {
        let slot = &mut self.0.state.boards[board.at()];
        slot.as_mut().expect("one of the three")
    }
}
