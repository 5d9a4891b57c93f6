//! Fixed-size queues for the frames that the board itself receives and sends.

use cluster_proto::agent::images::STREAM_INBOX;
use cluster_proto::bulk::MAX_RING;
use cluster_proto::node::Path;
use el2_hyp::lock::Mutex;

use super::datagram::FRAME_BYTES;

/// The frames that one queue holds. Further ones are dropped.
pub const CAPACITY: usize = 32;
/// The credit that all imports share, and the acks of exports.
const VOLUME_INBOX: usize = MAX_RING + CAPACITY;
/// The window of one stream from the granted guest, and its requests.
const GUEST_INBOX: usize = MAX_RING + CAPACITY;
/// The most cores that replicate in place of the housekeeping core: all others of a Raspberry Pi 4.
pub const MAX_REPLICATION_WORKERS: usize = 3;
/// The window of one replication stream, and the replies of others.
const REPLICATION_INBOX: usize = 3 * CAPACITY;

/// A board's queues. They are too large for a stack, and start as all zeros so that the image can keep them in `.bss`.
///
/// The inboxes are separate so that a flood of other traffic, or on one network, cannot crowd out the heartbeats.
pub struct FrameQueues {
    pub(super) station_inbox: Mutex<FrameQueue>,
    pub(super) station_outbox: Mutex<FrameQueue>,
    network_inbox: Mutex<FrameQueue>,
    link_inbox: Mutex<FrameQueue>,
    /// The granted guest's frames for its own board, on their way to the housekeeping core.
    pub(super) guest_inbox: StreamInbox<GUEST_INBOX>,
    pub(crate) image_inbox: StreamInbox<STREAM_INBOX>,
    pub(crate) volume_inbox: StreamInbox<VOLUME_INBOX>,
    pub(crate) replication_inboxes: [StreamInbox<REPLICATION_INBOX>; MAX_REPLICATION_WORKERS],
}

impl Default for FrameQueues {
    fn default() -> Self {
        const { Self::new() }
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
            guest_inbox: StreamInbox::new(),
            image_inbox: StreamInbox::new(),
            volume_inbox: StreamInbox::new(),
            replication_inboxes: [const { StreamInbox::new() }; _],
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

/// Where the unauthenticated datagrams of streams wait for the core that handles them.
pub(crate) struct StreamInbox<const N: usize>(Mutex<FrameQueue<N>>);

impl<const N: usize> StreamInbox<N> {
    pub const fn new() -> Self {
        Self(Mutex::new(FrameQueue::new()))
    }

    /// Returns true if the inbox was empty. If it is full the datagram is dropped, and its stream retransmits.
    #[inline(never)]
    pub fn push(&self, datagram: &[u8]) -> bool {
        let mut queue = self.0.lock();
        queue.push(datagram) && queue.count == 1
    }

    /// Like [`push`](Self::push), and keeps the sender's UDP port for [`drain_with_ports`](Self::drain_with_ports).
    #[inline(never)]
    pub fn push_with_port(&self, datagram: &[u8], port: u16) {
        // The port comes last, so that the datagram stays aligned.
        if let Some(slot) = self.0.lock().append(datagram.len() + size_of::<u16>()) {
            let (head, tail) = slot.split_at_mut(datagram.len());
            head.copy_from_slice(datagram);
            tail.copy_from_slice(&port.to_le_bytes());
        }
    }

    /// Like [`drain`](Self::drain), for an inbox whose datagrams all have their ports.
    pub fn drain_with_ports(&self, count: usize, handle: &mut dyn FnMut(&[u8], u16)) -> bool {
        self.drain(count, &mut |slot| {
            if let Some((datagram, port)) = slot.split_last_chunk() {
                handle(datagram, u16::from_le_bytes(*port));
            }
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.0.lock().is_full()
    }

    /// Passes up to `count` datagrams to `handle`, with the inbox unlocked. Returns true if more are waiting.
    #[inline(never)]
    pub fn drain(&self, count: usize, handle: &mut dyn FnMut(&[u8])) -> bool {
        let mut copy = Slot([0; _]);
        for _ in 0..count {
            let length = self.0.lock().pop(|datagram| {
                copy.0[..datagram.len()].copy_from_slice(datagram);
                datagram.len()
            });
            let Some(length) = length else { return false };
            handle(&copy.0[..length]);
        }
        !self.is_empty()
    }
}

/// It is aligned so that frames are copied and authenticated a word at a time.
#[derive(Clone, Copy)]
#[repr(align(16))]
struct Slot([u8; FRAME_BYTES]);

/// A ring of frames, which are written and read in place.
pub struct FrameQueue<const N: usize = CAPACITY> {
    bytes: [Slot; N],
    lengths: [u16; N],
    first: usize,
    count: usize,
}

impl<const N: usize> FrameQueue<N> {
    const fn new() -> Self {
        Self {
            bytes: [Slot([0; _]); N],
            lengths: [0; N],
            first: 0,
            count: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn is_full(&self) -> bool {
        self.count == N
    }

    /// Appends a frame of `length` bytes for the caller to fill; `None` if the queue is full or the frame too long.
    pub fn append(&mut self, length: usize) -> Option<&mut [u8]> {
        if self.is_full() {
            return None;
        }
        let index = (self.first + self.count) % N;
        let frame = self.bytes[index].0.get_mut(..length)?;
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
        let result = consume(&self.bytes[self.first].0[..self.lengths[self.first].into()]);
        self.first = (self.first + 1) % N;
        Some(result)
    }
}
