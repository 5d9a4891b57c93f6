//! Has a board clone a snapshot, and sends it only the parts that are to differ from that.
//!
//! The board keeps an unfinished patch for a day, whatever has interrupted it. One with the same ID continues it.

use cluster_proto::ids::{BoardId, VolumeId};
use cluster_proto::service::jobs::{JobTask, NewSnapshot, ResumePoint};
use cluster_proto::service::volume_stream::{CHUNK, Record};
use storage::VolumeName;

use super::super::task::{BoardJob, wire_name};
use super::super::trouble::{stream_blocked, unresponsive};
use super::streams::Records;
use super::{ATTEMPTS, Attempt, open, send};
use crate::{Client, Result};

/// A part of a volume, and what it is to hold. Its offset and length are whole chunks.
pub enum Change {
    /// It gets these bytes.
    Data {
        /// Where it begins.
        offset: u64,
        /// Its contents.
        bytes: Vec<u8>,
    },
    /// It becomes zeros.
    Zeros {
        /// Where it begins.
        offset: u64,
        /// Its size in bytes.
        length: u64,
    },
    /// The next one is not there yet.
    Pending,
    /// There are no more.
    End,
}

/// The changes of a patch, in the order of their offsets.
pub trait Changes {
    /// Starts again with the first change at or after `offset`.
    fn start_at(&mut self, offset: u64);

    /// Waits no longer than a moment, since the board has to hear from the tool meanwhile.
    fn next(&mut self) -> Result<Change>;

    /// The bytes of data that are done, and their total.
    fn progress(&self) -> (u64, u64);
}

/// See [`JobTask::Patch`].
pub struct Patch<'a> {
    /// The name of the new volume.
    pub name: &'a VolumeName,
    /// Its ID, unless it becomes a snapshot.
    pub volume_id: VolumeId,
    /// Its size in MiB.
    pub mib: u32,
    /// The volume whose snapshot it starts from.
    pub volume: &'a VolumeName,
    /// The ID of that snapshot.
    pub base: u64,
    /// Identifies the changes, so that an interrupted patch can continue.
    pub id: u64,
    /// If set, the result becomes this snapshot of `volume`.
    pub snapshot: Option<NewSnapshot>,
}

impl Patch<'_> {
    /// Sends the changes to a board, and continues where an earlier attempt has stopped.
    pub fn run(
        &self,
        client: &mut Client,
        board: BoardId,
        changes: &mut dyn Changes,
    ) -> Result<()> {
        for _ in 0..ATTEMPTS {
            let mut jobs = vec![self.job(client, board)?];
            let renew = |client: &Client, board| self.job(client, board);
            let offset = open(client, &mut jobs, &renew)?[0].offset;
            if offset > 0 {
                client.note(format!(
                    "continuing the interrupted transfer of {}",
                    self.volume
                ));
            }
            changes.start_at(offset);
            let mut records = PatchRecords {
                changes,
                id: self.id,
                offset,
                resume_at: Some(offset),
                bytes: Vec::new(),
                sent: 0,
            };
            let meter = client.meter(self.volume.to_string());
            match send(client, &mut jobs, &mut records, &meter)? {
                Attempt::Done => return Ok(()),
                Attempt::Blocked(board) => return Err(stream_blocked(client, board)),
                Attempt::Interrupted(_) => {}
            }
        }
        Err(unresponsive(client, board))
    }

    fn job(&self, client: &Client, board: BoardId) -> Result<BoardJob> {
        let task = JobTask::Patch {
            name: wire_name(self.name),
            volume_id: self.volume_id,
            mib: self.mib,
            volume: wire_name(self.volume),
            base: self.base,
            id: self.id,
            snapshot: self.snapshot.clone(),
            cluster: client.key().cluster,
        };
        BoardJob::new(board, task)
    }
}

struct PatchRecords<'a> {
    changes: &'a mut dyn Changes,
    id: u64,
    /// The data that is being sent, its offset, and how much of it is sent.
    bytes: Vec<u8>,
    offset: u64,
    sent: usize,
    /// The resume point that follows that data.
    resume_at: Option<u64>,
}

/// A volume has fewer than 2^32 chunks.
fn chunks(bytes: u64) -> u32 {
    (bytes / CHUNK as u64) as u32
}

impl Records for PatchRecords<'_> {
    fn next_record(&mut self) -> Result<Record> {
        let chunk = chunks(self.offset + self.sent as u64);
        if self.sent < self.bytes.len() {
            self.sent += CHUNK;
            return Ok(Record::Data { chunk });
        }
        if let Some(offset) = self.resume_at.take() {
            return Ok(Record::Resume {
                point: ResumePoint {
                    offset,
                    ..ResumePoint::default()
                },
            });
        }
        Ok(match self.changes.next()? {
            Change::Data { offset, bytes } => {
                self.resume_at = Some(offset + bytes.len() as u64);
                (self.offset, self.sent) = (offset, 0);
                self.bytes = bytes;
                Record::Position { chunk }
            }
            Change::Zeros { offset, length } => Record::Changed {
                first: chunks(offset),
                count: chunks(length),
                is_zero: true,
            },
            Change::Pending => Record::Position { chunk },
            Change::End => Record::End {
                digest: hearth_pack::digest(&self.id.to_le_bytes()).0,
            },
        })
    }

    fn data(&self) -> &[u8] {
        &self.bytes[self.sent - CHUNK..self.sent]
    }

    fn progress(&self) -> (u64, u64) {
        self.changes.progress()
    }
}
