//! The records that an owner sends to a follower. Each starts a new chunk of the stream, and a write continues in as
//! many chunks as it needs.
//!
//! ```text
//!  0      1        2   4         8       16       24      32
//! ┌──────┬────────┬───┬─────────┬───────┬────────┬───────┬─────────┐
//! │ kind │ volume │ 0 │ sectors │ first │ number │ epoch │ payload │
//! └──────┴────────┴───┴─────────┴───────┴────────┴───────┴─────────┘
//! ```
//! Numbers are little-endian, and unused fields are zero.
//!
//! `Flush` does not need `sectors`, so that field carries its [extension](Record::extension).

use unaligned::{PAIR_BYTES, load};

use super::block_version::BlockVersion;
use super::pool_messages::POOL_RECORD_BYTES;
use super::queue::SectorRange;
use super::tombstones::Tombstones;
use super::{BLOCK, Position, ReplicaMetadata};
use crate::ids::{Epoch, Incarnation};
use crate::manifest::MAX_GUEST_VOLUMES;
use crate::wire::codec::{Malformed, Reader, Wire, Writer, whole};

/// The length of a record's header, in bytes.
pub const HEAD: usize = 32;
/// The length of a block's digest, in bytes.
pub const DIGEST: usize = 8;

/// A record's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    /// Opens a stream. The payload is the size of each volume in sectors, 8 bytes each.
    Hello {
        /// The incarnation of the follower for which the stream is meant.
        incarnation: Incarnation,
        /// The number of volumes.
        volumes: u8,
    },
    /// A write. The payload is its data.
    Write {
        /// The sectors to write.
        run: SectorRange,
        /// The replica's position after this write, or `None` for a repair.
        position: Option<Position>,
    },
    /// Makes all earlier writes durable, and gives the follower the owner's position.
    Flush {
        /// The flush's number in the owner's queue.
        number: u64,
        /// The owner's position.
        position: Position,
        /// Whether this flush starts a [barrier](super::barriers).
        turns: bool,
    },
    /// Asks which blocks differ. The payload is the digest of each of the owner's blocks.
    Compare {
        /// The comparison's number in the owner's queue.
        number: u64,
        /// The sectors to compare.
        run: SectorRange,
    },
    /// A metadata write. The payload is the [`ReplicaMetadata`].
    Mark,
    /// Asks for at most one block, which the follower returns in [slices](super::status::Slice).
    Fetch {
        /// A number that grows with each fetch.
        number: u64,
        /// The sectors to read.
        run: SectorRange,
    },
    /// No replica has sent the right bytes of a block. Any other bytes there are to fail their checksum.
    Lost {
        /// The block.
        run: SectorRange,
        /// The checksum of the right bytes; [`NO_CHECKSUM`](super::NO_CHECKSUM) if the replica's own is to decide.
        checksum: u32,
    },
    /// Makes any number of sectors read as zeros.
    Discard {
        /// The sectors.
        run: SectorRange,
        /// The replica's position afterwards, or `None` for a repair.
        position: Option<Position>,
    },
    /// The payload is a [`PoolRecord`](super::pool_messages::PoolRecord).
    Pool {
        /// The replica's position afterwards, if that changes.
        position: Option<Position>,
    },
    /// Deletes snapshots, ahead of all queued requests. The payload is the [`Tombstones`] of each volume.
    Prune {
        /// The number of volumes.
        volumes: u8,
    },
    /// Like `Fetch`, but the follower refuses unless its block matches the payload, a [`BlockVersion`].
    FetchVersion {
        /// A number that grows with each fetch.
        number: u64,
        /// The sectors to read.
        run: SectorRange,
        /// The snapshot to read. A follower that lacks it reads its volume, which may still have the block.
        snapshot: Option<u64>,
    },
    /// Repairs a snapshot's damaged block. The payload is its data.
    Heal {
        /// The block.
        run: SectorRange,
        /// The snapshot's identity.
        snapshot: u64,
    },
}

impl Record {
    /// The length of the payload, in bytes.
    #[must_use]
    #[inline]
    pub fn payload(&self) -> usize {
        match self {
            Self::Hello { volumes, .. } => usize::from(*volumes) * size_of::<u64>(),
            Self::Write { run, .. } | Self::Heal { run, .. } => run.bytes(),
            Self::Pool { .. } => POOL_RECORD_BYTES,
            Self::Prune { volumes } => usize::from(*volumes) * Tombstones::BYTES,
            Self::Compare { run, .. } => run.bytes().div_ceil(BLOCK) * DIGEST,
            Self::Flush { .. } | Self::Fetch { .. } | Self::Lost { .. } | Self::Discard { .. } => 0,
            Self::FetchVersion { .. } => BlockVersion::BYTES,
            Self::Mark => ReplicaMetadata::BYTES,
        }
    }

    /// Encodes the header.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; HEAD] {
        let none = Position::UNKNOWN;
        let (kind, run, position) = match *self {
            Self::Hello {
                incarnation,
                volumes,
            } => {
                let run = SectorRange {
                    volume: volumes,
                    first: incarnation.0,
                    sectors: 0,
                };
                (0, run, none)
            }
            Self::Write { run, position } => (1, run, position.unwrap_or(none)),
            Self::Flush {
                number,
                position,
                turns: barriers,
            } => {
                let run = SectorRange {
                    volume: barriers.into(),
                    first: number,
                    sectors: 0,
                };
                (2, run, position)
            }
            Self::Compare { number, run } => (3, run, Position { number, ..none }),
            Self::Mark => (4, SectorRange::NONE, none),
            Self::Fetch { number, run } => (5, run, Position { number, ..none }),
            Self::Lost { run, checksum } => {
                let number = checksum.into();
                (6, run, Position { number, ..none })
            }
            Self::Discard { run, position } => (16, run, position.unwrap_or(none)),
            Self::Pool { position } => (17, SectorRange::NONE, position.unwrap_or(none)),
            Self::Prune { volumes: volume } => (
                18,
                SectorRange {
                    volume,
                    ..SectorRange::NONE
                },
                none,
            ),
            Self::FetchVersion {
                number,
                run,
                snapshot,
            } => {
                let epoch = Epoch(snapshot.unwrap_or(0));
                (21, run, Position { epoch, number })
            }
            Self::Heal {
                run,
                snapshot: number,
            } => (20, run, Position { number, ..none }),
        };
        let mut bytes = [0; HEAD];
        (bytes[0], bytes[1]) = (kind, run.volume);
        bytes[4..8].copy_from_slice(&run.sectors.to_le_bytes());
        bytes[8..16].copy_from_slice(&run.first.to_le_bytes());
        bytes[16..24].copy_from_slice(&position.number.to_le_bytes());
        bytes[24..32].copy_from_slice(&position.epoch.0.to_le_bytes());
        bytes
    }

    /// The extension in the `head` of a `Flush` that begins a barrier: its barrier number.
    #[must_use]
    pub fn extension(head: &[u8]) -> u32 {
        let field = head.get(4..).and_then(<[u8]>::first_chunk);
        field.map_or(0, |it| u32::from_le_bytes(*it))
    }

    /// Puts an [extension](Self::extension) into an encoded head.
    pub(super) fn extend(head: &mut [u8], extension: u32) {
        head[4..8].copy_from_slice(&extension.to_le_bytes());
    }

    /// Decodes a header.
    ///
    /// # Errors
    /// [`Malformed`] if it is invalid, or names more than a [`SEGMENT`](super::SEGMENT) or [`MAX_GUEST_VOLUMES`]
    /// volumes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let (head, rest) = bytes.split_at_checked(HEAD).ok_or(Malformed::Short)?;
        Reader::new(rest).end()?;
        let ([start, first], [number, epoch]) = (load(head), load(&head[PAIR_BYTES..]));
        let [kind, volume, 0, 0, ..] = start.to_le_bytes() else {
            return Err(Malformed::Range);
        };
        let sectors = (start >> 32) as u32;
        let position = Position {
            epoch: Epoch(epoch),
            number,
        };
        let run = SectorRange {
            volume,
            first,
            sectors,
        };
        let is_segment = run.is_segment();
        let is_block = is_segment && run.is_aligned() && run.bytes() <= BLOCK;
        let advanced = Some(position).filter(|it| it.epoch.0 != 0);
        Ok(match kind {
            0 if usize::from(volume) <= MAX_GUEST_VOLUMES => Self::Hello {
                incarnation: Incarnation(first),
                volumes: volume,
            },
            1 if is_segment => Self::Write {
                run,
                position: advanced,
            },
            2 if volume <= 1 => Self::Flush {
                number: first,
                position,
                turns: volume == 1,
            },
            3 if is_segment => Self::Compare { number, run },
            4 => Self::Mark,
            5 if is_segment && run.bytes() <= BLOCK => Self::Fetch { number, run },
            6 if is_block => Self::Lost {
                run,
                checksum: number.try_into().map_err(|_| Malformed::Range)?,
            },
            16 if sectors > 0 && first.checked_add(sectors.into()).is_some() => Self::Discard {
                run,
                position: advanced,
            },
            17 => Self::Pool { position: advanced },
            18 if (1..=MAX_GUEST_VOLUMES).contains(&volume.into()) => {
                Self::Prune { volumes: volume }
            }
            20 if is_block => Self::Heal {
                run,
                snapshot: number,
            },
            21 if is_block => Self::FetchVersion {
                number,
                run,
                snapshot: Some(epoch).filter(|id| *id != 0),
            },
            _ => return Err(Malformed::Range),
        })
    }
}

impl ReplicaMetadata {
    /// Encodes the metadata, for the wire or the disk.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; _];
        let fits = self.put(&mut Writer::new(&mut bytes));
        debug_assert!(fits.is_ok(), "a mark is as long");
        bytes
    }

    /// Decodes the metadata at the start of `bytes`.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Option<Self> {
        whole(bytes.first_chunk::<{ Self::BYTES }>()?).ok()
    }
}
