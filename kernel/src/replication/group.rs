//! One board's replica of one guest's volumes.
//!
//! A group runs the protocol's [`Owner`] while the guest is here or it is `keeping` the replicas, and its [`Follower`]
//! otherwise. `roles` switches between them, and `changes` takes an operator's requests.

mod changes;
mod dismissal;
mod keeping;
mod roles;

use alloc::boxed::Box;

use cluster_proto::bulk::Chunk;
use cluster_proto::bulk::frame::{Addressee, Body, StreamId, StreamKey};
use cluster_proto::encryption::{Keyring, Plaintext};
use cluster_proto::ids::{BoardId, Epoch, GuestId, Micros, MigrationId, Span};
use cluster_proto::limits::DISK_TIMEOUT;
use cluster_proto::replication::Position;
use cluster_proto::replication::fault::{Fault, Mutation};
use cluster_proto::replication::follower::{Follower, may_follow};
use cluster_proto::replication::owner::{self, Owner, OwnerError};
use cluster_proto::state::types::SetChange;
use el2_hyp::device::virtio::block::disk::Refused;

use super::host::{GroupEvent, GroupHost};
use super::requests::{Chunks, GuestRequest, Requests};
use super::store::{Outcome, Store, StoreCompletion, StoreRequest};
use super::view::ClusterView;
use changes::LastChange;
use dismissal::Dismissal;
use keeping::Keeping;

/// The chunks that each end of a stream buffers, for retransmission and reordering.
const STREAM_CHUNKS: usize = 64;
/// The longest time between two polls, except for an idle follower.
const POLL_INTERVAL: Span = Span::millis(100);
/// How long a stopped guest's last writes may take to reach all replicas. If they do, its next start needs no resync.
const FINAL_WRITES_TIMEOUT: Span = DISK_TIMEOUT;
/// The same if no other replica is in sync or the pool is full, so that waiting for a disk would gain nothing.
const ABANDON_TIMEOUT: Span = Span::millis(1_000);

/// The heap for one end of a stream. The allocator rounds up to powers of two.
const STREAM_HEAP_BYTES: usize = (STREAM_CHUNKS * size_of::<Chunk>()).next_power_of_two();
/// The heap that a group needs as a follower, without its store.
pub const FOLLOWER_HEAP_BYTES: usize =
    size_of::<Follower<Chunks>>().next_power_of_two() + STREAM_HEAP_BYTES;
/// The further heap that it needs while its guest is attached.
pub const OWNER_HEAP_BYTES: usize =
    size_of::<Owner<Chunks>>().next_power_of_two() + STREAM_HEAP_BYTES + Requests::MAX_HEAP_BYTES;

enum Role {
    /// The group is new, retired, or between two roles.
    None,
    Owner(Box<Owner<Chunks>>),
    Follower(Box<Follower<Chunks>>),
}

/// A stream that a follower has accepted.
struct FollowedStream {
    key: StreamKey,
    sender: BoardId,
}

/// The replica, with its role in the protocol and the guest's pending requests. Poll it after every other call.
pub struct ReplicaGroup<S> {
    guest: GuestId,
    store: S,
    requests: Requests,
    view: Option<ClusterView>,
    role: Role,
    /// The last epoch in which this board was the owner.
    epoch: Epoch,
    /// How far the replica had come in the stream of writes when the last role ended.
    position: Position,
    /// The newest stream that this group has followed.
    stream: Option<FollowedStream>,
    /// When the guest stopped, if it has left requests in flight.
    orphaned_at: Option<Micros>,
    /// The guest is on this board: running, as a standby, or arriving.
    is_attached: bool,
    keeping: Keeping,
    has_reported_failure: bool,
    has_reported_overruling: bool,
    /// The view belongs to a newer era than the current role.
    has_era_changed: bool,
    is_retired: bool,
    dismissal: Option<Dismissal>,
    /// A write to the disk has failed, so the replica is incomplete until it is resynced.
    has_disk_failed: bool,
    /// It had failed before the guest started or arrived here.
    began_failed: bool,
    /// The disk was lost with requests in flight, which nothing will complete.
    has_lost_requests: bool,
    /// The disk has recovered from a failure since the boot, so the board's incarnation says nothing about the replica.
    has_disk_recovered: bool,
    last_change: Option<LastChange>,
    /// What was last reported about the pool.
    was_full: bool,
    was_resync_waiting: bool,
    fault: Fault,
}

#[cold]
fn new_chunks() -> Chunks {
    alloc::vec![Chunk::EMPTY; STREAM_CHUNKS].into_boxed_slice()
}

/// A random identity for a replica. It is never zero, which stands for none.
fn random_replica_id(host: &mut impl GroupHost) -> u32 {
    host.random() | 1
}

impl<S: Store> ReplicaGroup<S> {
    /// Creates a group without a role. `fault` is a deliberate one for the simulator, and [`Fault::NONE`] on a board.
    pub fn new(guest: GuestId, store: S, fault: Fault) -> Self {
        Self {
            guest,
            store,
            requests: Requests::default(),
            view: None,
            role: Role::None,
            epoch: Epoch(0),
            position: Position::UNKNOWN,
            stream: None,
            orphaned_at: None,
            is_attached: false,
            keeping: Keeping::No,
            has_reported_failure: false,
            has_reported_overruling: false,
            has_era_changed: false,
            is_retired: false,
            dismissal: None,
            has_disk_failed: false,
            began_failed: false,
            has_lost_requests: false,
            has_disk_recovered: false,
            last_change: None,
            was_full: false,
            was_resync_waiting: false,
            fault,
        }
    }

    /// The guest whose volumes these are.
    pub fn guest(&self) -> GuestId {
        self.guest
    }

    /// The volumes.
    pub fn store(&self) -> &S {
        &self.store
    }

    /// The volumes, for passing them the disk's completions.
    pub fn store_mut(&mut self) -> &mut S {
        &mut self.store
    }

    /// Drops the group, and returns its volumes.
    pub fn into_store(self) -> S {
        self.store
    }

    /// The protocol's owner, if the group has that role.
    pub fn owner(&self) -> Option<&Owner<Chunks>> {
        match &self.role {
            Role::Owner(owner) => Some(owner),
            Role::Follower(_) | Role::None => None,
        }
    }

    /// Like [`owner`](Self::owner), for starting a comparison.
    pub fn owner_mut(&mut self) -> Option<&mut Owner<Chunks>> {
        match &mut self.role {
            Role::Owner(owner) => Some(owner),
            Role::Follower(_) | Role::None => None,
        }
    }

    /// The protocol's follower, if the group has that role.
    pub fn follower(&self) -> Option<&Follower<Chunks>> {
        match &self.role {
            Role::Follower(follower) => Some(follower),
            Role::Owner(_) | Role::None => None,
        }
    }

    /// The last epoch in which this board was the owner.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The change to the in-sync set that the owner wants committed.
    pub fn proposal(&self) -> Option<&SetChange> {
        self.owner()?.proposed_change()
    }

    /// How many more requests the guest may submit.
    pub fn free_slots(&self) -> usize {
        match self.is_out_of_service() {
            true => 0,
            false => self.requests.free_slots(),
        }
    }

    /// The number of the guest's requests that have not completed.
    pub fn pending_requests(&self) -> usize {
        self.requests.len()
    }

    /// Queues a request of the [attached](Self::attach) guest. It allocates nothing.
    ///
    /// # Errors
    /// There is no [free slot](Self::free_slots), or the request has too many buffers.
    pub fn submit(&mut self, request: &GuestRequest<'_>) -> Result<(), Refused> {
        self.requests.push(request)
    }

    /// Returns true if nothing is queued or in flight.
    pub fn is_idle(&self) -> bool {
        let is_drained = match &self.role {
            Role::None => true,
            Role::Owner(owner) => owner.is_drained(),
            Role::Follower(follower) => follower.is_drained(),
        };
        is_drained && self.requests.is_empty() && self.store.is_idle() && !self.is_changing()
    }

    /// Returns true if the disk has failed a write since the last resync.
    pub fn has_disk_failed(&self) -> bool {
        match self.follower() {
            Some(follower) => {
                follower.has_failed() || self.has_disk_failed && !follower.was_resynced()
            }
            None => self.has_disk_failed,
        }
    }

    /// Whether the disk's failure ends the guest's pending requests, and keeps new ones out.
    #[inline]
    pub(super) fn is_out_of_service(&self) -> bool {
        // The flag is cheap to test on a request's path. The method knows whether a resync has cured it.
        self.has_disk_failed && self.has_disk_failed()
    }

    /// Whether the guest found the disk failed when it came. If it migrated again, it could go back and forth between
    /// two failed disks.
    pub(super) fn began_failed(&self) -> bool {
        self.began_failed
    }

    /// Drops all requests because the disk is broken. The guest's devices have failed theirs already.
    #[cold]
    pub fn lose_disk(&mut self) {
        self.requests.clear();
        self.abandon_disk();
    }

    /// Gives up a broken disk. The next poll fails the guest's requests.
    #[cold]
    pub(super) fn abandon_disk(&mut self) {
        self.store.lose_disk();
        (self.has_disk_failed, self.has_lost_requests) = (true, true);
        match &mut self.role {
            Role::Owner(owner) => owner.lose_disk(),
            Role::Follower(follower) => follower.lose_disk(),
            Role::None => {}
        }
    }

    /// Takes an unauthenticated ack or status for the owner.
    pub fn receive_reply(&mut self, keyring: &Keyring, now: Micros, name: StreamId, frame: &[u8]) {
        if let Role::Owner(owner) = &mut self.role {
            owner.receive_with(Some(keyring), now, name, frame);
        }
    }

    /// Takes an unauthenticated frame with a chunk for the follower.
    ///
    /// Only the current epoch is accepted, which shuts out a former owner. An owner that has kept its guest also keeps
    /// its open stream. Chunk 0 of a newer stream replaces the stream that is being followed.
    pub fn receive_chunk(&mut self, keyring: &Keyring, name: StreamId, chunk: u32, frame: &[u8]) {
        let (Some(view), Role::Follower(follower)) = (&self.view, &mut self.role) else {
            return;
        };
        let Some(sender) = view.writer().filter(|it| *it != view.local.board) else {
            return;
        };
        let follows_any = self.fault.is(Mutation::OldStreamFollowed);
        let is_kept =
            |it: &FollowedStream| view.is_kept && it.sender == sender && it.key.name() == name;
        let is_current = name.epoch == view.epoch || self.stream.as_ref().is_some_and(is_kept);
        if !is_current && !follows_any || !follower.can_accept() {
            return;
        }
        let (keyring, mut plaintext) = (Some(keyring), Plaintext::new());
        if chunk == 0
            && may_follow(
                view.local.board,
                name,
                self.stream
                    .as_ref()
                    .map(|it| it.key.name())
                    .filter(|it| !follows_any || *it == name),
            )
        {
            let key = view.local.secret.stream(view.local.era, name);
            let key = key.to(Addressee::Board(sender));
            if plaintext.read(keyring, &key, frame).is_none() {
                return;
            }
            follower.begin(new_chunks());
            self.stream = Some(FollowedStream { key, sender });
        }
        if follower.opens_lap(chunk)
            && let Some(FollowedStream { key, .. }) = &mut self.stream
            && key.begin_lap_if(|key| plaintext.read(keyring, key, frame).is_some())
        {
            follower.begin_lap();
        }
        if let Some(stream) = &self.stream
            && let Some(body) = plaintext.read(keyring, &stream.key, frame)
            && self.store.acquire_ring()
        {
            follower.enqueue(&mut self.store, &body);
            self.dismissal = self.dismissal.and(Some(Dismissal::Heard));
        }
    }

    /// Takes the store's completions, advances the current role, and completes the guest's finished requests. Returns
    /// when to poll again if nothing happens before.
    pub fn poll(&mut self, now: Micros, host: &mut impl GroupHost) -> Micros {
        self.store
            .collect(&mut |slot, offset, bytes| self.requests.deliver(slot, offset, bytes, host));
        while let Some(completion) = self.store.next_completion() {
            self.complete(completion, host);
        }
        if self.is_dismissed() {
            self.poll_dismissal(now);
        }
        self.update_role(now, host);
        if self.is_out_of_service() {
            self.fail_requests(host);
        }
        self.fail_orphaned_requests(now, host);
        let due = match self.role {
            Role::None => now.after(POLL_INTERVAL),
            Role::Owner(_) => self.poll_owner(now, host),
            Role::Follower(_) => self.poll_follower(now, host),
        };
        if self.is_changing() {
            self.poll_change();
        }
        if self.is_full() != self.was_full {
            self.was_full = !self.was_full;
            host.report(GroupEvent::PoolFull(self.was_full));
        }
        if self.was_full || self.was_resync_waiting {
            self.report_waiting_resync(host);
        }
        // The role may have asked for checksums or metadata to be written.
        if self.store.poll() { now } else { due }
    }

    #[cold]
    fn report_waiting_resync(&mut self, host: &mut impl GroupHost) {
        let waits = match &self.role {
            Role::Follower(follower) => follower.cannot_keep_diverged_copy(&mut self.store),
            _ => false,
        };
        if core::mem::replace(&mut self.was_resync_waiting, waits) || waits {
            host.report(GroupEvent::ResyncWaits(waits));
        }
    }

    fn complete(
        &mut self,
        StoreCompletion { request, outcome }: StoreCompletion,
        host: &mut impl GroupHost,
    ) {
        let (succeeded, is_full) = (outcome == Outcome::Done, outcome == Outcome::Full);
        match (request, &mut self.role, &self.stream) {
            (StoreRequest::Protocol(tag), Role::Owner(owner), _) if is_full => {
                owner.complete_full(tag)
            }
            (StoreRequest::Protocol(tag), Role::Follower(follower), _) if is_full => {
                follower.complete_full(tag)
            }
            (StoreRequest::GuestRead(slot), ..) if succeeded => {
                self.requests.complete_part(slot.into(), true, host)
            }
            (StoreRequest::GuestRead(slot), ..) => self.requests.fail_disk_read(slot, host),
            (StoreRequest::Protocol(tag), Role::Owner(owner), _) => owner.complete(tag, succeeded),
            (StoreRequest::Protocol(tag), Role::Follower(follower), Some(stream)) => {
                follower.note_completion(&mut self.store, &stream.key, tag, succeeded);
            }
            // A follower makes requests only for a stream, and a role ends only when it has none.
            (StoreRequest::Protocol(_), ..) => {}
        }
    }

    /// Ends the guest's requests as soon as the failed disk no longer uses their buffers.
    #[cold]
    #[inline(never)]
    fn fail_requests(&mut self, host: &mut impl GroupHost) {
        let has_owner = self.owner_mut().map(Owner::close).is_some();
        self.requests.fail_pending(has_owner, host);
        if core::mem::take(&mut self.has_lost_requests) {
            self.requests.fail_in_flight(host);
        }
    }

    fn fail_orphaned_requests(&mut self, now: Micros, host: &mut impl GroupHost) {
        if self.requests.is_empty() || !host.is_guest_gone() {
            self.orphaned_at = None;
            return;
        }
        let since = *self.orphaned_at.get_or_insert(now);
        // The guest's memory is not freed before its requests end, so the wait has to end.
        if let Role::Owner(owner) = &mut self.role {
            let timeout = match owner.in_sync().is_empty() || owner.is_full() {
                true => ABANDON_TIMEOUT,
                false => FINAL_WRITES_TIMEOUT,
            };
            if now.since(since) >= timeout || owner.error().is_some() {
                owner.close();
            }
        }
        self.requests
            .fail_pending(matches!(self.role, Role::Owner(_)), host);
    }

    fn poll_owner(&mut self, now: Micros, host: &mut impl GroupHost) -> Micros {
        let latest = now.after(POLL_INTERVAL);
        let (Some(view), Role::Owner(owner)) = (&self.view, &mut self.role) else {
            return latest;
        };
        for board in view.others.iter().map(|it| it.board) {
            if owner.wants_link(board) && host.can_reach(board) {
                let name = StreamId {
                    guest: self.guest,
                    epoch: self.epoch,
                    id: MigrationId::of_volumes(host.next_stream_number(), board),
                };
                let key = view.local.secret.stream(view.local.era, name);
                let key = key.to(Addressee::Board(board));
                owner.connect(board, (key, new_chunks()), now, random_replica_id(host));
            }
            if owner.has_lost(board, now) {
                host.report(GroupEvent::FrameLost(board));
            }
        }
        let members = owner::ClusterView {
            replicas: &view.replicas,
            others: &view.others,
        };
        if owner.is_full() {
            owner.poll_full(now, view.failover_targets, &mut self.store, &mut |write| {
                self.requests.take_back(write, host)
            });
        }
        self.requests.start(owner, &mut self.store, host);
        let due = owner.poll(now, &members, &mut self.store, &mut |to, key, body| {
            host.send(to, key, body)
        });
        self.requests.collect(owner, &mut self.store, host);
        // The owner may have made space for more.
        let has_more = self.requests.start(owner, &mut self.store, host);

        while let Some(stats) = owner.take_resync_stats() {
            host.report(GroupEvent::Resynced(stats));
        }
        if let Some(comparison) = owner.take_compared() {
            host.report(GroupEvent::Compared(comparison));
        }
        if let Some(board) = owner.take_diverged_copy() {
            host.report(GroupEvent::CopyDiverged(board));
        }
        if let Some(board) = owner.overruled_copy()
            && !core::mem::replace(&mut self.has_reported_overruling, true)
        {
            host.report(GroupEvent::CopyOverruled(board));
        }
        if let Some(error) = owner.error().filter(|_| !self.has_reported_failure) {
            self.has_reported_failure = true;
            self.has_disk_failed |= error == OwnerError::DiskFailed && !owner.has_yielded();
            host.report(if owner.has_yielded() {
                GroupEvent::OwnerFull
            } else {
                GroupEvent::OwnerFailed(error)
            });
            return now;
        }
        if has_more { now } else { due.min(latest) }
    }

    fn poll_follower(&mut self, now: Micros, host: &mut impl GroupHost) -> Micros {
        if let Role::Follower(follower) = &mut self.role {
            follower.poll(&mut self.store);
            if follower.has_failed() && !self.is_retired && !self.has_era_changed {
                host.report(GroupEvent::FollowerFailed);
            }
            if let Some(stream) = self.stream.as_ref().filter(|it| host.can_reach(it.sender)) {
                let is_awaited =
                    follower.is_asked() && !(follower.is_drained() && self.store.is_idle());
                let requests = is_awaited.then(|| host.disk_completions()).flatten();
                let send = &mut |body: &Body<'_>| host.send(stream.sender, &stream.key, body);
                if let Some(requests) = requests {
                    follower.send_disk_progress(requests, send);
                }
                follower.answer(send);
            }
        }
        if !self.is_idle() || self.is_dismissed() {
            return now.after(POLL_INTERVAL);
        }
        if self.must_stop_following() {
            return now;
        }
        if !self.is_attached {
            self.store.release_ring();
        }
        Micros(u64::MAX)
    }
}
