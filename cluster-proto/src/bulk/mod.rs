//! The bulk stream: what a guest that moves is sent by, from board to board, or between a board and a tool that has it
//! in a file, beside the protocol's own frames.
//!
//! - [`frame`]: a frame of the stream, authentic under a key that only this move has.
//! - [`digest`]: what stands for a chunk in its tag.
//! - [`SendWindow`], [`ReceiveWindow`]: its two ends. They know neither what is sent nor how time passes: chunks of
//!   bytes go in at one end and come out at the other in order, once each, whatever datagrams do in between.
//!
//! **It yields.** A heartbeat must not wait behind it. So at most a window of chunks is on its way, and the window
//! follows the delay that the stream itself causes (in the manner of LEDBAT, RFC 6817): it grows while a round trip is
//! about as short as the shortest, and shrinks when one is longer by more than [`TARGET_DELAY`].

//! **It finds what the way carries.** Nobody says how long packets may be, and what is too long may vanish without a
//! word. So a chunk that is longer than all that have come goes alone. If the other end answers and has not got it, it
//! goes again in [parts](frame::Fragment), and the next one is tried at the next of [`PROBE_LENGTHS`]. If long chunks
//! vanish later, those on their way go in parts, too, and the search begins anew. Parts have their chunk's number, so
//! that one that was only late comes once.

pub mod digest;
pub mod frame;
mod receive_window;
mod send_window;
#[cfg(test)]
mod tests;

pub use receive_window::ReceiveWindow;
pub use send_window::SendWindow;

use crate::ids::{Micros, Span};
use frame::Fragment;

/// Bytes of a chunk, at most: with its frame a datagram of an Ethernet's.
pub const CHUNK: usize = 1_424;
/// Bytes of an IPv4 packet that are no chunk's.
const PACKET_OVERHEAD: usize = 28 + frame::MAX_FRAME - CHUNK;
/// Bytes of a chunk, or of a part of one, that pass everywhere.
pub const SAFE_CHUNK: usize = 496;
/// Lengths of chunks that are tried: what packets of 1,500, 1,400 and 1,280 bytes hold, and of 576, which every network
/// carries (RFC 791, section 3.1).
const PROBE_LENGTHS: [usize; 4] = [
    CHUNK,
    1_400 - PACKET_OVERHEAD,
    1_280 - PACKET_OVERHEAD,
    SAFE_CHUNK,
];
const _: () = assert!(CHUNK + PACKET_OVERHEAD <= 1_500 && SAFE_CHUNK + PACKET_OVERHEAD <= 576);
/// Parts of a chunk, at most.
const MAX_FRAGMENTS: u8 = CHUNK.div_ceil(SAFE_CHUNK) as u8;
/// Chunks that either end keeps, at most: as many as lie in 128 KiB.
pub const MAX_RING: usize = 88;
const _: () = assert!(MAX_RING * size_of::<Chunk>() <= 128 << 10);
/// What the stream may add to a round trip before it sends less at once.
pub const TARGET_DELAY: Span = Span::millis(10);
/// Chunks that may be on their way however long a round trip takes, once the other end has answered.
pub const MIN_WINDOW: u32 = 16;

/// A chunk that an end keeps: on its way, or come before its turn.
#[derive(Clone, Copy, Debug)]
pub struct Chunk {
    bytes: [u8; CHUNK],
    length: u16,
    /// When it was sent last, and the time before that, which is the same if it was sent once.
    previously_sent_at: Micros,
    sent_at: Micros,
    /// It has come to the other end.
    is_acked: bool,
    /// How often something that was sent later came first.
    overtaken: u8,
    /// How often it was sent whole and has not come, though the other end has answered since, and nothing else that is
    /// long has come.
    probe_losses: u8,
    /// Of one that goes in parts: that it does (any bit); of one that comes so: which have come, a bit each.
    fragments: u8,
}

impl Chunk {
    /// Room for one.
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
        self.bytes[..head.len()].copy_from_slice(head);
        self.bytes[head.len()..length].copy_from_slice(rest);
        // A chunk is far shorter than 65,536 bytes.
        self.length = length as u16;
        self.fragments = 0;
    }

    /// A part has come; whether the chunk is whole now.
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

    fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

/// What the receiving end says of what it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// All chunks below this number have come.
    pub next: u32,
    /// Which have come of those behind it: bit 0 is chunk `next + 1`.
    pub beyond: u128,
    /// How the receiver stands to it all.
    pub verdict: ReceiverStatus,
}

/// How the receiver stands to what it is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReceiverStatus {
    /// It is for more.
    #[default]
    Going,
    /// It has all that it needs.
    Whole,
    /// It will not take it.
    Refused(Refusal),
}

/// Why the receiver will not take it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It waits for no such guest, or not any more.
    Unawaited = 0,
    /// It has no room for the guest, or cannot make one of that description.
    NoRoom = 1,
    /// Its interrupt controller is another, or tells other priorities apart.
    Interrupts = 2,
    /// Its counter runs at another speed.
    Counter = 3,
    /// Its processor is another.
    Processor = 4,
    /// The guest has more memory than was made for it.
    Memory = 5,
    /// What comes is no record of a guest, or a damaged one.
    Record = 6,
    /// It is the record of a guest with other vCPUs, devices or images.
    Other = 7,
    /// The receiver has called it off, or the sender was silent for too long.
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

/// What a board tells a tool behind the record of a guest that it has saved, as the stream's last chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SaveSummary {
    /// How long the guest was still, microseconds.
    pub still_us: u32,
    /// How many rounds it was copied in while it ran.
    pub rounds: u32,
}

impl SaveSummary {
    /// Its bytes.
    pub const BYTES: usize = 8;

    /// As bytes, little-endian.
    #[must_use]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let (still, rounds) = (u64::from(self.still_us), u64::from(self.rounds));
        (still | rounds << 32).to_le_bytes()
    }

    /// From a chunk; none if it is no such.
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
    /// Verdicts from this number on are refusals.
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
