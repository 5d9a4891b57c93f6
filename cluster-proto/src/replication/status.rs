//! What another board says of its replica. A later word has all that an earlier one had, so that none has to arrive.

use super::queue::SectorRange;
use super::{MAX_COMPARISONS, Position, ReplicaMetadata};
use crate::bulk::frame::MAX_REPLY;
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer, choice, record, whole};

choice! {
    /// How the other board stands to what it is sent.
    FollowerHealth {
        /// It takes it.
        Ready = 0,
        /// It has no such volumes, or smaller ones.
        NoVolumes = 1,
        /// Its disk has failed.
        DiskFailed = 2,
        /// What came was no record.
        Malformed = 3,
    }
}

record! {
    /// Which blocks of a piece differ.
    Differing {
        /// The number of the comparison; zero: none.
        number: u64,
        /// A bit for each block.
        blocks: u16,
    }
}

impl Copy for Differing {}

impl Differing {
    const NONE: Self = Self {
        number: 0,
        blocks: 0,
    };
}

/// The last writes that a replica has got. The owner that sent them may have been lost before the third replica had
/// them, and if that is the next owner it does not know where to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tail {
    /// It does not know them: its board has restarted, say.
    Unknown,
    /// This is the first that was not compared yet.
    Next(SectorRange),
    /// All were.
    Empty,
}

impl Wire for Tail {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        let (kind, run) = match *self {
            Self::Unknown => (0_u8, SectorRange::NONE),
            Self::Next(run) => (1, run),
            Self::Empty => (2, SectorRange::NONE),
        };
        kind.put(to)?;
        run.volume.put(to)?;
        run.first.put(to)?;
        run.sectors.put(to)
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let kind = u8::get(from)?;
        let run = SectorRange {
            volume: Wire::get(from)?,
            first: Wire::get(from)?,
            sectors: Wire::get(from)?,
        };
        match kind {
            0 => Ok(Self::Unknown),
            1 if run.is_segment() => Ok(Self::Next(run)),
            2 => Ok(Self::Empty),
            _ => Err(Malformed::Range),
        }
    }
}

/// What the other board says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerStatus {
    /// Whether it takes what it is sent.
    pub standing: FollowerHealth,
    /// Which write it had last when the stream began.
    pub position: Position,
    /// What stood on its disk then.
    pub mark: ReplicaMetadata,
    /// The last flush that is done.
    pub flushed: u64,
    /// How many marks of this stream its disk has.
    pub marked: u32,
    /// What it had got last when the stream began, as far as that was not compared since.
    pub tail: Tail,
    /// The last comparisons.
    pub compared: [Differing; MAX_COMPARISONS],
}

record! {
    /// What follows a word if the owner's `Hello` was [extended](super::record::EXTENDED).
    #[derive(Copy)]
    Extension {
        /// The [turn number](super::intents) that the disk had when the stream began.
        barrier_number: u32,
        /// The flush of the last turn whose checksums and turn number are durable.
        saved: u64,
    }
}

/// Bytes of a slice: two are a sector, and each passes any network whole.
pub const SLICE: usize = 256;
/// What a slice begins with, and no word does.
const SLICE_KIND: u8 = 0xff;
/// Bytes before those of a slice.
const SLICE_HEAD: usize = 10;
const _: () = assert!(SLICE_HEAD + SLICE <= MAX_REPLY);

/// A part of the sectors that the owner has [asked for](super::record::Record::Fetch).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slice<'a> {
    /// The number of the question.
    pub number: u64,
    /// Which part.
    pub index: u8,
    /// None: the disk cannot read them.
    pub bytes: Option<&'a [u8; SLICE]>,
}

impl<'a> Slice<'a> {
    /// As it is sent, in `buffer`.
    pub fn to_bytes<'r>(&self, buffer: &'r mut [u8; MAX_REPLY]) -> &'r [u8] {
        let bytes = self.bytes.map_or(&[][..], |it| it);
        (buffer[0], buffer[1]) = (SLICE_KIND, self.index);
        buffer[2..SLICE_HEAD].copy_from_slice(&self.number.to_le_bytes());
        buffer[SLICE_HEAD..][..bytes.len()].copy_from_slice(bytes);
        &buffer[..SLICE_HEAD + bytes.len()]
    }

    /// Reads one; none if that is none.
    #[must_use]
    pub fn from_bytes(bytes: &'a [u8]) -> Option<Self> {
        let (&[SLICE_KIND, index, ref number @ ..], bytes) =
            bytes.split_first_chunk::<SLICE_HEAD>()?
        else {
            return None;
        };
        Some(Self {
            number: u64::from_le_bytes(*number),
            index,
            bytes: match bytes {
                [] => None,
                _ => Some(bytes.try_into().ok()?),
            },
        })
    }
}

/// Bytes of a word.
pub const STATUS_BYTES: usize = 1 + 16 + ReplicaMetadata::BYTES + 8 + 4 + 14 + MAX_COMPARISONS * 10;
const _: () = assert!(STATUS_BYTES <= MAX_REPLY);

impl FollowerStatus {
    /// Before anything has come.
    #[must_use]
    pub fn new(standing: FollowerHealth, position: Position, metadata: ReplicaMetadata) -> Self {
        Self {
            standing,
            position,
            mark: metadata,
            flushed: 0,
            marked: 0,
            tail: Tail::Unknown,
            compared: [Differing::NONE; MAX_COMPARISONS],
        }
    }

    /// As it is sent.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; STATUS_BYTES] {
        let mut bytes = [0; STATUS_BYTES];
        let mut to = Writer::new(&mut bytes);
        let fits = self
            .standing
            .put(&mut to)
            .and(self.position.put(&mut to))
            .and(self.mark.put(&mut to))
            .and(self.flushed.put(&mut to))
            .and(self.marked.put(&mut to))
            .and(self.tail.put(&mut to))
            .and(self.compared.iter().try_for_each(|it| it.put(&mut to)));
        debug_assert!(fits.is_ok(), "a word is as long");
        bytes
    }

    /// As it is sent, in `buffer`, followed by its extension if it has one.
    pub fn to_extended<'r>(
        &self,
        extension: Option<Extension>,
        buffer: &'r mut [u8; MAX_REPLY],
    ) -> &'r [u8] {
        let mut to = Writer::new(buffer);
        let fits = to.put(&self.to_bytes());
        let fits = fits.and(extension.map_or(Ok(()), |it| it.put(&mut to)));
        debug_assert!(fits.is_ok(), "an extension is short");
        let length = to.used();
        &buffer[..length]
    }

    /// Reads a word and its extension, if it has one.
    ///
    /// # Errors
    /// [`Malformed`] if the bytes are neither.
    pub fn from_extended(bytes: &[u8]) -> Result<(Self, Option<Extension>), Malformed> {
        let (status, rest) = bytes
            .split_at_checked(STATUS_BYTES)
            .ok_or(Malformed::Short)?;
        let extension = (!rest.is_empty()).then(|| whole(rest));
        Ok((Self::from_bytes(status)?, extension.transpose()?))
    }

    /// Reads a word.
    ///
    /// # Errors
    /// [`Malformed`] if it is none.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut from = Reader::new(bytes);
        let mut status = Self::new(
            Wire::get(&mut from)?,
            Wire::get(&mut from)?,
            Wire::get(&mut from)?,
        );
        status.flushed = Wire::get(&mut from)?;
        status.marked = Wire::get(&mut from)?;
        status.tail = Wire::get(&mut from)?;
        for compared in &mut status.compared {
            *compared = Wire::get(&mut from)?;
        }
        from.end()?;
        Ok(status)
    }
}
