//! Guests that ask to be let in: frames of streams that have no lane. They are the agent's to answer.

use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::MAX_FRAME;
use el2_hyp::lock::Mutex;
use heapless::Deque;

use crate::percore;

/// Frames that ask for an end, at most; who asks asks again.
const KNOCKS: usize = 4;

struct PendingStreams {
    frames: [[u8; MAX_FRAME]; KNOCKS],
    from: Deque<(Endpoint, usize), KNOCKS>,
    next: usize,
}

static KNOCKING: Mutex<PendingStreams> = Mutex::new(PendingStreams {
    frames: [[0; MAX_FRAME]; KNOCKS],
    from: Deque::new(),
    next: 0,
});
static HAS_KNOCK: AtomicBool = AtomicBool::new(false);

/// A frame of a stream without a lane has come.
pub fn put(from: Endpoint, frame: &[u8]) {
    if frame.len() > MAX_FRAME {
        return;
    }
    let knocks = &mut *KNOCKING.lock();
    if knocks.from.push_back((from, frame.len())).is_ok() {
        knocks.frames[knocks.next][..frame.len()].copy_from_slice(frame);
        knocks.next = (knocks.next + 1) % KNOCKS;
        HAS_KNOCK.store(true, Ordering::Release);
        percore::reschedule(0);
    }
}

/// The next frame that asks for an end which is not there, into `room`.
pub fn next_pending(room: &mut [u8; MAX_FRAME]) -> Option<(Endpoint, usize)> {
    if !has_pending() {
        return None;
    }
    let knocks = &mut *KNOCKING.lock();
    let waiting = knocks.from.len();
    let Some((from, length)) = knocks.from.pop_front() else {
        HAS_KNOCK.store(false, Ordering::Release);
        return None;
    };
    let at = (knocks.next + KNOCKS - waiting) % KNOCKS;
    room[..length].copy_from_slice(&knocks.frames[at][..length]);
    Some((from, length))
}

/// Whether [`next_pending`] has something.
pub fn has_pending() -> bool {
    HAS_KNOCK.load(Ordering::Acquire)
}
