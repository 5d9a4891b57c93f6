//! Runs a pool as a board would. Requests reach the disk in random order, between the pool's steps.

use std::ops::Range;

use fastrand::Rng;
use storage::*;

use crate::disk::{BLOCK, Disk};

/// A block is one value, repeated. `None` is a block that cannot be read.
pub type Value = Option<u32>;

pub const SMALL: Geometry = Geometry {
    bytes: 44 << 20,
    log_blocks: 128,
    journal_sectors: 128,
    datasets: 36,
};

/// A block with this value or a higher one ends in its own checksum, as ext4's metadata does. All such blocks then have
/// the same checksum.
pub const SELF_CHECKSUMMED: u32 = 0x7000_0000;

fn mix(sum: u64, word: u64) -> u64 {
    (sum ^ word)
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .rotate_left(32)
}

fn sum_of(words: &[[u8; 8]]) -> u64 {
    words.iter().map(|it| u64::from_le_bytes(*it)).fold(1, mix)
}

/// Much quicker than a CRC without its instructions.
pub fn checksum(bytes: &[u8]) -> u32 {
    let (words, rest) = bytes.as_chunks();
    let rest = rest.iter().chain(&[0]).map(|it| u64::from(*it));
    rest.fold(sum_of(words), mix) as u32
}

pub fn block_of(value: u32) -> Vec<u8> {
    let mut block = value.to_le_bytes().repeat(BLOCK_BYTES / 4);
    if value >= SELF_CHECKSUMMED {
        let (last, words) = block.as_chunks_mut().0.split_last_mut().unwrap();
        *last = (!sum_of(words)).to_le_bytes();
    }
    block
}

pub fn properties(name: &str, kind: Kind, blocks: u32) -> Properties {
    Properties {
        name: name.try_into().unwrap(),
        kind,
        blocks,
        metadata: [0; METADATA_BYTES],
    }
}

enum Request {
    Read(Tag, u64, usize),
    Write(Tag, u64, Vec<u8>),
    Copy {
        tag: Tag,
        from: u64,
        to: u64,
        bytes: usize,
    },
    Flush(Tag, u64),
    GuestWrite(Write, Vec<u8>),
}

impl Request {
    fn bytes(&self) -> Range<u64> {
        let (offset, length) = match self {
            Self::Read(_, offset, length) => (*offset, *length),
            Self::Write(_, offset, data) => (*offset, data.len()),
            Self::GuestWrite(write, data) => (write.offset(), data.len()),
            Self::Copy { from, bytes, .. } => (*from, *bytes),
            Self::Flush(..) => (0, 0),
        };
        offset..offset + length as u64
    }

    /// True if the outcome depends on which of the two reaches the disk first.
    fn races_with(&self, other: &Self) -> bool {
        let (a, b) = (self.bytes(), other.bytes());
        a.start < b.end
            && b.start < a.end
            && [self, other]
                .iter()
                .any(|it| matches!(it, Self::Write(..) | Self::GuestWrite(..)))
    }
}

pub struct Io {
    /// How often the pool has submitted a request that races with one in flight.
    pub overlaps: usize,
    pub disk: Disk,
    requests: Vec<Request>,
}

impl Io {
    /// The erase blocks that the pool's writes in flight go to.
    pub fn erase_blocks_in_use(&self) -> impl Iterator<Item = u64> {
        self.requests
            .iter()
            .filter(|it| matches!(it, Request::Write(..)))
            .map(|it| it.bytes().start / ERASE_BYTES)
    }

    fn submit(&mut self, request: Request, bytes: usize) {
        let own = self
            .requests
            .iter()
            .filter(|it| !matches!(it, Request::GuestWrite(..)));
        assert!(own.count() < MAX_REQUESTS && bytes <= CHUNK_BYTES);
        self.overlaps += self
            .requests
            .iter()
            .filter(|it| it.races_with(&request))
            .count();
        self.requests.push(request);
    }
}

impl Queue for Io {
    fn read(&mut self, tag: Tag, offset: u64, bytes: usize) {
        self.submit(Request::Read(tag, offset, bytes), bytes);
    }

    fn write(&mut self, tag: Tag, offset: u64, data: &[u8]) {
        self.submit(Request::Write(tag, offset, data.into()), data.len());
    }

    fn copy(&mut self, tag: Tag, from: u64, to: u64, bytes: usize) {
        self.submit(
            Request::Copy {
                tag,
                from,
                to,
                bytes,
            },
            bytes,
        );
    }

    fn flush(&mut self, tag: Tag) {
        self.submit(Request::Flush(tag, self.disk.counts.written), 0);
    }
}

pub struct Host {
    pub pool: Pool,
    pub io: Io,
    checksum: Checksum,
    pub rng: Rng,
    /// If set, the oldest request reaches the disk only when no other is left.
    pub has_straggler: bool,
    /// Reads that reach the disk only when nothing else can happen, with what they must return.
    pub slow_reads: Vec<(Read, Vec<Value>)>,
    /// If set, collects what a power cut leaves after each write and flush, with the LSN that must survive it.
    pub cuts: Option<Vec<(Disk, Lsn)>>,
}

impl Host {
    pub fn new(geometry: Geometry, seed: u64, has_cache: bool) -> Self {
        let mut disk = Disk::new(geometry.bytes, has_cache);
        Pool::format(&mut disk, geometry, seed, checksum).unwrap();
        Self::open(disk, seed, checksum).unwrap()
    }

    pub fn open(mut disk: Disk, seed: u64, checksum: Checksum) -> Result<Self> {
        let pool = match label::PoolLabel::find(&mut disk, checksum) {
            Some(label) => label.open(&mut disk, Checksums::uniform(checksum))?,
            None => Pool::open(&mut disk, Checksums::uniform(checksum))?,
        };
        Ok(Self::with_pool(pool, disk, seed, checksum))
    }

    pub fn with_pool(pool: Pool, disk: Disk, seed: u64, checksum: Checksum) -> Self {
        Self {
            pool,
            io: Io {
                overlaps: 0,
                disk,
                requests: Vec::new(),
            },
            rng: Rng::with_seed(seed),
            slow_reads: Vec::new(),
            cuts: None,
            checksum,
            has_straggler: false,
        }
    }

    pub fn power_cut(&mut self) -> Disk {
        let in_flight = self.io.requests.iter().filter_map(|request| match request {
            Request::Write(_, offset, data) => Some((*offset, &data[..])),
            Request::GuestWrite(write, data) => Some((write.offset(), &data[..])),
            _ => None,
        });
        self.io.disk.after_power_cut(in_flight, &mut self.rng)
    }

    pub fn restart(&mut self) {
        *self = Self::open(self.power_cut(), self.rng.u64(..), self.checksum).unwrap();
    }

    /// Restarts after a power cut that came before any request in flight had reached the disk.
    pub fn restart_at_once(&mut self) {
        self.io.requests.clear();
        self.restart();
    }

    /// Finishes a scrub, and returns the names and blocks that it reports.
    pub fn scrub(&mut self, mut cursor: ScrubCursor) -> Result<Vec<(String, u32)>> {
        let mut found = Vec::new();
        loop {
            match self.retry(|pool, io| pool.scrub(io, &mut cursor, &|_| true))? {
                Scrubbed::Checked { .. } => {}
                Scrubbed::Damaged { dataset, blocks } => {
                    let name = &self.pool.get(dataset)?.properties.name;
                    found.extend(blocks.map(|it| (name.to_string(), it)));
                }
                Scrubbed::Finished => return Ok(found),
            }
        }
    }

    pub fn scrub_all(&mut self, scope: ScrubScope) -> Vec<(String, u32)> {
        let cursor = self.pool.start_scrub(scope);
        let found = self.scrub(cursor).unwrap();
        self.settle();
        found
    }

    /// Lets one thing happen, and returns false if nothing can.
    pub fn step(&mut self) -> bool {
        let held = usize::from(self.has_straggler);
        if (self.io.requests.len() <= held || self.rng.bool()) && self.pool.poll(&mut self.io) {
            return true;
        }
        if self.io.requests.is_empty() {
            let slow = self.slow_reads.pop();
            return slow
                .map(|(read, expected)| assert_eq!(self.finish_read(read), expected))
                .is_some();
        }
        let (pool, io) = (&mut self.pool, &mut self.io);
        let count = io.requests.len();
        match io
            .requests
            .swap_remove(self.rng.usize(held.min(count - 1)..count))
        {
            Request::Read(tag, offset, bytes) => {
                let mut data = vec![0; bytes];
                let result = io.disk.read(offset, &mut data);
                pool.complete(io, tag, result.map(|()| &data[..]));
                return true;
            }
            Request::Copy {
                tag,
                from,
                to,
                bytes,
            } => {
                let mut data = vec![0; bytes];
                match io.disk.read(from, &mut data) {
                    Ok(()) => io.write(tag, to, &data),
                    Err(error) => pool.complete(io, tag, Err(error)),
                }
                return true;
            }
            Request::Write(tag, offset, data) => {
                let result = io.disk.write(offset, &data);
                pool.complete(io, tag, result.map(|()| &[][..]));
            }
            Request::Flush(tag, written) => {
                let result = io.disk.flush_until(written);
                pool.complete(io, tag, result.map(|()| &[][..]));
            }
            Request::GuestWrite(write, data) => {
                let result = io.disk.write(write.offset(), &data);
                pool.finish_write(write, result);
            }
        }
        if let Some(mut cuts) = self.cuts.take() {
            cuts.push((self.power_cut(), self.pool.durable()));
            self.cuts = Some(cuts);
        }
        true
    }

    pub fn retry<T>(&mut self, mut call: impl FnMut(&mut Pool, &mut Io) -> Result<T>) -> Result<T> {
        loop {
            match call(&mut self.pool, &mut self.io) {
                Err(Error::Busy) => assert!(self.step(), "the pool is busy for ever"),
                result => return result,
            }
        }
    }

    pub fn run_until(&mut self, stage: fn(&Pool) -> Lsn) {
        while stage(&self.pool) < self.pool.end() {
            assert!(self.step(), "the log is stuck: {:?}", self.pool.health());
        }
    }

    pub fn sync(&mut self) {
        self.run_until(Pool::visible);
        self.pool.sync(self.pool.end());
        self.run_until(Pool::durable);
    }

    pub fn seal(&mut self) {
        self.pool.seal(self.pool.end());
        while self.step() {}
    }

    /// Applies the whole log, and finishes all deletions.
    pub fn settle(&mut self) {
        self.pool.apply(self.pool.end());
        while self.step() {}
    }

    pub fn audit(&mut self) -> Audit {
        self.pool.audit(&mut self.io.disk).unwrap()
    }

    pub fn id(&self, name: &str) -> DatasetId {
        self.pool.find(name).unwrap().id
    }

    pub fn create(&mut self, name: &str, kind: Kind, blocks: u32) -> Result<DatasetId> {
        self.retry(|pool, _| pool.create(properties(name, kind, blocks), None))
    }

    pub fn snapshot(&mut self, volume: DatasetId, name: &str) -> Result<DatasetId> {
        self.retry(|pool, _| {
            pool.snapshot(&[Snapshot {
                volume,
                name: name.try_into().unwrap(),
                metadata: pool.get(volume)?.properties.metadata,
            }])
        })?;
        Ok(self.id(name))
    }

    /// Submits the first of `values`, and returns how many. The first value is also the write's position.
    pub fn start_write(&mut self, volume: DatasetId, block: u32, values: &[u32]) -> Result<u32> {
        let blocks: Vec<_> = values.iter().map(|it| block_of(*it)).collect();
        let checksums: Vec<_> = blocks.iter().map(|it| (self.checksum)(it)).collect();
        let write = self
            .retry(|pool, io| pool.begin_write(io, volume, block, &checksums, values[0].into()))?;
        let count = write.blocks();
        self.io.requests.push(Request::GuestWrite(
            write,
            blocks[..count as usize].concat(),
        ));
        Ok(count)
    }

    pub fn fill(&mut self, volume: DatasetId, mut blocks: Range<u32>, value: u32) -> Result<()> {
        while !blocks.is_empty() {
            blocks.start +=
                self.start_write(volume, blocks.start, &[value; 16][..blocks.len().min(16)])?;
            self.run_until(Pool::visible);
        }
        Ok(())
    }

    /// Writes zeros as data. Only the count reaches the disk, which is right as long as it has no other data.
    pub fn count_write(&mut self, volume: DatasetId, block: u32, checksums: &[u32]) {
        let write = self
            .retry(|pool, io| pool.begin_write(io, volume, block, checksums, 1))
            .unwrap();
        assert_eq!(write.blocks() as usize, checksums.len());
        self.io.disk.counts.written += u64::from(write.blocks()) * BLOCK;
        self.pool.finish_write(write, Ok(()));
        self.step();
    }

    /// Begins to read a block that is on the disk.
    pub fn hold_read(&mut self, id: DatasetId, block: u32) -> Read {
        match self.retry(|pool, io| pool.begin_read(io, id, block..block + 1)) {
            Ok(Extent::Data(read)) => read,
            other => panic!("{other:?}"),
        }
    }

    pub fn finish_read(&mut self, read: Read) -> Vec<Value> {
        let mut data = [0; BLOCK_BYTES];
        let value = |(offset, at)| {
            self.io.disk.read(offset, &mut data).ok()?;
            read.accepts(at, &data, self.pool.checksums())
                .then(|| u32::from_le_bytes(*data.first_chunk().unwrap()))
        };
        let values = (read.offset()..)
            .step_by(BLOCK_BYTES)
            .zip(0..read.checksums().len())
            .map(value)
            .collect();
        self.pool.finish_read(read);
        values
    }

    pub fn read(&mut self, id: DatasetId, blocks: Range<u32>) -> Vec<Value> {
        let mut values = Vec::new();
        while values.len() < blocks.len() {
            let rest = blocks.start + values.len() as u32..blocks.end;
            values.extend(
                match self
                    .retry(|pool, io| pool.begin_read(io, id, rest.clone()))
                    .unwrap()
                {
                    Extent::Zeros(count) => vec![Some(0); count as usize],
                    Extent::Lost(count) => vec![None; count as usize],
                    Extent::Data(read) => self.finish_read(read),
                },
            );
        }
        values
    }

    /// What has changed in a dataset from a position on.
    pub fn changes(&mut self, name: &str, since: u64) -> Vec<Changed> {
        self.walk(name, |pool, io, id, block| {
            pool.next_change(io, id, block, since)
        })
    }

    pub fn difference(&mut self, from: &str, to: &str) -> Vec<Changed> {
        let from = self.id(from);
        self.walk(to, |pool, io, id, block| {
            pool.next_difference(io, from, id, block)
        })
    }

    pub fn walk(
        &mut self,
        name: &str,
        next: impl Fn(&mut Pool, &mut dyn Queue, DatasetId, u32) -> Result<Changed>,
    ) -> Vec<Changed> {
        let (id, size) = (
            self.id(name),
            self.pool.find(name).unwrap().properties.blocks,
        );
        let (mut block, mut changes) = (0, Vec::new());
        while block < size {
            let change = self.retry(|pool, io| next(pool, io, id, block)).unwrap();
            assert!(change.blocks().start == block && change.blocks().end > block);
            block = change.blocks().end;
            changes.extend(Some(change).filter(|it| !matches!(it, Changed::No(_))));
        }
        changes
    }

    pub fn reclaimable(&mut self, id: DatasetId) -> Result<u64> {
        let mut count = Reclaimable::default();
        loop {
            if let Some(bytes) =
                self.retry(|pool, io| pool.count_reclaimable(io, id, &mut count))?
            {
                return Ok(bytes);
            }
        }
    }
}
