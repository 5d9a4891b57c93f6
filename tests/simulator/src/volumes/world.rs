//! Boards of which two or three have a guest's volumes, a network between these, and the cluster state that they see
//! later than it is agreed.

use std::collections::BTreeSet;

use cluster_proto::bulk::frame::{StreamId, peek};
use cluster_proto::ids::{BoardId, BoardSet, Epoch, Micros, Term};
use cluster_proto::limits::REPLICAS;
use cluster_proto::replication::fault::Fault;
use cluster_proto::replication::{SECTOR, SEGMENT};
use cluster_proto::state::types::{
    Command, Entry, NewGuest, Observation, Operation, Phase, Replica, ReplicaRules, RequestId,
    SetChange, VolumeKind,
};

use super::Plan;
use super::checksums::BlockId;
use super::fixture::NAMES;
pub use super::fixture::{Agreed, GUEST, SIZES};
use super::guest::Guest;
use super::node::{Frames, Node};
use super::pool_disk::PoolDisk;
use super::snapshots::Operator;
use crate::dice::Dice;
use crate::stats::Stats;
use crate::violation::Violation;

const _: () = assert!(SIZES[0] as usize * SECTOR > 3 * SEGMENT);
/// A board without a replica.
pub const WITHOUT: BoardId = BoardId(2 * REPLICAS as u8);

/// The least time between two steps, and the most, in microseconds.
const STEP: u64 = 100;
const MAX_STEP: u64 = 5_000;
/// Frames of a stream that somebody keeps, and streams.
const RECORDED: usize = 48;
const STREAMS: usize = 4;

/// What the network and the leader are like.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    /// Whose frames reach no other board.
    pub cut: [bool; REPLICAS],
    /// Whom no frames reach.
    pub deaf: [bool; REPLICAS],
    /// Of so many frames in a hundred nothing is heard.
    pub loss: u64,
    /// A change of the set is agreed within so many microseconds.
    pub late: u64,
    /// None is for now, and the guest is not placed.
    pub is_stalled: bool,
}

/// That of a healed world.
pub const HEALTHY: Conditions = Conditions {
    cut: [false; REPLICAS],
    deaf: [false; REPLICAS],
    loss: 0,
    late: 20_000,
    is_stalled: false,
};

#[derive(Clone)]
struct Frame {
    due: Micros,
    /// The places of both boards.
    from: usize,
    to: usize,
    bytes: Vec<u8>,
}

/// Everything.
pub struct World {
    /// The time.
    pub now: Micros,
    /// All chance but the disks'.
    pub dice: Dice,
    /// What has happened.
    pub stats: Stats,
    pub(super) states: Vec<Box<Agreed>>,
    /// Those with a replica.
    pub boards: Vec<Node>,
    frames: Vec<Frame>,
    /// The newest streams, as somebody has recorded them.
    recorded: Vec<(StreamId, Vec<Frame>)>,
    /// Changes of the set that are on their way to be agreed.
    pub(super) proposals: Vec<(Micros, Epoch, SetChange)>,
    /// The guest.
    pub guest: Guest,
    /// The weather.
    pub conditions: Conditions,
    /// The newest write when a board was lost last.
    shared: u32,
    /// A board that loses its power as soon as something later is durable for the guest, while its disk writes a mark.
    pub is_trapped: Option<usize>,
    /// The guest starts where what was not flushed may be lost.
    pub is_weak: bool,
    /// Where it writes now: a volume, and the first sector.
    pub(super) writes_at: (u8, u64),
    /// As its [`Plan`] says.
    pub(super) idle_ratio: u64,
    /// It writes nothing for a while.
    pub(super) is_idle: bool,
    /// The strikes are over.
    pub(super) is_healed: bool,
    /// A disk was damaged on purpose, or has failed a read or a write.
    pub(super) is_damaged: bool,
    /// Every damaged block has a good copy, so all have to be repaired in the end.
    pub(super) expects_repair: bool,
    /// The exceptions: blocks that the guest has changed in part while no other copy was in sync, and unprovable
    /// ones that a snapshot has kept.
    pub(super) beyond_repair: BTreeSet<BlockId>,
    /// The blocks in a chunk with a write that another pool may lack.
    pub(super) unprovable: BTreeSet<BlockId>,
    /// A disk was made to fail requests.
    pub(super) has_disk_failed: bool,
    pub(super) operator: Operator,
    /// It could do something in the last step.
    pub(super) is_busy: bool,
    /// Whether a strike has shown something wrong.
    pub(super) violation: Result<(), Violation>,
    /// What has happened, if somebody wants to know.
    pub trace: Option<Vec<String>>,
}

impl World {
    /// One in which everything is new, for that plan.
    #[must_use]
    pub fn new(seed: u64, plan: &Plan, fault: Fault) -> Self {
        let mut first = Agreed::new();
        first.fault = fault;
        let mut world = Self {
            now: Micros(Dice::new(!seed).between(1_000_000, crate::machine::Clock::MAX_BASE)),
            dice: Dice::new(seed),
            stats: Stats::default(),
            states: vec![Box::new(first)],
            boards: (0..plan.copies)
                .map(|at| {
                    let seed = seed ^ (u64::from(at) + 1) << 32;
                    Node::new(BoardId(at), PoolDisk::new(&SIZES, seed), seed, fault)
                })
                .collect(),
            frames: Vec::new(),
            recorded: Vec::new(),
            proposals: Vec::new(),
            guest: Guest::new(&SIZES),
            conditions: HEALTHY,
            shared: u32::MAX,
            is_trapped: None,
            is_weak: false,
            writes_at: (0, 0),
            idle_ratio: plan.idle_ratio,
            is_idle: false,
            is_healed: false,
            is_damaged: false,
            expects_repair: false,
            beyond_repair: BTreeSet::new(),
            unprovable: BTreeSet::new(),
            has_disk_failed: false,
            operator: Operator::default(),
            is_busy: false,
            violation: Ok(()),
            trace: None,
        };
        world.found();
        world
    }

    fn found(&mut self) {
        for (at, name) in ["a", "b", "c", "d", "e", "f", "g"].into_iter().enumerate() {
            self.submit(Operation::Admit {
                board: BoardId(at as u8),
                name: name.try_into().expect("short"),
                witness: false,
                edition: 0,
            });
        }
        let mut guest = NewGuest::new("db".try_into().expect("short"), 2);
        let allowed = BoardSet((1 << (2 * self.boards.len())) - 1);
        (guest.settings.allowed, guest.replicas.among) = (allowed, allowed);
        guest.definition.kernel = [1; 32];
        let volumes = NAMES.map(|name| test_kit::volume(name, VolumeKind::Replicated, 0));
        guest.definition.volumes.extend(volumes);
        self.submit(test_kit::create(guest));
        let copies = self.boards.len() as u8;
        self.rule(|rules| rules.copies = copies);
    }

    /// Which of the replicas a board has, or can get.
    #[must_use]
    pub fn replica_index(&self, board: BoardId) -> usize {
        board.at() % self.boards.len()
    }

    /// The boards that are to have a replica, by the cluster state. One fewer than there are while the last has to do
    /// without.
    pub(super) fn keepers(&self) -> BoardSet {
        self.newest().replicas(GUEST).expect("it has some").boards
    }

    /// These boards.
    pub fn keeping(&self) -> impl Iterator<Item = &Node> {
        let keepers = self.keepers();
        self.boards.iter().filter(move |it| keepers.has(it.id))
    }

    /// An operator's order.
    pub fn submit(&mut self, operation: Operation) {
        let id = RequestId {
            operator: 1,
            request: self.states.len() as u64,
        };
        self.commit(Command::Operate { id, operation });
    }

    /// An operator changes how the volumes are kept.
    pub fn rule(&mut self, change: impl FnOnce(&mut ReplicaRules)) {
        let mut rules = self.newest().replicas(GUEST).expect("it has some").rules;
        change(&mut rules);
        self.submit(Operation::SetRules {
            guest: GUEST,
            rules,
        });
    }

    /// Something is agreed.
    pub fn commit(&mut self, command: Command) {
        let mut next = self.newest().clone();
        let term = Term(1);
        if self.trace.is_some() {
            self.log(format!("{command:?}"));
        }
        next.apply(next.index.next(), &Entry { term, command });
        self.agree(next);
    }

    /// The next cluster state.
    pub fn agree(&mut self, next: Agreed) {
        if self.trace.is_some() && next.replicas(GUEST) != self.newest().replicas(GUEST) {
            self.log(format!("  {:?}", next.replicas(GUEST)));
        }
        self.states.push(Box::new(next));
    }

    /// Notes what has happened.
    pub fn log(&mut self, what: String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>9} us  {what}", self.now.0));
        }
    }

    /// What is agreed.
    #[must_use]
    pub fn newest(&self) -> &Agreed {
        self.states.last().expect("there is one")
    }

    pub(super) fn owner(&self) -> Option<usize> {
        let guest = self.newest().guest(GUEST)?;
        (guest.phase != Phase::Unowned).then(|| self.replica_index(guest.owner))
    }

    /// Whether the guest runs, and all of its replicas have everything.
    #[must_use]
    pub fn are_in_sync(&self) -> bool {
        let is_sound = |it: &Replica| {
            let board = &self.boards[self.replica_index(it.board)];
            let is_same = board.id == it.board && board.incarnation == it.incarnation;
            self.newest().is_intact(it) && board.is_up && is_same
        };
        // One that is to stop sends nothing more: the next one compares.
        let guest = self.newest().guest(GUEST);
        let goes_on = guest.is_some_and(|it| matches!(it.phase, Phase::Starting | Phase::Running));
        let epoch = self.newest().epoch(GUEST);
        let has_started = |it: &Node| {
            let owner = it.instance.filter(|it| it.stop_reason.is_none());
            owner.is_some_and(|it| it.has_started && it.epoch == epoch)
        };
        let set = self.newest().replicas(GUEST).map(|it| &it.in_sync);
        goes_on
            && self.boards.iter().any(has_started)
            && set.is_some_and(|set| set.len() == self.keepers().len() && set.iter().all(is_sound))
    }

    /// Whether nothing is under way, once the guest writes nothing for a while.
    pub fn is_quiet(&mut self) -> bool {
        let is_quiet = self.frames.is_empty()
            && self.operator.is_idle()
            && self.keeping().all(|it| it.group().is_idle())
            && self
                .keeping()
                .filter(|it| !it.is_healthy_follower())
                .count()
                == 1;
        self.is_idle = !is_quiet;
        is_quiet
    }

    /// A board loses its power, and what it has sent and nobody has.
    pub fn kill(&mut self, at: usize) {
        self.boards[at].lose_power();
        if let Err(violation) = self.check_snapshots_of(at) {
            self.violation = Err(violation);
        }
        self.frames.retain(|it| it.from != at && it.to != at);
        self.shared = self.guest.newest();
        self.note_power_cut(at);
    }

    /// A board is there again, if it was not.
    pub fn boot(&mut self, at: usize) {
        let board = &mut self.boards[at];
        if !board.is_up {
            board.is_up = true;
            board.incarnation.0 += 1;
        }
    }

    /// Somebody sends again what a board has sent in an earlier stream.
    pub fn replay(&mut self) {
        if self.recorded.is_empty() {
            return;
        }
        let (_, frames) = &self.recorded[self.dice.pick(self.recorded.len())];
        let now = self.now.0;
        let again = frames.iter().zip(1..).map(|(frame, at)| Frame {
            due: Micros(now + at * STEP),
            ..frame.clone()
        });
        self.frames.extend(again);
    }

    /// When something happens next.
    fn next(&self) -> Micros {
        let soon = self.now.0 + STEP;
        if self.is_busy {
            return Micros(soon);
        }
        let boards = self.boards.iter().filter(|it| it.is_up);
        let boards = boards.map(|it| it.due);
        let frames = self.frames.iter().map(|it| it.due);
        let next = boards.chain(frames).min();
        let next = next.map_or(u64::MAX, |it| it.0);
        Micros(next.clamp(soon, soon + MAX_STEP))
    }

    /// One moment of everybody's.
    ///
    /// # Errors
    /// A property that does not hold.
    pub fn step(&mut self) -> Result<(), Violation> {
        std::mem::replace(&mut self.violation, Ok(()))?;
        self.now = self.next();
        self.is_busy = false;
        self.stats.steps += 1;
        self.lead();
        self.poll_keepers();
        while !self.conditions.is_stalled
            && let Some(at) = self.proposals.iter().position(|it| it.0 <= self.now)
        {
            let (_, epoch, change) = self.proposals.swap_remove(at);
            self.commit(Command::Observe {
                guest: GUEST,
                epoch,
                seen: Observation::Replicated { change },
            });
        }
        let mut at = 0;
        while let Some(frame) = self.frames.get(at) {
            if frame.due > self.now {
                at += 1;
                continue;
            }
            let Frame { to, bytes, .. } = self.frames.swap_remove(at);
            let board = &mut self.boards[to];
            if board.is_up {
                board.receive(self.now, &bytes);
            }
        }
        for at in 0..self.boards.len() {
            if self.boards[at].is_up {
                self.poll(at)?;
            }
        }
        self.poll_operator()
    }

    fn send(&mut self, from: usize, frames: Frames) {
        for (board, bytes) in frames {
            self.stats.frames += 1;
            self.stats.bytes += bytes.len() as u64;
            let (to, due) = (
                self.replica_index(board),
                self.now.0 + STEP + self.dice.below(400),
            );
            let frame = Frame {
                due: Micros(due),
                from,
                to,
                bytes,
            };
            if let Some((name, Some(_))) = peek(&frame.bytes) {
                self.record(name, &frame);
            }
            let is_cut = self.conditions.cut[from] || self.conditions.deaf[to];
            let is_lost = is_cut || self.dice.below(100) < self.conditions.loss;
            if !is_lost && self.boards[to].id == board {
                self.frames.push(frame);
            }
        }
    }

    fn record(&mut self, name: StreamId, frame: &Frame) {
        match self.recorded.iter_mut().rfind(|it| it.0 == name) {
            Some((_, frames)) if frames.len() < RECORDED => frames.push(frame.clone()),
            Some(_) => {}
            None => {
                if self.recorded.len() == STREAMS {
                    self.recorded.remove(0);
                }
                self.recorded.push((name, vec![frame.clone()]));
            }
        }
    }

    fn poll(&mut self, at: usize) -> Result<(), Violation> {
        let newest = self.states.len() - 1;
        let board = &mut self.boards[at];
        if self.dice.below(10) == 0 {
            board.sees += self.dice.pick(newest - board.sees + 1);
        }
        let output = board.poll(self.now, &self.states[board.sees]);
        self.is_damaged |= board.disk().drive().has_failed_a_transfer;
        output
            .events
            .iter()
            .try_for_each(|it| self.on_event(at, *it))?;
        output
            .completions
            .iter()
            .try_for_each(|it| self.complete(at, it))?;
        if self.is_trapped == Some(at)
            && self.boards[at].is_writing_metadata()
            && self.guest.durable > self.shared
        {
            self.is_trapped = None;
            self.stats.see("trapped");
            self.log(format!("board {at} loses its power while it writes a mark"));
            self.kill(at);
            return Ok(());
        }
        let board = &self.boards[at];
        if let Some(change) = board.group().proposal().filter(|_| {
            !board.is_frozen && (board.instance.is_some() || board.group().is_keeping())
        }) && self.dice.below(20) == 0
        {
            let due = Micros(self.now.0 + self.dice.below(self.conditions.late));
            self.proposals
                .push((due, board.group().epoch(), change.clone()));
        }
        if let Some((epoch, reason)) = output.ended {
            let seen = Observation::Gone { reason };
            self.commit(Command::Observe {
                guest: GUEST,
                epoch,
                seen,
            });
        }
        self.send(at, output.frames);
        self.use_volumes(at)
    }
}
