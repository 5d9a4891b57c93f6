//! This board's replica of one guest's volumes.
//!
//! A group runs the protocol's [`Owner`] while the guest is here, and its [`Follower`] otherwise. It switches between
//! them when the cluster state moves the guest, but only after the disk has finished the old role's requests. The
//! position in the stream of writes survives the switch, so a new owner can tell which followers need a resync.
//!
//! An *epoch* counts the guest's changes of ownership. An *era* counts the times that the cluster was formed; epochs of
//! different eras cannot be compared.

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
use kernel::{info, random};

use super::requests::{Completions, Requests, Transfer};
use super::store::Store;
use super::{Mismatch, ReplicatedDevice};
use crate::board::GUESTS;
use crate::disk::{ReplicaIo, VolumeError};
use crate::net;
use crate::net::datagram::FrameBuffer;
use conversion::Conversion;

/// The chunks that each end of a stream buffers, for retransmission and reordering.
const RING_CHUNKS: usize = 64;
/// The longest time between two polls.
const POLL_INTERVAL: Span = Span::millis(100);

/// How long a stopped guest's last writes may take to reach all replicas. If they do, its next start needs no resync.
const FINAL_WRITES_TIMEOUT: Span = Span::millis(1_000);

/// Numbers this board's streams. It is global because a guest can have several groups in turn within one epoch, and no
/// two streams may derive the same key.
static LAST_STREAM_NUMBER: AtomicU32 = AtomicU32::new(0);

type Ring = Box<[Chunk]>;

/// The part of the cluster state that a group needs.
pub struct ClusterView {
    pub replicas: Replicas,
    pub others: PeerBoards,
    /// The network addresses of `others`, where they are known.
    pub endpoints: heapless::Vec<(BoardId, Endpoint), PEERS>,
    pub epoch: Epoch,
    pub owner: Option<BoardId>,
    pub board: BoardId,
    pub incarnation: Incarnation,
    pub era: Era,
    pub secret: StreamSecret,
}

impl ClusterView {
    pub fn endpoint(&self, board: BoardId) -> Option<Endpoint> {
        self.endpoints
            .iter()
            .find(|it| it.0 == board)
            .map(|it| it.1)
    }
}

enum Role {
    /// The group is new, retired, or between two roles.
    None,
    Owner(Box<Owner<Ring>>),
    Follower(Box<Follower<Ring>>),
}

/// Sends a stream's frame to an endpoint, authenticated with the key and built in the buffer.
pub type SendFrame<'a> = dyn FnMut(Endpoint, &StreamKey, &Body<'_>, &mut FrameBuffer) + 'a;

/// The replica, with its role in the protocol and the guest's pending requests.
pub struct ReplicaGroup {
    /// The group's index on this board, which its disk requests carry in their tags.
    index: usize,
    pub guest: GuestId,
    /// The guest's slot, if the guest is on this board.
    pub guest_slot: Option<usize>,
    pub requests: Requests,
    view: Option<ClusterView>,
    store: Store,
    role: Role,
    /// The last epoch in which this board was the owner.
    epoch: Epoch,
    /// How far the replica had come in the stream of writes when the last role ended.
    position: Position,
    /// The key and the sender of the newest stream that this group has followed.
    stream: Option<(StreamKey, BoardId)>,
    /// Set while the running guest's volumes change between local and replicated.
    pub conversion: Option<Conversion>,
    /// When the guest stopped, if it has left requests in flight.
    orphaned_at: Option<Micros>,
    must_stop_guest: bool,
    /// The current owner's error has been logged and passed on.
    has_reported_failure: bool,
    /// The view belongs to a newer era than the current role.
    has_era_changed: bool,
    /// The group is to be freed as soon as it is idle.
    is_retired: bool,
    /// A write to the disk has failed, so the replica is incomplete until it is resynced.
    has_disk_failed: bool,
    /// Guest requests that have finished since the last poll.
    completions: Completions,
    frame_buffer: Box<FrameBuffer>,
}

fn ring() -> Ring {
    alloc::vec![Chunk::EMPTY; RING_CHUNKS].into_boxed_slice()
}

impl ReplicaGroup {
    /// Takes over the named volumes. `running_guest` is the slot of a guest that has used them as local ones so far.
    pub fn new<'a>(
        index: usize,
        guest: GuestId,
        names: impl Iterator<Item = &'a str>,
        running_guest: Option<usize>,
    ) -> Result<Box<Self>, VolumeError> {
        let store = Store::new(index, names, running_guest)?;
        Ok(Box::new(Self {
            index,
            guest,
            guest_slot: running_guest,
            requests: Requests::new(store.volumes.len()),
            view: None,
            store,
            role: Role::None,
            epoch: Epoch(0),
            position: Position::UNKNOWN,
            stream: None,
            conversion: running_guest.map(|_| Conversion::ToReplicated),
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

    /// Returns a volume's index in the group and its extent on the disk.
    pub fn find(&self, name: &str) -> Option<(u8, Extent)> {
        let mut volumes = (0..).zip(&self.store.volumes);
        let found = volumes.find(|(_, volume)| volume.name.as_str() == name);
        found.map(|(number, volume)| (number, volume.extent))
    }

    /// The replica's identity and generation, as stored on the disk.
    pub fn metadata(&self) -> ReplicaMetadata {
        self.store.metadata()
    }

    /// Judges a checksum mismatch at that sector; `None` if the sector is in none of the group's volumes.
    pub fn mismatch_at(&self, at: Sector) -> Option<Mismatch> {
        Some(match (self.store.is_checksum_settled(at)?, &self.role) {
            (true, _) => Mismatch::Damage,
            (false, Role::Owner(owner)) if !owner.in_sync().is_empty() => Mismatch::Undecided,
            (false, _) => Mismatch::Tolerated,
        })
    }

    /// The volumes' extents, by index.
    pub fn extents(&self) -> heapless::Vec<Extent, MAX_DISKS> {
        self.store.volumes.iter().map(|it| it.extent).collect()
    }

    /// How many more requests the guest may submit. A conversion stalls the guest by reporting none.
    pub fn free_slots(&self) -> usize {
        match self.conversion {
            Some(Conversion::ToReplicated | Conversion::ToLocal) => 0,
            Some(Conversion::RecordingSoleCopy) | None => self.requests.free_slots(),
        }
    }

    /// Returns true if the group consists of exactly these volumes, in this order.
    pub fn has_names<'a>(&self, names: impl Iterator<Item = &'a str>) -> bool {
        names.eq(self.store.volumes.iter().map(|it| it.name.as_str()))
    }

    /// Updates the view. In a new era, epochs may start over and the replicas' positions are unknown.
    pub fn set_view(&mut self, view: ClusterView) {
        self.has_era_changed |= self.view.as_ref().is_some_and(|it| it.era != view.era);
        self.view = Some(view);
    }

    /// Winds the group down, because the cluster state no longer has this replica.
    pub fn retire(&mut self) {
        self.is_retired = true;
    }

    /// Retires the group unless a guest uses it, and returns true if it is retired. A group whose disk has failed
    /// stays, because its replacement would not know of the failure.
    pub fn release(&mut self) -> bool {
        let has_failed = matches!(&self.role, Role::Follower(it) if it.has_failed());
        self.is_retired |= self.guest_slot.is_none() && !self.has_disk_failed && !has_failed;
        self.is_retired
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Drops all requests because the disk is broken. The guest's devices have failed theirs already.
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

    /// Queues a guest's read or write. `first` is a sector of the disk, which becomes an offset in the volume here,
    /// since each board keeps the volume somewhere else.
    pub fn submit(
        &mut self,
        device: ReplicatedDevice,
        tag: disk::Tag,
        operation: Operation,
        first: Sector,
        segments: &[DmaSegment],
    ) -> Result<(), Refused> {
        let volume = self.store.volumes.get(usize::from(device.volume));
        let extent = volume.ok_or(Refused)?.extent;
        let bytes: u64 = segments
            .iter()
            .map(|segment| u64::from(segment.bytes))
            .sum();
        let range = SectorRange {
            volume: device.volume,
            first: first.0.checked_sub(extent.first().0).ok_or(Refused)?,
            sectors: u32::try_from(bytes / el2_hyp::volume::SECTOR_BYTES).map_err(|_| Refused)?,
        };
        self.requests.transfer(
            device,
            tag,
            operation,
            Transfer {
                range,
                disk_sector: first,
                segments,
            },
        )
    }

    /// Returns true if the group can be freed.
    pub fn is_idle(&self) -> bool {
        matches!(self.role, Role::None)
            && self.requests.is_empty()
            && self.guest_slot.is_none()
            && self.store.is_idle()
    }

    /// Frees the buffers and releases the volumes.
    pub fn free(self) {
        self.store.free();
    }

    /// Takes an unauthenticated frame for this guest: a data chunk for a follower, or an ack or status for the owner.
    ///
    /// A follower accepts only the current epoch, which shuts out a former owner. Chunk 0 of a newer stream replaces
    /// the stream that it follows.
    pub fn receive(&mut self, name: StreamId, chunk: Option<u32>, frame: &[u8]) {
        let Some(view) = &self.view else { return };
        match &mut self.role {
            Role::Owner(owner) if chunk.is_none() => {
                owner.receive(kernel::time::now_micros(), name, frame);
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

    /// Takes the disk's completion of one of the group's requests.
    pub fn completed(&mut self, purpose: ReplicaIo, tag: u32, succeeded: bool) {
        match purpose {
            ReplicaIo::Metadata => self.store.complete_metadata_request(succeeded),
            ReplicaIo::Protocol => self.complete_protocol_request(Tag(tag), succeeded),
            ReplicaIo::GuestRead => {
                self.requests
                    .complete_disk_read(tag, succeeded, &mut self.completions)
            }
        }
    }

    fn complete_protocol_request(&mut self, tag: Tag, succeeded: bool) {
        match &mut self.role {
            Role::Owner(owner) => owner.complete(tag, succeeded),
            Role::Follower(follower) => {
                let placeholder = StreamKey::local(StreamId {
                    guest: self.guest,
                    epoch: Epoch(0),
                    id: MigrationId(0),
                });
                let key = self.stream.as_ref().map_or(&placeholder, |it| &it.0);
                follower.complete(&mut self.store, key, tag, succeeded);
            }
            Role::None => {}
        }
    }

    /// The change to the in-sync set that the owner wants committed.
    pub fn proposal(&self) -> Option<(GuestId, Epoch, SetChange)> {
        let Role::Owner(owner) = &self.role else {
            return None;
        };
        Some((self.guest, self.epoch, owner.proposed_change()?.clone()))
    }

    /// Returns the guest's slot, once, if the guest cannot continue on this replica.
    pub fn take_failed_guest(&mut self) -> Option<usize> {
        core::mem::take(&mut self.must_stop_guest)
            .then_some(self.guest_slot)
            .flatten()
    }

    /// The progress of the followers' resync.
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

    /// Starts or continues comparison `id` of the replicas, and returns its progress.
    pub fn compare(&mut self, id: u64, repairs: bool) -> Option<Comparison> {
        match &mut self.role {
            Role::Owner(owner) => owner.compare(id, repairs),
            Role::Follower(_) | Role::None => None,
        }
    }

    /// Advances the current role, and appends the guest's finished requests to `completions`. Returns when to poll
    /// again if nothing happens before.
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
            self.complete_protocol_request(tag, succeeded);
        }
        self.update_role(now);
        let is_orphaned = !self.requests.is_empty() && self.is_guest_gone();
        self.orphaned_at = is_orphaned.then(|| self.orphaned_at.unwrap_or(now));
        if let Some(since) = self.orphaned_at {
            // The guest's memory is not freed before its requests end, so do not wait long for a silent follower.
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
                let members = owner::ClusterView {
                    replicas: &view.replicas,
                    others: &view.others,
                };
                self.requests
                    .poll(self.index, owner, &mut self.store, completions);
                let buffer = &mut self.frame_buffer;
                let next = owner.poll(now, &members, &mut self.store, &mut |to, key, body| {
                    if let Some(at) = view.endpoint(to) {
                        send(at, key, body, buffer);
                    }
                });
                due = due.min(next);
                // The owner may have finished requests, and made space for more.
                self.requests
                    .poll(self.index, owner, &mut self.store, completions);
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
                follower.answer(&mut |body| send(at, key, body, &mut self.frame_buffer));
            }
        }
        // This poll may have asked for checksums or metadata to be written.
        self.store.poll();
        due
    }

    /// Returns true if the guest is stopping or is not on this board.
    fn is_guest_gone(&self) -> bool {
        let slot = self.guest_slot.and_then(|slot| {
            // SAFETY: the reference does not outlive this function.
            unsafe { GUESTS.find_unchecked(slot) }
        });
        slot.is_none_or(|slot| slot.guest.is_stopping())
    }

    /// Switches to the role that the cluster state assigns, once the disk has finished the old role's requests.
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
                // A resync has rewritten whatever an earlier failure lost.
                self.has_disk_failed &= !follower.was_resynced();
                self.has_disk_failed |= follower.has_failed();
                self.role = Role::None;
            }
            Role::None => {}
        }
        if core::mem::take(&mut self.has_era_changed) {
            // The next poll takes a role in the new era.
            (self.epoch, self.position, self.stream) = (Epoch(0), Position::UNKNOWN, None);
            return;
        }
        let Some(view) = view else { return };
        let sizes: heapless::Vec<u64, MAX_DISKS> =
            self.extents().iter().map(Extent::sectors).collect();
        let metadata = self.store.metadata();
        // The guest in the slot may be an earlier instance that is still stopping. The new epoch is for the next one.
        let is_gone = self.is_guest_gone();
        match owns {
            Some(view) if view.epoch > self.epoch && !is_gone => {
                self.epoch = view.epoch;
                self.has_reported_failure = false;
                let setup = Setup {
                    board: view.board,
                    incarnation: view.incarnation,
                    epoch: view.epoch,
                    mark: metadata,
                    position: self.position,
                    name: random_replica_id(),
                    has_failed: self.has_disk_failed,
                };
                info!("guest {}: this board owns its volumes", self.guest);
                self.role = Role::Owner(Box::new(Owner::new(setup, &sizes, now)));
            }
            Some(_) => {}
            None => {
                let follower = Follower::new(view.incarnation, &sizes, metadata, self.position);
                self.role = Role::Follower(Box::new(follower));
            }
        }
    }
}

/// A random identity for a replica. It is never zero, which stands for none.
fn random_replica_id() -> u32 {
    u32::from_le_bytes(random::draw()) | 1
}
