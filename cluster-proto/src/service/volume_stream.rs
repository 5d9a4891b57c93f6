//! The records in which a [bulk stream](crate::bulk) carries a volume's import or export.
//!
//! A record's header fills one frame. The blocks of a [`Record::Data`] follow in further frames, without those that
//! hold only zeros. In this module a *chunk* is [`CHUNK`] bytes of the volume, and a chunk of the stream is a *frame*.

use core::convert::Infallible;
use core::ops::Range;

use super::jobs::{JobError, ResumePoint};
use crate::bulk::frame::StreamId;
use crate::bulk::{MAX_RING, Sink, Source};
use crate::ids::{Epoch, GuestId, MigrationId, Span};
use crate::replication::block_version::BlockVersion;
use crate::state::types::Digest;
use crate::wire::codec::{Malformed, Reader, Wire as _, Writer, tagged};

/// The bytes of a chunk, which a disk reads or writes at once.
pub const CHUNK: usize = 64 << 10;
/// How often a sender sends a [`Record::Position`] while it finds nothing else to send.
pub const POSITION_INTERVAL: Span = Span::millis(250);
/// How long either end waits for a silent peer.
pub const TIMEOUT: Span = Span::millis(30_000);

/// The unit in which zeros are left out, in bytes.
const BLOCK: usize = CHUNK / u16::BITS as usize;
/// The longest header: a [`Record::Version`] and the mask of blocks.
const MAX_HEADER: usize = 1 + BlockVersion::BYTES + 2;
/// Takes the place of the guest in a stream's ID.
const NO_GUEST: GuestId = GuestId(u16::MAX - 1);

/// The stream of an import or export. Each board gets a job of its own, since frames do not name their sender.
#[must_use]
pub const fn stream_of(job: u64) -> StreamId {
    StreamId {
        guest: NO_GUEST,
        epoch: Epoch(job),
        id: MigrationId::of_file(job),
    }
}

/// The job that a stream belongs to, if any.
#[inline]
#[must_use]
pub fn job_of(stream: StreamId) -> Option<u64> {
    (stream.guest == NO_GUEST).then_some(stream.epoch.0)
}

/// The ID of the template or volume that an import with this final digest makes. It is never 0.
#[must_use]
pub fn content_id(digest: &Digest) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = *digest;
    u64::from_le_bytes([a, b, c, d, e, f, g, h]).max(1)
}

/// True if all bytes are zero.
#[must_use]
pub fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 512] = [0; _];
    bytes
        .chunks(ZEROS.len())
        .all(|part| *part == ZEROS[..part.len()])
}

tagged! {
    /// One step of a transfer. An import sends its chunks in order; an export as the disk delivers them.
    #[derive(Copy)]
    Record {
        /// The contents of a chunk.
        0 => Data {
            /// Its number.
            chunk: u32,
        },
        /// Chunks that differ from the base, and whose contents are not sent. A patch takes only those of zeros.
        1 => Changed {
            /// The first one.
            first: u32,
            /// How many.
            count: u32,
            /// True if they have been discarded.
            is_zero: bool,
        },
        /// The sender is alive, and has come this far.
        2 => Position {
            /// The next chunk that it looks at.
            chunk: u32,
        },
        /// The point from which an import starts, or from which a later one could.
        3 => Resume {
            /// That point.
            point: ResumePoint,
        },
        /// The transfer is complete.
        4 => End {
            /// The digest of all that was imported; zeros for an export.
            digest: Digest,
        },
        /// An export has failed.
        5 => Failed {
            /// Why.
            error: JobError,
        },
        /// Precedes the end of a [versioned](super::jobs::ExportMode::Versioned) export.
        6 => Version {
            /// A version that all blocks of the chunk had when they were read.
            version: BlockVersion,
        },
    }
}

/// Turns one record at a time into frames. `B` is a buffer of [`CHUNK`] bytes.
pub struct Encoder<B> {
    header: [u8; MAX_HEADER],
    /// 0 once the header has been sent.
    header_bytes: usize,
    buffer: B,
    unsent: Range<usize>,
}

impl<B: AsMut<[u8]>> Encoder<B> {
    /// An encoder without a record.
    pub fn new(buffer: B) -> Self {
        Self {
            header: [0; _],
            header_bytes: 0,
            buffer,
            unsent: 0..0,
        }
    }

    /// True if the sender has taken all of the last record.
    pub fn is_empty(&self) -> bool {
        self.header_bytes == 0 && self.unsent.is_empty()
    }

    /// Takes the next record. `data` is empty except for [`Record::Data`], where it is padded with zeros.
    ///
    /// # Panics
    /// If the encoder is not empty, or `data` is longer than a chunk.
    pub fn put(&mut self, record: &Record, data: &[u8]) {
        assert!(self.is_empty() && data.len() <= CHUNK);
        let (mut blocks, mut length) = (0u16, 0);
        for (index, block) in data.chunks(BLOCK).enumerate().filter(|it| !is_zero(it.1)) {
            let (copy, padding) = self.buffer.as_mut()[length..][..BLOCK].split_at_mut(block.len());
            copy.copy_from_slice(block);
            padding.fill(0);
            blocks |= 1 << index;
            length += BLOCK;
        }
        let mut to = Writer::new(&mut self.header);
        let fits = record
            .put(&mut to)
            .and_then(|()| blocks.put(&mut to))
            .is_ok();
        assert!(fits);
        (self.header_bytes, self.unsent) = (to.used(), 0..length);
    }
}

impl<B: AsMut<[u8]>> Source for Encoder<B> {
    type Error = Infallible;

    fn peek(&mut self, _max: usize) -> Result<&[u8], Infallible> {
        Ok(match self.header_bytes {
            0 => &self.buffer.as_mut()[self.unsent.clone()],
            length => &self.header[..length],
        })
    }

    fn consume(&mut self, count: usize) {
        if core::mem::take(&mut self.header_bytes) == 0 {
            self.unsent.start += count;
        }
    }
}

/// Assembles one record at a time, and withholds credit until it has been taken. `B` is a buffer of [`CHUNK`] bytes.
pub struct Decoder<B> {
    /// The frames that may be in flight while no record is waiting.
    pub credit: u32,
    record: Option<Record>,
    buffer: B,
    /// The blocks that have not arrived in full, a bit each.
    missing: u16,
    /// The bytes that have arrived of the first of those.
    received: usize,
}

impl<B: AsRef<[u8]>> Decoder<B> {
    /// A decoder at the start of a stream.
    pub fn new(buffer: B) -> Self {
        Self {
            credit: MAX_RING as u32,
            record: None,
            buffer,
            missing: 0,
            received: 0,
        }
    }

    /// The complete record that is waiting, with a whole chunk if it is data. Its numbers have not been checked.
    pub fn record(&self) -> Option<(&Record, &[u8])> {
        let record = self.record.as_ref().filter(|_| self.missing == 0)?;
        let is_data = matches!(record, Record::Data { .. });
        Some((record, if is_data { self.buffer.as_ref() } else { &[] }))
    }

    /// Drops that record. The receiver should [deliver](crate::bulk::Receiver::deliver) next.
    pub fn clear(&mut self) {
        self.record.take_if(|_| self.missing == 0);
    }
}

impl<B: AsRef<[u8]> + AsMut<[u8]>> Sink for Decoder<B> {
    type Error = Malformed;

    fn capacity(&self) -> Option<u32> {
        Some(if self.record().is_some() {
            0
        } else {
            self.credit
        })
    }

    fn write(&mut self, mut frame: &[u8]) -> Result<(), Malformed> {
        let buffer = self.buffer.as_mut();
        if self.record.is_none() {
            let mut from = Reader::new(frame);
            let (record, blocks) = (Record::get(&mut from)?, u16::get(&mut from)?);
            from.end()?;
            if let Record::Data { .. } = record {
                let absent = buffer
                    .chunks_mut(BLOCK)
                    .enumerate()
                    .filter(|it| blocks >> it.0 & 1 == 0);
                absent.for_each(|(_, block)| block.fill(0));
            } else if blocks != 0 {
                return Err(Malformed::Range);
            }
            (self.record, self.missing) = (Some(record), blocks);
            return Ok(());
        }
        while !frame.is_empty() {
            let block = buffer
                .chunks_mut(BLOCK)
                .nth(self.missing.trailing_zeros() as usize)
                .ok_or(Malformed::Long)?;
            let part;
            (part, frame) = frame.split_at(frame.len().min(BLOCK - self.received));
            block[self.received..][..part.len()].copy_from_slice(part);
            self.received = (self.received + part.len()) % BLOCK;
            if self.received == 0 {
                self.missing &= self.missing - 1;
            }
        }
        Ok(())
    }
}
