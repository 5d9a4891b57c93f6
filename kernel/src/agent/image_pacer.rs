//! Decides when the agent takes the frames of image streams from their inbox.

use core::sync::atomic::Ordering;

use cluster_proto::bulk::BATCH;

use crate::net::StreamInbox;
use crate::time::{self, AT_ONCE, AtomicTicks, Ticks};

/// After a batch, the inbox is left alone for the batch's duration divided by this. Hashing an image is slower than
/// the network, so the core's vCPUs would otherwise not run until the download has ended.
const PAUSE_DIVISOR: u64 = 4;

pub(super) struct ImagePacer {
    due: AtomicTicks,
}

impl ImagePacer {
    pub const fn new() -> Self {
        Self {
            due: AtomicTicks::new(Ticks::NEVER),
        }
    }

    /// A frame has arrived in the empty inbox.
    pub fn wake(&self) {
        self.due.store(AT_ONCE, Ordering::Relaxed);
    }

    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.due.load(Ordering::Relaxed)
    }

    /// Passes a batch of frames to `handle`, if one is due.
    #[inline(never)]
    pub fn drain<const N: usize>(&self, inbox: &StreamInbox<N>, mut handle: impl FnMut(&[u8])) {
        let started = time::now();
        if started < self.next_due() {
            return;
        }
        let (has_more, now) = (inbox.drain(BATCH, &mut handle), time::now());
        let pause = Ticks(now.since(started).0 / PAUSE_DIVISOR);
        self.due.store(
            if has_more {
                now.after(pause)
            } else {
                Ticks::NEVER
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
        let (inbox, pacer) = (StreamInbox::<{ BATCH + 1 }>::new(), ImagePacer::new());
        (0..=BATCH).for_each(|count| assert_eq!(inbox.push(b"frame"), count == 0));
        pacer.wake();
        pacer.drain(&inbox, |_| advance_us(100 * PAUSE_DIVISOR));
        pacer.drain(&inbox, |_| panic!("the pause has not ended"));
        advance_us(100 * BATCH as u64);
        pacer.drain(&inbox, |frame| assert_eq!(frame, b"frame"));
        assert_eq!(pacer.next_due(), Ticks::NEVER);
    }
}
