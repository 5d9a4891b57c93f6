//! Fills an incomplete dataset from a tool's records, and then turns it into a volume or a template.

use core::ops::Range;
use core::task::{Poll, ready};

use cluster_proto::service::contents::CHUNK;
use cluster_proto::service::jobs::{ImportTarget, JobError, ResumePoint};
use cluster_proto::service::volume_stream::{Record, content_id};
use cluster_proto::state::types::Name;
use storage::dataset_info::{IMPORT_POSITION, ImportProgress, Metadata, Role, find};
use storage::requests::{Client, Requests, Sectors};
use storage::{CHUNK_BLOCKS, CHUNK_BYTES, DatasetId, Kind, Pool, Properties, Snapshot};

use super::commit::Commit;
use super::host::{ensure, job_error};
use super::{edits, replica_state};

/// The writes in flight. They keep the disk busy, and a guest's request waits behind no more than these.
const WRITE_DEPTH: usize = 6;
/// The most blocks of one discard: 1 TiB.
const DISCARD_BLOCKS: u32 = 1 << 28;

const _: () = assert!(CHUNK == CHUNK_BYTES);

/// What an import makes.
#[derive(Clone)]
pub struct Destination {
    pub name: Name,
    pub blocks: u32,
    pub target: ImportTarget,
    /// The tool sends resume points and a digest.
    pub is_resumable: bool,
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
            ImportTarget::Volume { is_thin: false } => Kind::Reserved,
            _ => Kind::Thin,
        }
    }

    /// Creates the incomplete dataset, or takes over one that has a resume point.
    fn open(&self, pool: &mut Pool) -> storage::Result<()> {
        let (kind, blocks) = (self.kind(), self.blocks);
        if let Some(old) = find(pool, self.role()) {
            if self.is_resumable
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
        pool.create(self.role().properties(kind, blocks, &Metadata::NEW), None)
            .map(drop)
    }

    fn publish(&self, pool: &mut Pool, dataset: DatasetId, id: u64) -> storage::Result<()> {
        let ImportTarget::Template { time } = self.target else {
            let metadata = match self.is_resumable {
                true => replica_state::seeded(id, pool.get(dataset)?.position),
                false => Metadata::NEW,
            };
            return pool.update(
                dataset,
                Role::Volume(&self.name).properties(self.kind(), self.blocks, &metadata),
            );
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
    /// The blocks in which an earlier import may have left data after that point.
    stale: Range<u32>,
    /// An edit in flight. It starts only when all writes before it have succeeded.
    commit: Option<Commit>,
    /// The ID of the contents, once the last record has come.
    content_id: Option<u64>,
    is_publishing: bool,
}

impl Import {
    pub fn new(to: Destination) -> Self {
        let destination = to.clone();
        Self {
            dataset: None,
            resume: ResumePoint::default(),
            next_chunk: (!to.is_resumable).then_some(0),
            stale: 0..0,
            commit: Some(Commit::new(move |pool| destination.open(pool)).without_flush()),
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
        while let Some(completion) = queue.take_completion(client) {
            completion.result.map_err(job_error)?;
        }
        if !self.stale.is_empty() {
            let end = self.stale.end.min(self.stale.start + DISCARD_BLOCKS);
            if queue
                .discard(
                    client,
                    0,
                    Sectors::of_blocks(dataset, self.stale.start..end),
                    IMPORT_POSITION,
                )
                .is_ok()
            {
                self.stale.start = end;
            }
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

    /// See [`Jobs::accept`](crate::volumes::Jobs::accept).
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
            (Record::End { digest }, Some(_)) => self.content_id = Some(content_id(&digest)),
            _ if self.commit.is_some() || !self.stale.is_empty() || in_flight >= WRITE_DEPTH => {
                return Ok(false);
            }
            (Record::Data { chunk }, Some(next)) if (next..chunks).contains(&chunk) => {
                let sectors =
                    Sectors::of_blocks(dataset, chunk * CHUNK_BLOCKS..(chunk + 1) * CHUNK_BLOCKS);
                if queue
                    .write(client, 0, sectors, IMPORT_POSITION, data)
                    .is_err()
                {
                    return Ok(false);
                }
                self.next_chunk = Some(chunk + 1);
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
                if next.is_none() && self.resume.offset > 0 {
                    self.stale = chunk * CHUNK_BLOCKS..self.to.blocks;
                }
                self.next_chunk = Some(chunk);
                let metadata = Metadata::from(ImportProgress { offset, digest }).encode();
                self.commit = Some(
                    Commit::new(move |pool| pool.set_metadata(dataset, &metadata)).without_flush(),
                );
            }
            _ => return Err(JobError::Invalid),
        }
        Ok(true)
    }
}
