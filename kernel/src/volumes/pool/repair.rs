//! Repairs the damaged blocks of one chunk with bytes that a tool has read from another board.
//!
//! This needs no running guest, and no agreement on which copy is newer: a block takes the bytes only if they have
//! its version and its checksum.

use alloc::vec::Vec;
use core::ops::Range;
use core::task::{Poll, ready};

use cluster_proto::replication::block_version::BlockVersion;
use cluster_proto::service::jobs::{JobError, Origin};
use cluster_proto::service::volume_stream::Record;
use storage::requests::{Client, Requests, Sectors};
use storage::{BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, DatasetId, Error, Pool};

use super::edits;
use super::host::{JobHost, ensure, job_error};
use crate::replication::block_version;
use crate::volumes::jobs::allocate;

/// Sets of blocks have a bit for each block of the chunk.
#[derive(Clone, Copy, PartialEq)]
enum Step {
    Receive,
    Inspect,
    Rewrite { damaged: u32, left: u32 },
    Confirm { damaged: u32 },
}

pub struct Repair {
    dataset: DatasetId,
    blocks: Range<u32>,
    /// The other board's bytes. A stream leaves out a chunk of zeros.
    candidate: Vec<u8>,
    version: BlockVersion,
    step: Step,
}

impl Repair {
    pub fn new(
        pool: &Pool,
        origin: &Origin,
        chunk: u32,
        version: BlockVersion,
    ) -> Result<Self, JobError> {
        let dataset = edits::resolve(pool, origin).map_err(job_error)?;
        let (first, end) = (
            chunk.saturating_mul(CHUNK_BLOCKS),
            dataset.properties.blocks,
        );
        ensure(first < end, JobError::Invalid)?;
        Ok(Self {
            dataset: dataset.id,
            blocks: first..end.min(first + CHUNK_BLOCKS),
            candidate: allocate(0, CHUNK_BYTES)?,
            version,
            step: Step::Receive,
        })
    }

    /// True until the stream has ended.
    pub fn is_receiving(&self) -> bool {
        self.step == Step::Receive
    }

    /// Takes the stream's next record.
    pub fn accept(&mut self, record: &Record, data: &[u8]) -> Result<(), JobError> {
        ensure(self.is_receiving(), JobError::Invalid)?;
        match record {
            Record::Data { chunk: 0 } if data.len() == CHUNK_BYTES => {
                self.candidate.copy_from_slice(data);
            }
            Record::End { .. } => self.step = Step::Inspect,
            Record::Position { .. } | Record::Resume { .. } => {}
            _ => return Err(JobError::Invalid),
        }
        Ok(())
    }

    /// It succeeds even if some blocks stay damaged. The board's damage log says which.
    pub fn poll(&mut self, host: &mut dyn JobHost, client: Client) -> Poll<Result<(), JobError>> {
        let queue = host.queue();
        self.step = match self.step {
            Step::Receive => return Poll::Pending,
            Step::Inspect => {
                let damaged = ready!(self.read(queue, client))?;
                let left = damaged;
                Step::Rewrite { damaged, left }
            }
            Step::Rewrite { .. } if queue.pool().is_repairing() => return Poll::Pending,
            Step::Rewrite { damaged, left: 0 } => Step::Confirm { damaged },
            Step::Rewrite { damaged, left } => {
                let index = left.trailing_zeros();
                let data = &self.candidate[index as usize * BLOCK_BYTES..][..BLOCK_BYTES];
                let block = self.blocks.start + index;
                let started = queue.with_pool(|pool, io| {
                    let own = block_version(pool, io, self.dataset, block..block + 1)?;
                    match own.matches(&self.version) {
                        true => pool.repair(io, self.dataset, block, data),
                        false => Err(Error::Damaged),
                    }
                });
                // Reading it back shows any other error.
                if started == Err(Error::Busy) {
                    return Poll::Pending;
                }
                let left = left & (left - 1);
                Step::Rewrite { damaged, left }
            }
            Step::Confirm { damaged } => {
                let bad = ready!(self.read(queue, client))?;
                let sound = ((1 << self.blocks.len()) - 1) & !bad;
                host.report_damage(self.dataset, self.blocks.start, bad);
                host.report_repair(self.dataset, self.blocks.start, sound, damaged & sound);
                return Poll::Ready(Ok(()));
            }
        };
        Poll::Pending
    }

    /// Reads the chunk, and returns its damaged blocks.
    fn read(&self, queue: &mut Requests, client: Client) -> Poll<Result<u32, JobError>> {
        if let Some(read) = queue.take_completion(client) {
            return Poll::Ready(match read.result {
                Ok(()) | Err(Error::Damaged) => Ok(read.bad),
                Err(error) => Err(job_error(error)),
            });
        }
        if queue.outstanding(client) == 0 {
            // If the queue is busy, the next poll comes here again.
            let _ = queue.read(
                client,
                0,
                Sectors::of_blocks(self.dataset, self.blocks.clone()),
            );
        }
        Poll::Pending
    }
}
