//! One guest's replicated volumes on this board, as the cluster state has them: it owns them, or follows the board that
//! does.

pub mod conversion;
mod report;

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU32, Ordering};

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::Chunk;
use cluster_proto::bulk::frame::{Body, StreamId, StreamKey, StreamSecret};
use cluster_proto::ids::{BoardId, Epoch, Era, GuestId, Incarnation, Micros, MigrationId, Span};
use cluster_proto::manifest::MAX_DISKS;
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::replication::follower::{Follower, may_follow};
use cluster_proto::replication::owner::{self, Owner, PeerBoards, Setup};
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{PEERS, Position, ReplicaMetadata, Tag};
use cluster_proto::service::volumes::ResyncProgress;
use cluster_proto::state::types::{Replicas, SetChange};
use el2_hyp::device::virtio::block::disk::{self, DmaSegment, Operation, Refused};
use el2_hyp::volume::{Extent, Sector};

use super::requests::{Completions, Requests};
use super::store::Store;
use super::{Mismatch, ReplicatedDevice};
use crate::disk::{ReplicaIo, VolumeError};
use crate::net::datagram::FrameBuffer;
use crate::{guests, info, net, random};
use conversion::Conversion;

/// Chunks that either end of a stream keeps.
const RING_CHUNKS: usize = 64;
/// How often a set is looked at that nobody calls.
const POLL_INTERVAL: Span = Span::millis(100);

/// How long the writes that a guest leaves behind have to reach all copies. If they do, nothing has to be compared at
/// its next start.
const FINAL_WRITES_TIMEOUT: Span = Span::millis(1_000);

/// The number of the board's last stream. A guest may have several sets in one epoch, one after another, and no two of
/// their streams have the same key.
static LAST_STREAM_NUMBER: AtomicU32 = AtomicU32::new(0);

type Ring = Box<[Chunk]>;

/// What a set knows of the cluster.
pub struct ClusterView {
    pub replicas: Replicas,
    pub others: PeerBoards,
    /// Where these boards are, as far as that is known.
    pub endpoints: heapless::Vec<(BoardId, Endpoint), PEERS>,
    pub epoch: Epoch,
    pub owner: Option<BoardId>,
    pub board: BoardId,
    pub incarnation: Incarnation,
    pub era: Era,
    pub secret: StreamSecret,
}

impl ClusterView {
    /// Where another board with a replica is.
    pub fn endpoint(&self, board: BoardId) -> Option<Endpoint> {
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
pub type SendFrame<'a> = dyn FnMut(Endpoint, (&StreamKey, &Body<'_>), &mut FrameBuffer) + 'a;

/// The volumes.
pub struct ReplicaGroup {
    /// Its number.
    index: usize,
    pub guest: GuestId,
    /// Where the guest is among the board's, if it is here.
    pub guest_slot: Option<usize>,
    pub requests: Requests,
    view: Option<ClusterView>,
    store: Store,
    role: Role,
    /// The epoch of the last owner here.
    epoch: Epoch,
    position: Position,
    /// The stream that it follows, or has last, and whose that is.
    stream: Option<(StreamKey, BoardId)>,
    /// Its volumes become replicated, or local, while the guest runs.
    pub conversion: Option<Conversion>,
    /// Since when requests are under way of a guest that is gone.
    orphaned_at: Option<Micros>,
    must_stop_guest: bool,
    /// That was told.
    has_reported_failure: bool,
    /// What it knows is of another history than what is under way.
    has_era_changed: bool,
    /// The cluster state has no such replica on this board any more.
    is_retired: bool,
    /// The disk has failed to write something, in this life of the board.
    has_disk_failed: bool,
    /// What has ended since the last turn.
    completions: Completions,
    frame_buffer: Box<FrameBuffer>,
}

fn ring() -> Ring {
    alloc::vec![Chunk::EMPTY; RING_CHUNKS].into_boxed_slice()
}

impl ReplicaGroup {
    /// For the volumes of these names. The guest of the place `from` runs with them.
    pub fn new<'a>(
        at: usize,
        guest: GuestId,
        names: impl Iterator<Item = &'a str>,
        from: Option<usize>,
    ) -> Result<Box<Self>, VolumeError> {
        let store = Store::new(at, names, from)?;
        Ok(Box::new(Self {
            index: at,
            guest,
            guest_slot: from,
            requests: Requests::new(store.volumes.len()),
            view: None,
            store,
            role: Role::None,
            epoch: Epoch(0),
            position: Position::UNKNOWN,
            stream: None,
            conversion: from.map(|_| Conversion::ToReplicated),
            orphaned_at: None,
            must_stop_guest: false,
            has_reported_failure: false,
            has_era_changed: false,
            is_retired: false,
            has_disk_failed: false,
            completions: Completions::new(),
            frame_buffer: Box::new(FrameBuffer::EMPTY),
        }))
    }

    /// A volume by its name: its number, and where it lies.
    pub fn find(&self, name: &str) -> Option<(u8, Extent)> {
        let mut volumes = (0..).zip(&self.store.volumes);
        let found = volumes.find(|(_, volume)| volume.name.as_str() == name);
        found.map(|(number, volume)| (number, volume.extent))
    }

    /// What the disk says of them.
    pub fn metadata(&self) -> ReplicaMetadata {
        self.store.metadata()
    }

    /// What it means if the block at that sector fails its checksum. None if none of its volumes has the sector.
    pub fn mismatch_at(&self, at: Sector) -> Option<Mismatch> {
        Some(match (self.store.is_checksum_settled(at)?, &self.role) {
            (true, _) => Mismatch::Damage,
            (false, Role::Owner(owner)) if !owner.in_sync().is_empty() => Mismatch::Undecided,
            (false, _) => Mismatch::Tolerated,
        })
    }

    /// Where its volumes lie, in their order.
    pub fn extents(&self) -> heapless::Vec<Extent, MAX_DISKS> {
        self.store.volumes.iter().map(|it| it.extent).collect()
    }

    /// How many requests of the guest's are taken now.
    pub fn free_slots(&self) -> usize {
        match self.conversion {
            Some(Conversion::ToReplicated | Conversion::ToLocal) => 0,
            Some(Conversion::RecordingSoleCopy) | None => self.requests.free_slots(),
        }
    }

    /// Whether it is of the volumes of these names.
    pub fn has_names<'a>(&self, names: impl Iterator<Item = &'a str>) -> bool {
        names.eq(self.store.volumes.iter().map(|it| it.name.as_str()))
    }

    /// Takes in what the cluster state says. In another history epochs may begin anew, and nothing is known of where
    /// replicas stand.
    pub fn set_view(&mut self, view: ClusterView) {
        self.has_era_changed |= self.view.as_ref().is_some_and(|it| it.era != view.era);
        self.view = Some(view);
    }

    /// The cluster state has no such replica on this board any more.
    pub fn retire(&mut self) {
        self.is_retired = true;
    }

    /// Retires it if no guest has it; whether that is so. One whose disk has failed stays, since no other would know of
    /// that.
    pub fn release(&mut self) -> bool {
        let has_failed = matches!(&self.role, Role::Follower(it) if it.has_failed());
        self.is_retired |= self.guest_slot.is_none() && !self.has_disk_failed && !has_failed;
        self.is_retired
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// The disk does nothing any more, and the guest's device was told.
    pub fn lose_disk(&mut self) {
        self.store.lose_disk();
        self.requests.clear();
        self.has_disk_failed = true;
        match &mut self.role {
            Role::Owner(owner) => owner.lose_disk(),
            Role::Follower(follower) => follower.lose_disk(),
            Role::None => {}
        }
    }

    /// Takes a request of the guest's.
    pub fn submit(
        &mut self,
        device: ReplicatedDevice,
        (tag, operation, first): (disk::Tag, Operation, Sector),
        pieces: &[DmaSegment],
    ) -> Result<(), Refused> {
        let volume = self.store.volumes.get(usize::from(device.volume));
        let extent = volume.ok_or(Refused)?.extent;
        let bytes: u64 = pieces.iter().map(|piece| u64::from(piece.bytes)).sum();
        let run = SectorRange {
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
            && self.guest_slot.is_none()
            && self.store.is_idle()
    }

    /// Gives back what it has of the board.
    pub fn free(self) {
        self.store.free();
    }

    /// A frame of a stream has come that names this guest.
    pub fn receive(&mut self, name: StreamId, chunk: Option<u32>, frame: &[u8]) {
        let Some(view) = &self.view else { return };
        match &mut self.role {
            Role::Owner(owner) if chunk.is_none() => {
                owner.receive(crate::clock::now(), name, frame);
            }
            Role::Follower(follower) if chunk.is_some() => {
                let Some(owner) = view.owner.filter(|it| *it != view.board) else {
                    return;
                };
                if name.epoch != view.epoch || !follower.can_accept() {
                    return;
                }
                let newest = self.stream.as_ref().map(|it| it.0.name());
                if chunk == Some(0) && may_follow(view.board, name, newest) {
                    let key = view.secret.stream(view.era, name);
                    if key.read(frame).is_none() {
                        return;
                    }
                    follower.begin(owner, ring());
                    self.stream = Some((key, owner));
                }
                let key = self.stream.as_ref().map(|it| &it.0);
                if let Some(body) = key.and_then(|key| key.read(frame)) {
                    follower.receive(&mut self.store, &body);
                }
            }
            _ => {}
        }
    }

    /// The disk is done with a request.
    pub fn completed(&mut self, purpose: ReplicaIo, tag: u32, succeeded: bool) {
        match purpose {
            ReplicaIo::Metadata => self.store.complete_metadata_request(succeeded),
            ReplicaIo::Log => self.complete_log_request(Tag(tag), succeeded),
            ReplicaIo::GuestRead => {
                self.requests
                    .complete_disk_read(tag, succeeded, &mut self.completions)
            }
        }
    }

    fn complete_log_request(&mut self, tag: Tag, succeeded: bool) {
        match &mut self.role {
            Role::Owner(owner) => owner.complete(tag, succeeded),
            Role::Follower(follower) => {
                let none = StreamKey::local(StreamId {
                    guest: self.guest,
                    epoch: Epoch(0),
                    id: MigrationId(0),
                });
                let key = self.stream.as_ref().map_or(&none, |it| &it.0);
                follower.complete(&mut self.store, key, tag, succeeded);
            }
            Role::None => {}
        }
    }

    /// For which in-sync set the guest's owner asks.
    pub fn proposal(&self) -> Option<(GuestId, Epoch, SetChange)> {
        let Role::Owner(owner) = &self.role else {
            return None;
        };
        Some((self.guest, self.epoch, owner.proposed_change()?.clone()))
    }

    /// The place of the guest, once, if it cannot go on with these volumes.
    pub fn take_failed_guest(&mut self) -> Option<usize> {
        core::mem::take(&mut self.must_stop_guest)
            .then_some(self.guest_slot)
            .flatten()
    }

    /// How far other copies are brought up to date.
    pub fn resync(&self, now: Micros) -> Option<ResyncProgress> {
        let Role::Owner(owner) = &self.role else {
            return None;
        };
        let (done, left) = owner.resync_progress(now)?;
        Some(ResyncProgress {
            guest: self.guest,
            done,
            left_s: u32::try_from(left.0 / 1_000_000).unwrap_or(u32::MAX),
        })
    }

    /// Has the copies compared for that number; how far that is.
    pub fn compare(&mut self, id: u64, repairs: bool) -> Option<Comparison> {
        match &mut self.role {
            Role::Owner(owner) => owner.compare(id, repairs),
            Role::Follower(_) | Role::None => None,
        }
    }

    /// Goes on with everything. When it has to be called again if nothing happens.
    pub fn poll(
        &mut self,
        now: Micros,
        completions: &mut Completions,
        send: &mut SendFrame<'_>,
    ) -> Micros {
        if self.conversion == Some(Conversion::ToReplicated) {
            return now.after(POLL_INTERVAL);
        }
        completions.extend(self.completions.iter().copied());
        self.completions.clear();
        self.store.poll();
        while let Some((tag, succeeded)) = self.store.next_early_completion() {
            self.complete_log_request(tag, succeeded);
        }
        self.update_role(now);
        let is_orphaned = !self.requests.is_empty() && self.is_guest_gone();
        self.orphaned_at = is_orphaned.then(|| self.orphaned_at.unwrap_or(now));
        if let Some(since) = self.orphaned_at {
            // Nobody waits for long for an answer of another board, which may never come.
            if let Role::Owner(owner) = &mut self.role
                && (now.since(since) >= FINAL_WRITES_TIMEOUT || owner.error().is_some())
            {
                owner.close();
            }
            let has_owner = matches!(self.role, Role::Owner(_));
            self.requests.fail_pending(has_owner, completions);
        }
        let Some(view) = &self.view else {
            return now.after(POLL_INTERVAL);
        };
        let mut due = now.after(POLL_INTERVAL);
        match &mut self.role {
            Role::None => {}
            Role::Owner(owner) => {
                for &(board, at) in &view.endpoints {
                    if owner.wants_link(board) {
                        let name = StreamId {
                            guest: self.guest,
                            epoch: self.epoch,
                            id: MigrationId::of_volumes(
                                LAST_STREAM_NUMBER.fetch_add(1, Ordering::Relaxed) + 1,
                                board,
                            ),
                        };
                        let key = view.secret.stream(view.era, name);
                        owner.connect(board, (key, ring()), now, random_replica_id());
                    }
                    if let Some(network) = net::network()
                        && network.has_link()
                        && owner.has_lost(board, now)
                    {
                        network.report_link_loss(at.address);
                    }
                }
                let its = owner::ClusterView {
                    replicas: &view.replicas,
                    others: &view.others,
                };
                self.requests
                    .poll((self.index, owner), &mut self.store, completions);
                let buffer = &mut self.frame_buffer;
                let next = owner.poll(now, &its, &mut self.store, &mut |to, key, body| {
                    if let Some(at) = view.endpoint(to) {
                        send(at, (key, body), buffer);
                    }
                });
                due = due.min(next);
                self.requests
                    .poll((self.index, owner), &mut self.store, completions);
                report::comparisons(self.guest, owner);
                if let Some(why) = owner.error()
                    && !self.has_reported_failure
                    && self.guest_slot.is_some()
                {
                    report::failure(self.guest, why);
                    (self.must_stop_guest, self.has_reported_failure) = (true, true);
                    self.has_disk_failed |= why == owner::OwnerError::DiskFailed;
                }
            }
            Role::Follower(follower) => {
                follower.poll(&mut self.store);
                if let Some(disk) = crate::disk::disk().filter(|_| follower.has_failed()) {
                    disk.note_failure();
                }
                let stream = self.stream.as_ref();
                let Some((key, at)) = stream.and_then(|it| Some((&it.0, view.endpoint(it.1)?)))
                else {
                    return due;
                };
                follower.answer(&mut |body| send(at, (key, body), &mut self.frame_buffer));
            }
        }
        // The turn may have come to its checksums just now.
        self.store.poll();
        due
    }

    /// Whether there is no guest here that waits for its volumes.
    fn is_guest_gone(&self) -> bool {
        let slot = self.guest_slot.and_then(guests::find);
        slot.is_none_or(|slot| slot.guest.is_stopping())
    }

    /// Becomes what the cluster state says, as soon as the disk is done with what was under way.
    fn update_role(&mut self, now: Micros) {
        let view = self.view.as_ref();
        let view = view.filter(|_| !self.is_retired && !self.has_era_changed);
        let owns = view.filter(|it| it.owner == Some(it.board) && self.guest_slot.is_some());
        match &mut self.role {
            Role::Owner(owner) => {
                if owns.is_some_and(|it| it.epoch == self.epoch) {
                    return;
                }
                owner.close();
                if !owner.is_drained() {
                    return;
                }
                self.position = match self.has_disk_failed {
                    true => Position::UNKNOWN,
                    false => owner.position(),
                };
                self.requests.lose_owner();
                self.role = Role::None;
            }
            Role::Follower(follower) => {
                if view.is_some() && owns.is_none() {
                    return;
                }
                follower.end();
                if !follower.is_drained() {
                    return;
                }
                self.position = follower.position();
                // What was brought up to date lacks nothing any more.
                self.has_disk_failed &= !follower.was_resynced();
                self.has_disk_failed |= follower.has_failed();
                self.role = Role::None;
            }
            Role::None => {}
        }
        if core::mem::take(&mut self.has_era_changed) {
            // Of the new history it looks at the next turn.
            (self.epoch, self.position, self.stream) = (Epoch(0), Position::UNKNOWN, None);
            return;
        }
        let Some(view) = view else { return };
        let sizes: heapless::Vec<u64, MAX_DISKS> =
            self.extents().iter().map(Extent::sectors).collect();
        let mark = self.store.metadata();
        // An earlier copy of the guest may have to leave yet, and this epoch is the next one's.
        let is_gone = self.is_guest_gone();
        match owns {
            Some(view) if view.epoch > self.epoch && !is_gone => {
                self.epoch = view.epoch;
                self.has_reported_failure = false;
                let setup = Setup {
                    board: view.board,
                    incarnation: view.incarnation,
                    epoch: view.epoch,
                    mark,
                    position: self.position,
                    name: random_replica_id(),
                    has_failed: self.has_disk_failed,
                };
                info!("guest {}: this board owns its volumes", self.guest);
                self.role = Role::Owner(Box::new(Owner::new(setup, &sizes, now)));
            }
            Some(_) => {}
            None => {
                let follower = Follower::new(view.incarnation, &sizes, mark, self.position);
                self.role = Role::Follower(Box::new(follower));
            }
        }
    }
}

/// A random name; zero is none.
fn random_replica_id() -> u32 {
    u32::from_le_bytes(random::draw()) | 1
}
