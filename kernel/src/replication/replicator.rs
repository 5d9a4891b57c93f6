//! All replica groups of a board.
//!
//! Each input wakes the one group that it is for, and a poll visits only the groups that are woken or whose deadline
//! has come. An idle follower has no deadline. With encryption, `workers` moves those polls to other cores.

mod changes;
mod conversion;
mod device;
mod evacuation;
mod group_host;
mod poll;
mod reconcile;
mod repairs;
mod report;
mod workers;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicU8, AtomicU16, AtomicU32, AtomicU64, Ordering};

use cluster_proto::bulk::frame::{StreamId, peek};
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::{Epoch, GuestId, Span, VolumeId};
use cluster_proto::limits::GUESTS;
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::state::types::{Reason, SetChange};
use el2_hyp::lock::Mutex;
use el2_hyp::machine::VIRTIO_SLOTS;
use spin::Once;
use storage::VolumeName;

use super::bits::each_bit;
use super::group::ReplicaGroup;
use super::parts::{MAX_GROUPS, ReplicaParts};
use super::pool_store::PoolStore;
use super::rings::Rings;
use super::volumes::GroupDisk;
use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::disk::DiskDriver;
use crate::limits::MAX_BOARD_GUESTS;
use crate::net::{Network, NicDriver};
use crate::time::{AT_ONCE, AtomicTicks, Ticks, now_micros};
use crate::wakeup::WorkSet;
pub use changes::VolumeChange;
use conversion::Conversion;
pub use device::ReplicatedDevice;
use evacuation::Evacuation;
use group_host::Endpoints;
use poll::Poller;
use reconcile::Reconciler;
use workers::Workers;

/// The bit of [`Replicator::woken`] that asks for a poll without naming a group.
const NO_GROUP: u64 = 1 << MAX_GROUPS;
/// The bit of [`Replicator::woken`] that is set once the housekeeping core has been asked to reschedule.
const RESCHEDULED: u64 = NO_GROUP << 1;

/// A group, with what binds it to this board.
struct Replica<D: 'static> {
    group: ReplicaGroup<PoolStore<GroupDisk<D>>>,
    /// The volumes as the guest's devices address them.
    volumes: Vec<VolumeName>,
    /// Their IDs.
    ids: Vec<VolumeId>,
    /// The guest's slot, if the guest is on this board.
    guest_slot: Option<usize>,
    endpoints: Endpoints,
    /// Set while the running guest's volumes change between local and replicated.
    conversion: Option<Conversion>,
    /// Why the guest cannot stay. With [`Reason::DiskFailed`] it is evacuated instead of stopped.
    stop_reason: Option<Reason>,
    evacuation: Evacuation,
    /// The guest's devices may have smaller sizes than their volumes.
    must_announce_sizes: bool,
    /// The guest has stopped, and the pool is to be sealed once it has the last writes.
    must_seal: bool,
}

/// Keeps the board's volumes in sync with their replicas on other boards.
///
/// Only [`device`](Self::device), [`request_poll`](Self::request_poll), [`next_due`](Self::next_due) and
/// [`work`](Self::work) are for other cores. The rest is for the housekeeping core, with no lock of the disk held. Sets
/// of groups have a bit for each.
pub struct Replicator<D: 'static> {
    parts: Once<ReplicaParts<D>>,
    replicas: [Mutex<Option<Box<Replica<D>>>>; MAX_GROUPS],
    /// For each guest of the cluster, its group's index plus one.
    group_of_guest: [AtomicU8; GUESTS],
    /// For each virtio slot of each guest: the volume's index in the low byte, the group's plus one in the high byte.
    routes: [[AtomicU16; VIRTIO_SLOTS as usize]; MAX_BOARD_GUESTS],
    existing: AtomicU64,
    /// The groups whose guest is on this board, or that are its keeper.
    attached: AtomicU64,
    /// The groups that had unfinished work after their last poll.
    busy: AtomicU64,
    woken: WorkSet,
    due: AtomicTicks,
    last_stream_number: AtomicU32,
    poller: Mutex<Poller>,
    workers: Workers,
    reconciler: Reconciler,
    rings: Rings,
}

impl<D: DiskDriver> Default for Replicator<D> {
    fn default() -> Self {
        Self::new()
    }
}

impl<D: DiskDriver> Replicator<D> {
    /// Creates the replicator of a board without a disk.
    pub const fn new() -> Self {
        Self {
            parts: Once::new(),
            replicas: [const { Mutex::new(None) }; _],
            group_of_guest: [const { AtomicU8::new(0) }; _],
            routes: [const { [const { AtomicU16::new(0) }; _] }; _],
            existing: AtomicU64::new(0),
            attached: AtomicU64::new(0),
            busy: AtomicU64::new(0),
            woken: WorkSet::new(),
            due: AtomicTicks::new(Ticks(0)),
            last_stream_number: AtomicU32::new(0),
            poller: Mutex::new(Poller::NEW),
            workers: Workers::new(),
            reconciler: Reconciler::new(),
            rings: Rings::new(),
        }
    }

    /// Gives it the disk. Only the first call counts.
    pub fn connect(&self, parts: ReplicaParts<D>) {
        self.parts.call_once(|| parts);
    }

    fn index_of(&self, guest: GuestId) -> Option<usize> {
        let number = self.group_of_guest.get(usize::from(guest.0))?;
        usize::from(number.load(Ordering::Relaxed)).checked_sub(1)
    }

    /// Runs `body` with a group locked; `None` if there is no such group.
    #[inline]
    fn with<T>(&self, index: usize, body: impl FnOnce(&mut Replica<D>) -> T) -> Option<T> {
        self.replicas[index].lock().as_deref_mut().map(body)
    }

    fn existing(&self) -> impl Iterator<Item = usize> {
        each_bit(self.existing.load(Ordering::Relaxed))
    }

    fn attached(&self) -> impl Iterator<Item = usize> {
        each_bit(self.attached.load(Ordering::Relaxed))
    }

    #[inline]
    fn wake(&self, groups: u64) {
        if self.woken.add(groups | RESCHEDULED) & RESCHEDULED == 0 {
            cores::reschedule(HOUSEKEEPING_CORE);
        }
    }

    /// Like [`wake`](Self::wake), for a device's input. The poll follows in the same housekeeping pass, and a
    /// reschedule would only add a pass with nothing to do.
    #[inline]
    fn wake_in_pass(&self, groups: u64) {
        self.woken.add(groups);
    }

    /// Makes [`poll`](Self::poll) due at once, because something that a group may be waiting for has happened.
    pub fn request_poll(&self) {
        self.wake(NO_GROUP);
    }

    /// Wakes the groups that may be waiting for the disk or the pool.
    #[inline]
    pub fn resume(&self) {
        let busy = self.busy.load(Ordering::Relaxed);
        if busy & !self.woken.peek() != 0 {
            self.wake(busy);
        }
    }

    /// Like [`resume`](Self::resume), if [`poll`](Self::poll) follows in the same housekeeping pass.
    #[inline]
    pub fn resume_in_pass(&self) {
        let busy = self.busy.load(Ordering::Relaxed);
        if busy != 0 {
            self.wake_in_pass(busy);
        }
    }

    /// Announces that [`poll`](Self::poll) follows in this housekeeping pass, so guests' requests need no reschedule.
    #[inline]
    pub fn expect_requests(&self) {
        if self.attached.load(Ordering::Relaxed) != 0 {
            self.wake_in_pass(RESCHEDULED);
        }
    }

    /// When [`poll`](Self::poll) has work.
    #[inline]
    pub fn next_due(&self) -> Ticks {
        match self.woken.peek() {
            0 => self.due.load(Ordering::Relaxed),
            _ => AT_ONCE,
        }
    }

    /// Passes a datagram of a replication stream to its group, which authenticates it, or queues it for the group's
    /// worker.
    #[inline(always)]
    pub fn receive(&self, net: &Network<impl NicDriver>, stream: StreamId, datagram: &[u8]) {
        let Some(index) = self.index_of(stream.guest) else {
            return;
        };
        match self.workers.of(index) {
            Some(worker) => self.queue_for(worker, net, datagram),
            None => _ = self.deliver(net.keyring(), datagram),
        }
        self.wake_in_pass(1 << index);
    }

    /// Returns the bit of the group that has got the datagram, or zero.
    #[inline]
    fn deliver(&self, keyring: &Keyring, datagram: &[u8]) -> u64 {
        let Some((stream, chunk)) = peek(datagram) else {
            return 0;
        };
        let Some(index) = self.index_of(stream.guest) else {
            return 0;
        };
        self.with(index, |Replica { group, .. }| match chunk {
            Some(chunk) => group.receive_chunk(keyring, stream, chunk, datagram),
            None => group.receive_reply(keyring, now_micros(), stream, datagram),
        });
        1 << index
    }

    /// Tells all groups that the disk is broken.
    #[cold]
    pub fn lose_disk(&self) {
        for index in self.existing() {
            self.with(index, |replica| replica.group.abandon_disk());
            self.wake(1 << index);
        }
    }

    /// Has the groups finish their work. Returns true once the disk has all their writes.
    #[cold]
    pub fn write_back(&self) -> bool {
        let is_done = self.busy.load(Ordering::Relaxed) == 0;
        if !is_done {
            self.request_poll();
        }
        is_done
    }

    /// Takes a network `outage`, which has just passed, off the owners' timeouts.
    #[cold]
    pub(crate) fn discount_outage(&self, outage: Span) {
        for index in self.attached() {
            self.with(index, |replica| {
                if let Some(owner) = replica.group.owner_mut() {
                    owner.discount_outage(now_micros(), outage);
                }
            });
        }
    }

    /// Calls `propose` for each change of an in-sync set that the cluster has to commit.
    pub fn proposals(&self, mut propose: impl FnMut(GuestId, Epoch, SetChange)) {
        for index in self.attached() {
            let proposal = self.with(index, |Replica { group, .. }| {
                Some((group.guest(), group.epoch(), group.proposal()?.clone()))
            });
            if let Some((guest, epoch, change)) = proposal.flatten() {
                propose(guest, epoch, change);
            }
        }
    }

    /// Takes the slot of a guest that must be stopped because of its replica here, and the reason.
    pub fn take_failed_guest(&self) -> Option<(usize, Reason)> {
        let is_final = |reason: &mut Reason| *reason != Reason::DiskFailed;
        let take = |it: &mut Replica<D>| Some((it.guest_slot?, it.stop_reason.take_if(is_final)?));
        self.attached().find_map(|index| self.with(index, take)?)
    }

    /// Starts or continues comparison `id` of a local guest's replicas, which with `repairs` also repairs them. Returns
    /// its progress, or `None` if the replicas are not in sync.
    #[cold]
    pub fn compare(&self, guest: GuestId, id: u64, repairs: bool) -> Option<Comparison> {
        let index = self.index_of(guest)?;
        self.wake(1 << index);
        self.with(index, |replica| {
            replica.group.owner_mut()?.compare(id, repairs)
        })?
    }
}
