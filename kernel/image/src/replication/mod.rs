//! Guests' volumes that are kept in step with other boards' (`docs/concepts/replication.md`).
//!
//! How that goes is [`cluster_proto::replication`]'s. Here are the board's parts of it: the [`group`] of a guest's
//! volumes, of which this board is the owner or which it follows; the [`requests`] of the guest's devices; the
//! [`store`], which is memory, disk and marks; the [`checksums`] of the disk.
//!
//! **Who works.** A guest's request is noted by the core that serves its device. All else is done by core 0.
//!
//! **Locks.** A guest's device, then a set, then the disk or the network. Answers are taken to devices with no set
//! locked.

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
use el2_hyp::arch::timer;
use el2_hyp::device::virtio::block::disk::{DmaSegment, Operation, Refused, Tag};
use el2_hyp::host::{Host, Network as _};
use el2_hyp::lock::Mutex;
use el2_hyp::machine::VIRTIO_SLOTS;
use el2_hyp::volume::{Extent, Sector};

use crate::agent::BoardClusterState;
use crate::clock::{now, ticks_at};
use crate::disk::{self, Holder, ReplicaIo, VolumeError};
use crate::run_queue::MAX_BOARD_GUESTS;
use crate::{guests, memory, net, percore, warn};
use group::conversion::{self, Conversion};
use group::{ClusterView, ReplicaGroup};

/// Sets of a board, at most.
const MAX_GROUPS: usize = BOARD_REPLICAS;
/// What a set takes of the heap at most: three maps and two streams of 128 KiB each, the requests of four disks, and an
/// owner.
const GROUP_HEAP_BYTES: usize = 1 << 20;
/// How often it is looked whether a guest's requests can take another way.
const CONVERSION_POLL_INTERVAL: Span = Span::millis(1);

static GROUPS: [Mutex<Option<Box<ReplicaGroup>>>; MAX_GROUPS] =
    [const { Mutex::new(None) }; MAX_GROUPS];
/// How many of these places were ever wanted for a set. Each turn looks at these, and the heap has grown for them.
static SLOTS_USED: AtomicUsize = AtomicUsize::new(0);
/// Which volume of which set each device of a guest has: their numbers, the set's plus one; zero for none.
static ROUTES: [[AtomicU8; VIRTIO_SLOTS as usize]; MAX_BOARD_GUESTS] =
    [const { [const { AtomicU8::new(0) }; VIRTIO_SLOTS as usize] }; MAX_BOARD_GUESTS];
/// Core 0 is to look at the sets.
static IS_WOKEN: AtomicBool = AtomicBool::new(false);
/// When it is to look even if nobody calls, by the counter.
static DUE: AtomicU64 = AtomicU64::new(u64::MAX);
/// For which cluster state it was told that volumes are missing.
static WARNED_INDEX: AtomicU64 = AtomicU64::new(u64::MAX);
/// For which cluster state the sets were brought in line last.
static RECONCILED_INDEX: AtomicU64 = AtomicU64::new(u64::MAX);

fn groups() -> &'static [Mutex<Option<Box<ReplicaGroup>>>] {
    &GROUPS[..SLOTS_USED.load(Ordering::SeqCst)]
}

/// The disk takes again what it had no room for.
pub fn request_poll() {
    wake();
}

fn wake() {
    if !IS_WOKEN.swap(true, Ordering::SeqCst) {
        percore::reschedule(0);
    }
}

/// When core 0 has something to do here, by the counter.
pub fn next_due() -> u64 {
    match IS_WOKEN.load(Ordering::SeqCst) {
        true => 0,
        false => DUE.load(Ordering::Relaxed),
    }
}

/// A device's volume, if that is replicated.
#[derive(Clone, Copy)]
pub struct ReplicatedDevice {
    group: usize,
    /// Where its guest is among the board's.
    guest: usize,
    slot: usize,
    volume: u8,
}

/// The replicated volume of the device in a slot of a guest.
#[inline]
pub fn device(guest: usize, slot: usize) -> Option<ReplicatedDevice> {
    let number = ROUTES.get(guest)?.get(slot)?.load(Ordering::Relaxed);
    (number != 0).then(|| ReplicatedDevice {
        group: usize::from(number >> 4) - 1,
        guest,
        slot,
        volume: number & 15,
    })
}

impl ReplicatedDevice {
    /// How many requests are taken now.
    pub fn free_slots(self) -> usize {
        let group = GROUPS[self.group].lock();
        group.as_ref().map_or(0, |group| group.free_slots())
    }

    /// Takes a request.
    pub fn submit(
        self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        pieces: &[DmaSegment],
    ) -> Result<(), Refused> {
        let mut group = GROUPS[self.group].lock();
        let group = group.as_mut().ok_or(Refused)?;
        group.submit(self, (tag, operation, first), pieces)?;
        wake();
        Ok(())
    }

    /// Takes a wish to flush.
    pub fn flush(self, tag: Tag) -> Result<(), Refused> {
        let mut group = GROUPS[self.group].lock();
        group.as_mut().ok_or(Refused)?.requests.flush(self, tag)?;
        wake();
        Ok(())
    }
}

/// Gives the device in a slot of a guest a replicated volume: its extent.
pub fn attach((guest, slot): (usize, usize), volume: &str) -> Result<Extent, VolumeError> {
    for (index, entry) in GROUPS.iter().enumerate() {
        let mut entry = entry.lock();
        let Some(group) = entry.as_mut() else {
            continue;
        };
        let Some((number, extent)) = group.find(volume) else {
            continue;
        };
        if group.guest_slot.is_some_and(|other| other != guest) || group.is_retired() {
            return Err(VolumeError::Taken);
        }
        group.guest_slot = Some(guest);
        route((guest, slot), (index, number));
        return Ok(extent);
    }
    Err(VolumeError::Unknown)
}

/// The requests of the device in a slot of a guest are for a volume of a set.
fn route((guest, slot): (usize, usize), (group, volume): (usize, u8)) {
    // There are few sets, and few volumes.
    ROUTES[guest][slot].store((group as u8 + 1) << 4 | volume, Ordering::SeqCst);
}

/// Those of all its devices go straight to the disk. For which set they were.
fn unroute(guest: usize) -> Option<usize> {
    let numbers = ROUTES[guest].iter().map(|it| it.swap(0, Ordering::SeqCst));
    usize::from(numbers.max()? >> 4).checked_sub(1)
}

/// A guest is gone.
pub fn detach(guest: usize) {
    if let Some(index) = unroute(guest)
        && let Some(group) = GROUPS[index].lock().as_mut()
    {
        group.guest_slot = None;
        wake();
    }
}

/// Has a set give its volumes up, so that they can be changed; whether it does. Another one is made afterwards.
pub fn release(index: usize) -> bool {
    request_reconcile();
    GROUPS[index]
        .lock()
        .as_mut()
        .is_none_or(|group| group.release())
}

/// This board, and what its streams are made with.
#[derive(Clone, Copy)]
pub struct LocalBoard<'a> {
    pub board: BoardId,
    pub incarnation: Incarnation,
    pub era: Era,
    pub secret: &'a StreamSecret,
    /// Where a guest is among the board's, if it is here.
    pub slot_of: &'a dyn Fn(GuestId) -> Option<usize>,
}

/// Brings the sets in line with the cluster state. `find` knows where boards are.
pub fn reconcile(
    state: &BoardClusterState,
    local: &LocalBoard<'_>,
    find: &dyn Fn(BoardId) -> Option<Destination>,
) {
    if RECONCILED_INDEX.swap(state.index.0, Ordering::Relaxed) == state.index.0 {
        return;
    }
    // Something is to be looked at again, though the cluster state stays as it is.
    let mut again = false;
    for (id, ..) in state.guests().filter(|it| !state.is_successor(it.0)) {
        let replicas = state.replicas(id);
        if replicas.is_some_and(|it| it.boards.has(local.board))
            && let Err(why) = prepare(state, id, (local.slot_of)(id))
        {
            again |= why == VolumeError::Taken;
            let is_yet_to_be_made =
                why.is_absent() && replicas.is_some_and(|it| it.generation == 0);
            // An order has them for a while, or the set before.
            if why != VolumeError::Taken
                && !is_yet_to_be_made
                && WARNED_INDEX.swap(state.index.0, Ordering::Relaxed) != state.index.0
            {
                warn!("guest {id}: this board has no replica of its volumes: {why}");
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
            // That ends first, whatever the cluster state says by now. All is looked at again then.
            _ if matches!(
                group.conversion,
                Some(Conversion::RecordingSoleCopy | Conversion::ToLocal)
            ) => {}
            None if is_local && group.conversion == Some(Conversion::ToReplicated) => {}
            Some(known) => {
                again |= known
                    .others
                    .iter()
                    .any(|it| it.is_in && known.endpoint(it.board).is_none());
                group.set_view(known);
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
    wake();
}

/// Volumes were made or removed: what could not be replicated may be by now.
pub fn request_reconcile() {
    RECONCILED_INDEX.store(u64::MAX, Ordering::Relaxed);
    WARNED_INDEX.store(u64::MAX, Ordering::Relaxed);
}

/// What a set is to know of the cluster state; none if this board is to have no replica of it.
fn cluster_view(
    state: &BoardClusterState,
    local: &LocalBoard<'_>,
    id: GuestId,
    find: &dyn Fn(BoardId) -> Option<Destination>,
) -> Option<ClusterView> {
    // What waits to take another guest's place has its volumes then.
    let is_here = |it: &&Replicas| it.boards.has(local.board) && !state.is_successor(id);
    let replicas = state.replicas(id).filter(is_here)?;
    let guest = state.guest(id)?;
    let others = PeerBoard::all(state, replicas, local.board);
    let endpoint = |other: &PeerBoard| {
        let Destination::One(index) = find(other.board)? else {
            return None;
        };
        let port = net::datagram::BULK_PORT;
        Some((other.board, Endpoint { port, ..index }))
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
    let is_its =
        move |it: &&Volume| (it.guest, it.kind, it.board) == (id, VolumeKind::Local, board);
    let its = state.volumes.iter().flatten().filter(is_its);
    its.map(|volume| volume.name.as_str())
}

/// Sees to it that there is a set of a guest's volumes. If they were local until now, and it runs with them in that
/// `entry`, it goes on by the set.
///
/// # Errors
/// [`VolumeError`], `Taken` also while the set of its former volumes still has something under way.
pub fn prepare(
    state: &BoardClusterState,
    id: GuestId,
    entry: Option<usize>,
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
    let has_them =
        |entry: &usize| disk::disk().is_some_and(|it| it.holders().has(Holder::Guest(*entry)));
    let guest = entry
        .filter(has_them)
        .and_then(guests::find)
        .map(|it| &it.guest);
    let group = ReplicaGroup::new(index, id, volumes(state, id), guest.map(|it| it.id))?;
    let extents = group.extents();
    // It is yet to know what the cluster state says.
    RECONCILED_INDEX.store(u64::MAX, Ordering::Relaxed);
    *GROUPS[index].lock() = Some(group);
    for (volume, extent) in (0..).zip(extents) {
        if let Some(device) = guest.and_then(|it| Some((it.id, it.slot_of(extent)?))) {
            route(device, (index, volume));
        }
    }
    Ok(())
}

/// Whether a guest could ever get the volumes that were [prepared](prepare) for it on this board. Else it would boot
/// for nothing.
pub fn may_be_current(state: &BoardClusterState, id: GuestId) -> bool {
    let mark = |entry: &Mutex<Option<Box<ReplicaGroup>>>| {
        Some(
            entry
                .lock()
                .as_ref()
                .filter(|it| it.guest == id)?
                .metadata(),
        )
    };
    let known = state.replicas(id).zip(state.guest(id));
    let known = known.zip(groups().iter().find_map(mark));
    known.is_none_or(|((group, guest), mark)| mark.may_count(group, guest.owner))
}

/// What it means if the block at that sector fails its checksum. No lock is held.
pub fn mismatch_at(index: Sector) -> Mismatch {
    let ask = |entry: &Mutex<Option<Box<ReplicaGroup>>>| entry.lock().as_ref()?.mismatch_at(index);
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

/// A frame of a stream of writes has come.
pub fn receive(frame: &[u8]) {
    let Some((name, chunk)) = peek(frame) else {
        return;
    };
    for entry in groups() {
        if let Some(group) = entry.lock().as_mut().filter(|it| it.guest == name.guest) {
            group.receive(name, chunk, frame);
            wake();
        }
    }
}

/// The disk is done with a request of a set.
pub fn completed(index: usize, purpose: ReplicaIo, tag: u32, succeeded: bool) {
    if let Some(group) = GROUPS[index].lock().as_mut() {
        group.completed(purpose, tag, succeeded);
    }
    wake();
}

/// The disk does nothing any more. Guests' devices have been told.
pub fn lose_disk() {
    checksums::lose_disk();
    for entry in groups() {
        if let Some(group) = entry.lock().as_mut() {
            group.lose_disk();
        }
    }
    wake();
}

/// For which in-sync sets owners here ask.
pub fn proposals() -> heapless::Vec<(GuestId, Epoch, SetChange), MAX_GROUPS> {
    let asks = |entry: &Mutex<Option<Box<ReplicaGroup>>>| entry.lock().as_ref()?.proposal();
    groups().iter().filter_map(asks).collect()
}

/// The place of a guest that cannot go on with the volumes that this board has, if there is one.
pub fn next_failed_guest() -> Option<usize> {
    groups()
        .iter()
        .find_map(|entry| entry.lock().as_mut()?.take_failed_guest())
}

/// How far other boards' copies of volumes are brought up to date.
pub fn resyncs() -> Resyncs {
    let resync = |entry: &Mutex<Option<Box<ReplicaGroup>>>| entry.lock().as_ref()?.resync(now());
    groups().iter().filter_map(resync).collect()
}

/// Has the copies of the volumes of a guest that runs here compared, for that number, and what differs mended if that
/// is wanted; how far that is. None if they are not in step.
pub fn compare(guest: GuestId, id: u64, repairs: bool) -> Option<Comparison> {
    let find = |entry: &Mutex<Option<Box<ReplicaGroup>>>| {
        let mut entry = entry.lock();
        entry
            .as_mut()
            .filter(|it| it.guest == guest)?
            .compare(id, repairs)
    };
    let state = groups().iter().find_map(find);
    wake();
    state
}

/// Tells the operator at the console how the sets stand.
pub fn print_status() {
    for entry in groups() {
        if let Some(group) = entry.lock().as_ref() {
            group.print_status();
        }
    }
}

/// Core 0 does what is due. No lock is held.
pub fn serve(host: &impl Host) {
    IS_WOKEN.store(false, Ordering::SeqCst);
    let Some(network) = net::network() else {
        return;
    };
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
            due = due.min(now().after(CONVERSION_POLL_INTERVAL));
        }
        let mut completions = requests::Completions::new();
        let view = network.batch(host);
        let mut guest = None;
        if let Some(group) = entry.lock().as_mut() {
            let next = group.poll(now(), &mut completions, &mut |to, frame, room| {
                network.send_bulk(to, frame, room, &view);
            });
            due = due.min(next);
            guest = group.guest_slot;
        }
        view.finish();
        let found = guest
            .and_then(guests::find)
            .filter(|_| !completions.is_empty());
        if let Some(found) = found {
            for (slot, tag, succeeded) in &completions {
                found.guest.complete(host, *slot, [(*tag, *succeeded)]);
            }
            found.guest.resume_disks(host);
        }
    }
    checksums::poll(now());
    DUE.store(ticks_at(due), Ordering::Relaxed);
    if let Some(disk) = disk::disk() {
        disk.start_submitted();
    }
}

/// Whether core 0 has something to do here.
pub fn is_due() -> bool {
    next_due() <= timer::now()
}
