//! One guest's replicated volumes on this board, as the cluster state has them: it owns them, or follows the board that does.

pub mod passage;
mod tell;

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU32, Ordering};

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::Chunk;
use cluster_proto::bulk::frame::{Body, StreamId, StreamKey, StreamSecret};
use cluster_proto::ids::{BoardId, Epoch, Era, GuestId, Incarnation, Micros, MigrationId, Span};
use cluster_proto::manifest::MAX_DISKS;
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::replication::follower::{Follower, may_follow};
use cluster_proto::replication::order::Run;
use cluster_proto::replication::owner::{self, Others, Owner, Setup};
use cluster_proto::replication::{Mark, PEERS, Position, Tag};
use cluster_proto::service::volumes::ResyncProgress;
use cluster_proto::state::types::{Replicas, SetChange};
use el2_hyp::device::virtio::block::disk::{self, Operation, Piece, Refused};
use el2_hyp::volume::{Extent, Sector};

use super::requests::{Answers, Requests};
use super::store::Store;
use super::{Device, Mismatch};
use crate::disk::{NoVolume, Purpose};
use crate::net::datagram::Room;
use crate::{guests, info, net, random};
use passage::Passage;

/// Chunks that either end of a stream keeps.
const CHUNKS: usize = 64;
/// How often a set is looked at that nobody calls.
const LOOK_EVERY: Span = Span::millis(100);

/// How long the writes that a guest leaves behind have to reach all copies. If they do, nothing has to be compared at its next start.
const LAST_WRITES: Span = Span::millis(1_000);

/// The number of the board's last stream. A guest may have several sets in one epoch, one after another, and no two of their streams have the same key.
static STREAMS: AtomicU32 = AtomicU32::new(0);

type Ring = Box<[Chunk]>;

/// What a set knows of the cluster.
pub struct Known {
    pub replicas: Replicas,
    pub others: Others,
    /// Where these boards are, as far as that is known.
    pub endpoints: heapless::Vec<(BoardId, Endpoint), PEERS>,
    pub epoch: Epoch,
    pub owner: Option<BoardId>,
    pub board: BoardId,
    pub incarnation: Incarnation,
    pub era: Era,
    pub secret: StreamSecret,
}

impl Known {
    /// Where another board with a replica is.
    pub fn at(&self, board: BoardId) -> Option<Endpoint> {
        self.endpoints
            .iter()
            .find(|it| it.0 == board)
            .map(|it| it.1)
    }
}

enum Role {
    /// None, until the disk is done with what the one before had under way.
    None,
    Owner(Box<Owner<Ring>>),
    Follower(Box<Follower<Ring>>),
}

/// How frames leave: to where, under which key, and room to make them in.
pub type Send<'a> = dyn FnMut(Endpoint, (&StreamKey, &Body<'_>), &mut Room) + 'a;

/// The volumes.
pub struct Set {
    /// Its number.
    at: usize,
    pub guest: GuestId,
    /// Where the guest is among the board's, if it is here.
    pub place: Option<usize>,
    pub requests: Requests,
    known: Option<Known>,
    store: Store,
    role: Role,
    /// The epoch of the last owner here.
    epoch: Epoch,
    position: Position,
    /// The stream that it follows, or has last, and whose that is.
    stream: Option<(StreamKey, BoardId)>,
    /// Its volumes become replicated, or local, while the guest runs.
    pub passage: Option<Passage>,
    /// Since when requests are under way of a guest that is gone.
    left_at: Option<Micros>,
    is_unfit: bool,
    /// That was told.
    has_told: bool,
    /// What it knows is of another history than what is under way.
    is_foreign: bool,
    /// The cluster state has no such replica on this board any more.
    is_retired: bool,
    /// The disk has failed to write something, in this life of the board.
    has_failed: bool,
    /// What has ended since the last turn.
    answers: Answers,
    room: Box<Room>,
}

fn ring() -> Ring {
    alloc::vec![Chunk::EMPTY; CHUNKS].into_boxed_slice()
}

impl Set {
    /// For the volumes of these names. The guest of the place `from` runs with them.
    pub fn new<'a>(
        at: usize,
        guest: GuestId,
        names: impl Iterator<Item = &'a str>,
        from: Option<usize>,
    ) -> Result<Box<Self>, NoVolume> {
        let store = Store::new(at, names, from)?;
        Ok(Box::new(Self {
            at,
            guest,
            place: from,
            requests: Requests::new(store.volumes.len()),
            known: None,
            store,
            role: Role::None,
            epoch: Epoch(0),
            position: Position::UNKNOWN,
            stream: None,
            passage: from.map(|_| Passage::Joins),
            left_at: None,
            is_unfit: false,
            has_told: false,
            is_foreign: false,
            is_retired: false,
            has_failed: false,
            answers: Answers::new(),
            room: Box::new(Room::EMPTY),
        }))
    }

    /// A volume by its name: its number, and where it lies.
    pub fn find(&self, name: &str) -> Option<(u8, Extent)> {
        let mut volumes = (0..).zip(&self.store.volumes);
        let found = volumes.find(|(_, volume)| volume.name.as_str() == name);
        found.map(|(number, volume)| (number, volume.extent))
    }

    /// What the disk says of them.
    pub fn mark(&self) -> Mark {
        self.store.mark()
    }

    /// What it means if the block at that sector fails its checksum. None if none of its volumes has the sector.
    pub fn mismatch_at(&self, at: Sector) -> Option<Mismatch> {
        Some(match (self.store.is_checksum_settled(at)?, &self.role) {
            (true, _) => Mismatch::Damage,
            (false, Role::Owner(owner)) if !owner.in_step().is_empty() => Mismatch::Undecided,
            (false, _) => Mismatch::Tolerated,
        })
    }

    /// Where its volumes lie, in their order.
    pub fn extents(&self) -> heapless::Vec<Extent, MAX_DISKS> {
        self.store.volumes.iter().map(|it| it.extent).collect()
    }

    /// How many requests of the guest's are taken now.
    pub fn room(&self) -> usize {
        match self.passage {
            Some(Passage::Joins | Passage::Leaves) => 0,
            Some(Passage::Parts) | None => self.requests.room(),
        }
    }

    /// Whether it is of the volumes of these names.
    pub fn has_names<'a>(&self, names: impl Iterator<Item = &'a str>) -> bool {
        names.eq(self.store.volumes.iter().map(|it| it.name.as_str()))
    }

    /// Takes in what the cluster state says. In another history epochs may begin anew, and nothing is known of where replicas stand.
    pub fn follow(&mut self, known: Known) {
        self.is_foreign |= self.known.as_ref().is_some_and(|it| it.era != known.era);
        self.known = Some(known);
    }

    /// The cluster state has no such replica on this board any more.
    pub fn retire(&mut self) {
        self.is_retired = true;
    }

    /// Retires it if no guest has it; whether that is so. One whose disk has failed stays, since no other would know of that.
    pub fn release(&mut self) -> bool {
        let has_failed = matches!(&self.role, Role::Follower(it) if it.has_failed());
        self.is_retired |= self.place.is_none() && !self.has_failed && !has_failed;
        self.is_retired
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// The disk does nothing any more, and the guest's device was told.
    pub fn lose_disk(&mut self) {
        self.store.lose_disk();
        self.requests.clear();
        self.has_failed = true;
        match &mut self.role {
            Role::Owner(owner) => owner.lose_disk(),
            Role::Follower(follower) => follower.lose_disk(),
            Role::None => {}
        }
    }

    /// Takes a request of the guest's.
    pub fn take(
        &mut self,
        device: Device,
        (tag, operation, first): (disk::Tag, Operation, Sector),
        pieces: &[Piece],
    ) -> Result<(), Refused> {
        let volume = self.store.volumes.get(usize::from(device.volume));
        let extent = volume.ok_or(Refused)?.extent;
        let bytes: u64 = pieces.iter().map(|piece| u64::from(piece.bytes)).sum();
        let run = Run {
            volume: device.volume,
            first: first.0.checked_sub(extent.first().0).ok_or(Refused)?,
            sectors: u32::try_from(bytes / el2_hyp::volume::SECTOR_BYTES).map_err(|_| Refused)?,
        };
        self.requests
            .transfer(device, (tag, operation, first), run, pieces)
    }

    /// Whether nothing is under way.
    pub fn is_idle(&self) -> bool {
        matches!(self.role, Role::None)
            && self.requests.is_empty()
            && self.place.is_none()
            && self.store.is_idle()
    }

    /// Gives back what it has of the board.
    pub fn give_back(self) {
        self.store.give_back();
    }

    /// A frame of a stream has come that names this guest.
    pub fn receive(&mut self, name: StreamId, chunk: Option<u32>, frame: &[u8]) {
        let Some(known) = &self.known else { return };
        match &mut self.role {
            Role::Owner(owner) if chunk.is_none() => {
                owner.receive(crate::clock::now(), name, frame);
            }
            Role::Follower(follower) if chunk.is_some() => {
                let Some(owner) = known.owner.filter(|it| *it != known.board) else {
                    return;
                };
                if name.epoch != known.epoch || !follower.has_room() {
                    return;
                }
                let newest = self.stream.as_ref().map(|it| it.0.name());
                if chunk == Some(0) && may_follow(known.board, name, newest) {
                    let key = known.secret.stream(known.era, name);
                    if key.read(frame).is_none() {
                        return;
                    }
                    follower.begin(owner, ring());
                    self.stream = Some((key, owner));
                }
                let key = self.stream.as_ref().map(|it| &it.0);
                if let Some(body) = key.and_then(|key| key.read(frame)) {
                    follower.take(&mut self.store, &body);
                }
            }
            _ => {}
        }
    }

    /// The disk is done with a request.
    pub fn completed(&mut self, purpose: Purpose, tag: u32, well: bool) {
        match purpose {
            Purpose::Marks => self.store.marked(well),
            Purpose::Order => self.ended(Tag(tag), well),
            Purpose::Read => self.requests.has_read(tag, well, &mut self.answers),
        }
    }

    fn ended(&mut self, tag: Tag, well: bool) {
        match &mut self.role {
            Role::Owner(owner) => owner.complete(tag, well),
            Role::Follower(follower) => {
                let none = StreamKey::local(StreamId {
                    guest: self.guest,
                    epoch: Epoch(0),
                    id: MigrationId(0),
                });
                let key = self.stream.as_ref().map_or(&none, |it| &it.0);
                follower.complete(&mut self.store, key, tag, well);
            }
            Role::None => {}
        }
    }

    /// For which in-sync set the guest's owner asks.
    pub fn question(&self) -> Option<(GuestId, Epoch, SetChange)> {
        let Role::Owner(owner) = &self.role else {
            return None;
        };
        Some((self.guest, self.epoch, owner.question()?.clone()))
    }

    /// The place of the guest, once, if it cannot go on with these volumes.
    pub fn take_unfit(&mut self) -> Option<usize> {
        core::mem::take(&mut self.is_unfit)
            .then_some(self.place)
            .flatten()
    }

    /// How far other copies are brought up to date.
    pub fn renewal(&self, now: Micros) -> Option<ResyncProgress> {
        let Role::Owner(owner) = &self.role else {
            return None;
        };
        let (done, left) = owner.brought(now)?;
        Some(ResyncProgress {
            guest: self.guest,
            done,
            left_s: u32::try_from(left.0 / 1_000_000).unwrap_or(u32::MAX),
        })
    }

    /// Has the copies compared for that number; how far that is.
    pub fn compare(&mut self, id: u64, mends: bool) -> Option<Comparison> {
        match &mut self.role {
            Role::Owner(owner) => owner.compare(id, mends),
            Role::Follower(_) | Role::None => None,
        }
    }

    /// Goes on with everything. When it has to be called again if nothing happens.
    pub fn turn(&mut self, now: Micros, answers: &mut Answers, send: &mut Send<'_>) -> Micros {
        if self.passage == Some(Passage::Joins) {
            return now.after(LOOK_EVERY);
        }
        answers.extend(self.answers.iter().copied());
        self.answers.clear();
        self.store.poll();
        while let Some((tag, well)) = self.store.next_ended() {
            self.ended(tag, well);
        }
        self.take_role(now);
        let is_left = !self.requests.is_empty() && self.is_guest_gone();
        self.left_at = is_left.then(|| self.left_at.unwrap_or(now));
        if let Some(since) = self.left_at {
            // Nobody waits for long for an answer of another board, which may never come.
            if let Role::Owner(owner) = &mut self.role
                && (now.since(since) >= LAST_WRITES || owner.unfit().is_some())
            {
                owner.close();
            }
            let has_owner = matches!(self.role, Role::Owner(_));
            self.requests.fail_rest(has_owner, answers);
        }
        let Some(known) = &self.known else {
            return now.after(LOOK_EVERY);
        };
        let mut due = now.after(LOOK_EVERY);
        match &mut self.role {
            Role::None => {}
            Role::Owner(owner) => {
                for &(board, at) in &known.endpoints {
                    if owner.wants_link(board) {
                        let name = StreamId {
                            guest: self.guest,
                            epoch: self.epoch,
                            id: MigrationId::of_volumes(
                                STREAMS.fetch_add(1, Ordering::Relaxed) + 1,
                                board,
                            ),
                        };
                        let key = known.secret.stream(known.era, name);
                        owner.connect(board, (key, ring()), now, name_of_replica());
                    }
                    if let Some(network) = net::network()
                        && network.has_link()
                        && owner.has_lost(board, now)
                    {
                        network.doubt_link(at.address);
                    }
                }
                let its = owner::Known {
                    replicas: &known.replicas,
                    others: &known.others,
                };
                self.requests
                    .poll((self.at, owner), &mut self.store, answers);
                let room = &mut self.room;
                let next = owner.turn(now, &its, &mut self.store, &mut |to, key, body| {
                    if let Some(at) = known.at(to) {
                        send(at, (key, body), room);
                    }
                });
                due = due.min(next);
                self.requests
                    .poll((self.at, owner), &mut self.store, answers);
                tell::comparisons(self.guest, owner);
                if let Some(why) = owner.unfit()
                    && !self.has_told
                    && self.place.is_some()
                {
                    tell::unfit(self.guest, why);
                    (self.is_unfit, self.has_told) = (true, true);
                    self.has_failed |= why == owner::Unfit::DiskFailed;
                }
            }
            Role::Follower(follower) => {
                follower.poll(&mut self.store);
                if let Some(disk) = crate::disk::disk().filter(|_| follower.has_failed()) {
                    disk.note_failure();
                }
                let stream = self.stream.as_ref();
                let Some((key, at)) = stream.and_then(|it| Some((&it.0, known.at(it.1)?))) else {
                    return due;
                };
                follower.answer(&mut |body| send(at, (key, body), &mut self.room));
            }
        }
        // The turn may have come to its checksums just now.
        self.store.poll();
        due
    }

    /// Whether there is no guest here that waits for its volumes.
    fn is_guest_gone(&self) -> bool {
        let slot = self.place.and_then(guests::find);
        slot.is_none_or(|slot| slot.guest.is_stopping())
    }

    /// Becomes what the cluster state says, as soon as the disk is done with what was under way.
    fn take_role(&mut self, now: Micros) {
        let known = self.known.as_ref();
        let known = known.filter(|_| !self.is_retired && !self.is_foreign);
        let owns = known.filter(|it| it.owner == Some(it.board) && self.place.is_some());
        match &mut self.role {
            Role::Owner(owner) => {
                if owns.is_some_and(|it| it.epoch == self.epoch) {
                    return;
                }
                owner.close();
                if !owner.is_drained() {
                    return;
                }
                self.position = match self.has_failed {
                    true => Position::UNKNOWN,
                    false => owner.stands(),
                };
                self.requests.lose_owner();
                self.role = Role::None;
            }
            Role::Follower(follower) => {
                if known.is_some() && owns.is_none() {
                    return;
                }
                follower.end();
                if !follower.is_drained() {
                    return;
                }
                self.position = follower.stands();
                // What was brought up to date lacks nothing any more.
                self.has_failed &= !follower.is_renewed();
                self.has_failed |= follower.has_failed();
                self.role = Role::None;
            }
            Role::None => {}
        }
        if core::mem::take(&mut self.is_foreign) {
            // Of the new history it looks at the next turn.
            (self.epoch, self.position, self.stream) = (Epoch(0), Position::UNKNOWN, None);
            return;
        }
        let Some(known) = known else { return };
        let sizes: heapless::Vec<u64, MAX_DISKS> =
            self.extents().iter().map(Extent::sectors).collect();
        let mark = self.store.mark();
        // An earlier copy of the guest may have to leave yet, and this epoch is the next one's.
        let is_gone = self.is_guest_gone();
        match owns {
            Some(known) if known.epoch > self.epoch && !is_gone => {
                self.epoch = known.epoch;
                self.has_told = false;
                let setup = Setup {
                    board: known.board,
                    incarnation: known.incarnation,
                    epoch: known.epoch,
                    mark,
                    position: self.position,
                    name: name_of_replica(),
                    has_failed: self.has_failed,
                };
                info!("guest {}: this board owns its volumes", self.guest);
                self.role = Role::Owner(Box::new(Owner::new(setup, &sizes, now)));
            }
            Some(_) => {}
            None => {
                let follower = Follower::new(known.incarnation, &sizes, mark, self.position);
                self.role = Role::Follower(Box::new(follower));
            }
        }
    }
}

/// A random name; zero is none.
fn name_of_replica() -> u32 {
    u32::from_le_bytes(random::draw()) | 1
}
