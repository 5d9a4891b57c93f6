//! Boards of which two or three have a guest's volumes, a network between these, and the cluster state that they see
//! later than it is agreed.

use cluster_proto::bulk::frame::{StreamId, peek};
use cluster_proto::ids::{BoardId, BoardSet, Epoch, Micros, MigrationId, Term};
use cluster_proto::limits::REPLICAS;
use cluster_proto::replication::fault::Fault;
use cluster_proto::replication::owner::OwnerError;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::read_repair::RepairStart;
use cluster_proto::replication::{SECTOR, SEGMENT};
use cluster_proto::state::types::{
    Command, Entry, GuestSpec, Observation, Operation, Origin, Phase, Reason, Replica,
    ReplicaRules, Replicas, RequestId, SetChange, Volume, VolumeKind,
};

use super::Plan;
use super::board::{Board, Frames, PollOutput, REPAIR_TOKEN};
use super::checksums::BLOCK_SECTORS;
use super::disk::Image;
pub use super::fixture::{Agreed, GUEST, SIZES};
use super::guest::Guest;
use crate::dice::Dice;
use crate::stats::Stats;
use crate::violation::{Violation, violation};

const _: () = assert!(SIZES[0] as usize * SECTOR > 3 * SEGMENT);
/// Sectors among which the guest writes for a while.
const AT_ONCE: u64 = 16;
/// After so many requests on the average it turns to others.
const TURNS_AFTER: u64 = 500;
/// Of so many requests one is a read that fails.
const UNREADABLE: u64 = 200;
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
    pub boards: Vec<Board>,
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
    shared: u64,
    /// A board that loses its power as soon as something later is durable for the guest, while its disk writes a mark.
    pub is_trapped: Option<usize>,
    /// The guest starts where what was not flushed may be lost.
    pub is_weak: bool,
    /// Where it writes now: a volume, and the first sector.
    writes_at: (u8, u64),
    /// As its [`Plan`] says.
    idle_ratio: u64,
    /// It writes nothing for a while.
    pub(super) is_idle: bool,
    /// A disk was damaged on purpose.
    pub(super) is_damaged: bool,
    /// Every damaged block has a good copy, so all have to be repaired in the end.
    pub(super) expects_repair: bool,
    /// What somebody has copied of each board's disk.
    pub(super) images: [Option<Image>; REPLICAS],
    /// It could do something in the last step.
    is_busy: bool,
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
            now: Micros(1_000_000),
            dice: Dice::new(seed),
            stats: Stats::default(),
            states: vec![Box::new(first)],
            boards: (0..plan.copies)
                .map(|at| Board::new(BoardId(at), seed ^ (u64::from(at) + 1) << 32, fault))
                .collect(),
            frames: Vec::new(),
            recorded: Vec::new(),
            proposals: Vec::new(),
            guest: Guest::new(&SIZES),
            conditions: HEALTHY,
            shared: u64::MAX,
            is_trapped: None,
            is_weak: false,
            writes_at: (0, 0),
            idle_ratio: plan.idle_ratio,
            is_idle: false,
            is_damaged: false,
            expects_repair: false,
            images: Default::default(),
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
        let spec = GuestSpec {
            allowed: BoardSet((1 << (2 * self.boards.len())) - 1),
            kernel: [1; 32],
            ..GuestSpec::new("db".try_into().expect("short"), 2)
        };
        self.submit(Operation::CreateGuest { spec });
        for name in ["data", "log"] {
            self.submit(Operation::CreateVolume {
                volume: Volume {
                    name: name.try_into().expect("short"),
                    guest: GUEST,
                    kind: VolumeKind::Replicated,
                    board: BoardId(0),
                    size_mib: 0,
                    image: [0; 32],
                },
            });
        }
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
    pub fn keeping(&self) -> impl Iterator<Item = &Board> {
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
        next.apply(
            next.index.next(),
            &Entry {
                term,
                decree: command,
            },
        );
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

    fn owner(&self) -> Option<usize> {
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
        let has_started = |it: &Board| {
            let owner = it.owner.as_ref();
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
            && self.keeping().all(Board::is_drained)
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
        self.frames.retain(|it| it.from != at && it.to != at);
        self.shared = self.guest.newest();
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
        let boards = boards.flat_map(|it| [Some(it.due), it.disk.due()]);
        let frames = self.frames.iter().map(|it| Some(it.due));
        let next = boards.chain(frames).flatten().min();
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
                let answers = board.receive(self.now, &self.states[board.sees], &bytes);
                self.send(to, answers);
            }
        }
        for at in 0..self.boards.len() {
            if self.boards[at].is_up {
                self.poll(at)?;
            }
            self.guest
                .unguarded
                .extend(self.boards[at].disk.unguarded.drain(..));
            if let Some(wrong) = self.boards[at].disk.violation.take() {
                return Err(wrong);
            }
        }
        Ok(())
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
        let PollOutput {
            frames,
            proposal,
            ended,
            error,
            done,
            differing,
            read,
            resyncs,
        } = board.poll(self.now, &self.states[board.sees], &mut self.dice);
        let set = self.states[board.sees].replicas(GUEST);
        let is_short = |it: &&Replicas| (1..it.rules.min_copies.into()).contains(&it.in_sync.len());
        // Until its disk has the set's mark, the owner goes by the one before.
        let is_marked = |set: &&Replicas| board.disk.mark.generation == set.generation;
        if let Some(set) = set
            .filter(is_short)
            .filter(is_marked)
            .filter(|_| done.iter().any(|it| it.1))
        {
            return violation("enough copies", format!("board {at} answers with {set:?}"));
        }
        self.guest.unguarded.extend(board.disk.unguarded.drain(..));
        match read.filter(|_| self.owner() == Some(at) && !self.boards[at].is_frozen) {
            Some((run, Some(found))) => {
                self.stats.see("read_verified");
                self.guest.get(&run, found)?;
            }
            Some((run, None)) if !self.has_seen_damage() => {
                return violation("no error without damage", format!("board {at}: {run:?}"));
            }
            Some(_) => self.stats.see("read_lost"),
            None => {}
        }
        for resyncs in resyncs {
            let all = SIZES.iter().sum::<u64>() * SECTOR as u64;
            self.stats
                .see(["swept_in_part", "swept"][usize::from(resyncs.compared == all)]);
        }
        done.into_iter()
            .for_each(|(token, succeeded)| self.guest.on_completion(token, succeeded));
        let is_marking = self.boards[at].disk.is_marking();
        if self.is_trapped == Some(at) && is_marking && self.guest.durable > self.shared {
            self.is_trapped = None;
            self.stats.see("trapped");
            self.log(format!("board {at} loses its power while it writes a mark"));
            self.kill(at);
            return Ok(());
        }
        if let Some((epoch, change)) = proposal
            && self.dice.below(20) == 0
        {
            let due = Micros(self.now.0 + self.dice.below(self.conditions.late));
            self.proposals.push((due, epoch, change));
        }
        // What a disk could not read counts as different.
        if differing > 0 && !self.has_seen_damage() {
            let detail = format!("board {at}: {differing} blocks differ");
            return violation("copies in step are the same", detail);
        }
        let mut gone = ended.map(|epoch| (epoch, Reason::Operator));
        if let Some((epoch, why)) = error {
            self.log(format!("board {at}: {why:?}"));
            let owner = self.boards[at].owner.take();
            let has_started = owner.is_some_and(|it| it.has_started);
            let runs = has_started || self.was_migrated();
            // With a broken disk it goes on at another board.
            if runs && self.owner() == Some(at) && why != OwnerError::DiskFailed {
                let detail = format!("a guest that runs loses its volumes: {why:?}");
                return violation("what runs goes on", detail);
            }
            gone = Some((epoch, Reason::StartFailed));
        }
        if let Some((epoch, reason)) = gone {
            let seen = Observation::Gone { reason };
            self.commit(Command::Observe {
                guest: GUEST,
                epoch,
                seen,
            });
        }
        self.send(at, frames);
        self.use_volumes(at)
    }

    /// Whether the guest has what it had in memory: it was moved while it ran, or was to be.
    fn was_migrated(&self) -> bool {
        let guest = self.newest().guest(GUEST).expect("known");
        guest.phase != Phase::Unowned && guest.origin != Origin::Fresh {}
    }

    /// The guest stands still, since it moves: when nothing is under way at its volumes another board is to have it.
    fn hand_over(&mut self, id: MigrationId) {
        if self.guest.is_idle() {
            self.commit(Command::Hand {
                guest: GUEST,
                epoch: self.newest().epoch(GUEST),
                complete: Some(id),
                reason: Reason::None,
            });
            let what = ["kept", "moved"][usize::from(
                self.newest()
                    .guest(GUEST)
                    .is_some_and(|it| it.phase == Phase::Starting),
            )];
            self.stats.see(what);
        }
    }

    fn use_volumes(&mut self, at: usize) -> Result<(), Violation> {
        let is_newest = self.owner() == Some(at);
        let (was_migrated, is_faultless) =
            (self.was_migrated(), self.newest().fault == Fault::NONE);
        let order = self
            .newest()
            .guest(GUEST)
            .and_then(|it| it.moving.as_ref())
            .map(|it| it.id);
        let board = &mut self.boards[at];
        let Some(owner) = board.owner.as_mut().filter(|_| !board.is_frozen) else {
            return Ok(());
        };
        if !owner.it.can_accept() || !is_newest {
            return Ok(());
        }
        if !owner.has_started {
            owner.has_started = true;
            if was_migrated {
                self.guest.resume(&board.disk)?;
            } else {
                let what = ["started", "started_after_outage"][usize::from(self.is_weak)];
                self.stats.see(what);
                let is_weak = std::mem::take(&mut self.is_weak);
                self.guest.start(&board.disk, is_weak)?;
            }
            let epoch = owner.epoch;
            self.commit(Command::Observe {
                guest: GUEST,
                epoch,
                seen: Observation::Running {},
            });
            return Ok(());
        }
        if let Some(id) = order {
            self.hand_over(id);
            return Ok(());
        }
        for _ in 0..self.dice.below(3) {
            if self.is_idle || !owner.it.can_accept() {
                return Ok(());
            }
            self.is_busy = true;
            if self.idle_ratio > 1 && self.dice.below(self.idle_ratio) != 0 {
                continue;
            }
            let run = any_run(&mut self.dice, &mut self.writes_at);
            if [owner.repairing, owner.reading]
                .iter()
                .flatten()
                .any(|it| it.overlaps(&run))
            {
                continue;
            }
            // The scenes in which a deliberate fault shows stay as they are.
            if is_faultless
                && !self.is_damaged
                && owner.repairing.is_none()
                && self.dice.below(UNREADABLE) == 0
            {
                let run = SectorRange {
                    sectors: run.sectors.min(8),
                    ..run
                };
                if !owner.it.overlaps_pending_write(&run)
                    && owner.it.repair_sectors(run, REPAIR_TOKEN) == RepairStart::Begun
                {
                    owner.repairing = Some(run);
                    self.stats.see("mended");
                }
                continue;
            }
            match self.dice.below(12) {
                0 => {
                    let token = self.guest.flush();
                    owner.it.flush(token);
                }
                1..4 => {
                    let run = SectorRange { sectors: 1, ..run };
                    let block = run.first as usize / BLOCK_SECTORS;
                    if owner.it.overlaps_pending_write(&run) {
                        continue;
                    }
                    if !board.disk.is_suspect((run.volume.into(), block)) {
                        self.guest.read(&board.disk, &run)?;
                    } else if owner.reading.is_none() {
                        let first = (block * BLOCK_SECTORS) as u64;
                        let sectors = (SIZES[usize::from(run.volume)] - first)
                            .min(BLOCK_SECTORS as u64) as u32;
                        owner.it.read_verified(
                            SectorRange {
                                first,
                                sectors,
                                ..run
                            },
                            0,
                        );
                        owner.reading = Some(run);
                    }
                }
                _ => {
                    let (token, fill) = self.guest.write(run);
                    owner.it.write(&mut board.disk, run, token, fill);
                }
            }
        }
        Ok(())
    }
}

/// Sectors: mostly a few, often of those that others have, too.
fn any_run(dice: &mut Dice, at: &mut (u8, u64)) -> SectorRange {
    if dice.below(TURNS_AFTER) == 0 {
        let volume = dice.below(2) as u8;
        *at = (volume, dice.below(SIZES[usize::from(volume)]));
    }
    let (volume, from) = *at;
    let sectors = SIZES[usize::from(volume)];
    let first = from + dice.below(AT_ONCE.min(sectors - from));
    let most = [4, 4, 4, 4, 4, 4, 16, 128][dice.pick(8)];
    let most = (sectors - first).min(1 + dice.below(most));
    SectorRange {
        volume,
        first,
        // At most a piece.
        sectors: most as u32,
    }
}
