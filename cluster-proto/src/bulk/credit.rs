//! Flow control: how far the receiver's sink lets the sender go.
//!
//! A credit travels in a reply frame ([`Body::Word`](super::frame::Body::Word)). It names an absolute chunk number,
//! so a lost credit is made good by the next one.

/// The first byte of a credit. None of replication's replies begins with it.
const KIND: u8 = 0xfe;

/// Permission to send chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Credit {
    /// Counts the credits of a stream from 1, so that a delayed or replayed one is recognised.
    pub sequence: u64,
    /// The number of the first chunk that must not be sent yet.
    pub limit: u32,
}

impl Credit {
    const BYTES: usize = 13;

    /// What both ends assume until the first credit.
    pub const UNLIMITED: Self = Self {
        sequence: 0,
        limit: u32::MAX,
    };

    /// Follows the chunk numbers, which have gone back by so much for a new lap.
    pub fn rewind(&mut self, chunks: u32) {
        if self.limit != u32::MAX {
            self.limit = self.limit.saturating_sub(chunks);
        }
    }

    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [KIND; Self::BYTES];
        bytes[1..9].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[9..].copy_from_slice(&self.limit.to_le_bytes());
        bytes
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (sequence, limit) = bytes.strip_prefix(&[KIND])?.split_first_chunk()?;
        Some(Self {
            sequence: u64::from_le_bytes(*sequence),
            limit: u32::from_le_bytes(limit.try_into().ok()?),
        })
    }
}
