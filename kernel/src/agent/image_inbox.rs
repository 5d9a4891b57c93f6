//! The queue in which the frames of image streams wait for the agent.
//!
//! It is separate from the cluster protocol's queue, so that a download cannot crowd out heartbeats. Only the
//! housekeeping core uses it. Its lock is never held while another is taken.

use core::sync::atomic::Ordering;

use cluster_proto::agent::images::STREAM_INBOX;
use cluster_proto::bulk::BATCH;
use cluster_proto::bulk::frame::MAX_FRAME;
use el2_hyp::lock::Mutex;
use heapless::{Deque, Vec};

use crate::time::{self, AT_ONCE, AtomicTicks, Ticks};

/// After a batch, the inbox is left alone for the batch's duration divided by this. Hashing an image is slower than
/// the network, so the core's vCPUs would otherwise not run until the download has ended.
const PAUSE_DIVISOR: u64 = 4;

#[repr(C)]
pub(super) struct ImageInbox {
    due: AtomicTicks,
    frames: Mutex<Deque<Vec<u8, MAX_FRAME>, STREAM_INBOX>>,
}

impl ImageInbox {
    pub const fn new() -> Self {
        Self {
            due: AtomicTicks::new(Ticks::NEVER),
            frames: Mutex::new(Deque::new()),
        }
    }

    /// If the inbox is full the frame is dropped, and its stream retransmits.
    #[inline(never)]
    pub fn push(&self, frame: &[u8]) {
        let Ok(frame) = Vec::from_slice(frame) else {
            return;
        };
        let mut frames = self.frames.lock();
        if frames.push_back(frame).is_ok() && frames.len() == 1 {
            self.due.store(AT_ONCE, Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.due.load(Ordering::Relaxed)
    }

    /// Passes a batch of frames to `handle`, if one is due.
    #[inline(never)]
    pub fn drain(&self, mut handle: impl FnMut(&[u8])) {
        let started = time::now();
        if started < self.next_due() {
            return;
        }
        for _ in 0..BATCH {
            let Some(frame) = self.frames.lock().pop_front() else {
                break;
            };
            handle(&frame);
        }
        let (frames, now) = (self.frames.lock(), time::now());
        let pause = Ticks(now.since(started).0 / PAUSE_DIVISOR);
        self.due.store(
            if frames.is_empty() {
                Ticks::NEVER
            } else {
                now.after(pause)
            },
            Ordering::Relaxed,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::advance_us;

    #[test]
    fn a_download_leaves_a_share_of_the_core_to_guests() {
        let inbox = ImageInbox::new();
        (0..=BATCH).for_each(|_| inbox.push(b"frame"));
        inbox.drain(|_| advance_us(100 * PAUSE_DIVISOR));
        inbox.drain(|_| panic!("the pause has not ended"));
        advance_us(100 * BATCH as u64);
        inbox.drain(|frame| assert_eq!(frame, b"frame"));
        assert_eq!(inbox.next_due(), Ticks::NEVER);
    }
}
