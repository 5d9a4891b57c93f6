//! What comes for the ends of moves, and what they have to say.
//!
//! A guest that moves has a place on either board, or two on one, and by each a lane: its stream's secret, and what has come and was not looked at. Frames are left here by whatever core
//! forwards them, and looked at by the core that takes the [end](super::ends) up. What asks for a lane that is not there [knocks](super::knocks).
//!
//! **Locks.** A lane's is the last of all.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU16, AtomicU32, Ordering};

use cluster_proto::agent::RestoreProgress;
use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{Key, MAX_FRAME, Name, claim};
use el2_hyp::lock::Mutex;
use el2_hyp::migration::sender::Report;
use el2_hyp::record::intake::Parts;

use super::knocks;
use crate::percore;
use crate::queue::MAX_BOARD_GUESTS;

/// Frames that wait for a guest that comes, at most: a window of them.
const WAITING: usize = cluster_proto::bulk::MAX_RING;
/// Words of the other board that wait for one that leaves; what is lost of them is said again.
const WAITING_WORDS: usize = 16;
/// Guests that leave at the same time, and that come, at most; each has up to 400 KiB of the heap for its stream.
pub const MAX_DEPARTURES: usize = 2;
pub const MAX_ARRIVALS: usize = 2;

/// What an end's work has come to for now.
pub enum Pause {
    /// There is more to do at once.
    Busy,
    /// It waits until something comes, or until then, by the counter.
    Until(u64),
    /// It is over.
    Over,
}

/// Frames in their order.
struct Inbox {
    /// Each of its own, to be given out as it is.
    bytes: Box<[Box<[u8; MAX_FRAME]>]>,
    lengths: [u16; WAITING],
    first: usize,
    count: usize,
}

impl Inbox {
    fn new(room: usize) -> Self {
        Self {
            bytes: (0..room).map(|_| Box::new([0; MAX_FRAME])).collect(),
            lengths: [0; WAITING],
            first: 0,
            count: 0,
        }
    }

    /// One that finds no room takes that of the last: a chunk is sent again, and the newest of a receiver's words says all that those before it said.
    fn put(&mut self, frame: &[u8]) {
        if frame.len() > MAX_FRAME {
            return;
        }
        self.count = self.bytes.len().min(self.count + 1);
        let place = (self.first + self.count - 1) % self.bytes.len();
        self.bytes[place][..frame.len()].copy_from_slice(frame);
        self.lengths[place] = frame.len() as u16;
    }

    /// The first, for one that nobody needs any more.
    fn take(&mut self, room: &mut Box<[u8; MAX_FRAME]>) -> Option<usize> {
        self.count = self.count.checked_sub(1)?;
        let length = usize::from(self.lengths[self.first]);
        core::mem::swap(room, &mut self.bytes[self.first]);
        self.first = (self.first + 1) % self.bytes.len();
        Some(length)
    }
}

struct Lane {
    key: Key,
    departs: bool,
    /// It is for checkpoints, and not for a move.
    protects: bool,
    inbox: Inbox,
    /// No core has the end in hand.
    is_parked: bool,
    /// The agent has called the move off, or ended it.
    is_abandoned: bool,
    /// Its end has something to look at that is no frame.
    is_stirred: bool,
    /// The copy that checkpoints have kept is to become the guest.
    is_wanted: bool,
    /// The guest, when all of it has come.
    whole: Option<Box<Parts>>,
    /// What comes is not taken.
    is_refused: bool,
    /// How it went, when all of a guest has left.
    report: Option<Report>,
}

static LANES: [Mutex<Option<Box<Lane>>>; MAX_BOARD_GUESTS] =
    [const { Mutex::new(None) }; MAX_BOARD_GUESTS];
/// Whose each is: a guest's number plus one; zero for nobody's.
static GUESTS: [AtomicU32; MAX_BOARD_GUESTS] = [const { AtomicU32::new(0) }; MAX_BOARD_GUESTS];
/// Lanes in which something has come, a bit each.
static CALLED: AtomicU16 = AtomicU16::new(0);
/// A frame of a stream has come from the network.
pub fn receive(from: Endpoint, frame: &[u8]) {
    let Some((name, chunk)) = claim(frame) else {
        return;
    };
    if !put(name, chunk, frame, false) && chunk == Some(0) {
        knocks::put(from, frame);
    }
}

/// A frame of a stream within this board has come, from the board itself.
pub fn receive_own(frame: &[u8]) {
    if let Some((name, chunk)) = claim(frame) {
        put(name, chunk, frame, true);
    }
}

/// Leaves a frame in its lane, and says whether there is one. What is sent within the board has no tag, and is taken from nobody else.
fn put(name: Name, chunk: Option<u32>, frame: &[u8], is_own: bool) -> bool {
    let put = |lane: &mut Lane| {
        let is_taken = lane.key.is_within() == is_own;
        if is_taken {
            lane.inbox.put(frame);
        }
        is_taken && lane.is_parked
    };
    // Chunks are for the guest that comes, what the receiver says for the one that leaves.
    let found = at_lane(name, chunk.is_none(), put);
    // A core that has the end in hand looks again before it parks it.
    if let Some((place, true)) = found {
        call(place);
    }
    found.is_some()
}

/// Where this move's guest is that comes.
pub fn find_arrival(name: Name) -> Option<usize> {
    at_lane(name, false, |_| {}).map(|(place, ())| place)
}

/// Does something with the lane by which this move's guest leaves, or comes; its place, and what that gave.
fn at_lane<R>(name: Name, departs: bool, act: impl Fn(&mut Lane) -> R) -> Option<(usize, R)> {
    let number = u32::from(name.guest.0) + 1;
    let is_it = |lane: &&mut Box<Lane>| lane.departs == departs && lane.key.name() == name;
    (0..MAX_BOARD_GUESTS).find_map(|place| {
        if GUESTS[place].load(Ordering::Acquire) != number {
            return None;
        }
        let mut lane = LANES[place].lock();
        lane.as_mut().filter(is_it).map(|lane| (place, act(lane)))
    })
}

/// Whether the lane of a place is this move's.
pub fn is_open(place: usize, name: Name) -> bool {
    let lane = LANES[place].lock();
    lane.as_ref().is_some_and(|lane| lane.key.name() == name)
}

/// How many guests leave, and how many come.
pub fn count() -> (usize, usize) {
    let departs = |place: &Mutex<Option<Box<Lane>>>| {
        place
            .lock()
            .as_ref()
            .filter(|lane| !lane.protects)
            .map(|lane| lane.departs)
    };
    let all = LANES.iter().filter_map(departs);
    all.fold((0, 0), |(leave, come), departs| match departs {
        true => (leave + 1, come),
        false => (leave, come + 1),
    })
}

/// Opens the lane of a guest's place, for an end that is parked.
pub(super) fn open(place: usize, key: Key, departs: bool, protects: bool) {
    let number = u32::from(key.name().guest.0) + 1;
    let lane = Box::new(Lane {
        key,
        departs,
        protects,
        inbox: Inbox::new(if departs { WAITING_WORDS } else { WAITING }),
        is_parked: true,
        is_abandoned: false,
        is_stirred: false,
        is_wanted: false,
        whole: None,
        is_refused: false,
        report: None,
    });
    *LANES[place].lock() = Some(lane);
    GUESTS[place].store(number, Ordering::Release);
}

/// Closes the lane of a move. Its end finds out: one that is parked is taken up for that.
pub fn close(place: usize, name: Name) {
    let mut lane = LANES[place].lock();
    if lane.as_ref().is_some_and(|lane| lane.key.name() == name) {
        GUESTS[place].store(0, Ordering::Release);
        let closed = lane.take();
        // What it has goes back to the heap without the lock.
        core::mem::drop(lane);
        if closed.is_some_and(|lane| lane.is_parked) {
            call(place);
        }
    }
}

/// The end of this move is about to be parked: whether it has something to do at once. None if its lane is not there any more.
pub(super) fn park(place: usize, name: Name) -> Option<bool> {
    let mut lane = LANES[place].lock();
    let lane = lane.as_mut().filter(|lane| lane.key.name() == name)?;
    lane.is_parked = true;
    Some(core::mem::take(&mut lane.is_stirred) || lane.inbox.count > 0)
}

/// A core has the end of a place in hand.
pub(super) fn take_up(place: usize) {
    if let Some(lane) = LANES[place].lock().as_mut() {
        lane.is_parked = false;
    }
}

/// The next frame for an end, in exchange for `room`; its length.
pub fn next_frame(place: usize, room: &mut Box<[u8; MAX_FRAME]>) -> Option<usize> {
    LANES[place].lock().as_mut()?.inbox.take(room)
}

/// All of a guest has come.
pub fn put_whole(place: usize, name: Name, parts: Box<Parts>) {
    let mut lane = LANES[place].lock();
    if let Some(lane) = lane.as_mut().filter(|lane| lane.key.name() == name) {
        lane.whole = Some(parts);
    }
}

/// What comes is not taken.
pub fn put_refused(place: usize, name: Name) {
    let mut lane = LANES[place].lock();
    if let Some(lane) = lane.as_mut().filter(|lane| lane.key.name() == name) {
        lane.is_refused = true;
    }
}

/// All of a guest has left, so.
pub fn put_report(place: usize, name: Name, report: Report) {
    let mut lane = LANES[place].lock();
    if let Some(lane) = lane.as_mut().filter(|lane| lane.key.name() == name) {
        lane.report = Some(report);
    }
}

/// How it went, if all of a guest has left.
pub fn report(place: usize, name: Name) -> Option<Report> {
    let lane = LANES[place].lock();
    lane.as_ref().filter(|lane| lane.key.name() == name)?.report
}

/// How much of a guest has come.
pub fn brought(name: Name) -> RestoreProgress {
    let much = |lane: &mut Lane| match lane.whole {
        _ if lane.is_refused => RestoreProgress::Refused,
        Some(_) => RestoreProgress::All,
        None => RestoreProgress::Some,
    };
    at_lane(name, false, much).map_or(RestoreProgress::Nothing, |(_, much)| much)
}

/// The guest that has come, if all of it has. Its lane is closed.
pub fn take_whole(place: usize, name: Name) -> Option<Box<Parts>> {
    let mut lane = LANES[place].lock();
    let lane_of_it = lane.as_mut().filter(|lane| lane.key.name() == name);
    let parts = lane_of_it?.whole.take()?;
    core::mem::drop(lane);
    close(place, name);
    Some(parts)
}

/// A guest's move is over, however it ended: its departure is told.
pub fn abandon(place: usize, name: Name) {
    let mut lane = LANES[place].lock();
    if let Some(lane) = lane.as_mut().filter(|lane| lane.key.name() == name) {
        lane.is_abandoned = true;
    }
    core::mem::drop(lane);
    stir(place);
}

/// As [`abandon`], whatever move it is.
pub fn abandon_all(place: usize) {
    if let Some(lane) = LANES[place].lock().as_mut() {
        lane.is_abandoned = true;
    }
    stir(place);
}

/// Whether the guest of a place leaves for another board.
pub fn departs(place: usize) -> bool {
    let lane = LANES[place].lock();
    lane.as_ref()
        .is_some_and(|lane| lane.departs && !lane.protects && !lane.key.name().id.is_of_file())
}

/// The name under which the guest of a place is saved, if it is.
pub fn saves(place: usize) -> Option<Name> {
    let lane = LANES[place].lock();
    let name = lane.as_ref().filter(|lane| lane.departs)?.key.name();
    name.id.is_of_file().then_some(name)
}

/// The name under which the guest of a place is protected, if it is.
pub fn protects(place: usize) -> Option<Name> {
    let lane = LANES[place].lock();
    Some(
        lane.as_ref()
            .filter(|it| it.departs && it.protects)?
            .key
            .name(),
    )
}

/// Whether checkpoints keep a copy in a place.
pub fn keeps_copy(place: usize) -> bool {
    let lane = LANES[place].lock();
    lane.as_ref().is_some_and(|it| !it.departs && it.protects)
}

/// The end of a place has something to look at.
pub fn stir(place: usize) {
    let is_parked = LANES[place].lock().as_mut().is_some_and(|lane| {
        // A core that has the end in hand looks again before it parks it.
        lane.is_stirred |= !lane.is_parked;
        lane.is_parked
    });
    if is_parked {
        call(place);
    }
}

/// If checkpoints of that name keep a copy here, it is to become the guest. Whether its end still has to see to that.
pub fn want(name: Name) -> bool {
    let want = |lane: &mut Lane| {
        lane.is_wanted = true;
        lane.protects && lane.whole.is_none() && !lane.is_refused
    };
    let found = at_lane(name, false, want).filter(|(_, is_due)| *is_due);
    found.inspect(|(place, _)| stir(*place)).is_some()
}

/// Whether the copy in a place [is to become the guest](want).
pub fn is_wanted(place: usize) -> bool {
    LANES[place].lock().as_ref().is_some_and(|it| it.is_wanted)
}

/// Whether a move was abandoned.
pub fn is_abandoned(place: usize) -> bool {
    let lane = LANES[place].lock();
    lane.as_ref().is_none_or(|lane| lane.is_abandoned)
}

/// The arrivals, by place.
pub fn arrivals() -> impl Iterator<Item = (usize, Name)> {
    LANES.iter().enumerate().filter_map(|(place, lane)| {
        if GUESTS[place].load(Ordering::Acquire) == 0 {
            return None;
        }
        let lane = lane.lock();
        let lane = lane.as_ref().filter(|lane| !lane.departs)?;
        Some((place, lane.key.name()))
    })
}

/// Some core is to take up the end in a lane.
pub fn call(place: usize) {
    if CALLED.fetch_or(1 << place, Ordering::SeqCst) & 1 << place == 0 {
        percore::reschedule_all();
    }
}

/// The places whose ends are to be taken up, a bit each.
pub(super) fn called() -> u16 {
    CALLED.load(Ordering::SeqCst)
}

/// Answers the call for a place; whether there was one.
pub(super) fn answer(place: usize) -> bool {
    CALLED.fetch_and(!(1 << place), Ordering::SeqCst) & 1 << place != 0
}
