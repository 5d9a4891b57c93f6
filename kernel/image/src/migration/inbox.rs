//! What comes for the ends of moves, and what they have to say.
//!
//! A guest that moves has a place on either board, or two on one, and by each a lane: its stream's secret, and what has
//! come and was not looked at. Frames are left here by whatever core forwards them, and looked at by the core that
//! takes the [end](super::ends) up. What asks for a lane that is not there [knocks](super::pending).
//!
//! **Locks.** A lane's is the last of all.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU16, AtomicU32, Ordering};

use cluster_proto::agent::RestoreProgress;
use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{MAX_FRAME, StreamId, StreamKey, peek};
use el2_hyp::lock::Mutex;
use el2_hyp::migration::sender::Report;
use el2_hyp::record::intake::GuestState;

use super::pending;
use crate::percore;
use crate::run_queue::MAX_BOARD_GUESTS;

/// Frames that wait for a guest that comes, at most: a window of them.
const WAITING: usize = cluster_proto::bulk::MAX_RING;
/// Words of the other board that wait for one that leaves; what is lost of them is said again.
const WAITING_WORDS: usize = 16;
/// Guests that leave at the same time, and that come, at most; each has up to 400 KiB of the heap for its stream.
pub const MAX_DEPARTURES: usize = 2;
pub const MAX_ARRIVALS: usize = 2;

/// What an end's work has come to for now.
pub enum Poll {
    /// There is more to do at once.
    Busy,
    /// It waits until something comes, or until then, by the counter.
    Until(u64),
    /// It is over.
    Over,
}

/// Frames in their order.
struct FrameQueue {
    /// Each of its own, to be given out as it is.
    bytes: Box<[Box<[u8; MAX_FRAME]>]>,
    lengths: [u16; WAITING],
    first: usize,
    count: usize,
}

impl FrameQueue {
    fn new(room: usize) -> Self {
        Self {
            bytes: (0..room).map(|_| Box::new([0; MAX_FRAME])).collect(),
            lengths: [0; WAITING],
            first: 0,
            count: 0,
        }
    }

    /// One that finds no room takes that of the last: a chunk is sent again, and the newest of a receiver's words says
    /// all that those before it said.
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

struct StreamInbox {
    key: StreamKey,
    departs: bool,
    /// It is for checkpoints, and not for a move.
    protects: bool,
    inbox: FrameQueue,
    /// No core has the end in hand.
    is_parked: bool,
    /// The agent has called the move off, or ended it.
    is_cancelled: bool,
    /// Its end has something to look at that is no frame.
    is_stirred: bool,
    /// The copy that checkpoints have kept is to become the guest.
    is_wanted: bool,
    /// The guest, when all of it has come.
    whole: Option<Box<GuestState>>,
    /// What comes is not taken.
    is_refused: bool,
    /// How it went, when all of a guest has left.
    report: Option<Report>,
}

static INBOXES: [Mutex<Option<Box<StreamInbox>>>; MAX_BOARD_GUESTS] =
    [const { Mutex::new(None) }; MAX_BOARD_GUESTS];
/// Whose each is: a guest's number plus one; zero for nobody's.
static GUESTS: [AtomicU32; MAX_BOARD_GUESTS] = [const { AtomicU32::new(0) }; MAX_BOARD_GUESTS];
/// Lanes in which something has come, a bit each.
static CALLED: AtomicU16 = AtomicU16::new(0);
/// A frame of a stream has come from the network.
pub fn receive(from: Endpoint, frame: &[u8]) {
    let Some((name, chunk)) = peek(frame) else {
        return;
    };
    if !put(name, chunk, frame, false) && chunk == Some(0) {
        pending::put(from, frame);
    }
}

/// A frame of a stream within this board has come, from the board itself.
pub fn receive_loopback(frame: &[u8]) {
    if let Some((name, chunk)) = peek(frame) {
        put(name, chunk, frame, true);
    }
}

/// Leaves a frame in its lane, and says whether there is one. What is sent within the board has no tag, and is taken
/// from nobody else.
fn put(name: StreamId, chunk: Option<u32>, frame: &[u8], is_own: bool) -> bool {
    let put = |inbox: &mut StreamInbox| {
        let is_taken = inbox.key.is_local() == is_own;
        if is_taken {
            inbox.inbox.put(frame);
        }
        is_taken && inbox.is_parked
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
pub fn find_arrival(name: StreamId) -> Option<usize> {
    at_lane(name, false, |_| {}).map(|(place, ())| place)
}

/// Does something with the lane by which this move's guest leaves, or comes; its place, and what that gave.
fn at_lane<R>(
    name: StreamId,
    departs: bool,
    act: impl Fn(&mut StreamInbox) -> R,
) -> Option<(usize, R)> {
    let number = u32::from(name.guest.0) + 1;
    let is_it =
        |inbox: &&mut Box<StreamInbox>| inbox.departs == departs && inbox.key.name() == name;
    (0..MAX_BOARD_GUESTS).find_map(|place| {
        if GUESTS[place].load(Ordering::Acquire) != number {
            return None;
        }
        let mut inbox = INBOXES[place].lock();
        inbox
            .as_mut()
            .filter(is_it)
            .map(|inbox| (place, act(inbox)))
    })
}

/// Whether the lane of a place is this move's.
pub fn is_open(place: usize, name: StreamId) -> bool {
    let inbox = INBOXES[place].lock();
    inbox.as_ref().is_some_and(|inbox| inbox.key.name() == name)
}

/// How many guests leave, and how many come.
pub fn count() -> (usize, usize) {
    let departs = |place: &Mutex<Option<Box<StreamInbox>>>| {
        place
            .lock()
            .as_ref()
            .filter(|inbox| !inbox.protects)
            .map(|inbox| inbox.departs)
    };
    let all = INBOXES.iter().filter_map(departs);
    all.fold((0, 0), |(leave, come), departs| match departs {
        true => (leave + 1, come),
        false => (leave, come + 1),
    })
}

/// Opens the lane of a guest's place, for an end that is parked.
pub(super) fn open(place: usize, key: StreamKey, departs: bool, protects: bool) {
    let number = u32::from(key.name().guest.0) + 1;
    let inbox = Box::new(StreamInbox {
        key,
        departs,
        protects,
        inbox: FrameQueue::new(if departs { WAITING_WORDS } else { WAITING }),
        is_parked: true,
        is_cancelled: false,
        is_stirred: false,
        is_wanted: false,
        whole: None,
        is_refused: false,
        report: None,
    });
    *INBOXES[place].lock() = Some(inbox);
    GUESTS[place].store(number, Ordering::Release);
}

/// Closes the lane of a move. Its end finds out: one that is parked is taken up for that.
pub fn close(place: usize, name: StreamId) {
    let mut inbox = INBOXES[place].lock();
    if inbox.as_ref().is_some_and(|inbox| inbox.key.name() == name) {
        GUESTS[place].store(0, Ordering::Release);
        let closed = inbox.take();
        // What it has goes back to the heap without the lock.
        core::mem::drop(inbox);
        if closed.is_some_and(|inbox| inbox.is_parked) {
            call(place);
        }
    }
}

/// The end of this move is about to be parked: whether it has something to do at once. None if its lane is not there
/// any more.
pub(super) fn park(place: usize, name: StreamId) -> Option<bool> {
    let mut inbox = INBOXES[place].lock();
    let inbox = inbox.as_mut().filter(|inbox| inbox.key.name() == name)?;
    inbox.is_parked = true;
    Some(core::mem::take(&mut inbox.is_stirred) || inbox.inbox.count > 0)
}

/// A core has the end of a place in hand.
pub(super) fn take_up(place: usize) {
    if let Some(inbox) = INBOXES[place].lock().as_mut() {
        inbox.is_parked = false;
    }
}

/// The next frame for an end, in exchange for `room`; its length.
pub fn next_frame(place: usize, room: &mut Box<[u8; MAX_FRAME]>) -> Option<usize> {
    INBOXES[place].lock().as_mut()?.inbox.take(room)
}

/// All of a guest has come.
pub fn put_complete(place: usize, name: StreamId, parts: Box<GuestState>) {
    let mut inbox = INBOXES[place].lock();
    if let Some(inbox) = inbox.as_mut().filter(|inbox| inbox.key.name() == name) {
        inbox.whole = Some(parts);
    }
}

/// What comes is not taken.
pub fn put_refused(place: usize, name: StreamId) {
    let mut inbox = INBOXES[place].lock();
    if let Some(inbox) = inbox.as_mut().filter(|inbox| inbox.key.name() == name) {
        inbox.is_refused = true;
    }
}

/// All of a guest has left, so.
pub fn put_report(place: usize, name: StreamId, report: Report) {
    let mut inbox = INBOXES[place].lock();
    if let Some(inbox) = inbox.as_mut().filter(|inbox| inbox.key.name() == name) {
        inbox.report = Some(report);
    }
}

/// How it went, if all of a guest has left.
pub fn report(place: usize, name: StreamId) -> Option<Report> {
    let inbox = INBOXES[place].lock();
    inbox
        .as_ref()
        .filter(|inbox| inbox.key.name() == name)?
        .report
}

/// How much of a guest has come.
pub fn arrival_status(name: StreamId) -> RestoreProgress {
    let much = |inbox: &mut StreamInbox| match inbox.whole {
        _ if inbox.is_refused => RestoreProgress::Refused,
        Some(_) => RestoreProgress::All,
        None => RestoreProgress::Some,
    };
    at_lane(name, false, much).map_or(RestoreProgress::Nothing, |(_, much)| much)
}

/// The guest that has come, if all of it has. Its lane is closed.
pub fn take_complete(place: usize, name: StreamId) -> Option<Box<GuestState>> {
    let mut inbox = INBOXES[place].lock();
    let lane_of_it = inbox.as_mut().filter(|inbox| inbox.key.name() == name);
    let parts = lane_of_it?.whole.take()?;
    core::mem::drop(inbox);
    close(place, name);
    Some(parts)
}

/// A guest's move is over, however it ended: its departure is told.
pub fn cancel(place: usize, name: StreamId) {
    let mut inbox = INBOXES[place].lock();
    if let Some(inbox) = inbox.as_mut().filter(|inbox| inbox.key.name() == name) {
        inbox.is_cancelled = true;
    }
    core::mem::drop(inbox);
    wake(place);
}

/// As [`cancel`], whatever move it is.
pub fn cancel_any(place: usize) {
    if let Some(inbox) = INBOXES[place].lock().as_mut() {
        inbox.is_cancelled = true;
    }
    wake(place);
}

/// Whether the guest of a place leaves for another board.
pub fn is_migrating_out(place: usize) -> bool {
    let inbox = INBOXES[place].lock();
    inbox
        .as_ref()
        .is_some_and(|inbox| inbox.departs && !inbox.protects && !inbox.key.name().id.is_of_file())
}

/// The name under which the guest of a place is saved, if it is.
pub fn save_stream(place: usize) -> Option<StreamId> {
    let inbox = INBOXES[place].lock();
    let name = inbox.as_ref().filter(|inbox| inbox.departs)?.key.name();
    name.id.is_of_file().then_some(name)
}

/// The name under which the guest of a place is protected, if it is.
pub fn checkpoint_stream(place: usize) -> Option<StreamId> {
    let inbox = INBOXES[place].lock();
    Some(
        inbox
            .as_ref()
            .filter(|it| it.departs && it.protects)?
            .key
            .name(),
    )
}

/// Whether checkpoints keep a copy in a place.
pub fn is_standby(place: usize) -> bool {
    let inbox = INBOXES[place].lock();
    inbox.as_ref().is_some_and(|it| !it.departs && it.protects)
}

/// The end of a place has something to look at.
pub fn wake(place: usize) {
    let is_parked = INBOXES[place].lock().as_mut().is_some_and(|inbox| {
        // A core that has the end in hand looks again before it parks it.
        inbox.is_stirred |= !inbox.is_parked;
        inbox.is_parked
    });
    if is_parked {
        call(place);
    }
}

/// If checkpoints of that name keep a copy here, it is to become the guest. Whether its end still has to see to that.
pub fn request_promotion(name: StreamId) -> bool {
    let want = |inbox: &mut StreamInbox| {
        inbox.is_wanted = true;
        inbox.protects && inbox.whole.is_none() && !inbox.is_refused
    };
    let found = at_lane(name, false, want).filter(|(_, is_due)| *is_due);
    found.inspect(|(place, _)| wake(*place)).is_some()
}

/// Whether the copy in a place [is to become the guest](request_promotion).
pub fn is_wanted(place: usize) -> bool {
    INBOXES[place]
        .lock()
        .as_ref()
        .is_some_and(|it| it.is_wanted)
}

/// Whether a move was abandoned.
pub fn is_cancelled(place: usize) -> bool {
    let inbox = INBOXES[place].lock();
    inbox.as_ref().is_none_or(|inbox| inbox.is_cancelled)
}

/// The arrivals, by place.
pub fn arrivals() -> impl Iterator<Item = (usize, StreamId)> {
    INBOXES.iter().enumerate().filter_map(|(place, inbox)| {
        if GUESTS[place].load(Ordering::Acquire) == 0 {
            return None;
        }
        let inbox = inbox.lock();
        let inbox = inbox.as_ref().filter(|inbox| !inbox.departs)?;
        Some((place, inbox.key.name()))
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
