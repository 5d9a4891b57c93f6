//! The static memory of the agent's image streams: their rings, and the inbox in which their frames wait for it.
//!
//! The inbox is separate from that of the cluster protocol, so that a download cannot crowd out heartbeats. Only core 0
//! uses it, since that core both reads the NICs and runs the agent. Its lock is never held while another is taken.

use core::sync::atomic::{AtomicU64, Ordering};

use cluster_proto::agent::images::{STREAM_INBOX, StreamRings};
use cluster_proto::bulk::frame::MAX_FRAME;
use cluster_proto::bulk::{BATCH, Chunk};
use el2_hyp::arch::timer;
use el2_hyp::lock::Mutex;
use heapless::{Deque, Vec};
use spin::mutex::{SpinMutex, SpinMutexGuard};

/// After a batch, core 0 leaves the inbox alone for the batch's duration divided by this. Hashing an image is slower
/// than the network, so the core's vCPUs would otherwise not run until the download has ended.
const PAUSE_DIVISOR: u64 = 4;

static RINGS: SpinMutex<StreamRings> = SpinMutex::new([Chunk::EMPTY; _]);
static INBOX: Mutex<Deque<Vec<u8, MAX_FRAME>, STREAM_INBOX>> = Mutex::new(Deque::new());
/// The counter value at which the next batch is due, or `u64::MAX` if the inbox is empty.
static DUE: AtomicU64 = AtomicU64::new(u64::MAX);

/// Hands out the rings for good.
///
/// # Panics
/// If it has been called before.
pub fn take_rings() -> &'static mut StreamRings {
    SpinMutexGuard::leak(RINGS.try_lock().expect("there is one agent"))
}

/// Queues a frame from the bulk port. If the inbox is full the frame is dropped, and its stream retransmits.
#[inline(never)]
pub fn enqueue(frame: &[u8]) {
    let Ok(frame) = Vec::from_slice(frame) else {
        return;
    };
    let mut inbox = INBOX.lock();
    if inbox.push_back(frame).is_ok() && inbox.len() == 1 {
        DUE.store(0, Ordering::Relaxed);
    }
}

/// The counter value at which [`drain`] has work.
pub fn next_event() -> u64 {
    DUE.load(Ordering::Relaxed)
}

/// Passes a batch of frames to `handle`, if one is due.
#[inline(never)]
pub fn drain(mut handle: impl FnMut(&[u8])) {
    let started = timer::now();
    if started < next_event() {
        return;
    }
    for _ in 0..BATCH {
        let Some(frame) = INBOX.lock().pop_front() else {
            break;
        };
        handle(&frame);
    }
    let (inbox, now) = (INBOX.lock(), timer::now());
    let due = if inbox.is_empty() {
        u64::MAX
    } else {
        now + (now - started) / PAUSE_DIVISOR
    };
    DUE.store(due, Ordering::Relaxed);
}
