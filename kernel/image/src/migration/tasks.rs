//! The ends of moves, while no core has them in hand, and when they have something to do.
//!
//! **Locks.** A place's comes before its [lane](super::inbox)'s. So what comes for an end that is just being parked is
//! seen by the core that parks it, or calls for it, and who answers that finds it here.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use cluster_proto::bulk::frame::StreamId;
use el2_hyp::arch::timer;
use el2_hyp::host::Host;
use el2_hyp::lock::Mutex;

use super::inbox::{self, Poll};
use super::stream::Route;
use super::{Arrival, Departure};
use crate::percore;
use crate::protection::{Protector, StandbyTask};
use crate::run_queue::MAX_BOARD_GUESTS;

/// How long an end keeps its core while another waits for one, microseconds.
const SHARE_US: u64 = 2_000;

/// An end of a move, or of a guest's checkpoints.
pub enum StreamTask {
    /// Of a guest that leaves.
    Departure(Box<Departure>),
    /// Of one that comes.
    Arrival(Box<Arrival>),
    /// Of one that is protected.
    Protector(Box<Protector>),
    /// Of its copy.
    Standby(Box<StandbyTask>),
}

/// An end that waits.
struct Parked {
    end: StreamTask,
    /// Until when, by the counter, if nothing comes.
    due: u64,
}

static PARKED: [Mutex<Option<Parked>>; MAX_BOARD_GUESTS] =
    [const { Mutex::new(None) }; MAX_BOARD_GUESTS];
/// When the first of the ends has something to do, by the counter.
static DUE: AtomicU64 = AtomicU64::new(u64::MAX);
/// The place that is looked at first, in turn: two ends that call each other must not keep a third from a core.
static TURN: AtomicU32 = AtomicU32::new(0);

/// When each end that a core has in hand gives way to others, by the counter.
static GIVES_WAY: [AtomicU64; MAX_BOARD_GUESTS] = [const { AtomicU64::new(0) }; MAX_BOARD_GUESTS];

/// Opens the lane of a guest's place, with its end, which has something to do at once.
pub fn open(end: StreamTask) {
    let place = end.way().place;
    let departs = matches!(end, StreamTask::Departure(_) | StreamTask::Protector(_));
    let protects = matches!(end, StreamTask::Protector(_) | StreamTask::Standby(_));
    inbox::open(place, end.way().key.clone(), departs, protects);
    let due = u64::MAX;
    let former = PARKED[place].lock().replace(Parked { end, due });
    // What it has goes back to the heap without the lock.
    drop(former);
    inbox::call(place);
}

/// Whether an end waits for a core.
pub fn is_waiting() -> bool {
    inbox::called() != 0 || next_due() <= timer::now()
}

/// When some core is to take up an end, by the counter.
pub fn next_due() -> u64 {
    DUE.load(Ordering::Relaxed)
}

/// Calls for the ends whose time has come.
fn call_due(now: u64) {
    DUE.store(u64::MAX, Ordering::SeqCst);
    for (place, parked) in PARKED.iter().enumerate() {
        if let Some(parked) = parked.lock().as_ref() {
            if parked.due <= now {
                inbox::call(place);
            } else {
                DUE.fetch_min(parked.due, Ordering::SeqCst);
            }
        }
    }
}

/// An end that has something to do, for this core.
pub fn next() -> Option<StreamTask> {
    let now = timer::now();
    if next_due() <= now {
        call_due(now);
    }
    let turn = TURN.load(Ordering::Relaxed);
    let mut left = inbox::called().rotate_right(turn);
    while left != 0 {
        let place = ((left.trailing_zeros() + turn) % u16::BITS) as usize;
        left &= left - 1;
        if !inbox::answer(place) {
            continue;
        }
        // One that another core has in hand is told when that core parks it.
        let mut parked = PARKED[place].lock();
        if let Some(Parked { end, .. }) = parked.take() {
            inbox::take_up(place);
            GIVES_WAY[place].store(now + timer::ticks(SHARE_US), Ordering::Relaxed);
            TURN.store(place as u32 + 1, Ordering::Relaxed);
            return Some(end);
        }
    }
    None
}

/// Parks an end until something comes or `due`; drops it if its lane is not there any more.
fn park(place: usize, name: StreamId, end: StreamTask, due: u64) {
    let mut room = PARKED[place].lock();
    let Some(has_more) = inbox::park(place, name) else {
        drop(room);
        return drop(end);
    };
    *room = Some(Parked { end, due });
    drop(room);
    if has_more {
        inbox::call(place);
    } else if DUE.fetch_min(due, Ordering::SeqCst) > due {
        // Core 0 keeps the timer.
        percore::reschedule(0);
    }
}

impl StreamTask {
    fn way(&self) -> &Route {
        match self {
            Self::Departure(it) => it.way(),
            Self::Arrival(it) => it.way(),
            Self::Protector(it) => it.way(),
            Self::Standby(it) => it.way(),
        }
    }

    /// Whether it has had its core for long enough. A guest that stands still for a checkpoint comes first.
    fn gives_way(&self, place: usize) -> bool {
        let is_urgent = matches!(self, Self::Protector(it) if it.is_paused());
        !is_urgent && GIVES_WAY[place].load(Ordering::Relaxed) <= timer::now() && is_waiting()
    }

    /// Goes on by a step. None when there is no more to do for now.
    pub fn poll(mut self, host: &impl Host) -> Option<Self> {
        let pause = match &mut self {
            Self::Departure(it) => it.turn(host),
            Self::Arrival(it) => it.turn(host),
            Self::Protector(it) => it.turn(host),
            Self::Standby(it) => it.turn(host),
        };
        let (place, name) = (self.way().place, self.way().key.name());
        match pause {
            Poll::Busy if self.gives_way(place) => park(place, name, self, 0),
            Poll::Busy => return Some(self),
            Poll::Until(due) => park(place, name, self, due),
            Poll::Over => inbox::close(place, name),
        }
        None
    }
}
