//! The open pool of a disk whose board is off, with calls that block.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;

use cluster_proto::replication::lineage::Lineage;
use disk_layout::{CHECKSUMS, checksum};
use el2_hyp::volume::SECTOR_BYTES;
use hearth_client::volumes::ContentId;
use hearth_client::{Code, Error, Result};
use hearth_pack::disk::{Disk, PoolDevice};
use hearth_pack::{DiskImage, print_notes};
use storage::dataset_info::IMPORT_POSITION;
use storage::label::PoolLabel;
use storage::requests::{Client, OnFailure, Requests, Sectors};
use storage::{BLOCK_BYTES, CHUNK_BYTES, Changed, DatasetId, Extent, OpenMode, Pool, Queue, Read};

use super::bytes::{self, Contents, for_each_data_chunk, read_salvaging};

const BLOCK: u64 = BLOCK_BYTES as u64;

const DROPPED_SYNC: &str =
    "the pool's last flush is torn, as by a power cut, or damaged; its writes are left out";

pub struct PoolDisk<'a> {
    pub disk: &'a Disk,
    pub label: PoolLabel,
    pub mode: OpenMode,
    device: PoolDevice<'a>,
    requests: Requests,
    client: Client,
}

/// Words an error of the pool on the disk at `path`.
pub fn explain(path: &Path, device: &mut PoolDevice<'_>, error: storage::Error) -> Error {
    let disk = path.display();
    match error {
        storage::Error::DiskFailed => device.failure(error).into(),
        storage::Error::Full | storage::Error::TooManyDatasets => Code::NoSpace.error(format!("{disk}: {error}; remove a volume first")),
        storage::Error::Unsupported => Code::Unsupported.error(format!("{disk}: {error}; use the `hearth` that made it")),
        storage::Error::Damaged => Code::Damaged.error(format!(
            "{disk}: {error}; `hearth volume check {disk}` shows what `hearth volume export --salvage` can still get"
        )),
        _ => Code::Failed.error(format!("{disk}: {error}")),
    }
}

impl<'a> PoolDisk<'a> {
    /// Opens a pool whose label is not blank.
    pub fn open(disk: &'a Disk, label: &PoolLabel, mode: OpenMode) -> Result<Self> {
        let (mut device, path) = (disk.device(), disk.path());
        let is_salvage = matches!(mode, OpenMode::Salvage);
        let pool = label.open_as(&mut device, CHECKSUMS, mode).map_err(|error| match error {
            _ if !label.fits(&device) => Code::Damaged.error(format!(
                "{} is smaller than its pool; the file was cut short; copy it again, whole", path.display()
            )),
            storage::Error::Damaged if is_salvage => Code::Damaged.error(format!(
                "{}: the pool is damaged beyond salvage; use another copy of its volumes, or a backup", path.display()
            )),
            _ => explain(path, &mut device, error),
        })?;
        print_notes(pool.health().dropped_sync.then_some(DROPPED_SYNC));
        let mut requests = Requests::new(pool);
        let client = requests
            .open_client(OnFailure::Continue)
            .expect("it is the first client");
        Ok(Self {
            disk,
            label: label.clone(),
            mode,
            device,
            requests,
            client,
        })
    }

    /// Opens a pool for reading, or else as much of it as is left.
    pub fn open_or_salvage(disk: &'a Disk, label: &PoolLabel) -> Result<Self> {
        Self::open(disk, label, OpenMode::ReadOnly)
            .or_else(|_| Self::open(disk, label, OpenMode::Salvage))
    }

    /// Opens a pool for changes, and repairs its label. A new card's pool is formatted first.
    pub fn open_to_write(disk: &'a Disk, label: &PoolLabel) -> Result<Self> {
        if label.is_blank() {
            disk.initialise()?;
        }
        let label = &disk.pool_label().unwrap_or_else(|| label.clone());
        let mut open = Self::open(disk, label, OpenMode::ReadWrite)?;
        label
            .repair(&mut open.device, checksum)
            .map_err(|it| open.explain(it))?;
        Ok(open)
    }

    pub fn pool(&self) -> &Pool {
        self.requests.pool()
    }

    fn explain(&mut self, error: storage::Error) -> Error {
        explain(self.disk.path(), &mut self.device, error)
    }

    /// Repeats a call until the pool is not busy.
    pub fn call<T>(
        &mut self,
        mut call: impl FnMut(&mut Pool, &mut dyn Queue) -> storage::Result<T>,
    ) -> Result<T> {
        loop {
            match self.requests.with_pool(&mut call) {
                Err(storage::Error::Busy) => self.requests.run(&mut self.device),
                result => return result.map_err(|it| self.explain(it)),
            }
        }
    }

    /// Applies the log, which makes all changes durable and the figures of used space exact.
    pub fn settle(&mut self) -> Result<()> {
        self.requests.with_pool(|pool, _| pool.apply(pool.end()));
        self.requests.run(&mut self.device);
        self.pool()
            .health()
            .failure
            .map_or(Ok(()), |it| Err(self.explain(it)))
    }

    /// Writes `data` at a byte offset.
    fn write(&mut self, dataset: DatasetId, offset: u64, data: &[u8], position: u64) -> Result<()> {
        let at = Sectors {
            dataset,
            first: offset / SECTOR_BYTES,
            count: (data.len() as u64 / SECTOR_BYTES) as u32,
        };
        let submitted = self.requests.write(self.client, 0, at, position, data);
        submitted.expect("the queue is empty");
        self.requests.run(&mut self.device);
        let completion = self.requests.take_completion(self.client);
        let result = completion.map_or(Err(storage::Error::Busy), |it| it.result);
        result.map_err(|it| self.explain(it))
    }

    /// Copies an image to an empty volume. Its zeros take no space. Returns the volume's lineage, which proves to a
    /// resync that copies of the same image are equal.
    pub fn fill(&mut self, volume: DatasetId, image: &mut DiskImage) -> Result<Lineage> {
        let mut id = ContentId::default();
        for_each_data_chunk(image, "writing", |offset, data| {
            id.add(offset, data);
            self.write(volume, offset, data, IMPORT_POSITION)
        })?;
        let blocks = self.call(|pool, _| Ok(pool.get(volume)?.properties.blocks))?;
        let bytes = u64::from(blocks) * BLOCK_BYTES as u64;
        Ok(Lineage::seeded(id.finish(bytes), IMPORT_POSITION))
    }

    /// Returns the offsets of a dataset's damaged blocks. What it shares with those checked before is not read again.
    pub fn check(&mut self, dataset: DatasetId, verified: &mut VerifiedChunks) -> Result<Vec<u64>> {
        bytes::check(&mut DatasetContents {
            verified: Some(verified),
            ..self.contents(dataset)?
        })
    }

    pub fn contents(&mut self, dataset: DatasetId) -> Result<DatasetContents<'_, 'a>> {
        let blocks = self.call(|pool, _| Ok(pool.get(dataset)?.properties.blocks))?;
        Ok(DatasetContents {
            open: self,
            dataset,
            blocks,
            verified: None,
        })
    }
}

/// For each chunk of the disk, a digest of the last read there that found no damage.
#[derive(Default)]
pub struct VerifiedChunks(Vec<u64>);

impl VerifiedChunks {
    fn digest(read: &Read) -> u64 {
        let mut hasher = DefaultHasher::new();
        (read.offset(), read.checksums()).hash(&mut hasher);
        hasher.finish()
    }

    fn index(read: &Read) -> usize {
        (read.offset() / CHUNK_BYTES as u64) as usize
    }

    fn contains(&self, read: &Read) -> bool {
        self.0.get(Self::index(read)) == Some(&Self::digest(read))
    }

    fn insert(&mut self, read: &Read) {
        let index = Self::index(read);
        self.0.resize(self.0.len().max(index + 1), 0);
        self.0[index] = Self::digest(read);
    }
}

/// It reads past the request queue, which withholds the bytes of damaged blocks.
pub struct DatasetContents<'a, 'b> {
    open: &'a mut PoolDisk<'b>,
    dataset: DatasetId,
    blocks: u32,
    /// What is listed here is skipped, and comes as zeros.
    verified: Option<&'a mut VerifiedChunks>,
}

impl DatasetContents<'_, '_> {
    /// Fills `bytes`, and returns the indices of the damaged blocks.
    fn read_and_verify(&mut self, read: &Read, bytes: &mut [u8]) -> Vec<usize> {
        if self.verified.as_ref().is_some_and(|it| it.contains(read)) {
            return Vec::new();
        }
        let mut damaged = read_salvaging(self.open.disk, read.offset(), bytes);
        for (index, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
            if !damaged.contains(&index) && !read.accepts(index, block, CHECKSUMS) {
                damaged.push(index);
            }
        }
        if let Some(verified) = self.verified.as_mut().filter(|_| damaged.is_empty()) {
            verified.insert(read);
        }
        damaged
    }
}

impl Contents for DatasetContents<'_, '_> {
    fn length(&self) -> u64 {
        u64::from(self.blocks) * BLOCK
    }

    fn skip_holes(&mut self, offset: u64) -> Result<u64> {
        let mut block = (offset / BLOCK) as u32;
        while block < self.blocks
            && let Changed::ToZeros(hole) = self
                .open
                .call(|pool, io| pool.next_data(io, self.dataset, block))?
        {
            block = hole.end;
        }
        Ok(u64::from(block) * BLOCK)
    }

    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> Result<Vec<u64>> {
        bytes.fill(0);
        let first = (offset / BLOCK) as u32;
        let mut left = first..first + (bytes.len() / BLOCK_BYTES) as u32;
        let mut damaged = Vec::new();
        while !left.is_empty() {
            let offset_of = |index: usize| (u64::from(left.start) + index as u64) * BLOCK;
            let count = match self
                .open
                .call(|pool, io| pool.begin_read(io, self.dataset, left.clone()))?
            {
                Extent::Zeros(count) => count,
                Extent::Lost(count) => {
                    damaged.extend((0..count as usize).map(offset_of));
                    count
                }
                Extent::Data(read) => {
                    let count = read.checksums().len();
                    let part = &mut bytes[(left.start - first) as usize * BLOCK_BYTES..]
                        [..count * BLOCK_BYTES];
                    damaged.extend(self.read_and_verify(&read, part).into_iter().map(offset_of));
                    self.open
                        .requests
                        .with_pool(|pool, _| pool.finish_read(read));
                    count as u32
                }
            };
            left.start += count;
        }
        Ok(damaged)
    }
}
