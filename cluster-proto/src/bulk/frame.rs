//! A frame of the stream.
//!
//! ```text
//!  0      1      2        4         8       16       24        28       30     32              length - 16
//! ┌──────┬──────┬────────┬─────────┬───────┬────────┬─────────┬────────┬──────┬───────────────┬──────┐
//! │ 3    │ kind │ guest  │ cluster │ epoch │ move   │ number  │ length │ part │ body          │ tag  │
//! └──────┴──────┴────────┴─────────┴───────┴────────┴─────────┴────────┴──────┴───────────────┴──────┘
//! ```
//! Little-endian; `length` is the body's. Kind 0 is a chunk: `number` is its own, the body its bytes. Kind 2 is a
//! [part](Part) of one: `part` is which, from 0 on, and how many there are (a byte each; 0 in other frames). Kind 1 is
//! what the receiver says: `number` is the first chunk that has not come, the body has the bits of those behind it (16
//! bytes) and the verdict (one: 0 going, 1 whole, from 2 on a [refusal](super::Refusal)). Kind 3 is what else it says,
//! at most [`MAX_REPLY`] bytes. The tag is over the header and the body's [digest](super::digest), under a key that is
//! derived from the cluster's for this move ([`migration_key`]): a frame of another move, or of another life, is
//! nobody's. A stream [within a board](StreamKey::local) has zeros there.

use super::digest::Digest;
use super::{Ack, CHUNK, ReceiverStatus};
use crate::ids::{Epoch, Era, GuestId, MigrationId};
use crate::wire::auth::{IncarnationKey, TAG, is_tag, migration_key, tag};

/// The format's number.
const VERSION: u8 = 3;
/// Bytes before the body.
const HEADER: usize = 32;
/// Bytes of what the receiver says.
const ACK_BYTES: usize = 17;
/// Bytes that a receiver says beyond what has come, at most.
pub const MAX_REPLY: usize = 272;
/// Bytes of a frame, at most.
pub const MAX_FRAME: usize = HEADER + CHUNK + TAG;

/// Chunks' lengths of bytes for which one digest stands, at most.
const MAX_DIGEST_CHUNKS: usize = 3;

/// Which move a stream is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamId {
    /// Whose.
    pub guest: GuestId,
    /// The ownership epoch in which the guest moves.
    pub epoch: Epoch,
    /// The move.
    pub id: MigrationId,
}

/// Which part of a chunk: each but the last has [`SHORT`](super::SHORT) bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fragment {
    /// Its place, from 0 on.
    pub index: u8,
    /// How many there are.
    pub count: u8,
}

/// What a frame is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body<'a> {
    /// A chunk.
    Chunk {
        /// Which.
        number: u32,
        /// What it holds.
        bytes: &'a [u8],
    },
    /// A part of a chunk that does not pass whole.
    Part {
        /// Of which chunk.
        number: u32,
        /// Which part.
        part: Fragment,
        /// What it holds.
        bytes: &'a [u8],
    },
    /// What the receiver says.
    Seen(Ack),
    /// What else it says, for what is made of the chunks.
    Word(&'a [u8]),
}

/// What a cluster's streams have in common.
#[derive(Clone)]
pub struct StreamSecret {
    key: [u8; 32],
    cluster: u32,
    digest: Digest,
}

impl StreamSecret {
    /// That of the cluster with this key and [tag](crate::wire::auth::cluster_tag).
    #[must_use]
    pub fn new(key: &[u8; 32], cluster: u32) -> Self {
        Self {
            key: *key,
            cluster,
            digest: Digest::new(key),
        }
    }

    /// The key of a move in an era, or, in [none](Era::BLANK), of a guest's way to or from a file.
    #[must_use]
    pub fn stream(&self, era: Era, name: StreamId) -> StreamKey {
        StreamKey {
            name,
            cluster: self.cluster,
            secret: Some((
                migration_key(&self.key, era, name.guest, name.id),
                self.digest.clone(),
            )),
        }
    }
}

/// What makes the frames of one stream authentic.
#[derive(Clone)]
pub struct StreamKey {
    name: StreamId,
    cluster: u32,
    /// None if that is the way by which they come.
    secret: Option<(IncarnationKey, Digest)>,
}

impl core::fmt::Debug for StreamKey {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "Key({:?})", self.name)
    }
}

/// Which move a frame claims to be of, and which chunk to be, if it is one and not what the receiver says: to find who
/// may look closely. None if it is no frame.
#[must_use]
pub fn peek(frame: &[u8]) -> Option<(StreamId, Option<u32>)> {
    let (header, _) = frame.split_first_chunk::<HEADER>()?;
    let [VERSION, kind @ 0..=3, a, b, ..] = *header else {
        return None;
    };
    let name = StreamId {
        guest: GuestId(u16::from_le_bytes([a, b])),
        epoch: Epoch(number(header, 8)),
        id: MigrationId(number(header, 16)),
    };
    let chunk = || u32::from_le_bytes([header[24], header[25], header[26], header[27]]);
    Some((name, (kind % 2 == 0).then(chunk)))
}

fn number(header: &[u8; HEADER], at: usize) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&header[at..at + 8]);
    u64::from_le_bytes(bytes)
}

impl StreamKey {
    /// That of a stream that never leaves its board. Its frames have no tags: whoever takes them is to know that the
    /// board sent them.
    #[must_use]
    pub const fn local(name: StreamId) -> Self {
        Self {
            name,
            cluster: 0,
            secret: None,
        }
    }

    /// Whether the stream never leaves its board.
    #[must_use]
    pub const fn is_local(&self) -> bool {
        self.secret.is_none()
    }

    /// What stands for bytes that both ends have: two that differ have the same with a probability of 2^-64.
    #[must_use]
    pub fn digest(&self, bytes: &[u8]) -> u64 {
        let Some((key, digest)) = &self.secret else {
            return 0;
        };
        let mut all = [0; MAX_DIGEST_CHUNKS * size_of::<u128>()];
        let digests = all.as_chunks_mut::<{ size_of::<u128>() }>().0;
        for (to, part) in digests.iter_mut().zip(bytes.chunks(CHUNK)) {
            *to = digest.of(part).to_le_bytes();
        }
        let [a, b, c, d, e, f, g, h, ..] = tag(key, &all);
        u64::from_le_bytes([a, b, c, d, e, f, g, h])
    }

    /// Which move it is for.
    #[must_use]
    pub fn name(&self) -> StreamId {
        self.name
    }

    /// Writes a frame to the beginning of `to`; its length.
    ///
    /// # Panics
    /// If a chunk is longer than [`CHUNK`].
    pub fn write(&self, body: &Body<'_>, to: &mut [u8; MAX_FRAME]) -> usize {
        let (header, rest) = to.split_first_chunk_mut::<HEADER>().expect("room for one");
        header[30..].fill(0);
        let (kind, number, length) = match body {
            Body::Chunk { number, bytes } => {
                assert!(bytes.len() <= CHUNK, "a chunk is no longer than that");
                rest[..bytes.len()].copy_from_slice(bytes);
                (0, *number, bytes.len())
            }
            Body::Part {
                number,
                part,
                bytes,
            } => {
                rest[..bytes.len()].copy_from_slice(bytes);
                header[30..].copy_from_slice(&[part.index, part.count]);
                (2, *number, bytes.len())
            }
            Body::Seen(ack) => {
                rest[..16].copy_from_slice(&ack.beyond.to_le_bytes());
                rest[16] = ack.verdict.to_byte();
                (1, ack.next, ACK_BYTES)
            }
            Body::Word(bytes) => {
                assert!(bytes.len() <= MAX_REPLY, "a word is no longer than that");
                rest[..bytes.len()].copy_from_slice(bytes);
                (3, 0, bytes.len())
            }
        };
        (header[0], header[1]) = (VERSION, kind);
        header[2..4].copy_from_slice(&self.name.guest.0.to_le_bytes());
        header[4..8].copy_from_slice(&self.cluster.to_le_bytes());
        header[8..16].copy_from_slice(&self.name.epoch.0.to_le_bytes());
        header[16..24].copy_from_slice(&self.name.id.0.to_le_bytes());
        header[24..28].copy_from_slice(&number.to_le_bytes());
        // A chunk is far shorter than 65,536 bytes.
        header[28..30].copy_from_slice(&(length as u16).to_le_bytes());
        let tag = match &self.secret {
            Some((key, digest)) => tag(key, &signed(digest, header, &rest[..length])),
            None => [0; TAG],
        };
        rest[length..length + TAG].copy_from_slice(&tag);
        HEADER + length + TAG
    }

    /// Reads a frame of this stream. None if it is another's, forged or damaged.
    #[must_use]
    pub fn read<'a>(&self, frame: &'a [u8]) -> Option<Body<'a>> {
        let (covered, its) = frame.split_last_chunk::<TAG>()?;
        let (header, body) = covered.split_first_chunk::<HEADER>()?;
        let (name, _) = peek(frame)?;
        let cluster = u32::from_le_bytes([header[4], header[5], header[6], header[7]]);
        let length = u16::from_le_bytes([header[28], header[29]]);
        if name != self.name
            || cluster != self.cluster
            || body.len() != usize::from(length)
            || body.len() > CHUNK
        {
            return None;
        }
        let is_authentic = match &self.secret {
            Some((key, digest)) => is_tag(key, &signed(digest, header, body), its),
            None => *its == [0; TAG],
        };
        if !is_authentic {
            return None;
        }
        let number = u32::from_le_bytes([header[24], header[25], header[26], header[27]]);
        match (header[1], body) {
            (0, bytes) => Some(Body::Chunk { number, bytes }),
            (3, bytes) if bytes.len() <= MAX_REPLY => Some(Body::Word(bytes)),
            (2, bytes) => Some(Body::Part {
                number,
                part: Fragment {
                    index: header[30],
                    count: header[31],
                },
                bytes,
            }),
            (1, [beyond @ .., status]) => {
                let beyond = <[u8; 16]>::try_from(beyond).ok()?;
                Some(Body::Seen(Ack {
                    next: number,
                    beyond: u128::from_le_bytes(beyond),
                    verdict: ReceiverStatus::from_byte(*status)?,
                }))
            }
            _ => None,
        }
    }
}

/// What a frame's tag is over.
fn signed(digest: &Digest, header: &[u8; HEADER], body: &[u8]) -> [u8; HEADER + 16] {
    let mut signed = [0; HEADER + 16];
    signed[..HEADER].copy_from_slice(header);
    signed[HEADER..].copy_from_slice(&digest.of(body).to_le_bytes());
    signed
}
