//! Synchronous replication of guests' volumes to other boards (`docs/concepts/replication.md`).
//!
//! The protocol is in [`cluster_proto::replication`]. This module connects it to the guests' devices, the disk and the
//! network. All replicated volumes of one guest form a [`ReplicaGroup`] on each board that has a copy. The board that
//! runs the guest is the *owner* (the primary), and the others are *followers*.
//!
//! A guest's write takes these steps:
//! 1. The core that serves the virtio device queues it through [`ReplicatedDevice`], and wakes the housekeeping core,
//!    which does everything else.
//! 2. In [`serve`], [`requests`] copies the data from the guest into the owner's buffer, and the owner streams it to
//!    the followers.
//! 3. Each follower gets the frames in [`receive`], acknowledges them, and writes the data through its [`store`].
//! 4. When every in-sync follower has the data, the owner writes it to its own disk, which reports to [`completed`].
//! 5. The next [`serve`] completes the guest's request.
//!
//! [`reconcile`] creates and retires groups as the cluster state changes. [`checksums`] caches the blocks' checksums.
//!
//! **Lock order.** A guest's device, then a group, then the disk or the network. Completions are therefore delivered to
//! devices with no group locked.

pub mod checksums;
mod group;
mod requests;
mod store;

use alloc::boxed::Box;
use core::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::bulk::frame::{StreamSecret, peek};
use cluster_proto::ids::{BoardId, Epoch, Era, GuestId, Incarnation, Micros, Span};
use cluster_proto::limits::BOARD_REPLICAS;
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::replication::owner::PeerBoard;
use cluster_proto::service::volumes::Resyncs;
use cluster_proto::state::types::{Phase, Replicas, SetChange, Volume, VolumeKind};
use el2_hyp::device::virtio::block::disk::{
    BoardDisk, DmaSegment, Flushed, Operation, Refused, Tag,
};
use el2_hyp::host::Network as _;
use el2_hyp::lock::Mutex;
use el2_hyp::machine::VIRTIO_SLOTS;
use el2_hyp::volume::{Extent, Sector};
use kernel::cores::{self, HOUSEKEEPING_CORE};
use kernel::guests::DeviceAddress;
use kernel::limits::{BoardClusterState, MAX_BOARD_GUESTS};
use kernel::net::{FrameBatch as _, NetHost};
use kernel::time::{self, AT_ONCE, AtomicTicks, Ticks, now_micros, ticks_at};
use kernel::{memory, warn};

use crate::board::GUESTS;
use crate::disk::{self, Holder, IoResult, ReplicaIo, VolumeError};
use crate::net;
use group::conversion::{self, Conversion};
use group::{ClusterView, ReplicaGroup};

/// The most groups on one board.
const MAX_GROUPS: usize = BOARD_REPLICAS;
/// The most heap that a group needs: three bitmaps and two streams of 128 KiB each, the requests of four disks, and the
/// owner's state.
const GROUP_HEAP_BYTES: usize = 1 << 20;
/// How often a group is polled while its volumes change between local and replicated.
const CONVERSION_POLL_INTERVAL: Span = Span::millis(1);

type GroupEntry = Mutex<Option<Box<ReplicaGroup>>>;

static GROUPS: [GroupEntry; MAX_GROUPS] = [const { Mutex::new(None) }; MAX_GROUPS];
/// How many entries of [`GROUPS`] have ever been used. Only these are polled, and the heap has been grown for them.
static SLOTS_USED: AtomicUsize = AtomicUsize::new(0);
/// The replicated volume behind each virtio slot of each guest: the group's index plus one in the high nibble, the
/// volume's index in the low one. Zero if there is none.
static ROUTES: [[AtomicU8; VIRTIO_SLOTS as usize]; MAX_BOARD_GUESTS] =
    [const { [const { AtomicU8::new(0) }; VIRTIO_SLOTS as usize] }; MAX_BOARD_GUESTS];
/// Set when [`serve`] must run at once.
static IS_WOKEN: AtomicBool = AtomicBool::new(false);
/// When [`serve`] must run otherwise.
static DUE: AtomicTicks = AtomicTicks::new(Ticks::NEVER);
/// The log index of the cluster state for which missing volumes were last reported, so that the warning comes once.
static WARNED_INDEX: AtomicU64 = AtomicU64::new(u64::MAX);
/// The log index of the cluster state that was last reconciled.
static RECONCILED_INDEX: AtomicU64 = AtomicU64::new(u64::MAX);

fn groups() -> &'static [GroupEntry] {
    &GROUPS[..SLOTS_USED.load(Ordering::SeqCst)]
}

/// Makes the housekeeping core run [`serve`], because something that a group may be waiting for has happened.
pub fn request_poll() {
    if !IS_WOKEN.swap(true, Ordering::SeqCst) {
        cores::reschedule(HOUSEKEEPING_CORE);
    }
}

/// When [`serve`] must run next.
pub fn next_due() -> Ticks {
    match IS_WOKEN.load(Ordering::SeqCst) {
        true => AT_ONCE,
        false => DUE.load(Ordering::Relaxed),
    }
}

/// Takes the requests of a guest's block device whose volume is replicated.
#[derive(Clone, Copy)]
pub struct ReplicatedDevice {
    group: usize,
    address: DeviceAddress,
    /// The volume's index in the group.
    volume: u8,
}

/// Looks up the block device in virtio slot `slot` of a guest; `None` unless its volume is replicated.
#[inline]
pub fn device(guest: usize, slot: usize) -> Option<ReplicatedDevice> {
    let number = ROUTES.get(guest)?.get(slot)?.load(Ordering::Relaxed);
    (number != 0).then(|| ReplicatedDevice {
        group: usize::from(number >> 4) - 1,
        address: DeviceAddress {
            guest,
            device: slot,
        },
        volume: number & 15,
    })
}

impl BoardDisk for ReplicatedDevice {
    fn room(&mut self) -> usize {
        let group = GROUPS[self.group].lock();
        group.as_ref().map_or(0, |group| group.free_slots())
    }

    fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        segments: &[DmaSegment],
    ) -> Result<(), Refused> {
        let mut group = GROUPS[self.group].lock();
        let group = group.as_mut().ok_or(Refused)?;
        group.submit(*self, tag, operation, first, segments)?;
        request_poll();
        Ok(())
    }

    fn flush(&mut self, tag: Tag) -> Result<Flushed, Refused> {
        let mut group = GROUPS[self.group].lock();
        group.as_mut().ok_or(Refused)?.requests.flush(*self, tag)?;
        request_poll();
        Ok(Flushed::Underway)
    }
}

/// Connects a guest's block device to a [prepared](prepare) replica, and returns the volume's extent.
pub fn attach(address: DeviceAddress, volume: &str) -> Result<Extent, VolumeError> {
    for (index, entry) in GROUPS.iter().enumerate() {
        let mut entry = entry.lock();
        let Some(group) = entry.as_mut() else {
            continue;
        };
        let Some((number, extent)) = group.find(volume) else {
            continue;
        };
        if group.guest_slot.is_some_and(|other| other != address.guest) || group.is_retired() {
            return Err(VolumeError::Taken);
        }
        group.guest_slot = Some(address.guest);
        route(address, index, number);
        return Ok(extent);
    }
    Err(VolumeError::Unknown)
}

/// Sends a device's requests to a volume of a group from now on.
fn route(address: DeviceAddress, group: usize, volume: u8) {
    // A board has few groups and a group few volumes, so each fits a nibble.
    ROUTES[address.guest][address.device].store((group as u8 + 1) << 4 | volume, Ordering::SeqCst);
}

/// Sends all requests of a guest straight to the disk from now on. Returns the group that they went to before.
fn unroute(guest: usize) -> Option<usize> {
    let numbers = ROUTES[guest].iter().map(|it| it.swap(0, Ordering::SeqCst));
    usize::from(numbers.max()? >> 4).checked_sub(1)
}

/// Disconnects a guest that has been destroyed from its group.
pub fn detach(guest: usize) {
    if let Some(index) = unroute(guest)
        && let Some(group) = GROUPS[index].lock().as_mut()
    {
        group.guest_slot = None;
        request_poll();
    }
}

/// Retires a group so that a volume job can change its volumes. Returns false if the group must stay. [`reconcile`]
/// creates a new one after the job.
pub fn release(index: usize) -> bool {
    request_reconcile();
    GROUPS[index]
        .lock()
        .as_mut()
        .is_none_or(|group| group.release())
}

/// This board's identity, and the secret from which stream keys are derived.
#[derive(Clone, Copy)]
pub struct LocalBoard<'a> {
    pub board: BoardId,
    pub incarnation: Incarnation,
    pub era: Era,
    pub secret: &'a StreamSecret,
    /// Returns a guest's slot if the guest is on this board.
    pub slot_of: &'a dyn Fn(GuestId) -> Option<usize>,
}

/// Creates, updates and retires groups to match the cluster state. `find` returns a board's network address.
pub fn reconcile(
    state: &BoardClusterState,
    local: &LocalBoard<'_>,
    find: &dyn Fn(BoardId) -> Option<Destination>,
) {
    if RECONCILED_INDEX.swap(state.index.0, Ordering::Relaxed) == state.index.0 {
        return;
    }
    // Set if something is unfinished, so that this must run again even though the cluster state stays the same.
    let mut again = false;
    for (id, ..) in state.guests().filter(|it| !state.is_successor(it.0)) {
        let replicas = state.replicas(id);
        if replicas.is_some_and(|it| it.boards.has(local.board))
            && let Err(error) = prepare(state, id, (local.slot_of)(id))
        {
            again |= error == VolumeError::Taken;
            let is_yet_to_be_made =
                error.is_absent() && replicas.is_some_and(|it| it.generation == 0);
            // `Taken` is temporary: a volume job or the previous group still holds the volumes.
            if error != VolumeError::Taken
                && !is_yet_to_be_made
                && WARNED_INDEX.swap(state.index.0, Ordering::Relaxed) != state.index.0
            {
                warn!("guest {id}: this board has no replica of its volumes: {error}");
            }
        }
    }
    for entry in groups() {
        let mut entry = entry.lock();
        let Some(group) = entry.as_mut() else {
            continue;
        };
        let is_same = group.has_names(volumes(state, group.guest));
        let is_local = group.has_names(local_volumes(state, group.guest, local.board));
        match cluster_view(state, local, group.guest, find).filter(|_| is_same) {
            // A conversion to local volumes runs to its end whatever the state is now, and then reconciles again.
            _ if matches!(
                group.conversion,
                Some(Conversion::RecordingSoleCopy | Conversion::ToLocal)
            ) => {}
            None if is_local && group.conversion == Some(Conversion::ToReplicated) => {}
            Some(view) => {
                again |= view
                    .others
                    .iter()
                    .any(|it| it.is_in && view.endpoint(it.board).is_none());
                group.set_view(view);
            }
            None if is_local && group.convert_to_local(state.epoch(group.guest)) => {}
            None => group.retire(),
        }
        again |= group.is_retired();
        if group.is_retired()
            && group.is_idle()
            && let Some(group) = entry.take()
        {
            group.free();
        }
    }
    if again {
        RECONCILED_INDEX.store(u64::MAX, Ordering::Relaxed);
    }
    request_poll();
}

/// Makes the next [`reconcile`] run in full, for example because a missing volume has been created.
pub fn request_reconcile() {
    RECONCILED_INDEX.store(u64::MAX, Ordering::Relaxed);
    WARNED_INDEX.store(u64::MAX, Ordering::Relaxed);
}

/// Extracts what a group needs from the cluster state; `None` if this board should have no replica for the guest.
fn cluster_view(
    state: &BoardClusterState,
    local: &LocalBoard<'_>,
    id: GuestId,
    find: &dyn Fn(BoardId) -> Option<Destination>,
) -> Option<ClusterView> {
    // A successor is a guest's updated definition. It gets the volumes only when it replaces that guest.
    let is_here = |it: &&Replicas| it.boards.has(local.board) && !state.is_successor(id);
    let replicas = state.replicas(id).filter(is_here)?;
    let guest = state.guest(id)?;
    let others = PeerBoard::all(state, replicas, local.board);
    let endpoint = |other: &PeerBoard| {
        let Destination::One(endpoint) = find(other.board)? else {
            return None;
        };
        let port = net::datagram::BULK_PORT;
        Some((other.board, Endpoint { port, ..endpoint }))
    };
    Some(ClusterView {
        replicas: replicas.clone(),
        endpoints: others.iter().filter_map(endpoint).collect(),
        others,
        epoch: state.epoch(id),
        owner: (guest.phase != Phase::Unowned).then_some(guest.owner),
        board: local.board,
        incarnation: local.incarnation,
        era: local.era,
        secret: local.secret.clone(),
    })
}

/// The names of a guest's replicated volumes.
fn volumes(state: &BoardClusterState, id: GuestId) -> impl Iterator<Item = &str> {
    state.replicated(id).map(|volume| volume.name.as_str())
}

/// The names of a guest's local volumes on a board.
fn local_volumes(
    state: &BoardClusterState,
    id: GuestId,
    board: BoardId,
) -> impl Iterator<Item = &str> {
    let is_local =
        move |it: &&Volume| (it.guest, it.kind, it.board) == (id, VolumeKind::Local, board);
    let local = state.volumes.iter().flatten().filter(is_local);
    local.map(|volume| volume.name.as_str())
}

/// Creates the group for a guest's volumes, unless it exists. If the guest is running in `guest_slot` with these
/// volumes as local ones, its requests switch over to the group.
///
/// # Errors
/// The volumes cannot be used. The error is also `Taken` while the guest's previous group is still draining.
pub fn prepare(
    state: &BoardClusterState,
    id: GuestId,
    guest_slot: Option<usize>,
) -> Result<(), VolumeError> {
    let mut free = None;
    for (index, entry) in GROUPS.iter().enumerate() {
        match &*entry.lock() {
            Some(group) if group.guest == id => {
                let is_same = group.has_names(volumes(state, id)) && !group.is_retired();
                return is_same.then_some(()).ok_or(VolumeError::Taken);
            }
            Some(_) => {}
            None => free = free.or(Some(index)),
        }
    }
    let index = free.ok_or(VolumeError::TooManyReplicas)?;
    if index == groups().len() {
        memory::grow_heap(GROUP_HEAP_BYTES).ok_or(VolumeError::Memory)?;
        SLOTS_USED.store(index + 1, Ordering::SeqCst);
    }
    let holds_volumes =
        |slot: &usize| disk::disk().is_some_and(|it| it.holders().has(Holder::Guest(*slot)));
    let guest = guest_slot
        .filter(holds_volumes)
        .and_then(|slot| {
            // SAFETY: the reference does not outlive this function.
            unsafe { GUESTS.find_unchecked(slot) }
        })
        .map(|it| &it.guest);
    let group = ReplicaGroup::new(index, id, volumes(state, id), guest.map(|it| it.id))?;
    let extents = group.extents();
    // The new group has no view of the cluster yet.
    RECONCILED_INDEX.store(u64::MAX, Ordering::Relaxed);
    *GROUPS[index].lock() = Some(group);
    for (volume, extent) in (0..).zip(extents) {
        if let Some(guest) = guest
            && let Some(device) = guest.slot_of(extent)
        {
            route(
                DeviceAddress {
                    guest: guest.id,
                    device,
                },
                index,
                volume,
            );
        }
    }
    Ok(())
}

/// Returns false if the [prepared](prepare) replica is known to be stale, so that booting the guest here is pointless.
pub fn may_be_current(state: &BoardClusterState, id: GuestId) -> bool {
    let metadata = |entry: &GroupEntry| {
        Some(
            entry
                .lock()
                .as_ref()
                .filter(|it| it.guest == id)?
                .metadata(),
        )
    };
    let known = state.replicas(id).zip(state.guest(id));
    let known = known.zip(groups().iter().find_map(metadata));
    known.is_none_or(|((replicas, guest), metadata)| metadata.may_count(replicas, guest.owner))
}

/// Judges a checksum mismatch in the block that contains `sector`. Call it with no lock held.
pub fn mismatch_at(sector: Sector) -> Mismatch {
    let ask = |entry: &GroupEntry| entry.lock().as_ref()?.mismatch_at(sector);
    groups().iter().find_map(ask).unwrap_or(Mismatch::Damage)
}

/// What it means that a block fails its checksum.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mismatch {
    /// The block is damaged.
    Damage,
    /// The checksum may be stale, and a comparison with a copy that is in sync would tell.
    Undecided,
    /// The checksum may be stale, and no other copy can be asked. A guest would get the bytes.
    Tolerated,
}

/// Passes a frame of a replication stream to its group, which authenticates it.
pub fn receive(frame: &[u8]) {
    let Some((stream, chunk)) = peek(frame) else {
        return;
    };
    for entry in groups() {
        if let Some(group) = entry.lock().as_mut().filter(|it| it.guest == stream.guest) {
            group.receive(stream, chunk, frame);
            request_poll();
        }
    }
}

/// Passes the disk's completion of a request to the group that submitted it.
pub fn completed(index: usize, purpose: ReplicaIo, tag: u32, result: IoResult) {
    if let Some(group) = GROUPS[index].lock().as_mut() {
        group.completed(purpose, tag, result.is_ok());
    }
    request_poll();
}

/// Tells all groups that the disk is broken. The guests' devices must have failed their requests already.
pub fn lose_disk() {
    checksums::lose_disk();
    for entry in groups() {
        if let Some(group) = entry.lock().as_mut() {
            group.lose_disk();
        }
    }
    request_poll();
}

/// The changes to in-sync sets that the owners on this board want committed to the cluster's log.
pub fn proposals() -> heapless::Vec<(GuestId, Epoch, SetChange), MAX_GROUPS> {
    let proposal = |entry: &GroupEntry| entry.lock().as_ref()?.proposal();
    groups().iter().filter_map(proposal).collect()
}

/// Takes the slot of a guest that must be stopped, because its replica here is stale or has failed.
pub fn next_failed_guest() -> Option<usize> {
    groups()
        .iter()
        .find_map(|entry| entry.lock().as_mut()?.take_failed_guest())
}

/// The progress of the resyncs that this board sends.
pub fn resyncs() -> Resyncs {
    let resync = |entry: &GroupEntry| entry.lock().as_ref()?.resync(now_micros());
    groups().iter().filter_map(resync).collect()
}

/// Starts or continues comparison `id` of a local guest's replicas, which with `repairs` also repairs them. Returns its
/// progress, or `None` if the replicas are not in sync.
pub fn compare(guest: GuestId, id: u64, repairs: bool) -> Option<Comparison> {
    let find = |entry: &GroupEntry| {
        let mut entry = entry.lock();
        entry
            .as_mut()
            .filter(|it| it.guest == guest)?
            .compare(id, repairs)
    };
    let state = groups().iter().find_map(find);
    request_poll();
    state
}

/// Prints each group's state on the console.
pub fn print_status() {
    for entry in groups() {
        if let Some(group) = entry.lock().as_ref() {
            group.print_status();
        }
    }
}

/// Polls every group, and completes the guests' finished requests. Call it on the housekeeping core, with no lock held.
pub fn serve(host: &impl NetHost) {
    IS_WOKEN.store(false, Ordering::SeqCst);
    let mut due = Micros(u64::MAX);
    for entry in groups() {
        let Some(is_converting) = entry
            .lock()
            .as_ref()
            .map(|group| group.conversion.is_some())
        else {
            continue;
        };
        if is_converting {
            conversion::poll(host, entry);
            due = due.min(now_micros().after(CONVERSION_POLL_INTERVAL));
        }
        let mut completions = requests::Completions::new();
        let batch = host.net().batch(host);
        let mut guest = None;
        if let Some(group) = entry.lock().as_mut() {
            let next = group.poll(
                now_micros(),
                &mut completions,
                &mut |to, key, body, buffer| {
                    batch.send_bulk(to, key, body, buffer);
                },
            );
            due = due.min(next);
            guest = group.guest_slot;
        }
        batch.finish();
        let found = guest
            .and_then(|slot| {
                // SAFETY: the reference does not outlive this function.
                unsafe { GUESTS.find_unchecked(slot) }
            })
            .filter(|_| !completions.is_empty());
        if let Some(found) = found {
            for done in &completions {
                found
                    .guest
                    .complete(host, done.device, [(done.tag, done.succeeded)]);
            }
            found.guest.resume_disks(host);
        }
    }
    checksums::poll(now_micros());
    DUE.store(ticks_at(due), Ordering::Relaxed);
    if let Some(disk) = disk::disk() {
        disk.start_submitted();
    }
}

/// Returns true if [`serve`] has work now.
pub fn is_due() -> bool {
    next_due() <= time::now()
}
