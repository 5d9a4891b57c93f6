//! Walks a dataset, or its difference from a snapshot, and reads ahead what has to be sent.

use cluster_proto::manifest::MAX_GUEST_VOLUMES;
use cluster_proto::replication::block_version::BlockVersion;
use cluster_proto::service::jobs::{ChunkWindow, ExportMode, JobError, Origin};
use cluster_proto::service::volume_stream::Record;
use storage::dataset_info::find_snapshot;
use storage::requests::{Client, Requests, Sectors};
use storage::{CHUNK_BLOCKS, Changed, DatasetId, Error, Pool};

use super::edits;
use super::host::{JobHost, ensure, job_error};
use crate::replication::block_version;

/// The reads that a stream has in flight or waiting. Each holds one of the buffers that guests use too.
const STREAM_DEPTH: usize = 4;
/// The steps of the walk in one poll.
const WALK_STEPS: usize = 32;

struct Source {
    dataset: DatasetId,
    blocks: u32,
}

pub struct Export {
    /// What is read, one after the other.
    sources: heapless::Vec<Source, MAX_GUEST_VOLUMES>,
    base: Option<DatasetId>,
    mode: ExportMode,
    /// The next chunk to look at.
    cursor: u32,
    /// The chunk at which the walk ends, unless the sources end before.
    end: u32,
    /// A [`Record::Changed`] that has not been sent, and may still grow.
    changed: Option<Record>,
    /// The version that the chunk of a versioned export had before it was read, until that has been sent.
    version: Option<BlockVersion>,
}

impl Export {
    pub fn new(
        pool: &Pool,
        origin: &Origin,
        base: Option<u64>,
        mode: ExportMode,
    ) -> Result<Self, JobError> {
        let (Origin::Volume { name }
        | Origin::Template { name }
        | Origin::Snapshot { volume: name, .. }) = origin;
        let parts = edits::parts(pool, name).filter(|_| matches!(origin, Origin::Volume { .. }));
        let sources = edits::resolve(pool, origin)
            .into_iter()
            .chain(parts)
            .take(MAX_GUEST_VOLUMES);
        let sources: heapless::Vec<_, _> = sources
            .map(|it| Source {
                dataset: it.id,
                blocks: it.properties.blocks,
            })
            .collect();
        ensure(!sources.is_empty(), JobError::NotFound)?;
        ensure(
            base.is_none() || matches!(origin, Origin::Snapshot { .. }),
            JobError::Invalid,
        )?;
        let base = base
            .map(|id| find_snapshot(pool, name, id).ok_or(JobError::NotFound))
            .transpose()?
            .map(|it| it.id);
        Ok(Self {
            sources,
            base,
            mode,
            cursor: 0,
            end: u32::MAX,
            changed: None,
            version: None,
        })
    }

    /// Limits it to a part of what is read.
    pub fn within(mut self, window: Option<ChunkWindow>) -> Self {
        if let Some(ChunkWindow { first, end }) = window {
            (self.cursor, self.end) = (first, end);
        }
        if self.mode == ExportMode::Versioned {
            self.end = self.end.min(self.cursor.saturating_add(1));
        }
        self
    }

    /// The present version of a versioned export's only chunk.
    fn chunk_version(&self, queue: &mut Requests) -> storage::Result<BlockVersion> {
        let (source, first) = self.locate(self.end - 1).ok_or(Error::Invalid)?;
        let blocks = first..source.blocks.min(first + CHUNK_BLOCKS);
        queue.with_pool(|pool, io| block_version(pool, io, source.dataset, blocks))
    }

    /// The source of a chunk, and the chunk's first block there.
    fn locate(&self, mut chunk: u32) -> Option<(&Source, u32)> {
        if chunk >= self.end {
            return None;
        }
        for source in &self.sources {
            match chunk.checked_sub(source.blocks.div_ceil(CHUNK_BLOCKS)) {
                Some(rest) => chunk = rest,
                None => return Some((source, chunk * CHUNK_BLOCKS)),
            }
        }
        None
    }

    /// Continues the walk, and starts reads.
    pub fn poll(&mut self, queue: &mut Requests, client: Client) -> Result<(), JobError> {
        for _ in 0..WALK_STEPS {
            match self.step(queue, client) {
                Ok(chunks) => self.cursor += chunks,
                Err(Error::Busy) => break,
                Err(error) => return Err(job_error(error)),
            }
        }
        Ok(())
    }

    /// Deals with the chunks at the cursor, and returns their number.
    fn step(&mut self, queue: &mut Requests, client: Client) -> storage::Result<u32> {
        let next = self
            .locate(self.cursor)
            .filter(|_| queue.outstanding(client) < STREAM_DEPTH);
        let (&Source { dataset, blocks }, first) = next.ok_or(Error::Busy)?;
        if self.mode == ExportMode::Versioned {
            self.version = Some(self.chunk_version(queue)?);
        }
        let changed = queue.with_pool(|pool, io| match self.base {
            Some(base) => pool.next_difference(io, base, dataset, first),
            None => pool.next_data(io, dataset, first),
        })?;
        // A chunk that is only partly a hole, or only partly unchanged, is sent whole.
        let whole_chunks = (changed.blocks().end.min(blocks) - first) / CHUNK_BLOCKS;
        let whole_chunks = whole_chunks.min(self.end - self.cursor);
        match (changed, whole_chunks) {
            (Changed::ToZeros(_), 1..) if self.base.is_some() => {
                self.note_change(whole_chunks, true)
            }
            (Changed::No(_) | Changed::ToZeros(_), 1..) => Ok(whole_chunks),
            _ if self.mode == ExportMode::Ranges => self.note_change(1, false),
            _ => {
                let sectors = Sectors::of_blocks(dataset, first..blocks.min(first + CHUNK_BLOCKS));
                queue
                    .read(client, self.cursor.into(), sectors)
                    .map_or(Err(Error::Busy), |()| Ok(1))
            }
        }
    }

    fn note_change(&mut self, chunks: u32, to_zeros: bool) -> storage::Result<u32> {
        match self.changed.get_or_insert(Record::Changed {
            first: self.cursor,
            count: 0,
            is_zero: to_zeros,
        }) {
            Record::Changed {
                first,
                count,
                is_zero,
            } if *first + *count == self.cursor && *is_zero == to_zeros => {
                *count += chunks;
                Ok(chunks)
            }
            _ => Err(Error::Busy),
        }
    }

    /// See [`PoolRunner::produce`](super::PoolRunner::produce).
    pub fn produce(
        &mut self,
        host: &mut dyn JobHost,
        client: Client,
        emit: &mut dyn FnMut(&Record, &[u8]),
    ) -> Result<(), JobError> {
        let is_walked = self.locate(self.cursor).is_none();
        if let Some(record) = self.changed.take() {
            emit(&record, &[]);
        } else if let Some(read) = host.queue().take_completion(client) {
            let (chunk, bad) = (read.id as u32, read.bad);
            let salvages = matches!(self.mode, ExportMode::Salvage | ExportMode::Versioned);
            let result = match read.result {
                Err(Error::Damaged) if salvages => Ok(()),
                result => result,
            };
            if result.is_ok() {
                emit(&Record::Data { chunk }, read.data);
            }
            if let Some((source, first)) = self.locate(chunk).filter(|_| bad != 0) {
                host.report_damage(source.dataset, first, bad);
            }
            result.map_err(job_error)?;
        } else if is_walked && host.queue().outstanding(client) == 0 {
            emit(&self.closing_record(host.queue())?, &[]);
        } else {
            emit(&Record::Position { chunk: self.cursor }, &[]);
        }
        self.poll(host.queue(), client)
    }

    /// The next record after all data.
    fn closing_record(&mut self, queue: &mut Requests) -> Result<Record, JobError> {
        let Some(before) = self.version else {
            return Ok(Record::End { digest: [0; _] });
        };
        // A guest may have written the chunk during the read.
        let version = match self.chunk_version(queue) {
            Ok(after) => before.intersection(&after),
            Err(Error::Busy) => return Ok(Record::Position { chunk: self.cursor }),
            Err(error) => return Err(job_error(error)),
        };
        self.version = None;
        Ok(Record::Version { version })
    }
}
