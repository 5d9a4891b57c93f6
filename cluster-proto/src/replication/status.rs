//! What a follower sends to the owner besides acks: its status, and slices of fetched blocks.
//!
//! A status is cumulative, so a lost one is covered by the next.

use super::pool_messages::PoolStatus;
use super::{MAX_COMPARISONS, Position, ReplicaMetadata};
use crate::bulk::frame::MAX_REPLY;
use crate::wire::codec::{Malformed, Reader, Wire, Writer, choice, record};

choice! {
    /// Whether a follower can apply what it is sent.
    FollowerHealth {
        /// The follower applies the stream.
        Ready = 0,
        /// The follower lacks the volumes, or they are too small.
        NoVolumes = 1,
        /// The follower's disk has failed.
        DiskFailed = 2,
        /// The follower has received an invalid record.
        Malformed = 3,
    }
}

/// The result of comparing one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Differing {
    /// The number of the comparison, or zero in an unused entry.
    pub number: u64,
    /// A bit for each block that differs.
    pub blocks: u16,
    /// Those of them that a pool cannot read, outside a resync. They follow the [`Extension`], unless no result of the
    /// status has any.
    pub damaged: u16,
}

impl Differing {
    const NONE: Self = Self {
        number: 0,
        blocks: 0,
        damaged: 0,
    };
}

/// The state of a follower's replica, and its progress in the current stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerStatus {
    /// Whether the follower can apply the stream.
    pub standing: FollowerHealth,
    /// The replica's position when the stream began.
    pub position: Position,
    /// The replica's metadata when the stream began.
    pub mark: ReplicaMetadata,
    /// The number of the last completed flush.
    pub flushed: u64,
    /// The number of this stream's metadata writes that are durable.
    pub marked: u32,
    /// The results of the latest comparisons, newest first.
    pub compared: [Differing; MAX_COMPARISONS],
}

record! {
    /// Follows a status once the follower has taken the owner's `Hello`.
    #[derive(Copy)]
    Extension {
        /// The [barrier number](super::barriers) that the disk had when the stream began.
        barrier_number: u32,
        /// The flush of the last barrier whose number is durable.
        saved: u64,
        /// The state of the follower's pool.
        pool: PoolStatus,
    }
}

/// The first byte of a [`DiskProgress`].
const DISK_PROGRESS_KIND: u8 = 0xfc;

/// How many requests the disk of a busy follower has completed since its boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DiskProgress(pub u64);

impl DiskProgress {
    pub fn to_bytes(self) -> [u8; 9] {
        let mut bytes = [DISK_PROGRESS_KIND; _];
        bytes[1..].copy_from_slice(&self.0.to_le_bytes());
        bytes
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let count = bytes.strip_prefix(&[DISK_PROGRESS_KIND])?;
        Some(Self(u64::from_le_bytes(count.try_into().ok()?)))
    }
}

/// The length of a slice, in bytes: half a sector, which passes any network unfragmented.
pub const SLICE: usize = 256;
/// The first byte of a slice. No status begins with it.
const SLICE_KIND: u8 = 0xff;
/// The length of a slice's header, in bytes.
const SLICE_HEAD: usize = 10;
const _: () = assert!(SLICE_HEAD + SLICE <= MAX_REPLY);

/// A part of the sectors that the owner has [asked for](super::record::Record::Fetch).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slice<'a> {
    /// The number of the fetch.
    pub number: u64,
    /// The index of this slice.
    pub index: u8,
    /// The data, or `None` if the follower's copy is damaged.
    pub bytes: Option<&'a [u8; SLICE]>,
}

impl<'a> Slice<'a> {
    /// Encodes the slice into `buffer`.
    pub fn to_bytes<'r>(&self, buffer: &'r mut [u8; MAX_REPLY]) -> &'r [u8] {
        let bytes = self.bytes.map_or(&[][..], |it| it);
        (buffer[0], buffer[1]) = (SLICE_KIND, self.index);
        buffer[2..SLICE_HEAD].copy_from_slice(&self.number.to_le_bytes());
        buffer[SLICE_HEAD..][..bytes.len()].copy_from_slice(bytes);
        &buffer[..SLICE_HEAD + bytes.len()]
    }

    /// Decodes a slice. Returns `None` if the bytes are something else.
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

/// The encoded length of a status, without its extension.
pub const STATUS_BYTES: usize = 1 + 16 + ReplicaMetadata::BYTES + 8 + 4 + MAX_COMPARISONS * 10;
const _: () = assert!(STATUS_BYTES <= MAX_REPLY);

impl FollowerStatus {
    /// The status at the start of a stream.
    #[must_use]
    pub fn new(standing: FollowerHealth, position: Position, metadata: ReplicaMetadata) -> Self {
        Self {
            standing,
            position,
            mark: metadata,
            flushed: 0,
            marked: 0,
            compared: [Differing::NONE; MAX_COMPARISONS],
        }
    }

    /// Encodes the status.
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
            .and(
                self.compared
                    .iter()
                    .try_for_each(|it| it.number.put(&mut to).and(it.blocks.put(&mut to))),
            );
        debug_assert!(fits.is_ok(), "a word is as long");
        bytes
    }

    /// Encodes the status into `buffer`, followed by the extension if there is one.
    pub fn to_extended<'r>(
        &self,
        extension: Option<Extension>,
        buffer: &'r mut [u8; MAX_REPLY],
    ) -> &'r [u8] {
        let mut to = Writer::new(buffer);
        let fits = to.put(&self.to_bytes());
        let mut fits = fits.and(extension.map_or(Ok(()), |it| it.put(&mut to)));
        if extension.is_some() && self.compared.iter().any(|it| it.damaged != 0) {
            fits = fits.and(
                self.compared
                    .iter()
                    .try_for_each(|it| it.damaged.put(&mut to)),
            );
        }
        debug_assert!(fits.is_ok(), "an extension is short");
        let length = to.used();
        &buffer[..length]
    }

    /// Decodes a status, and its extension if it has one.
    ///
    /// # Errors
    /// [`Malformed`] if either is invalid.
    pub fn from_extended(bytes: &[u8]) -> Result<(Self, Option<Extension>), Malformed> {
        let (status, rest) = bytes
            .split_at_checked(STATUS_BYTES)
            .ok_or(Malformed::Short)?;
        let mut status = Self::from_bytes(status)?;
        if rest.is_empty() {
            return Ok((status, None));
        }
        let mut from = Reader::new(rest);
        let extension = Extension::get(&mut from)?;
        if from.end().is_err() {
            for compared in &mut status.compared {
                compared.damaged = Wire::get(&mut from)?;
            }
        }
        from.end()?;
        Ok((status, Some(extension)))
    }

    /// Decodes a status without an extension.
    ///
    /// # Errors
    /// [`Malformed`] if it is invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut from = Reader::new(bytes);
        let mut status = Self::new(
            Wire::get(&mut from)?,
            Wire::get(&mut from)?,
            Wire::get(&mut from)?,
        );
        status.flushed = Wire::get(&mut from)?;
        status.marked = Wire::get(&mut from)?;
        for compared in &mut status.compared {
            compared.number = Wire::get(&mut from)?;
            compared.blocks = Wire::get(&mut from)?;
        }
        from.end()?;
        Ok(status)
    }
}
