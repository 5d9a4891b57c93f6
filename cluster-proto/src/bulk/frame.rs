//! The wire format of a stream's frames, and their authentication.
//!
//! ```text
//!  0      1      2        4         8       16       24        28       30     32              length - 16
//! ┌──────┬──────┬────────┬─────────┬───────┬────────┬─────────┬────────┬──────┬───────────────┬──────┐
//! │ 3    │ kind │ guest  │ cluster │ epoch │ move   │ number  │ length │ part │ body          │ tag  │
//! └──────┴──────┴────────┴─────────┴───────┴────────┴─────────┴────────┴──────┴───────────────┴──────┘
//! ```
//! Numbers are little-endian, and `length` is that of the body. The kinds are:
//!
//! - 0, a chunk: `number` is the chunk's, and the body holds its bytes.
//! - 1, an [`Ack`]: `number` is the first undelivered chunk. The body holds 16 bytes of bitmap, and one of status (0
//!   going, 1 whole, from 2 on a [refusal](super::Refusal)).
//! - 2, a [`Fragment`] of a chunk: `part` holds its index and the count, a byte each. It is zero in other frames.
//! - 3, a reply of at most [`MAX_REPLY`] bytes: a credit, or a message from a replication follower.
//!
//! The tag covers the header and the body's [digest](super::digest). Its key is derived from the cluster key for this
//! stream alone ([`migration_key`]), so frames of other streams and eras are rejected. A [local](StreamKey::local)
//! stream's tags are zero.

use super::digest::Digest;
use super::{Ack, CHUNK, ReceiverStatus};
use crate::ids::{Epoch, Era, GuestId, MigrationId};
use crate::wire::auth::{IncarnationKey, TAG, is_tag, migration_key, tag};

pub use crate::deprecated::in_bulk_frame::*;

/// The version of the format.
const VERSION: u8 = 3;
/// The length of the header, in bytes.
const HEADER: usize = 32;
/// The length of an ack's body.
const ACK_BYTES: usize = 17;
/// The longest body of a reply, in bytes.
pub const MAX_REPLY: usize = 272;
/// The longest frame, in bytes.
pub const MAX_FRAME: usize = HEADER + CHUNK + TAG;

/// The longest input of [`StreamKey::digest`], in chunks.
const MAX_DIGEST_CHUNKS: usize = 3;

/// Identifies a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamId {
    /// The guest whose state the stream carries.
    pub guest: GuestId,
    /// The guest's ownership epoch.
    pub epoch: Epoch,
    /// The migration, standby assignment, file transfer or replication stream.
    pub id: MigrationId,
}

impl StreamId {
    /// Takes the place of the guest in the id of an image's stream.
    pub(crate) const NO_GUEST: GuestId = GuestId(u16::MAX);

    /// Whether the stream carries an image. Its frames go to the agent.
    #[must_use]
    pub const fn is_image(&self) -> bool {
        self.guest.0 == Self::NO_GUEST.0
    }
}

/// The position of a fragment in its chunk. All but the last have [`SAFE_CHUNK`](super::SAFE_CHUNK) bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fragment {
    /// The index, from 0.
    pub index: u8,
    /// The number of fragments in the chunk.
    pub count: u8,
}

/// The contents of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body<'a> {
    /// A chunk.
    Chunk {
        /// The chunk's position in the stream, from 0.
        number: u32,
        /// The payload.
        bytes: &'a [u8],
    },
    /// A fragment of a chunk that is too long for the path.
    Part {
        /// The chunk's number.
        number: u32,
        /// The fragment's position in the chunk.
        part: Fragment,
        /// The payload.
        bytes: &'a [u8],
    },
    /// An acknowledgement.
    Seen(Ack),
    /// A reply: any other message from the receiver. It is not retransmitted.
    Word(&'a [u8]),
}

/// The key material from which the keys of a cluster's streams are derived.
#[derive(Clone)]
pub struct StreamSecret {
    key: [u8; 32],
    cluster: u32,
    digest: Digest,
}

impl StreamSecret {
    /// Derives the secret from the cluster's key and [tag](crate::wire::auth::cluster_tag).
    #[must_use]
    pub fn new(key: &[u8; 32], cluster: u32) -> Self {
        Self {
            key: *key,
            cluster,
            digest: Digest::new(key),
        }
    }

    /// Derives a stream's key. Saves, restores and images belong to no era, and use [`Era::BLANK`].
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

/// Encodes, authenticates and decodes the frames of one stream.
#[derive(Clone)]
pub struct StreamKey {
    name: StreamId,
    cluster: u32,
    /// `None` for a local stream.
    secret: Option<(IncarnationKey, Digest)>,
}

impl core::fmt::Debug for StreamKey {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "Key({:?})", self.name)
    }
}

/// Reads a header without authenticating it, to route the frame. Returns the stream's id, with the chunk's number if
/// the frame goes from sender to receiver, or `None` if the bytes are not a stream's frame.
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
    /// The key of a stream that never leaves its board. Its frames have no tags, so the caller must never pass it a
    /// frame from the network.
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

    /// A keyed hash by which both ends compare a block. Different blocks collide with a probability of 2^-64.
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

    /// The stream's id.
    #[must_use]
    pub fn name(&self) -> StreamId {
        self.name
    }

    /// Encodes a frame at the start of `to`, and returns its length.
    ///
    /// # Panics
    /// If a chunk is longer than [`CHUNK`], or a reply longer than [`MAX_REPLY`].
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

    /// Authenticates and decodes a frame. Returns `None` if it is forged, damaged or from another stream.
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

/// The bytes that a frame's tag covers.
fn signed(digest: &Digest, header: &[u8; HEADER], body: &[u8]) -> [u8; HEADER + 16] {
    let mut signed = [0; HEADER + 16];
    signed[..HEADER].copy_from_slice(header);
    signed[HEADER..].copy_from_slice(&digest.of(body).to_le_bytes());
    signed
}
