//! What an owner sends: records, one behind another. Each begins with a chunk of its stream, and goes on in as many as
//! it needs.
//!
//! ```text
//!  0      1        2   4         8       16       24      32
//! ┌──────┬────────┬───┬─────────┬───────┬────────┬───────┬─────────┐
//! │ kind │ volume │ 0 │ sectors │ first │ number │ epoch │ payload │
//! └──────┴────────┴───┴─────────┴───────┴────────┴───────┴─────────┘
//! ```
//! Little-endian. What a kind has no use for is zero.
//!
//! `Hello` and `Flush` have no use for `sectors`, and release `d9584c5` ignores the field there. It carries their
//! [extension](Record::extension). An owner sends `Lost` and `Settle` only to a board that has answered the extension.

use super::queue::SectorRange;
use super::{BLOCK, Position, ReplicaMetadata};
use crate::ids::{Epoch, Incarnation};
use crate::manifest::MAX_DISKS;
use crate::wire::codec::{Malformed, Reader, Wire, Writer, whole};

/// Bytes before the payload.
pub const HEAD: usize = 32;
/// Bytes of a block's digest.
pub const DIGEST: usize = 8;

/// The extension of a `Hello`: the owner numbers its turns and understands an extended [word](super::word::Extension).
pub const EXTENDED: u32 = 1;

/// A record's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    /// The first: for which life of the other board this is, and how many volumes there are. Their sectors follow, 8
    /// bytes for each.
    Hello {
        /// That life.
        incarnation: Incarnation,
        /// How many volumes.
        volumes: u8,
    },
    /// Sectors to be written; they follow.
    Write {
        /// Where.
        run: SectorRange,
        /// Which write it is; none if it only repairs.
        position: Option<Position>,
    },
    /// What came before is to be made durable. The other end then stands where the owner does.
    Flush {
        /// Its number, which grows.
        number: u64,
        /// Where the owner stands.
        position: Position,
        /// A [turn](super::changes) begins.
        turns: bool,
    },
    /// Sectors to be compared; the digests of their blocks follow.
    Compare {
        /// Its number, which grows.
        number: u64,
        /// Which.
        run: SectorRange,
    },
    /// What the disk is to say of its replica. It follows.
    Mark,
    /// Sectors that the owner wants to have, a block at most. They come as [slices](super::word::Slice).
    Fetch {
        /// Its number, which grows.
        number: u64,
        /// Which.
        run: SectorRange,
    },
    /// No replica has the right bytes of a block. Whatever the disk holds there is to fail its checksum.
    Lost {
        /// The block.
        run: SectorRange,
        /// The checksum of the right bytes.
        checksum: u32,
    },
    /// A comparison has ended, and the checksums that it covered are [settled](super::intents).
    Settle {
        /// It covered all of the volumes, not just what had changed.
        is_whole: bool,
    },
}

impl Record {
    /// Bytes that follow it.
    #[must_use]
    pub fn payload(&self) -> usize {
        match self {
            Self::Hello { volumes, .. } => usize::from(*volumes) * size_of::<u64>(),
            Self::Write { run, .. } => run.bytes(),
            Self::Compare { run, .. } => run.bytes().div_ceil(BLOCK) * DIGEST,
            Self::Flush { .. } | Self::Fetch { .. } | Self::Lost { .. } | Self::Settle { .. } => 0,
            Self::Mark => ReplicaMetadata::BYTES,
        }
    }

    /// As it is sent.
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
            Self::Settle { is_whole } => {
                let number = is_whole.into();
                (7, SectorRange::NONE, Position { number, ..none })
            }
        };
        let mut bytes = [0; HEAD];
        (bytes[0], bytes[1]) = (kind, run.volume);
        bytes[4..8].copy_from_slice(&run.sectors.to_le_bytes());
        bytes[8..16].copy_from_slice(&run.first.to_le_bytes());
        bytes[16..24].copy_from_slice(&position.number.to_le_bytes());
        bytes[24..32].copy_from_slice(&position.epoch.0.to_le_bytes());
        bytes
    }

    /// The extension in the `head` of a `Hello` ([`EXTENDED`] or 0) or of a `Flush` that begins a turn (its turn number
    /// or 0).
    #[must_use]
    pub fn extension(head: &[u8]) -> u32 {
        let field = head.get(4..).and_then(<[u8]>::first_chunk);
        field.map_or(0, |it| u32::from_le_bytes(*it))
    }

    /// Puts an [extension](Self::extension) into an encoded head.
    pub(super) fn extend(head: &mut [u8], extension: u32) {
        head[4..8].copy_from_slice(&extension.to_le_bytes());
    }

    /// Reads the head of a record.
    ///
    /// # Errors
    /// [`Malformed`] if it is none, or of more than a [`PIECE`](super::PIECE) or [`MAX_DISKS`] volumes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut from = Reader::new(bytes);
        let [kind, volume, 0, 0] = from.array()? else {
            return Err(Malformed::Range);
        };
        let (sectors, first) = (u32::get(&mut from)?, u64::get(&mut from)?);
        let number = u64::get(&mut from)?;
        let position = Position {
            epoch: Epoch::get(&mut from)?,
            number,
        };
        from.end()?;
        let run = SectorRange {
            volume,
            first,
            sectors,
        };
        let is_segment = run.is_segment();
        Ok(match kind {
            0 if usize::from(volume) <= MAX_DISKS => Self::Hello {
                incarnation: Incarnation(first),
                volumes: volume,
            },
            1 if is_segment => Self::Write {
                run,
                position: Some(position).filter(|it| it.epoch.0 != 0),
            },
            2 if volume <= 1 => Self::Flush {
                number: first,
                position,
                turns: volume == 1,
            },
            3 if is_segment => Self::Compare { number, run },
            4 => Self::Mark,
            5 if is_segment && run.bytes() <= BLOCK => Self::Fetch { number, run },
            6 if is_segment && run.is_aligned() && run.bytes() <= BLOCK => Self::Lost {
                run,
                checksum: number.try_into().map_err(|_| Malformed::Range)?,
            },
            7 if number <= 1 => Self::Settle {
                is_whole: number == 1,
            },
            _ => return Err(Malformed::Range),
        })
    }
}

impl ReplicaMetadata {
    /// As it is sent, and stands on a disk.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; _];
        let fits = self.put(&mut Writer::new(&mut bytes));
        debug_assert!(fits.is_ok(), "a mark is as long");
        bytes
    }

    /// The mark that `bytes` begins with, as a disk keeps it; more may follow.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Option<Self> {
        whole(bytes.first_chunk::<{ Self::BYTES }>()?).ok()
    }
}
