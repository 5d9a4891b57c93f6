//! A board of that world: its disk, and what it is to the guest's volumes, as the cluster state that it knows says.

use cluster_proto::bulk::Chunk;
use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamId, StreamKey, StreamSecret, peek};
use cluster_proto::ids::{BoardId, Epoch, Era, Incarnation, Micros, MigrationId};
use cluster_proto::replication::fault::Fault;
use cluster_proto::replication::follower::{Follower, may_follow};
use cluster_proto::replication::owner::{ClusterView, Owner, OwnerError, PeerBoard, Setup};
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::repair::ReadOutcome;
use cluster_proto::replication::{Position, ResyncStats, SECTOR};
use cluster_proto::state::types::{Guest, Phase, SetChange};

use super::checksums::BLOCK_SECTORS;
use super::disk::{Disk, number};
use super::fixture::{Agreed, GUEST, SIZES};
use crate::dice::Dice;

/// In how many of a million turns an operator has the copies compared.
const COMPARISONS: u32 = 500;
/// The token of sectors that are mended: none of the guest's.
pub const REPAIR_TOKEN: u32 = 0;
/// Chunks that either end of a stream keeps.
const RING: usize = 64;

/// The volumes of the guest that runs here.
pub struct Running {
    /// The engine's owner.
    pub it: Owner<Vec<Chunk>>,
    /// In which epoch.
    pub epoch: Epoch,
    streams: u32,
    /// The guest uses them.
    pub has_started: bool,
    /// Sectors that are written anew as another board has them, as if they could not be read.
    pub repairing: Option<SectorRange>,
    /// A sector that the guest reads through the owner, since its block is suspect.
    pub reading: Option<SectorRange>,
}

/// The key of a stream that is followed, and whose that is.
type Followed = (StreamKey, BoardId);

/// A board with a replica.
pub struct Board {
    /// Which.
    pub id: BoardId,
    /// Its disk.
    pub disk: Disk,
    /// Its life.
    pub incarnation: Incarnation,
    /// It has power.
    pub is_up: bool,
    /// Which cluster state it knows.
    pub sees: usize,
    /// What it has as the owner,
    pub owner: Option<Running>,
    /// or as another board.
    pub follower: Option<(Follower<Vec<Chunk>>, Option<Followed>)>,
    position: Position,
    has_failed: bool,
    /// It is told that its guest has no effects any more.
    pub is_frozen: bool,
    /// When it wants a turn.
    pub due: Micros,
    secret: StreamSecret,
    fault: Fault,
}

/// Frames, each with the board for which it is.
pub type Frames = Vec<(BoardId, Vec<u8>)>;

/// What a turn leads to.
#[derive(Default)]
pub struct PollOutput {
    /// What it sends.
    pub frames: Frames,
    /// A set for which the owner asks.
    pub proposal: Option<(Epoch, SetChange)>,
    /// The guest's copy of that epoch has ended.
    pub ended: Option<Epoch>,
    /// The guest cannot go on here.
    pub error: Option<(Epoch, OwnerError)>,
    /// How many blocks differed of copies in step.
    pub differing: u32,
    /// What it took to bring replicas up to date.
    pub resyncs: Vec<ResyncStats>,
    /// What the guest asked for and has got, and whether it went well.
    pub done: Vec<(u32, bool)>,
    /// A sector that the guest has read through the owner, and the number in it. None: it got an error.
    pub read: Option<(SectorRange, Option<u64>)>,
}

impl Board {
    /// One that has just been switched on for the first time.
    pub fn new(id: BoardId, seed: u64, fault: Fault) -> Self {
        Self {
            id,
            disk: Disk::new(&SIZES, seed),
            incarnation: Incarnation(seed | 1),
            is_up: true,
            sees: 0,
            owner: None,
            follower: None,
            position: Position::UNKNOWN,
            has_failed: false,
            is_frozen: false,
            due: Micros(0),
            secret: StreamSecret::new(&[7; 32], 9),
            fault,
        }
    }

    /// It loses its power, with all that is in its memory.
    pub fn lose_power(&mut self) {
        self.disk.lose_power();
        (self.owner, self.follower) = (None, None);
        (self.is_up, self.position, self.has_failed) = (false, Position::UNKNOWN, false);
    }

    /// Whether its disk has nothing more to do.
    pub fn is_drained(&self) -> bool {
        let owner = self.owner.as_ref().is_none_or(|it| it.it.is_drained());
        owner && (self.follower.as_ref()).is_none_or(|it| it.0.is_drained())
    }

    /// Whether it follows an owner with its replica, and has not just lost part of it.
    pub fn is_healthy_follower(&self) -> bool {
        let follower = self.follower.as_ref();
        follower.is_some_and(|it| it.0.is_followed() && !it.0.has_failed())
    }

    /// Whether its disk has failed to write something since it was switched on.
    pub fn has_failed(&self) -> bool {
        self.has_failed || self.follower.as_ref().is_some_and(|it| it.0.has_failed())
    }

    /// A frame has come; what it answers.
    pub fn receive(&mut self, now: Micros, state: &Agreed, bytes: &[u8]) -> Frames {
        let Some((name, chunk)) = peek(bytes) else {
            return Vec::new();
        };
        if chunk.is_none() {
            if let Some(owner) = &mut self.owner {
                owner.it.receive(now, name, bytes);
            }
            return Vec::new();
        }
        let guest = state.guest(GUEST).filter(|it| it.phase != Phase::Unowned);
        let owner = guest.map(|it| it.owner).filter(|it| *it != self.id);
        let (Some(owner), Some((follower, stream))) = (owner, &mut self.follower) else {
            return Vec::new();
        };
        if name.epoch != state.epoch(GUEST) || !follower.can_accept() {
            return Vec::new();
        }
        if chunk == Some(0) && may_follow(self.id, name, stream.as_ref().map(|it| it.0.name())) {
            let key = self.secret.stream(Era::BLANK, name);
            if key.read(bytes).is_some() {
                follower.begin(owner, vec![Chunk::EMPTY; RING]);
                *stream = Some((key, owner));
            }
        }
        if let Some(body) = stream.as_ref().and_then(|it| it.0.read(bytes)) {
            follower.receive(&mut self.disk, &body);
            return self.answer();
        }
        Vec::new()
    }

    fn answer(&mut self) -> Frames {
        let Some((follower, Some((key, owner)))) = &mut self.follower else {
            return Vec::new();
        };
        let mut frames = Vec::new();
        follower.answer(&mut |body| frames.push((*owner, frame(key, body))));
        frames
    }

    /// Goes on with everything. `known` is the cluster state that it knows.
    pub fn poll(&mut self, now: Micros, known: &Agreed, dice: &mut Dice) -> PollOutput {
        let mut turn = PollOutput::default();
        self.disk.clock = now;
        self.take_role(now, known, dice, &mut turn);
        while let Some((tag, succeeded)) = self.disk.next_done() {
            if let Some(owner) = &mut self.owner {
                owner.it.complete(tag, succeeded);
            } else if let Some((follower, key)) = &mut self.follower {
                let none = StreamKey::local(StreamId {
                    guest: GUEST,
                    epoch: Epoch(0),
                    id: MigrationId(0),
                });
                let key = key.as_ref().map_or(&none, |it| &it.0);
                follower.complete(&mut self.disk, key, tag, succeeded);
            }
        }
        if let Some((follower, _)) = &mut self.follower {
            follower.poll(&mut self.disk);
        }
        turn.frames = self.answer();
        self.due = Micros(u64::MAX);
        self.run(now, known, dice, &mut turn);
        self.disk.poll();
        turn
    }

    /// An owner's turn.
    fn run(&mut self, now: Micros, state: &Agreed, dice: &mut Dice, turn: &mut PollOutput) {
        let Some(replicas) = state.replicas(GUEST) else {
            return;
        };
        let Some(owner) = &mut self.owner else {
            return;
        };
        let others = &PeerBoard::all(state, replicas, self.id);
        for other in others {
            if owner.it.wants_link(other.board) {
                owner.streams += 1;
                let name = StreamId {
                    guest: GUEST,
                    epoch: owner.epoch,
                    id: MigrationId::of_volumes(owner.streams, other.board),
                };
                let stream = (
                    self.secret.stream(Era::BLANK, name),
                    vec![Chunk::EMPTY; RING],
                );
                (owner.it).connect(other.board, stream, now, dice.roll() as u32 | 1);
            }
        }
        let known = ClusterView { replicas, others };
        let mut send =
            |to, key: &StreamKey, body: &Body<'_>| turn.frames.push((to, frame(key, body)));
        self.due = owner.it.poll(now, &known, &mut self.disk, &mut send);
        turn.resyncs
            .extend(std::iter::from_fn(|| owner.it.take_resync_stats()));
        // The scenes in which a deliberate fault shows stay as they are.
        if self.fault == Fault::NONE && dice.chance(COMPARISONS) {
            owner.it.compare(dice.roll(), dice.chance(500_000));
        }
        turn.differing = owner.it.take_compared().map_or(0, |it| it.differing);
        let proposal = owner.it.proposed_change().filter(|_| !self.is_frozen);
        turn.proposal = proposal.map(|change| (owner.epoch, change.clone()));
        turn.done
            .extend(std::iter::from_fn(|| owner.it.next_done()));
        owner
            .repairing
            .take_if(|_| turn.done.iter().any(|it| it.0 == REPAIR_TOKEN));
        owner.it.finish_reads(&mut self.disk, |_, outcome| {
            let run = owner.reading.take().expect("the guest has asked");
            turn.read = match outcome {
                ReadOutcome::Verified(block) => {
                    let skipped = run.first as usize % BLOCK_SECTORS;
                    Some((run, Some(number(&block[skipped * SECTOR..]))))
                }
                ReadOutcome::Lost => Some((run, None)),
                ReadOutcome::Retry => None,
            };
        });
        turn.error = owner.it.error().map(|why| (owner.epoch, why));
        if owner.it.error() == Some(OwnerError::DiskFailed) {
            (self.has_failed, self.position) = (true, Position::UNKNOWN);
        }
    }

    /// Becomes what the cluster state says, as soon as the disk has what was under way.
    fn take_role(&mut self, now: Micros, state: &Agreed, dice: &mut Dice, turn: &mut PollOutput) {
        let id = self.id;
        let epoch = state.epoch(GUEST);
        let entry = state.board(id);
        let is_own = state.guest(GUEST).is_some_and(|guest| {
            guest.owner == id
                && matches!(guest.phase, Phase::Starting | Phase::Running)
                && guest.tenure == state.tenure(id)
                && entry.is_some_and(|it| it.incarnation == self.incarnation)
        });
        if let Some(owner) = &mut self.owner
            && (!is_own || owner.epoch != epoch || self.is_frozen)
        {
            owner.it.close();
            if !owner.it.is_drained() {
                return;
            }
            self.position = owner.it.position();
            turn.ended = Some(owner.epoch);
            self.owner = None;
        }
        let is_to_stop = |guest: &Guest| guest.owner == id && guest.phase == Phase::Leaving;
        if self.owner.is_none() && state.guest(GUEST).is_some_and(is_to_stop) {
            // It was to stop before it could start.
            turn.ended = Some(epoch);
        }
        if is_own && self.owner.is_none() && !self.is_frozen {
            if let Some((follower, _)) = &mut self.follower {
                follower.end();
                if !follower.is_drained() {
                    return;
                }
                self.position = follower.position();
                self.has_failed &= !follower.was_resynced();
                self.has_failed |= follower.has_failed();
                self.follower = None;
            }
            let setup = Setup {
                board: id,
                incarnation: self.incarnation,
                epoch,
                mark: self.disk.mark,
                position: self.position,
                name: dice.roll() as u32 | 1,
                has_failed: self.has_failed,
            };
            let mut it = Owner::new(setup, &SIZES, now);
            it.mutate(self.fault);
            self.owner = Some(Running {
                it,
                epoch,
                streams: 0,
                has_started: false,
                repairing: None,
                reading: None,
            });
        } else if self.owner.is_none() && self.follower.is_none() {
            let mut it = Follower::new(self.incarnation, &SIZES, self.disk.mark, self.position);
            it.mutate(self.fault);
            self.follower = Some((it, None));
        }
    }
}

fn frame(key: &StreamKey, body: &Body<'_>) -> Vec<u8> {
    let mut frame = [0; MAX_FRAME];
    let length = key.write(body, &mut frame);
    frame[..length].to_vec()
}
