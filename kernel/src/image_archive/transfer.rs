//! Loads, stores or deletes one image, with one request in flight.
//!
//! A dataset gets the image's length last. The pool keeps a prefix of its log, so one that has a length is complete.

use alloc::boxed::Box;
use core::fmt;
use core::task::Poll;

use cluster_proto::limits::ARCHIVED_IMAGE_BYTES;
use cluster_proto::service::IMAGE_MAX;
use cluster_proto::service::fetch::{Fetch, State};
use cluster_proto::state::types::Digest;
use storage::dataset_info::{IMPORT_POSITION, Metadata, Role, find};
use storage::requests::{Change, Client, OnFailure, Requests, Sectors};
use storage::{BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, DatasetId, DatasetInfo, Error, Kind, Pool};

use crate::images::{ImageStore, StoredImage};
use crate::pool::{BoardPool, block_checksum};
use crate::time::now_micros;
use crate::volumes::{delete_dataset, free_bytes};

/// The blocks that one step reads and hashes.
const READ_BLOCKS: u32 = 4;
const _: () = assert!(CHUNK_BLOCKS.is_multiple_of(READ_BLOCKS));
/// A large image leaves this fraction of the pool free.
const CAPACITY_PER_RESERVE: u64 = 16;
const _: () = assert!(el2_hyp::machine::FIRMWARE_BYTES <= ARCHIVED_IMAGE_BYTES as u64);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Load,
    Store,
    Delete,
}

impl Action {
    pub fn verb(self) -> &'static str {
        match self {
            Self::Load => "load",
            Self::Store => "store",
            Self::Delete => "delete",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// There is no RAM for the image, or it was dropped from there.
    NoMemory,
    Pool(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Pool(error)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoMemory => f.write_str("there is no memory for it"),
            Self::Pool(error) => error.fmt(f),
        }
    }
}

/// The length in bytes of the image in a dataset; `None` if it is incomplete.
pub fn stored_length(dataset: &DatasetInfo<'_>) -> Option<u32> {
    let length = u32::try_from(dataset.metadata().id).ok()?;
    (1..=IMAGE_MAX).contains(&length).then_some(length)
}

/// True if a pool can spare the space for an image. It would evict backups' snapshots otherwise, and leave nothing to
/// thin volumes. Firmware, seeds and the configuration are small, and worth that.
fn has_room(pool: &Pool, role: Role<'_>, length: u32) -> bool {
    let replaced = find(pool, role).map_or(0, |it| it.properties.blocks);
    let available = free_bytes(pool) + u64::from(replaced) * BLOCK_BYTES as u64;
    length <= ARCHIVED_IMAGE_BYTES
        || available >= u64::from(length) + pool.usage().capacity / CAPACITY_PER_RESERVE
}

/// An image on its way into RAM.
struct Loading {
    dataset: DatasetId,
    length: u32,
    fetch: Fetch,
    /// Apart from the board's images, since the agent may be downloading the same one.
    staging: ImageStore,
}

pub struct Transfer {
    pub action: Action,
    pub digest: Digest,
    client: Option<Client>,
    /// How many requests have succeeded. A request that the queue refuses is repeated in the next step.
    completed: u32,
    loading: Option<Loading>,
}

type Progress = Poll<Result<(), Failure>>;

impl Transfer {
    pub fn new(action: Action, digest: Digest) -> Self {
        Self {
            action,
            digest,
            client: None,
            completed: 0,
            loading: None,
        }
    }

    /// Takes a completion and submits the next request. It must be called until it is ready, and not afterwards.
    pub fn step(&mut self, pool: &BoardPool, images: &mut ImageStore) -> Progress {
        let progress = self.advance(pool, images);
        if progress.is_ready()
            && let Some((client, mut queue)) = self.client.zip(pool.lock())
        {
            queue.close_client(client);
        }
        progress
    }

    fn advance(&mut self, pool: &BoardPool, images: &mut ImageStore) -> Progress {
        let lock = || pool.lock().ok_or(Error::NotFound);
        let mut queue = lock()?;
        self.client = self
            .client
            .or_else(|| queue.open_client(OnFailure::Continue));
        let client = self.client.ok_or(Error::Busy)?;
        if let Some(completion) = queue.take_completion(client) {
            completion.result?;
            self.completed += 1;
            if let Some(loading) = &mut self.loading {
                // Guests' requests must not wait for the hash.
                let data = completion.data.to_vec();
                drop(queue);
                if loading.append(&data, images)? {
                    return Poll::Ready(Ok(()));
                }
                queue = lock()?;
            }
        }
        let role = Role::BootImage(self.digest);
        match self.action {
            _ if queue.outstanding(client) > 0 => {}
            Action::Load => self.read_next(&mut queue, client)?,
            Action::Store => {
                let image = images.find(&self.digest).ok_or(Failure::NoMemory)?;
                return self.write_next(&mut queue, client, image);
            }
            Action::Delete if self.completed > 0 => return Poll::Ready(Ok(())),
            Action::Delete => {
                _ = queue.change(client, 0, Box::new(move |pool| delete_dataset(pool, role)))
            }
        }
        Poll::Pending
    }

    fn read_next(&mut self, queue: &mut Requests, client: Client) -> Result<(), Failure> {
        let loading = match &mut self.loading {
            Some(loading) => loading,
            empty => empty.insert(Loading::begin(queue.pool(), self.digest)?),
        };
        let first = self.completed * READ_BLOCKS;
        let _ = queue.read(
            client,
            0,
            Sectors::of_blocks(loading.dataset, first..first + READ_BLOCKS),
        );
        Ok(())
    }

    /// The requests are: create the dataset, write each chunk, set the length, flush.
    fn write_next(&self, queue: &mut Requests, client: Client, image: &StoredImage) -> Progress {
        let (role, length) = (Role::BootImage(self.digest), image.image.length);
        let chunks = length.div_ceil(CHUNK_BYTES as u32);
        let Some(chunk) = self.completed.checked_sub(1) else {
            if !has_room(queue.pool(), role, length) {
                return Poll::Ready(Err(Error::Full.into()));
            }
            let create: Change = Box::new(move |pool| {
                delete_dataset(pool, role)?;
                let properties =
                    role.properties(Kind::Reserved, chunks * CHUNK_BLOCKS, &Metadata::NEW);
                pool.create(properties, None).map(drop)
            });
            let _ = queue.change(client, 0, create);
            return Poll::Pending;
        };
        let dataset = find(queue.pool(), role).ok_or(Error::NotFound)?.id;
        let _ = match chunk.checked_sub(chunks) {
            None => {
                let sectors =
                    Sectors::of_blocks(dataset, chunk * CHUNK_BLOCKS..(chunk + 1) * CHUNK_BLOCKS);
                let mut offset = chunk as usize * CHUNK_BYTES;
                queue.write_from(client, 0, sectors, IMPORT_POSITION, &mut |block| {
                    let (data, padding) =
                        block.split_at_mut(BLOCK_BYTES.min(length as usize - offset));
                    assert!(data.is_empty() || image.bytes().read(offset, data));
                    padding.fill(0);
                    offset += data.len();
                    block_checksum(block)
                })
            }
            Some(0) => {
                let metadata = Metadata {
                    id: length.into(),
                    ..Metadata::NEW
                };
                queue.change(
                    client,
                    0,
                    Box::new(move |pool| pool.set_metadata(dataset, &metadata.encode())),
                )
            }
            Some(1) => queue.flush(client, 0),
            Some(_) => return Poll::Ready(Ok(())),
        };
        Poll::Pending
    }
}

impl Loading {
    fn begin(pool: &Pool, digest: Digest) -> Result<Self, Failure> {
        let dataset = find(pool, Role::BootImage(digest)).ok_or(Error::NotFound)?;
        let length = stored_length(&dataset).ok_or(Error::Damaged)?;
        let mut staging = ImageStore::new();
        if !staging.begin(&digest, length) {
            return Err(Failure::NoMemory);
        }
        Ok(Self {
            dataset: dataset.id,
            length,
            fetch: Fetch::new(digest, length, now_micros()),
            staging,
        })
    }

    /// Takes the next blocks. Returns true once the image has matched its digest and is among `images`.
    fn append(&mut self, blocks: &[u8], images: &mut ImageStore) -> storage::Result<bool> {
        let offset = self.fetch.received();
        let bytes = &blocks[..blocks.len().min((self.length - offset) as usize)];
        match self
            .fetch
            .append(offset, bytes, now_micros(), &mut self.staging)
        {
            State::Going => Ok(false),
            State::Wrong => Err(Error::Damaged),
            State::Whole => {
                images.commit_from(&mut self.staging, self.fetch.digest());
                Ok(true)
            }
        }
    }
}
