//! Guests' volumes that are kept in step with other boards' (`docs/replication.md`).
//!
//! How that goes is [`cluster_proto::replication`]'s. Here are the board's parts of it: the [`set`] of a guest's volumes, of which this board is the owner or which it follows; the [`requests`] of the
//! guest's devices; the [`store`], which is memory, disk and marks; the [`checksums`] of the disk.
//!
//! **Who works.** A guest's request is noted by the core that serves its device. All else is done by core 0.
//!
//! **Locks.** A guest's device, then a set, then the disk or the network. Answers are taken to devices with no set locked.

pub mod checksums;
mod requests;
mod set;
mod store;

use alloc::boxed::Box;
use core::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::bulk::frame::{StreamSecret, peek};
use cluster_proto::ids::{BoardId, Epoch, Era, GuestId, Incarnation, Micros, Span};
use cluster_proto::limits::BOARD_REPLICAS;
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::replication::owner::Other;
use cluster_proto::service::volumes::Resyncs;
use cluster_proto::state::types::{Phase, Replicas, SetChange, Volume, VolumeKind};
use el2_hyp::arch::timer;
use el2_hyp::device::virtio::block::disk::{Operation, Piece, Refused, Tag};
use el2_hyp::host::{Host, Network as _};
use el2_hyp::lock::Mutex;
use el2_hyp::machine::VIRTIO_SLOTS;
use el2_hyp::volume::{Extent, Sector};

use crate::agent::BoardClusterState;
use crate::clock::{now, ticks_at};
use crate::disk::{self, Holder, NoVolume, Purpose};
use crate::queue::MAX_BOARD_GUESTS;
use crate::{guests, memory, net, percore, warn};
use set::passage::{self, Passage};
use set::{Known, Set};

/// Sets of a board, at most.
const MAX_SETS: usize = BOARD_REPLICAS;
/// What a set takes of the heap at most: three maps and two streams of 128 KiB each, the requests of four disks, and an owner.
const SET_HEAP: usize = 1 << 20;
/// How often it is looked whether a guest's requests can take another way.
const PASSAGE_GAP: Span = Span::millis(1);

static SETS: [Mutex<Option<Box<Set>>>; MAX_SETS] = [const { Mutex::new(None) }; MAX_SETS];
/// How many of these places were ever wanted for a set. Each turn looks at these, and the heap has grown for them.
static USED: AtomicUsize = AtomicUsize::new(0);
/// Which volume of which set each device of a guest has: their numbers, the set's plus one; zero for none.
static DEVICES: [[AtomicU8; VIRTIO_SLOTS as usize]; MAX_BOARD_GUESTS] =
    [const { [const { AtomicU8::new(0) }; VIRTIO_SLOTS as usize] }; MAX_BOARD_GUESTS];
/// Core 0 is to look at the sets.
static CALLED: AtomicBool = AtomicBool::new(false);
/// When it is to look even if nobody calls, by the counter.
static DUE: AtomicU64 = AtomicU64::new(u64::MAX);
/// For which cluster state it was told that volumes are missing.
static TOLD: AtomicU64 = AtomicU64::new(u64::MAX);
/// For which cluster state the sets were brought in line last.
static FOLLOWED: AtomicU64 = AtomicU64::new(u64::MAX);

fn sets() -> &'static [Mutex<Option<Box<Set>>>] {
    &SETS[..USED.load(Ordering::SeqCst)]
}

/// The disk takes again what it had no room for.
pub fn go_on() {
    call();
}

fn call() {
    if !CALLED.swap(true, Ordering::SeqCst) {
        percore::reschedule(0);
    }
}

/// When core 0 has something to do here, by the counter.
pub fn next_due() -> u64 {
    match CALLED.load(Ordering::SeqCst) {
        true => 0,
        false => DUE.load(Ordering::Relaxed),
    }
}

/// A device's volume, if that is replicated.
#[derive(Clone, Copy)]
pub struct Device {
    set: usize,
    /// Where its guest is among the board's.
    guest: usize,
    slot: usize,
    volume: u8,
}

/// The replicated volume of the device in a slot of a guest.
#[inline]
pub fn device(guest: usize, slot: usize) -> Option<Device> {
    let number = DEVICES.get(guest)?.get(slot)?.load(Ordering::Relaxed);
    (number != 0).then(|| Device {
        set: usize::from(number >> 4) - 1,
        guest,
        slot,
        volume: number & 15,
    })
}

impl Device {
    /// How many requests are taken now.
    pub fn room(self) -> usize {
        let set = SETS[self.set].lock();
        set.as_ref().map_or(0, |set| set.room())
    }

    /// Takes a request.
    pub fn submit(
        self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        pieces: &[Piece],
    ) -> Result<(), Refused> {
        let mut set = SETS[self.set].lock();
        let set = set.as_mut().ok_or(Refused)?;
        set.take(self, (tag, operation, first), pieces)?;
        call();
        Ok(())
    }

    /// Takes a wish to flush.
    pub fn flush(self, tag: Tag) -> Result<(), Refused> {
        let mut set = SETS[self.set].lock();
        set.as_mut().ok_or(Refused)?.requests.flush(self, tag)?;
        call();
        Ok(())
    }
}

/// Gives the device in a slot of a guest a replicated volume: its extent.
pub fn attach((guest, slot): (usize, usize), volume: &str) -> Result<Extent, NoVolume> {
    for (at, place) in SETS.iter().enumerate() {
        let mut place = place.lock();
        let Some(set) = place.as_mut() else { continue };
        let Some((number, extent)) = set.find(volume) else {
            continue;
        };
        if set.place.is_some_and(|other| other != guest) || set.is_retired() {
            return Err(NoVolume::Taken);
        }
        set.place = Some(guest);
        route((guest, slot), (at, number));
        return Ok(extent);
    }
    Err(NoVolume::Unknown)
}

/// The requests of the device in a slot of a guest are for a volume of a set.
fn route((guest, slot): (usize, usize), (set, volume): (usize, u8)) {
    // There are few sets, and few volumes.
    DEVICES[guest][slot].store((set as u8 + 1) << 4 | volume, Ordering::SeqCst);
}

/// Those of all its devices go straight to the disk. For which set they were.
fn unroute(guest: usize) -> Option<usize> {
    let numbers = DEVICES[guest].iter().map(|it| it.swap(0, Ordering::SeqCst));
    usize::from(numbers.max()? >> 4).checked_sub(1)
}

/// A guest is gone.
pub fn detach(guest: usize) {
    if let Some(at) = unroute(guest)
        && let Some(set) = SETS[at].lock().as_mut()
    {
        set.place = None;
        call();
    }
}

/// Has a set give its volumes up, so that they can be changed; whether it does. Another one is made afterwards.
pub fn release(at: usize) -> bool {
    look_again();
    SETS[at].lock().as_mut().is_none_or(|set| set.release())
}

/// This board, and what its streams are made with.
#[derive(Clone, Copy)]
pub struct Own<'a> {
    pub board: BoardId,
    pub incarnation: Incarnation,
    pub era: Era,
    pub secret: &'a StreamSecret,
    /// Where a guest is among the board's, if it is here.
    pub place_of: &'a dyn Fn(GuestId) -> Option<usize>,
}

/// Brings the sets in line with the cluster state. `find` knows where boards are.
pub fn follow(
    state: &BoardClusterState,
    own: &Own<'_>,
    find: &dyn Fn(BoardId) -> Option<Destination>,
) {
    if FOLLOWED.swap(state.index.0, Ordering::Relaxed) == state.index.0 {
        return;
    }
    // Something is to be looked at again, though the cluster state stays as it is.
    let mut again = false;
    for (id, ..) in state.guests().filter(|it| !state.is_successor(it.0)) {
        let replicas = state.replicas(id);
        if replicas.is_some_and(|it| it.boards.has(own.board))
            && let Err(why) = prepare(state, id, (own.place_of)(id))
        {
            again |= why == NoVolume::Taken;
            let is_yet_to_be_made =
                why.is_absent() && replicas.is_some_and(|it| it.generation == 0);
            // An order has them for a while, or the set before.
            if why != NoVolume::Taken
                && !is_yet_to_be_made
                && TOLD.swap(state.index.0, Ordering::Relaxed) != state.index.0
            {
                warn!("guest {id}: this board has no replica of its volumes: {why}");
            }
        }
    }
    for place in sets() {
        let mut place = place.lock();
        let Some(set) = place.as_mut() else { continue };
        let is_same = set.has_names(volumes(state, set.guest));
        let is_local = set.has_names(local_volumes(state, set.guest, own.board));
        match known(state, own, set.guest, find).filter(|_| is_same) {
            // That ends first, whatever the cluster state says by now. All is looked at again then.
            _ if matches!(set.passage, Some(Passage::Parts | Passage::Leaves)) => {}
            None if is_local && set.passage == Some(Passage::Joins) => {}
            Some(known) => {
                again |= known
                    .others
                    .iter()
                    .any(|it| it.is_in && known.at(it.board).is_none());
                set.follow(known);
            }
            None if is_local && set.part(state.epoch(set.guest)) => {}
            None => set.retire(),
        }
        again |= set.is_retired();
        if set.is_retired()
            && set.is_idle()
            && let Some(set) = place.take()
        {
            set.give_back();
        }
    }
    if again {
        FOLLOWED.store(u64::MAX, Ordering::Relaxed);
    }
    call();
}

/// Volumes were made or removed: what could not be replicated may be by now.
pub fn look_again() {
    FOLLOWED.store(u64::MAX, Ordering::Relaxed);
    TOLD.store(u64::MAX, Ordering::Relaxed);
}

/// What a set is to know of the cluster state; none if this board is to have no replica of it.
fn known(
    state: &BoardClusterState,
    own: &Own<'_>,
    id: GuestId,
    find: &dyn Fn(BoardId) -> Option<Destination>,
) -> Option<Known> {
    // What waits to take another guest's place has its volumes then.
    let is_here = |it: &&Replicas| it.boards.has(own.board) && !state.is_successor(id);
    let replicas = state.replicas(id).filter(is_here)?;
    let guest = state.guest(id)?;
    let others = Other::all(state, replicas, own.board);
    let endpoint = |other: &Other| {
        let Destination::One(at) = find(other.board)? else {
            return None;
        };
        let port = net::datagram::BULK_PORT;
        Some((other.board, Endpoint { port, ..at }))
    };
    Some(Known {
        replicas: replicas.clone(),
        endpoints: others.iter().filter_map(endpoint).collect(),
        others,
        epoch: state.epoch(id),
        owner: (guest.phase != Phase::Unowned).then_some(guest.owner),
        board: own.board,
        incarnation: own.incarnation,
        era: own.era,
        secret: own.secret.clone(),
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

/// Sees to it that there is a set of a guest's volumes. If they were local until now, and it runs with them in that `place`, it goes on by the set.
///
/// # Errors
/// [`NoVolume`], `Taken` also while the set of its former volumes still has something under way.
pub fn prepare(
    state: &BoardClusterState,
    id: GuestId,
    place: Option<usize>,
) -> Result<(), NoVolume> {
    let mut free = None;
    for (at, place) in SETS.iter().enumerate() {
        match &*place.lock() {
            Some(set) if set.guest == id => {
                let is_same = set.has_names(volumes(state, id)) && !set.is_retired();
                return is_same.then_some(()).ok_or(NoVolume::Taken);
            }
            Some(_) => {}
            None => free = free.or(Some(at)),
        }
    }
    let at = free.ok_or(NoVolume::Sets)?;
    if at == sets().len() {
        memory::widen_heap(SET_HEAP).ok_or(NoVolume::Memory)?;
        USED.store(at + 1, Ordering::SeqCst);
    }
    let has_them =
        |place: &usize| disk::disk().is_some_and(|it| it.holders().has(Holder::Guest(*place)));
    let guest = place
        .filter(has_them)
        .and_then(guests::find)
        .map(|it| &it.guest);
    let set = Set::new(at, id, volumes(state, id), guest.map(|it| it.id))?;
    let extents = set.extents();
    // It is yet to know what the cluster state says.
    FOLLOWED.store(u64::MAX, Ordering::Relaxed);
    *SETS[at].lock() = Some(set);
    for (volume, extent) in (0..).zip(extents) {
        if let Some(device) = guest.and_then(|it| Some((it.id, it.slot_of(extent)?))) {
            route(device, (at, volume));
        }
    }
    Ok(())
}

/// Whether a guest could ever get the volumes that were [prepared](prepare) for it on this board. Else it would boot for nothing.
pub fn may_count(state: &BoardClusterState, id: GuestId) -> bool {
    let mark = |place: &Mutex<Option<Box<Set>>>| {
        Some(place.lock().as_ref().filter(|it| it.guest == id)?.mark())
    };
    let known = state.replicas(id).zip(state.guest(id));
    let known = known.zip(sets().iter().find_map(mark));
    known.is_none_or(|((set, guest), mark)| mark.may_count(set, guest.owner))
}

/// What it means if the block at that sector fails its checksum. No lock is held.
pub fn mismatch_at(at: Sector) -> Mismatch {
    let ask = |place: &Mutex<Option<Box<Set>>>| place.lock().as_ref()?.mismatch_at(at);
    sets().iter().find_map(ask).unwrap_or(Mismatch::Damage)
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
    for place in sets() {
        if let Some(set) = place.lock().as_mut().filter(|it| it.guest == name.guest) {
            set.receive(name, chunk, frame);
            call();
        }
    }
}

/// The disk is done with a request of a set.
pub fn completed(at: usize, purpose: Purpose, tag: u32, well: bool) {
    if let Some(set) = SETS[at].lock().as_mut() {
        set.completed(purpose, tag, well);
    }
    call();
}

/// The disk does nothing any more. Guests' devices have been told.
pub fn lose_disk() {
    checksums::lose_disk();
    for place in sets() {
        if let Some(set) = place.lock().as_mut() {
            set.lose_disk();
        }
    }
    call();
}

/// For which in-sync sets owners here ask.
pub fn questions() -> heapless::Vec<(GuestId, Epoch, SetChange), MAX_SETS> {
    let asks = |place: &Mutex<Option<Box<Set>>>| place.lock().as_ref()?.question();
    sets().iter().filter_map(asks).collect()
}

/// The place of a guest that cannot go on with the volumes that this board has, if there is one.
pub fn next_unfit() -> Option<usize> {
    sets()
        .iter()
        .find_map(|place| place.lock().as_mut()?.take_unfit())
}

/// How far other boards' copies of volumes are brought up to date.
pub fn renewals() -> Resyncs {
    let renewal = |place: &Mutex<Option<Box<Set>>>| place.lock().as_ref()?.renewal(now());
    sets().iter().filter_map(renewal).collect()
}

/// Has the copies of the volumes of a guest that runs here compared, for that number, and what differs mended if that is wanted; how far that is. None if they are not in step.
pub fn compare(guest: GuestId, id: u64, mends: bool) -> Option<Comparison> {
    let find = |place: &Mutex<Option<Box<Set>>>| {
        let mut place = place.lock();
        place
            .as_mut()
            .filter(|it| it.guest == guest)?
            .compare(id, mends)
    };
    let state = sets().iter().find_map(find);
    call();
    state
}

/// Tells the operator at the console how the sets stand.
pub fn tell_status() {
    for place in sets() {
        if let Some(set) = place.lock().as_ref() {
            set.tell_status();
        }
    }
}

/// Core 0 does what is due. No lock is held.
pub fn serve(host: &impl Host) {
    CALLED.store(false, Ordering::SeqCst);
    let Some(network) = net::network() else {
        return;
    };
    let mut due = Micros(u64::MAX);
    for place in sets() {
        let Some(is_passing) = place.lock().as_ref().map(|set| set.passage.is_some()) else {
            continue;
        };
        if is_passing {
            passage::poll(host, place);
            due = due.min(now().after(PASSAGE_GAP));
        }
        let mut answers = requests::Answers::new();
        let view = network.view(host);
        let mut guest = None;
        if let Some(set) = place.lock().as_mut() {
            let next = set.turn(now(), &mut answers, &mut |to, frame, room| {
                network.send_bulk(to, frame, room, &view);
            });
            due = due.min(next);
            guest = set.place;
        }
        view.finish();
        let found = guest.and_then(guests::find).filter(|_| !answers.is_empty());
        if let Some(found) = found {
            for (slot, tag, well) in &answers {
                found.guest.complete(host, *slot, [(*tag, *well)]);
            }
            found.guest.resume_disks(host);
        }
    }
    checksums::poll(now());
    DUE.store(ticks_at(due), Ordering::Relaxed);
    if let Some(disk) = disk::disk() {
        disk.begin();
    }
}

/// Whether core 0 has something to do here.
pub fn is_due() -> bool {
    next_due() <= timer::now()
}
