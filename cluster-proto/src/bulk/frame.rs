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
//! stream's tags are zero. The stream's [lap](super::LAP_CHUNKS) is added to the cluster's tag there, by exclusive or.
//! [`encryption`](crate::encryption) has a second form of these frames.

use unaligned::{PAIR_BYTES, Pair, load, store};

use super::credit::Credit;
use super::digest::Digest;
use super::tag::frame_tag;
use super::{Ack, CHUNK, ReceiverStatus};
use crate::ids::{BoardId, Epoch, Era, GuestId, Incarnation, MigrationId};
use crate::wire::auth::{IncarnationKey, TAG, migration_key, tag};

/// The version of the format.
const VERSION: u8 = 3;
/// The version byte of an [encrypted](crate::encryption) frame.
pub(crate) const SEALED_VERSION: u8 = 4;
/// The length of the header, in bytes.
pub(crate) const HEADER: usize = 32;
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

/// A body as the fields of its frame.
pub(crate) struct Fields<'a> {
    pub kind: u8,
    pub number: u32,
    /// Zeros, unless the body is a fragment.
    pub part: Fragment,
    pub bytes: &'a [u8],
}

impl<'a> Body<'a> {
    /// `part` is a fragment's index and count.
    #[inline(always)]
    pub(crate) fn decode(kind: u8, number: u32, part: [u8; 2], bytes: &'a [u8]) -> Option<Self> {
        let [index, count] = part;
        match (kind, bytes) {
            (0, bytes) => Some(Self::Chunk { number, bytes }),
            (3, bytes) if bytes.len() <= MAX_REPLY => Some(Self::Word(bytes)),
            (2, bytes) => Some(Self::Part {
                number,
                part: Fragment { index, count },
                bytes,
            }),
            (1, [beyond @ .., status]) => {
                let beyond = <[u8; 16]>::try_from(beyond).ok()?;
                Some(Self::Seen(Ack {
                    next: number,
                    beyond: u128::from_le_bytes(beyond),
                    verdict: ReceiverStatus::from_byte(*status)?,
                }))
            }
            _ => None,
        }
    }

    /// The fields of a body that may have secrets; `None` for an ack or a credit.
    #[inline(always)]
    pub(crate) fn secret_fields(&self) -> Option<Fields<'a>> {
        const WHOLE: Fragment = Fragment { index: 0, count: 0 };
        let (kind, number, part, bytes) = match *self {
            Self::Chunk { number, bytes } => (0, number, WHOLE, bytes),
            Self::Part {
                number,
                part,
                bytes,
            } => (2, number, part, bytes),
            Self::Word(bytes) if Credit::from_bytes(bytes).is_none() => (3, 0, WHOLE, bytes),
            Self::Word(_) | Self::Seen(_) => return None,
        };
        Some(Fields {
            kind,
            number,
            part,
            bytes,
        })
    }
}

/// Whose session encrypts a stream's frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addressee {
    /// Nobody's: where streams are encrypted, this end can only send acks and credits.
    Nobody,
    /// That of a board's current incarnation.
    Board(BoardId),
    /// That of one run of a tool.
    Tool(Incarnation),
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
            addressee: Addressee::Nobody,
            lap: 0,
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
    addressee: Addressee,
    lap: u32,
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
#[inline(always)]
pub fn peek(frame: &[u8]) -> Option<(StreamId, Option<u32>)> {
    let [start, epoch, id, end] = header_words(frame.first_chunk()?);
    let [VERSION | SEALED_VERSION, kind @ 0..=3, ..] = start.to_le_bytes() else {
        return None;
    };
    let name = StreamId {
        guest: GuestId((start >> 16) as u16),
        epoch: Epoch(epoch),
        id: MigrationId(id),
    };
    Some((name, (kind % 2 == 0).then_some(end as u32)))
}

#[inline(always)]
pub(crate) fn header_words(header: &[u8; HEADER]) -> [u64; 4] {
    let ([a, b], [c, d]) = (load(header), load(&header[PAIR_BYTES..]));
    [a, b, c, d]
}

impl StreamKey {
    /// The key of a stream that never leaves its board. Its frames have no tags, so the caller must never pass it a
    /// frame from the network.
    #[must_use]
    pub const fn local(name: StreamId) -> Self {
        Self {
            name,
            cluster: 0,
            addressee: Addressee::Nobody,
            lap: 0,
            secret: None,
        }
    }

    /// Names the other end, for [`Keyring::prepare_stream`](crate::encryption::Keyring::prepare_stream).
    #[must_use]
    #[inline]
    pub fn to(mut self, addressee: Addressee) -> Self {
        self.addressee = addressee;
        self
    }

    pub(crate) fn addressee(&self) -> Addressee {
        self.addressee
    }

    /// A secret that only this lap of this stream has, in this era and under this cluster key. It is zero for a local
    /// stream.
    #[inline(always)]
    pub(crate) fn binding(&self) -> Pair {
        let [low, high] = self.secret.as_ref().map_or([0; 2], |it| load(&it.0.0));
        [low ^ u64::from(self.lap), high]
    }

    /// Changes to the stream's next lap. Frames of other laps are rejected, and [digests](Self::digest) stay the same.
    pub fn begin_lap(&mut self) {
        self.lap += 1;
    }

    /// Like [`begin_lap`](Self::begin_lap), but only if a frame `is_authentic` in that lap. Returns whether it is.
    #[cold]
    pub fn begin_lap_if(&mut self, is_authentic: impl FnOnce(&Self) -> bool) -> bool {
        self.lap += 1;
        let has_begun = is_authentic(self);
        self.lap -= u32::from(!has_begun);
        has_begun
    }

    /// The header as the tag covers it.
    #[inline(always)]
    fn with_lap(&self, [first, epoch, id, end]: [u64; 4]) -> [u64; 4] {
        [first ^ u64::from(self.lap) << 32, epoch, id, end]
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
    #[inline(never)]
    pub fn write(&self, body: &Body<'_>, to: &mut [u8; MAX_FRAME]) -> usize {
        let mut ack_bytes;
        let (kind, number, part, bytes) = match *body {
            Body::Chunk { number, bytes } => (0, number, 0, bytes),
            Body::Seen(ack) => {
                ack_bytes = [ack.verdict.to_byte(); ACK_BYTES];
                ack_bytes[..16].copy_from_slice(&ack.beyond.to_le_bytes());
                (1, ack.next, 0, &ack_bytes[..])
            }
            Body::Part {
                number,
                part,
                bytes,
            } => (
                2,
                number,
                u16::from_le_bytes([part.index, part.count]),
                bytes,
            ),
            Body::Word(bytes) => {
                assert!(bytes.len() <= MAX_REPLY, "a word is no longer than that");
                (3, 0, 0, bytes)
            }
        };
        assert!(bytes.len() <= CHUNK, "a chunk is no longer than that");
        let end = u64::from(number) | (bytes.len() as u64) << 32 | u64::from(part) << 48;
        let header = [
            self.first_word(kind),
            self.name.epoch.0,
            self.name.id.0,
            end,
        ];
        store(to, [header[0], header[1]]);
        store(&mut to[PAIR_BYTES..], [header[2], header[3]]);
        let (body, after) = to[HEADER..].split_at_mut(bytes.len());
        let tag = match &self.secret {
            Some((key, digest)) => frame_tag(key, &self.with_lap(header), digest.copy(body, bytes)),
            None => {
                body.copy_from_slice(bytes);
                [0; 2]
            }
        };
        store(after, tag);
        HEADER + bytes.len() + TAG
    }

    /// A header's version, kind, guest and cluster.
    #[inline(always)]
    fn first_word(&self, kind: u8) -> u64 {
        u64::from(VERSION)
            | u64::from(kind) << 8
            | u64::from(self.name.guest.0) << 16
            | u64::from(self.cluster) << 32
    }

    /// Authenticates and decodes a frame. Returns `None` if it is forged, damaged or from another stream.
    #[must_use]
    pub fn read<'a>(&self, frame: &'a [u8]) -> Option<Body<'a>> {
        let (covered, its) = frame.split_last_chunk::<TAG>()?;
        let (header, body) = covered.split_first_chunk::<HEADER>()?;
        let words @ [start, epoch, id, end] = header_words(header);
        if start != self.first_word(header[1])
            || (Epoch(epoch), MigrationId(id)) != (self.name.epoch, self.name.id)
            || body.len() != usize::from((end >> 32) as u16)
            || body.len() > CHUNK
        {
            return None;
        }
        let right = match &self.secret {
            Some((key, digest)) => frame_tag(key, &self.with_lap(words), digest.of(body)),
            None => [0; 2],
        };
        let (its, number) = (load(its), end as u32);
        // This takes the same time wherever they differ.
        if core::hint::black_box((right[0] ^ its[0]) | (right[1] ^ its[1])) != 0 {
            return None;
        }
        Body::decode(header[1], number, [header[30], header[31]], body)
    }
}
