//! The bulk stream: a reliable, ordered, authenticated stream over UDP (`docs/internals/streams.md`).
//!
//! It carries live migrations, checkpoints, saves, restores, images and volumes. It does no I/O, reads no clock,
//! allocates nothing, and does not know what its bytes mean. In reading order:
//!
//! - [`Source`], [`Sink`] and [`Transport`] are what a user of the stream provides.
//! - [`Sender`] and [`Receiver`] are its two ends. Credits let a slow sink hold the sender back.
//! - [`SendWindow`] does retransmission, congestion control and path probing, and [`ReceiveWindow`] restores the order.
//!   Volume replication uses these two directly.
//! - A stream that never ends runs in laps of [`LAP_CHUNKS`].
//! - [`frame`] is the wire format, and [`digest`] the hash that makes a frame cheap to authenticate.
//!
//! ```
//! use cluster_proto::bulk::{Chunk, Receiver, Sender, frame::Body};
//! use cluster_proto::ids::Micros;
//!
//! let now = Micros(0);
//! let mut sender = Sender::new([Chunk::EMPTY; 4], now);
//! let mut receiver = Receiver::new([Chunk::EMPTY; 4], now);
//! let (mut source, mut received) = (&b"hello"[..], Vec::new());
//! let mut sink = |chunk: &[u8]| std::io::Write::write_all(&mut received, chunk);
//! let mut wire = |body: &Body| receiver.on_frame(now, body, &mut sink).unwrap();
//! sender.poll(now, &mut source, &mut wire).unwrap();
//! receiver.poll(now, &mut |body: &Body| sender.on_frame(now, body));
//! assert!(sender.is_all_acked() && received == b"hello");
//! ```

pub(crate) mod credit;
pub mod digest;
pub mod frame;
mod io;
mod lap;
mod receive_window;
mod receiver;
mod send_window;
mod sender;
mod tag;
#[cfg(test)]
mod tests;

pub use io::{Sink, Source, Transport};
pub use lap::{LAP_CHUNKS, MIN_LAP_CHUNKS};
pub use receive_window::ReceiveWindow;
pub use receiver::Receiver;
pub use send_window::SendWindow;
pub use sender::{Sender, SenderStats, Sent};

use crate::ids::{Micros, Span};
use frame::Fragment;

/// The largest chunk, in bytes. Its frame fills an Ethernet packet.
pub const CHUNK: usize = 1_424;
/// The bytes that the IPv4 header, the UDP header and the frame add to a chunk.
const PACKET_OVERHEAD: usize = 28 + frame::MAX_FRAME - CHUNK;
/// The largest chunk or fragment that passes every network, in bytes.
pub const SAFE_CHUNK: usize = 496;
/// The chunk lengths that path probing tries. They fit packets of 1,500, 1,400 and 1,280 bytes, and of 576, which every
/// network carries (RFC 791, section 3.1).
const PROBE_LENGTHS: [usize; 4] = [
    CHUNK,
    1_400 - PACKET_OVERHEAD,
    1_280 - PACKET_OVERHEAD,
    SAFE_CHUNK,
];
const _: () = assert!(CHUNK + PACKET_OVERHEAD <= 1_500 && SAFE_CHUNK + PACKET_OVERHEAD <= 576);
/// The most fragments that a chunk is split into.
const MAX_FRAGMENTS: u8 = CHUNK.div_ceil(SAFE_CHUNK) as u8;
/// The most chunks that either end buffers: as many as fit into 128 KiB.
pub const MAX_RING: usize = 88;
const _: () = assert!(MAX_RING * size_of::<Chunk>() <= 128 << 10);
/// The queueing delay that a stream may cause before its window shrinks.
pub const TARGET_DELAY: Span = Span::millis(10);
/// The smallest window, in chunks, once the receiver has answered.
pub const MIN_WINDOW: u32 = 16;
/// The most chunks that one step sends or receives. Each costs about 2,700 instructions, and heartbeats wait meanwhile.
pub const BATCH: usize = 16;

/// One slot of a ring: an unacknowledged chunk at the sender, or an undelivered one at the receiver.
#[derive(Clone, Copy, Debug)]
pub struct Chunk {
    bytes: [u8; CHUNK],
    length: u16,
    /// The time of the transmission before the last. It equals `sent_at` if the ack will yield a round-trip sample.
    previously_sent_at: Micros,
    sent_at: Micros,
    /// True if the receiver has reported the chunk.
    is_acked: bool,
    /// How many acks have reported a later chunk without this one.
    overtaken: u8,
    /// How often the chunk was lost while the receiver was answering and no other long chunk got through.
    probe_losses: u8,
    /// At the sender, non-zero if the chunk is sent in fragments. At the receiver, a bit for each fragment received.
    fragments: u8,
}

impl Chunk {
    /// An unused slot. It is all zeros, so a static ring takes no space in a board's image.
    pub const EMPTY: Self = Self {
        bytes: [0; CHUNK],
        length: 0,
        previously_sent_at: Micros(0),
        sent_at: Micros(0),
        is_acked: false,
        overtaken: 0,
        probe_losses: 0,
        fragments: 0,
    };

    fn put(&mut self, head: &[u8], rest: &[u8]) {
        let length = head.len() + rest.len();
        if !head.is_empty() {
            self.bytes[..head.len()].copy_from_slice(head);
        }
        self.bytes[head.len()..length].copy_from_slice(rest);
        // A chunk is far shorter than 65,536 bytes.
        self.length = length as u16;
        self.fragments = 0;
    }

    /// Stores a fragment, unless it is malformed. Returns true if that completes the chunk.
    fn put_fragment(&mut self, part: Fragment, bytes: &[u8]) -> bool {
        if part.count > MAX_FRAGMENTS || part.index >= part.count {
            return false;
        }
        let is_last = part.index + 1 == part.count;
        let start = usize::from(part.index) * SAFE_CHUNK;
        let right = if is_last {
            !bytes.is_empty()
        } else {
            bytes.len() == SAFE_CHUNK
        };
        let Some(buffer) = self.bytes.get_mut(start..start + bytes.len()) else {
            return false;
        };
        if !right {
            return false;
        }
        buffer.copy_from_slice(bytes);
        if is_last {
            // A chunk is far shorter than 65,536 bytes.
            self.length = (start + bytes.len()) as u16;
        }
        self.fragments |= 1 << part.index;
        self.fragments == (1 << part.count) - 1
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

/// A cumulative and selective acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// All chunks below this number have been delivered.
    pub next: u32,
    /// The later chunks that the receiver has buffered: bit 0 is chunk `next + 1`.
    pub beyond: u128,
    /// The receiver's status.
    pub verdict: ReceiverStatus,
}

/// Whether the receiver wants more of the stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReceiverStatus {
    /// The receiver expects more chunks.
    #[default]
    Going,
    /// The receiver has everything that it needs.
    Whole,
    /// The receiver has ended the stream early.
    Refused(Refusal),
}

/// Why a receiver refuses a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The receiver does not expect this stream, or no longer does.
    Unawaited = 0,
    /// The receiver has no capacity for the guest, or cannot create one with that configuration.
    NoRoom = 1,
    /// The receiver's interrupt controller has a different version or number of priority bits.
    Interrupts = 2,
    /// The receiver's counter has a different frequency.
    Counter = 3,
    /// The receiver has a different processor.
    Processor = 4,
    /// The guest has more memory than the receiver has allocated for it.
    Memory = 5,
    /// The stream is not a valid guest record.
    Record = 6,
    /// The record belongs to a guest with different vCPUs, devices or images.
    Other = 7,
    /// The receiver has cancelled the transfer, or the sender has timed out.
    CalledOff = 8,
}

impl core::fmt::Display for Refusal {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Unawaited => "it waits for no such guest, or not any more",
            Self::NoRoom => "it has no room for it, or cannot make a guest of that description",
            Self::Interrupts => "its interrupt controller is another",
            Self::Counter => "its counter runs at another speed",
            Self::Processor => "its processor is another",
            Self::Memory => "the guest has more memory than was made for it",
            Self::Record => "what came is no record of a guest, or a damaged one",
            Self::Other => {
                "it is the record of a guest with other vCPUs, memory, devices or images"
            }
            Self::CalledOff => "it was called off, or nothing more came",
        })
    }
}

/// The last chunk of a save, which follows the guest's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SaveSummary {
    /// How long the guest was paused, in microseconds.
    pub still_us: u32,
    /// The number of pre-copy rounds.
    pub rounds: u32,
}

impl SaveSummary {
    /// The encoded length.
    pub const BYTES: usize = 8;

    /// Encodes both fields, little-endian.
    #[must_use]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let (still, rounds) = (u64::from(self.still_us), u64::from(self.rounds));
        (still | rounds << 32).to_le_bytes()
    }

    /// Decodes a chunk. Returns `None` if it has the wrong length.
    #[must_use]
    pub fn from_bytes(chunk: &[u8]) -> Option<Self> {
        let both = u64::from_le_bytes(chunk.try_into().ok()?);
        Some(Self {
            still_us: both as u32,
            rounds: (both >> 32) as u32,
        })
    }
}

impl Refusal {
    const ALL: [Self; 9] = [
        Self::Unawaited,
        Self::NoRoom,
        Self::Interrupts,
        Self::Counter,
        Self::Processor,
        Self::Memory,
        Self::Record,
        Self::Other,
        Self::CalledOff,
    ];
}

impl ReceiverStatus {
    /// The code of the first refusal.
    const REFUSED: u8 = 2;

    fn to_byte(self) -> u8 {
        match self {
            Self::Going => 0,
            Self::Whole => 1,
            Self::Refused(why) => Self::REFUSED + why as u8,
        }
    }

    fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::Going),
            1 => Some(Self::Whole),
            why => {
                let why = Refusal::ALL.get(usize::from(why - Self::REFUSED))?;
                Some(Self::Refused(*why))
            }
        }
    }
}
