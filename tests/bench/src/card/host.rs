//! The shipped pool and its request queue on the host, with the model card as their disk and their clock.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use fastrand::Rng;
use hearth_lab::{ModelSdCard, SdCardKind};
use storage::requests::{Client, Command, CommandKind, OnFailure, Requests, Sectors};
use storage::{
    BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, Checksum, Checksums, DatasetId, Device, DiskError,
    Geometry, Kind, Pool, Properties,
};

use crate::disk::DISK_BYTES;

/// The card's time does not depend on the bytes, so volumes hold zeros and nothing is summed.
const NO_CHECKSUM: Checksum = |_| 0;
static ZEROS: [u8; 4 * CHUNK_BYTES] = [0; _];
const SECTOR_BYTES: usize = 512;
/// What a board with enough free memory lends to its pool.
const SPARE_BYTES: usize = 64 << 20;

/// The sectors that are not zeros, by chunk.
#[derive(Default)]
struct Medium(HashMap<u64, Vec<u8>>);

impl Medium {
    fn is_blank(&self, offset: u64, bytes: usize) -> bool {
        let mut chunks =
            offset / CHUNK_BYTES as u64..(offset + bytes as u64).div_ceil(CHUNK_BYTES as u64);
        chunks.all(|it| !self.0.contains_key(&it))
    }

    fn sector(&mut self, offset: u64) -> &mut [u8] {
        let chunk = self.0.entry(offset / CHUNK_BYTES as u64);
        &mut chunk.or_insert_with(|| vec![0; CHUNK_BYTES])[offset as usize % CHUNK_BYTES..]
            [..SECTOR_BYTES]
    }
}

impl Device for Medium {
    fn bytes(&self) -> u64 {
        DISK_BYTES
    }

    fn has_write_cache(&self) -> bool {
        false
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        if self.is_blank(offset, buffer.len()) {
            buffer.copy_from_slice(&ZEROS[..buffer.len()]);
        } else {
            for (offset, to) in (offset..)
                .step_by(SECTOR_BYTES)
                .zip(buffer.chunks_mut(SECTOR_BYTES))
            {
                to.copy_from_slice(self.sector(offset));
            }
        }
        Ok(())
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        if !self.is_blank(offset, data.len()) || *data != ZEROS[..data.len()] {
            for (offset, from) in (offset..)
                .step_by(SECTOR_BYTES)
                .zip(data.chunks(SECTOR_BYTES))
            {
                self.sector(offset).copy_from_slice(from);
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}

/// What a user of the pool does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// Random writes of 4 KiB, eight in flight.
    RandomWrites,
    /// A random write of 4 KiB and a flush, one after the other.
    Commits,
    /// Random reads of 4 KiB, one at a time.
    RandomReads,
    /// Requests of 128 KiB, one at a time.
    SequentialWrites,
    SequentialReads,
    /// Whole chunks in the background, with 512 KiB in flight.
    Import,
}

/// A client with a volume of its own.
pub struct User {
    client: Client,
    volume: DatasetId,
    size: u32,
    rng: Rng,
    must_flush: bool,
    pub pattern: Pattern,
    /// The blocks that it has submitted, and at which it stops.
    pub blocks: u32,
    pub limit: u32,
    /// A card that gets the same requests without a pool.
    pub bare_card: ModelSdCard,
}

impl User {
    /// Starts again, to transfer `limit` blocks.
    pub fn start(&mut self, pattern: Pattern, limit: u32) {
        (self.pattern, self.blocks, self.limit, self.bare_card) = (pattern, 0, limit, new_card());
    }

    fn poll(&mut self, queue: &mut Requests) {
        while let Some(done) = queue.take_completion(self.client) {
            done.result.expect("the card does not fail");
        }
        let (depth, length) = match self.pattern {
            Pattern::RandomWrites => (8, 1),
            Pattern::Commits | Pattern::RandomReads => (1, 1),
            Pattern::SequentialWrites | Pattern::SequentialReads => (1, 2 * CHUNK_BLOCKS),
            Pattern::Import => (8, CHUNK_BLOCKS),
        };
        queue.set_background(self.client, self.pattern == Pattern::Import);
        while queue.outstanding(self.client) < depth
            && (self.must_flush || self.blocks < self.limit)
        {
            if std::mem::take(&mut self.must_flush) {
                queue.flush(self.client, 0).expect("the queue has room");
            } else {
                self.submit(queue, length);
            }
            // Linux notifies its device of each request as it comes.
            queue.start_requests();
        }
    }

    fn submit(&mut self, queue: &mut Requests, length: u32) {
        let first = match length {
            1 => self.rng.u32(..self.size),
            _ => self.blocks % self.size,
        };
        let is_read = matches!(
            self.pattern,
            Pattern::RandomReads | Pattern::SequentialReads
        );
        for block in (first..first + length).step_by(CHUNK_BLOCKS as usize) {
            let at = Sectors::of_blocks(self.volume, block..block + length.min(CHUNK_BLOCKS));
            let submitted = match is_read {
                true => queue.read(self.client, 0, at),
                false => queue.write_from(self.client, 0, at, 1, &mut |it| NO_CHECKSUM(it)),
            };
            submitted.expect("the queue has room");
        }
        let [offset, bytes] = [first, length].map(|it| u64::from(it) * BLOCK_BYTES as u64);
        match is_read {
            true => self.bare_card.read(Duration::ZERO, bytes),
            false => self.bare_card.write(Duration::ZERO, offset, bytes).done,
        };
        self.blocks += length;
        self.must_flush = self.pattern == Pattern::Commits;
    }
}

fn new_card() -> ModelSdCard {
    ModelSdCard::new(SdCardKind::Steady, 1)
}

enum InFlight {
    Command(Command),
    Discard(u16),
}

/// A board's pool, as its kernel drives it.
pub struct Host {
    queue: Requests,
    medium: Medium,
    card: ModelSdCard,
    /// With the times at which they complete.
    in_flight: VecDeque<(Duration, InFlight)>,
    now: Duration,
}

impl Host {
    pub fn new() -> Self {
        let mut medium = Medium::default();
        Pool::format(&mut medium, Geometry::for_disk(DISK_BYTES), 1, NO_CHECKSUM)
            .expect("the card is large enough");
        let pool = Pool::open(&mut medium, Checksums::uniform(NO_CHECKSUM))
            .expect("it was just formatted");
        let spare_memory = vec![0; SPARE_BYTES].into_boxed_slice();
        let mut queue = Requests::new(pool).caching_in(Box::new(spare_memory));
        queue.allow_inline_syncs(true);
        Self {
            queue,
            medium,
            card: new_card(),
            in_flight: VecDeque::new(),
            now: Duration::ZERO,
        }
    }

    /// Creates a volume of `size` blocks, and fills it.
    pub fn add_user(&mut self, name: &str, size: u32) -> User {
        let properties = Properties {
            name: name.try_into().expect("a short name"),
            kind: Kind::Reserved,
            blocks: size,
            metadata: [0; _],
        };
        let volume = self
            .queue
            .with_pool(|pool, _| pool.create(properties, None));
        let mut user = User {
            client: self
                .queue
                .open_client(OnFailure::Continue)
                .expect("there are few clients"),
            volume: volume.expect("the card has space"),
            size,
            rng: Rng::with_seed(1),
            must_flush: false,
            pattern: Pattern::SequentialWrites,
            blocks: 0,
            limit: size,
            bare_card: new_card(),
        };
        self.run(&mut [&mut user]);
        self.settle();
        user
    }

    /// Runs until the first user has finished, and returns how long that took.
    pub fn run(&mut self, users: &mut [&mut User]) -> Duration {
        let start = self.now;
        loop {
            // As on a board, the queue chooses its next commands before a guest can react to a completion.
            self.poll();
            users.iter_mut().for_each(|it| it.poll(&mut self.queue));
            if self.queue.outstanding(users[0].client) == 0 {
                return self.now - start;
            }
            self.poll();
            if !users.iter().any(|it| self.queue.has_completion(it.client)) {
                assert!(self.advance(), "the pool is stuck");
            }
        }
    }

    /// Applies the whole log and discards what is free. Returns how long that took.
    pub fn settle(&mut self) -> Duration {
        let start = self.now;
        loop {
            self.queue.with_pool(|pool, _| pool.apply(pool.end()));
            self.poll();
            if !self.advance() {
                return self.now - start;
            }
        }
    }

    fn poll(&mut self) {
        self.queue.set_time(self.now.as_micros() as u64);
        while self.queue.poll() {}
        while let Some(command) = self.queue.next_command() {
            let bytes = command.buffer.len() as u64;
            let done = match command.kind {
                CommandKind::Read => self.card.read(self.now, bytes),
                CommandKind::Write => self.card.write(self.now, command.offset, bytes).done,
                CommandKind::Flush => self.card.flush(self.now),
            };
            self.in_flight.push_back((done, InFlight::Command(command)));
        }
        if let Some((tag, _)) = self.queue.next_discard() {
            self.in_flight
                .push_back((self.card.discard(self.now), InFlight::Discard(tag)));
        }
    }

    /// Goes to the next event, and returns false if there is none.
    fn advance(&mut self) -> bool {
        let due = self.queue.next_due_us().map(Duration::from_micros);
        let completion = self.in_flight.front().map(|it| it.0);
        let Some(next) = due.into_iter().chain(completion).min() else {
            return self.queue.needs_poll();
        };
        self.now = next;
        match self.in_flight.pop_front_if(|it| it.0 == next) {
            Some((_, InFlight::Command(command))) => self.queue.execute(command, &mut self.medium),
            Some((_, InFlight::Discard(tag))) => self.queue.complete(tag, Ok(())),
            None => {}
        }
        true
    }
}
