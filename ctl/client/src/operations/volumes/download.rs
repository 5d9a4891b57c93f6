//! Receives a volume, a snapshot, or the difference of two snapshots as a stream.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use cluster_proto::bulk::MIN_WINDOW;
use cluster_proto::ids::Span;
use cluster_proto::replication::block_version::BlockVersion;
use cluster_proto::service::jobs::{ChunkWindow, ExportMode, JobStatus, JobTask, Origin};
use cluster_proto::service::volume_stream::{CHUNK, Decoder, Record, TIMEOUT, is_zero, stream_of};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::disks::VolumeCopy;
use super::task::{BoardJob, CONNECT_TIMEOUT, wire_name};
use super::trouble::{stream_blocked, task_error};
use crate::cluster::bulk::{Arrival, Incoming, MAX_WAIT};
use crate::{Client, Code, Error, Result};

/// An ack follows this many frames, so that even the smallest window never runs dry.
const FRAMES_PER_ACK: u32 = MIN_WINDOW / 2;
/// How long an ack is delayed for further frames.
const ACK_DELAY: Span = Span::millis(1);

/// Where a volume's contents are written. The file must end at or before `offset`, so that holes read as zeros.
pub struct Destination<'a> {
    pub file: &'a File,
    /// The file's name in error messages.
    pub path: &'a Path,
    pub offset: u64,
}

impl Destination<'_> {
    /// Appends a hole for a volume of this size.
    pub fn extend(&self, size: u64) -> Result<()> {
        self.check(self.file.set_len(self.offset + size))
    }

    /// Writes the part of `data` that lies within a volume of `size` bytes.
    pub fn write(&self, at: u64, data: &[u8], size: u64) -> Result<()> {
        let length = size.saturating_sub(at).min(data.len() as u64) as usize;
        self.check(self.file.write_all_at(&data[..length], self.offset + at))
    }

    fn sync(&self) -> Result<()> {
        self.check(self.file.sync_data())
    }

    fn check(&self, result: std::io::Result<()>) -> Result<()> {
        result.map_err(|error| Error::file("write", self.path, error))
    }
}

/// A part of a volume in which two snapshots may differ. It consists of whole chunks of 64 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedRange {
    /// Its first byte.
    pub offset: u64,
    /// Its length.
    pub bytes: u64,
    /// True if it was discarded, and so reads as zeros.
    pub zero: bool,
}

/// What the name of a [`Download`] refers to.
#[derive(Clone, Copy, PartialEq)]
pub enum Dataset {
    /// The volume of that name.
    Volume,
    /// The volume's snapshot with this ID.
    Snapshot(u64),
    /// The template of that name.
    Template,
}

impl Dataset {
    /// As a job names it.
    pub fn origin(self, name: &VolumeName) -> Origin {
        let name = wire_name(name);
        match self {
            Self::Snapshot(id) => Origin::Snapshot { volume: name, id },
            Self::Volume => Origin::Volume { name },
            Self::Template => Origin::Template { name },
        }
    }
}

/// Takes each record's offset and length in bytes, and its data, which is a whole chunk or empty.
type Sink<'a> = dyn FnMut(u64, u64, &[u8]) -> Result<()> + 'a;

/// What a stream has carried besides data.
struct Received {
    ranges: Vec<ChangedRange>,
    version: BlockVersion,
}

/// What to read.
pub struct Download<'a> {
    /// The name of the volume or template.
    pub name: &'a VolumeName,
    /// The board, and the size of what is read.
    pub copy: VolumeCopy,
    /// What is read.
    pub dataset: Dataset,
    /// The ID of the snapshot to compare with.
    pub base: Option<u64>,
    /// What the board sends of it.
    pub mode: ExportMode,
}

impl Download<'_> {
    /// Writes the data to `to`. It returns the ranges that differ from a base, in order; without one, and in the mode
    /// `Ranges`, those that hold data.
    pub fn run(
        &self,
        client: &mut Client,
        to: Option<&Destination<'_>>,
    ) -> Result<Vec<ChangedRange>> {
        let size = self.copy.bytes;
        to.map_or(Ok(()), |to| to.extend(size))?;
        let meter = client.meter(format!("reading {}", self.name));
        let received = self.stream(client, None, &mut |offset, bytes, data| {
            meter.show_part(offset + bytes, size);
            to.filter(|_| !is_zero(data))
                .map_or(Ok(()), |to| to.write(offset, data, size))
        })?;
        to.map_or(Ok(()), Destination::sync)?;
        Ok(merged(received.ranges))
    }

    /// Fills `buffer` with the bytes from `offset` on, which is a multiple of [`CHUNK`].
    pub fn read_part(&self, client: &mut Client, offset: u64, buffer: &mut [u8]) -> Result<()> {
        self.read_versioned(client, offset, buffer).map(drop)
    }

    /// The same, and returns the version of the bytes. That matches nothing unless the mode is `Versioned`.
    pub fn read_versioned(
        &self,
        client: &mut Client,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<BlockVersion> {
        // A volume has fewer than 2^32 chunks.
        let window = ChunkWindow {
            first: (offset / CHUNK as u64) as u32,
            end: (offset + buffer.len() as u64).div_ceil(CHUNK as u64) as u32,
        };
        let board = client.board_name(self.copy.board);
        buffer.fill(0);
        let mut store = |at: u64, bytes: u64, data: &[u8]| {
            if data.is_empty() {
                return Ok(());
            }
            let part = at
                .checked_sub(offset)
                .and_then(|at| buffer.get_mut(at as usize..)?.get_mut(..bytes as usize));
            let part = part.ok_or_else(|| malformed(&board))?;
            part.copy_from_slice(&data[..part.len()]);
            Ok(())
        };
        Ok(self.stream(client, Some(window), &mut store)?.version)
    }

    fn stream(
        &self,
        client: &mut Client,
        window: Option<ChunkWindow>,
        sink: &mut Sink<'_>,
    ) -> Result<Received> {
        let (board, origin) = (self.copy.board, self.dataset.origin(self.name));
        let job = BoardJob::new(
            board,
            JobTask::Export {
                origin,
                base: self.base,
                mode: self.mode,
                window,
                cluster: client.key().cluster,
            },
        )?;
        // The request is not repeated later: a board that has restarted would begin a second stream with the same ID.
        let received = match job.poll(client)? {
            JobStatus::Failed { error } => Err(task_error(client, board, error)),
            _ => self.receive(client, job.request.id, sink),
        };
        job.cancel(client);
        received
    }

    fn receive(&self, client: &mut Client, job: u64, sink: &mut Sink<'_>) -> Result<Received> {
        let VolumeCopy { board, bytes: size } = self.copy;
        let mut stream = Incoming::new(client, board, stream_of(job));
        let mut decoder = Decoder::new(vec![0; CHUNK]);
        let (connected_by, board_name) =
            (client.deadline(CONNECT_TIMEOUT), client.board_name(board));
        let malformed = || malformed(&board_name);
        let (mut ranges, mut records, mut unacked) = (Vec::new(), 0u64, 0);
        let mut version = BlockVersion::default();
        while !client.is_cancelled() {
            let wait = if unacked == 0 { MAX_WAIT } else { ACK_DELAY };
            let arrival = stream
                .receive(client, &mut decoder, wait)?
                .map_err(|_| malformed())?;
            let now = client.now();
            unacked += u32::from(arrival == Arrival::Frame);
            while let Some((record, data)) = decoder.record() {
                let (first, count, zero) = match *record {
                    Record::Data { chunk } => (chunk, 1, false),
                    Record::Changed {
                        first,
                        count,
                        is_zero,
                    } => (first, count, is_zero),
                    Record::Position { chunk } => (chunk, 0, false),
                    Record::Version { version: sent } => {
                        version = sent;
                        (0, 0, false)
                    }
                    Record::End { .. } => return Ok(Received { ranges, version }),
                    Record::Failed { error } => return Err(task_error(client, board, error)),
                    Record::Resume { .. } => return Err(malformed()),
                };
                let offset = size.min(u64::from(first) * CHUNK as u64);
                let bytes = (size - offset).min(u64::from(count) * CHUNK as u64);
                if (self.base.is_some() || self.mode == ExportMode::Ranges) && bytes > 0 {
                    ranges.push(ChangedRange {
                        offset,
                        bytes,
                        zero,
                    });
                }
                sink(offset, bytes, data)?;
                records += 1;
                decoder.clear();
                stream
                    .receiver
                    .deliver(&mut decoder)
                    .map_err(|_| malformed())?;
            }
            if arrival == Arrival::Nothing || unacked >= FRAMES_PER_ACK {
                stream.ack(client)?;
                unacked = 0;
            }
            // The first record is a position, and comes even if no ack gets through.
            if records < 2 && connected_by.has_passed() {
                return Err(stream_blocked(client, board));
            }
            if stream.receiver.is_silent(now, TIMEOUT) {
                return Err(Code::Unreachable.error(format!("{board_name} no longer answers")));
            }
        }
        Err(Code::Cancelled.error("cancelled: no file was written"))
    }
}

fn malformed(board: &str) -> Error {
    Code::Failed.error(format!("{board} has sent a malformed stream"))
}

/// Sorts ranges, and joins neighbours of the same kind.
fn merged(mut ranges: Vec<ChangedRange>) -> Vec<ChangedRange> {
    ranges.sort_by_key(|it| it.offset);
    ranges.dedup_by(|next, last| {
        let continues = last.offset + last.bytes == next.offset && last.zero == next.zero;
        if continues {
            last.bytes += next.bytes;
        }
        continues
    });
    ranges
}
