//! Fills an incomplete dataset from a tool's records, and then turns it into a volume or a template.
//!
//! With a *base* the dataset starts as a clone. Each chunk of the stream is then compared with what is there, and
//! written only if it differs. The chunks that the stream leaves out are zeros, and are discarded. In a
//! [patch](super::patch) they stay as they are.

use core::ops::Range;
use core::task::{Poll, ready};

use cluster_proto::service::jobs::{ImportTarget, JobError, Origin, ResumePoint};
use cluster_proto::service::volume_stream::{CHUNK, Record, content_id};
use cluster_proto::state::types::Name;
use storage::dataset_info::{IMPORT_POSITION, ImportProgress, Metadata, Role, find};
use storage::requests::{Client, Requests, Sectors};
use storage::{
    CHUNK_BLOCKS, CHUNK_BYTES, Changed, DatasetId, Error, Kind, Pool, Properties, Snapshot,
};

use super::commit::Commit;
use super::host::{ensure, job_error};
use super::patch::Patch;
use super::{edits, replica_state};

/// The writes in flight. They fill one of the turns that the pool gives to background work.
const WRITE_DEPTH: usize = 8;
/// The most blocks of one discard: 1 TiB.
const DISCARD_BLOCKS: u32 = 1 << 28;

const _: () = assert!(CHUNK == CHUNK_BYTES);

/// What an import makes.
#[derive(Clone)]
pub struct Destination {
    pub name: Name,
    pub blocks: u32,
    pub target: ImportTarget,
    /// What it shares its equal chunks with.
    pub base: Option<Origin>,
    /// Set if the stream has only what differs from that base.
    pub patch: Option<Patch>,
}

impl Destination {
    pub fn role(&self) -> Role<'_> {
        match self.target {
            ImportTarget::Volume { .. } => Role::IncompleteVolume(&self.name),
            ImportTarget::Template { .. } => Role::IncompleteTemplate(&self.name),
        }
    }

    fn kind(&self) -> Kind {
        match self.target {
            ImportTarget::Volume { is_thin: false, .. } => Kind::Reserved,
            _ => Kind::Thin,
        }
    }

    /// The stamp of its writes.
    fn position(&self) -> u64 {
        self.patch
            .as_ref()
            .map_or(IMPORT_POSITION, |it| it.position)
    }

    /// True if what the stream leaves out has to be discarded.
    fn clears_gaps(&self) -> bool {
        self.base.is_some() && self.patch.is_none()
    }

    /// Creates the incomplete dataset, or takes over one that has a resume point.
    fn open(&self, pool: &mut Pool, job: u64) -> storage::Result<()> {
        let (kind, blocks) = (self.kind(), self.blocks);
        let id = self.patch.as_ref().map_or(job, |it| it.id);
        if let Some(old) = find(pool, self.role()) {
            // An earlier attempt at this patch has made it, or this job before it was interrupted by `Busy`.
            if old.metadata().id == id && self.base.is_some() {
                return edits::delete(pool, Role::Temporary(job));
            }
            if self.base.is_none()
                && old.metadata().id == 0
                && old.properties.blocks <= blocks
                && ImportProgress::from(old.metadata()).offset > 0
            {
                return pool.update(
                    old.id,
                    Properties {
                        kind,
                        blocks,
                        ..old.properties.clone()
                    },
                );
            }
            pool.delete(old.id)?;
        }
        let metadata = Metadata {
            id: if self.base.is_some() { id } else { 0 },
            ..Metadata::NEW
        };
        let properties = self.role().properties(kind, blocks, &metadata);
        edits::create_clone(pool, job, properties, self.base.as_ref())
    }

    fn publish(&self, pool: &mut Pool, dataset: DatasetId, id: u64) -> storage::Result<()> {
        if let Some(patch) = &self.patch
            && let Some(snapshot) = &patch.snapshot
        {
            return patch.publish_snapshot(pool, dataset, snapshot);
        }
        let time = match self.target {
            ImportTarget::Template { time } => time,
            ImportTarget::Volume { volume_id, .. } => {
                let metadata = replica_state::seeded(id, pool.get(dataset)?.position);
                let metadata = metadata.of_volume(volume_id.0);
                return pool.update(
                    dataset,
                    Role::Volume(&self.name).properties(self.kind(), self.blocks, &metadata),
                );
            }
        };
        let (name, metadata) = (
            Role::Template(&self.name).name(),
            Metadata {
                id,
                time,
                ..Metadata::NEW
            }
            .encode(),
        );
        if pool.find(&name).is_none() {
            pool.snapshot(&[Snapshot {
                volume: dataset,
                name,
                metadata,
            }])?;
        }
        pool.delete(dataset)
    }
}

pub struct Import {
    pub to: Destination,
    /// `None` until it has been opened.
    dataset: Option<DatasetId>,
    /// What an earlier import has left.
    resume: ResumePoint,
    /// The lowest chunk that may come next; `None` until the tool has said where it starts.
    next_chunk: Option<u32>,
    /// Blocks that must read as zeros, and may hold data of the base or of an earlier import.
    stale: Range<u32>,
    /// The read of the chunk that is to be compared has been submitted.
    is_comparing: bool,
    /// That chunk differs from the stream's.
    must_write: bool,
    /// An edit in flight. It starts only when all writes before it have succeeded.
    commit: Option<Commit>,
    /// The ID of the contents, once the last record has come.
    content_id: Option<u64>,
    is_publishing: bool,
}

impl Import {
    pub fn new(job: u64, to: Destination) -> Self {
        let destination = to.clone();
        Self {
            dataset: None,
            resume: ResumePoint::default(),
            next_chunk: None,
            stale: 0..0,
            is_comparing: false,
            must_write: false,
            commit: Some(Commit::new(move |pool| destination.open(pool, job)).without_flush()),
            content_id: None,
            is_publishing: false,
            to,
        }
    }

    /// What an earlier import has left, while this one waits for records.
    pub fn receiving(&self) -> Option<ResumePoint> {
        (self.dataset.is_some() && !self.has_ended()).then_some(self.resume)
    }

    /// True once the tool is no longer needed.
    pub fn has_ended(&self) -> bool {
        self.content_id.is_some()
    }

    /// The edit that deletes what has been written.
    pub fn undo(&self) -> Commit {
        let to = self.to.clone();
        Commit::new(move |pool| edits::delete(pool, to.role()))
    }

    pub fn poll(&mut self, queue: &mut Requests, client: Client) -> Poll<Result<(), JobError>> {
        let polled = self.advance(queue, client);
        polled.map_err(|error| match error {
            // As in `import_error`.
            JobError::NotFound if self.dataset.is_some() => JobError::NoSpace,
            _ => error,
        })
    }

    fn advance(&mut self, queue: &mut Requests, client: Client) -> Poll<Result<(), JobError>> {
        if let Some(commit) = &mut self.commit {
            ready!(commit.poll(queue, client))?;
            self.commit = None;
            if self.is_publishing {
                return Poll::Ready(Ok(()));
            }
        }
        let Some(dataset) = self.dataset else {
            let opened = find(queue.pool(), self.to.role()).ok_or(JobError::NotFound)?;
            let ImportProgress { offset, digest } = opened.metadata().into();
            (self.dataset, self.resume) = (Some(opened.id), ResumePoint { offset, digest });
            return Poll::Pending;
        };
        while !self.is_comparing
            && let Some(completion) = queue.take_completion(client)
        {
            completion.result.map_err(import_error)?;
        }
        if !self.stale.is_empty() {
            self.clear_stale(queue, client, dataset)?;
        } else if let Some(id) = self.content_id.filter(|_| queue.outstanding(client) == 0) {
            let to = self.to.clone();
            self.is_publishing = true;
            return self
                .commit
                .insert(Commit::new(move |pool| to.publish(pool, dataset, id)))
                .poll(queue, client);
        }
        Poll::Pending
    }

    /// Takes a step towards discarding the stale blocks. Holes are skipped, since the log takes only a few discards.
    fn clear_stale(
        &mut self,
        queue: &mut Requests,
        client: Client,
        dataset: DatasetId,
    ) -> Result<(), JobError> {
        let Range { start, end } = self.stale;
        match queue.with_pool(|pool, io| pool.next_data(io, dataset, start)) {
            Ok(Changed::No(holes) | Changed::ToZeros(holes)) => self.stale.start = holes.end,
            Ok(Changed::ToData(_)) => {
                let end = end.min(start + DISCARD_BLOCKS);
                let sectors = Sectors::of_blocks(dataset, start..end);
                if queue
                    .discard(client, 0, sectors, self.to.position())
                    .is_ok()
                {
                    self.stale.start = end;
                }
            }
            Err(Error::Busy) => {}
            Err(error) => return Err(import_error(error)),
        }
        Ok(())
    }

    /// Whether the dataset has other bytes than `data` in these sectors, or cannot read them.
    fn differs(
        &mut self,
        queue: &mut Requests,
        client: Client,
        sectors: Sectors,
        data: &[u8],
    ) -> Poll<bool> {
        if !self.must_write && !self.is_comparing {
            // Its completion must be the only one.
            self.is_comparing =
                queue.outstanding(client) == 0 && queue.read(client, 0, sectors).is_ok();
            return Poll::Pending;
        }
        if self.is_comparing {
            let Some(read) = queue.take_completion(client) else {
                return Poll::Pending;
            };
            (self.is_comparing, self.must_write) =
                (false, read.result.is_err() || read.data != data);
        }
        Poll::Ready(self.must_write)
    }

    /// See [`PoolRunner::accept`](super::PoolRunner::accept).
    pub fn accept(
        &mut self,
        queue: &mut Requests,
        client: Client,
        record: &Record,
        data: &[u8],
    ) -> Result<bool, JobError> {
        let Some(dataset) = self.dataset.filter(|_| !self.has_ended()) else {
            return Ok(false);
        };
        let (chunks, in_flight) = (self.to.blocks / CHUNK_BLOCKS, queue.outstanding(client));
        match (*record, self.next_chunk) {
            (Record::Position { .. }, _) => {}
            (Record::End { digest }, Some(next)) => {
                self.content_id = Some(content_id(&digest));
                if self.to.clears_gaps() {
                    self.stale = next * CHUNK_BLOCKS..self.to.blocks;
                }
            }
            _ if self.commit.is_some() || !self.stale.is_empty() || in_flight >= WRITE_DEPTH => {
                return Ok(false);
            }
            (Record::Data { chunk }, Some(next))
                if self.to.clears_gaps() && (next + 1..chunks).contains(&chunk) =>
            {
                self.stale = next * CHUNK_BLOCKS..chunk * CHUNK_BLOCKS;
                self.next_chunk = Some(chunk);
                return Ok(false);
            }
            (Record::Data { chunk }, Some(next)) if (next..chunks).contains(&chunk) => {
                let sectors =
                    Sectors::of_blocks(dataset, chunk * CHUNK_BLOCKS..(chunk + 1) * CHUNK_BLOCKS);
                let differs = match self.to.base {
                    Some(_) => self.differs(queue, client, sectors, data),
                    None => Poll::Ready(true),
                };
                let Poll::Ready(differs) = differs else {
                    return Ok(false);
                };
                if differs
                    && queue
                        .write(client, 0, sectors, self.to.position(), data)
                        .is_err()
                {
                    return Ok(false);
                }
                (self.next_chunk, self.must_write) = (Some(chunk + 1), false);
            }
            (
                Record::Changed {
                    first,
                    count,
                    is_zero: true,
                },
                Some(next),
            ) if self.to.patch.is_some() => {
                let end = first.saturating_add(count);
                ensure(next <= first && end <= chunks, JobError::Invalid)?;
                self.stale = first * CHUNK_BLOCKS..end * CHUNK_BLOCKS;
                self.next_chunk = Some(end);
            }
            // An import over a base is not continued, and so starts at the first chunk.
            (Record::Resume { .. }, next) if self.to.clears_gaps() => {
                self.next_chunk = next.or(Some(0));
            }
            (Record::Resume { .. }, _) if in_flight > 0 => return Ok(false),
            (
                Record::Resume {
                    point: ResumePoint { offset, digest },
                },
                next,
            ) => {
                ensure(
                    offset.is_multiple_of(CHUNK as u64) && offset / CHUNK as u64 <= chunks.into(),
                    JobError::Invalid,
                )?;
                let chunk = (offset / CHUNK as u64) as u32;
                ensure(
                    next.map_or(offset <= self.resume.offset, |next| chunk >= next),
                    JobError::Invalid,
                )?;
                // The point moves back first, so that it never covers what has been discarded.
                if next.is_none() && self.resume.offset > 0 && self.to.patch.is_none() {
                    self.stale = chunk * CHUNK_BLOCKS..self.to.blocks;
                }
                self.next_chunk = Some(chunk);
                let metadata = Metadata {
                    id: self.to.patch.as_ref().map_or(0, |it| it.id),
                    ..ImportProgress { offset, digest }.into()
                }
                .encode();
                self.commit = Some(
                    Commit::new(move |pool| pool.set_metadata(dataset, &metadata)).without_flush(),
                );
            }
            _ => return Err(JobError::Invalid),
        }
        Ok(true)
    }
}

/// Only a full pool takes an import's dataset away, to make space for a guest.
fn import_error(error: Error) -> JobError {
    match error {
        Error::NotFound => JobError::NoSpace,
        _ => job_error(error),
    }
}
