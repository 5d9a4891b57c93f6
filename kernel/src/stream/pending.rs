//! Incoming streams that have no inbox yet.
//!
//! A sender opens a stream by repeating its first chunk until that is acknowledged. The chunk waits here for the agent,
//! which authenticates it and checks the cluster state before any memory is set aside for the guest.

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::MAX_FRAME;
use heapless::Vec;

use crate::wakeup::Mailbox;

/// The capacity of the queue. Further frames are dropped, and their senders repeat them.
const MAX_PENDING: usize = 4;

/// The first frame of a stream, not yet authenticated.
pub(crate) struct PendingStream {
    pub from: Endpoint,
    pub frame: Vec<u8, MAX_FRAME>,
}

/// The streams that wait for the agent to accept or refuse them.
#[derive(Default)]
pub struct PendingStreams(Mailbox<PendingStream, MAX_PENDING>);

impl PendingStreams {
    pub(super) const fn new() -> Self {
        Self(Mailbox::new())
    }

    /// True if the agent has nothing to answer.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[cold]
    #[inline(never)]
    pub(super) fn push(&self, from: Endpoint, frame: &[u8]) {
        if let Ok(frame) = Vec::from_slice(frame) {
            self.0.push(PendingStream { from, frame });
        }
    }

    pub(crate) fn pop(&self) -> Option<PendingStream> {
        self.0.pop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queue_is_bounded_and_keeps_the_oldest_frames() {
        let pending = PendingStreams::new();
        let from = Endpoint {
            address: [10, 0, 0, 1],
            port: 1,
            station: [2; 6],
        };
        pending.push(from, &[0; MAX_FRAME + 1]);
        (0..10).for_each(|number| pending.push(from, &[number]));
        for number in 0..MAX_PENDING as u8 {
            assert_eq!(pending.pop().unwrap().frame, [number]);
        }
        assert!(pending.is_empty() && pending.pop().is_none());
    }
}
