//! Fixed-size queues for the frames that the board itself receives and sends.

use cluster_proto::node::Path;
use el2_hyp::lock::Mutex;

use super::datagram::FRAME_BYTES;

/// The frames that one queue holds. Further ones are dropped.
pub const CAPACITY: usize = 32;

/// A board's queues. They are too large for a stack, and start as all zeros so that the image can keep them in `.bss`.
///
/// The inboxes are separate so that a flood of other traffic, or on one network, cannot crowd out the heartbeats.
pub struct FrameQueues {
    pub(super) station_inbox: Mutex<FrameQueue>,
    pub(super) station_outbox: Mutex<FrameQueue>,
    network_inbox: Mutex<FrameQueue>,
    link_inbox: Mutex<FrameQueue>,
}

impl Default for FrameQueues {
    fn default() -> Self {
        Self::new()
    }
}

impl FrameQueues {
    /// Creates empty queues.
    pub const fn new() -> Self {
        Self {
            station_inbox: Mutex::new(FrameQueue::new()),
            station_outbox: Mutex::new(FrameQueue::new()),
            network_inbox: Mutex::new(FrameQueue::new()),
            link_inbox: Mutex::new(FrameQueue::new()),
        }
    }

    /// The inbox for the cluster protocol's frames on `path`.
    pub(super) fn cluster(&self, path: Path) -> &Mutex<FrameQueue> {
        match path {
            Path::Network => &self.network_inbox,
            Path::Link => &self.link_inbox,
        }
    }
}

/// A ring of frames, which are written and read in place.
pub struct FrameQueue {
    bytes: [[u8; FRAME_BYTES]; CAPACITY],
    lengths: [u16; CAPACITY],
    first: usize,
    count: usize,
}

impl FrameQueue {
    const fn new() -> Self {
        Self {
            bytes: [[0; FRAME_BYTES]; CAPACITY],
            lengths: [0; CAPACITY],
            first: 0,
            count: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn is_full(&self) -> bool {
        self.count == CAPACITY
    }

    /// Appends a frame of `length` bytes for the caller to fill; `None` if the queue is full or the frame too long.
    pub fn append(&mut self, length: usize) -> Option<&mut [u8]> {
        if self.is_full() {
            return None;
        }
        let index = (self.first + self.count) % CAPACITY;
        let frame = self.bytes[index].get_mut(..length)?;
        self.lengths[index] = length as u16;
        self.count += 1;
        Some(frame)
    }

    /// Appends a copy of `frame`. Returns false if it was dropped.
    pub fn push(&mut self, frame: &[u8]) -> bool {
        self.append(frame.len())
            .map(|slot| slot.copy_from_slice(frame))
            .is_some()
    }

    /// Passes the oldest frame to `consume` and removes it.
    pub fn pop<R>(&mut self, consume: impl FnOnce(&[u8]) -> R) -> Option<R> {
        self.count = self.count.checked_sub(1)?;
        let result = consume(&self.bytes[self.first][..self.lengths[self.first].into()]);
        self.first = (self.first + 1) % CAPACITY;
        Some(result)
    }
}
