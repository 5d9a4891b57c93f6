//! A disk with a real storage pool, whose commands take time, complete in any order, and may fail.

use std::collections::BTreeMap;
use std::ops::DerefMut;

use cluster_proto::ids::{Micros, Span};
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{BLOCK, Damage, RING, SECTOR};
use kernel::replication::PoolAccess;
use storage::dataset_info::{self, Metadata, Role};
use storage::requests::{
    Client, Command, CommandKind, MAX_TRANSFER_BYTES, OnFailure, Requests, Sectors,
};
use storage::{
    Checksums, DatasetId, Device, DiskError, Error, Extent, Geometry, Kind, Pool, Queue,
};

use super::checksums::{BLOCK_SECTORS, BlockId, checksum_of_bytes};
use super::disk::{Contents, Decay, Drive, GARBAGE, QUEUE_DEPTH, is_uniform, number};
use super::fixture::NAMES;
use super::medium::{Image, MEDIUM_BYTES, Medium};

/// A small log, so that checkpoints are frequent.
const GEOMETRY: Geometry = Geometry {
    bytes: MEDIUM_BYTES,
    log_blocks: 256,
    journal_sectors: 256,
    datasets: 96,
};
/// As on a board, a log that has not grown for this long is sealed.
const SEAL_AFTER: Span = Span::millis(2_000);
/// The volume that takes all the space of a full pool.
const BALLAST: &str = "ballast";

struct InFlight {
    command: Command,
    due: Micros,
    /// The writes that had completed when it began, which a flush covers.
    writes_before: usize,
}

/// The disk, and the pool that is open on it.
pub struct PoolDisk {
    drive: Drive,
    medium: Medium,
    queue: Requests,
    /// Reads for the oracles.
    observer: Client,
    in_flight: Vec<InFlight>,
    last_command_at: Micros,
    ring: Vec<u8>,
    has_ring: bool,
    image: Option<Image>,
    restores_image: bool,
}

fn open(medium: &mut Medium) -> (Requests, Client) {
    let pool = Pool::open(medium, Checksums::uniform(checksum_of_bytes))
        .expect("a pool survives a power cut");
    let mut queue = Requests::new(pool);
    let observer = queue
        .open_client(OnFailure::Continue)
        .expect("it is the first");
    (queue, observer)
}

impl PoolDisk {
    /// A new pool with thin volumes of so many sectors.
    pub fn new(sizes: &[u64], seed: u64) -> Self {
        let mut medium = Medium::default();
        Pool::format(&mut medium, GEOMETRY, seed, checksum_of_bytes)
            .expect("the geometry is valid");
        let (queue, observer) = open(&mut medium);
        let mut disk = Self {
            drive: Drive::new(seed),
            medium,
            queue,
            observer,
            in_flight: Vec::new(),
            last_command_at: Micros(0),
            ring: vec![0; RING],
            has_ring: false,
            image: None,
            restores_image: false,
        };
        for (name, sectors) in NAMES.iter().zip(sizes) {
            let properties = Role::Volume(name).properties(
                Kind::Thin,
                *sectors as u32 / BLOCK_SECTORS as u32,
                &Metadata::NEW,
            );
            disk.run_job(|pool, _| pool.create(properties.clone(), None))
                .expect("the pool is empty");
        }
        disk
    }

    /// The pool.
    pub fn pool(&self) -> &Pool {
        self.queue.pool()
    }

    /// Completes the commands that are due, and starts new ones. Returns true if the pool's clients should be polled.
    pub fn poll(&mut self) -> bool {
        let now = self.drive.clock;
        while let Some(at) = self.in_flight.iter().position(|it| it.due <= now) {
            let request = self.in_flight.swap_remove(at);
            let fails = self.drive.dice.below(100) < self.drive.failures;
            self.drive.has_failed_to_store |= fails && request.command.kind != CommandKind::Read;
            self.carry_out(request, fails);
        }
        if now.since(self.last_command_at) >= SEAL_AFTER {
            self.last_command_at = now;
            self.queue.with_pool(|pool, _| pool.seal(pool.end()));
        }
        let mut has_progressed = false;
        while self.queue.needs_poll() {
            has_progressed |= self.queue.poll();
        }
        while self.in_flight.len() < QUEUE_DEPTH
            && let Some(command) = self.queue.next_command()
        {
            let due = Micros(now.0 + self.drive.dice.below(self.drive.slowness));
            self.in_flight.push(InFlight {
                command,
                due,
                writes_before: self.medium.writes(),
            });
            self.last_command_at = now;
        }
        has_progressed
    }

    fn carry_out(
        &mut self,
        InFlight {
            command,
            writes_before,
            ..
        }: InFlight,
        fails: bool,
    ) {
        if fails {
            self.drive.has_failed_a_transfer = true;
            self.queue.complete(command.tag, Err(DiskError));
        } else if command.kind == CommandKind::Flush {
            self.medium.flush_up_to(writes_before);
            self.queue.complete(command.tag, Ok(()));
        } else {
            self.queue.execute(command, &mut self.medium);
        }
    }

    /// Lets the disk finish everything in no time.
    fn finish_all(&mut self) {
        for request in std::mem::take(&mut self.in_flight) {
            self.carry_out(request, false);
        }
        self.queue.run(&mut self.medium);
    }

    /// Calls the pool until it is not busy, and makes the result durable.
    ///
    /// # Errors
    /// Those of `job`.
    pub fn run_job<T>(
        &mut self,
        mut job: impl FnMut(&mut Pool, &mut dyn Queue) -> storage::Result<T>,
    ) -> storage::Result<T> {
        loop {
            let result = self.queue.with_pool(&mut job);
            self.queue.with_pool(|pool, _| pool.seal(pool.end()));
            self.finish_all();
            if !matches!(result, Err(Error::Busy)) {
                return result;
            }
        }
    }

    /// Has another volume reserve all the free space, or deletes that volume.
    pub fn set_full(&mut self, is_full: bool) {
        if let Some(ballast) = self.pool().find(BALLAST).map(|it| it.id) {
            // A pool that has failed keeps it.
            let _ = self.run_job(|pool, _| pool.delete(ballast));
        }
        let most = (self.pool().usage().capacity / BLOCK as u64) as u32;
        for blocks in (1..=most)
            .rev()
            .step_by(storage::CHUNK_BLOCKS as usize)
            .take_while(|_| is_full)
        {
            let properties =
                Role::Volume(BALLAST).properties(Kind::Reserved, blocks, &Metadata::NEW);
            if self.run_job(|pool, _| pool.create(properties.clone(), None)) != Err(Error::Full) {
                return;
            }
        }
    }

    /// Grows the volumes to so many sectors, unless the pool has failed.
    pub fn grow(&mut self, sizes: &[u64]) {
        for (name, sectors) in NAMES.iter().zip(sizes) {
            let (volume, blocks) = (self.volume(name), *sectors as u32 / BLOCK_SECTORS as u32);
            let _ = self.run_job(|pool, _| {
                pool.update(
                    volume,
                    storage::Properties {
                        blocks,
                        ..pool.get(volume)?.properties.clone()
                    },
                )
            });
        }
    }

    fn volume(&self, name: &str) -> DatasetId {
        self.pool().find(name).expect("nobody removes a volume").id
    }

    fn read_dataset(&mut self, dataset: DatasetId) -> Vec<Option<u64>> {
        let sectors = self
            .pool()
            .get(dataset)
            .expect("it was just found")
            .properties
            .blocks as usize
            * BLOCK_SECTORS;
        let mut numbers = Vec::new();
        while numbers.len() < sectors {
            let count = (sectors - numbers.len()).min(MAX_TRANSFER_BYTES / SECTOR) as u32;
            let part = Sectors {
                dataset,
                first: numbers.len() as u64,
                count,
            };
            self.queue
                .read(self.observer, 0, part)
                .expect("the clients leave some buffers");
            self.finish_all();
            let done = self
                .queue
                .take_completion(self.observer)
                .expect("the disk has finished");
            assert!(!done.data.is_empty(), "{:?}", done.result);
            numbers.extend(done.data.chunks(SECTOR).enumerate().map(|(at, sector)| {
                (done.bad >> (at / BLOCK_SECTORS) & 1 == 0).then(|| {
                    if is_uniform(sector) {
                        number(sector)
                    } else {
                        GARBAGE
                    }
                })
            }));
        }
        numbers
    }

    /// The blocks that were rewritten outside a history after their volume's last write, as a repair may do.
    pub fn rewritten_last(&mut self) -> Vec<BlockId> {
        let mut rewritten = Vec::new();
        for (volume, name) in NAMES.iter().enumerate() {
            let found = self.pool().find(name).expect("nobody removes a volume");
            let (id, position, blocks) = (found.id, found.position, found.properties.blocks);
            for block in (0..blocks).filter(|_| !position.is_multiple_of(2)) {
                if self.run_job(|pool, io| pool.last_change(io, id, block)) == Ok(position) {
                    rewritten.push((volume, block as usize));
                }
            }
        }
        rewritten
    }

    /// What each snapshot holds, by its ID. A volume that lacks it has no sectors.
    pub fn snapshots(&mut self) -> BTreeMap<u64, Contents> {
        let mut all = BTreeMap::new();
        for (volume, name) in NAMES.iter().enumerate() {
            if dataset_info::snapshots(self.pool(), name).next().is_some() {
                // None may be deleted while it is being read.
                self.finish_all();
            }
            let found: Vec<_> = dataset_info::snapshots(self.pool(), name)
                .map(|it| (it.metadata().id, it.id))
                .collect();
            for (id, dataset) in found {
                all.entry(id)
                    .or_insert(Contents(vec![Vec::new(); NAMES.len()]))
                    .0[volume] = self.read_dataset(dataset);
            }
        }
        all
    }

    /// Its timing and errors.
    pub fn drive(&mut self) -> &mut Drive {
        &mut self.drive
    }

    /// When its next request ends.
    pub fn due(&self) -> Option<Micros> {
        self.in_flight.iter().map(|it| it.due).min()
    }

    /// What the volumes hold now.
    pub fn contents(&mut self) -> Contents {
        Contents(
            NAMES
                .map(|name| self.read_dataset(self.volume(name)))
                .to_vec(),
        )
    }

    /// Cuts the power. Any part of what was unflushed or in flight may survive.
    pub fn lose_power(&mut self) {
        for InFlight { command, .. } in std::mem::take(&mut self.in_flight) {
            if command.kind == CommandKind::Write && self.drive.dice.below(2) == 0 {
                self.medium
                    .write(command.offset, self.queue.buffer(command.buffer))
                    .expect("a medium takes any write");
            }
        }
        if !self.drive.tears {
            self.medium.flush_up_to(self.medium.writes());
        }
        self.medium.lose_power(&mut self.drive.dice);
        if std::mem::take(&mut self.restores_image)
            && let Some(image) = self.image.take()
        {
            self.medium = Medium::of(image);
        }
        (self.queue, self.observer) = open(&mut self.medium);
    }

    /// Copies what is durable.
    pub fn take_image(&mut self) {
        self.image = Some(self.medium.durable.clone());
    }

    /// Makes the disk go back to that copy at its next loss of power.
    pub fn restore_image_later(&mut self) {
        self.restores_image = true;
    }

    /// Damages one in `of` of the volumes' blocks.
    pub fn decay(&mut self, how: Decay, of: u64) {
        // Damage to a write that is not sealed would pass for a torn write.
        self.finish_all();
        if self
            .run_job(|pool, _| pool.health().failure.map_or(Ok(()), Err))
            .is_err()
        {
            return;
        }
        for name in NAMES {
            let dataset = self.volume(name);
            for block in 0..self
                .pool()
                .get(dataset)
                .map_or(0, |it| it.properties.blocks)
            {
                if self.drive.dice.below(of) == 0
                    && let Ok(Extent::Data(read)) =
                        self.run_job(|pool, io| pool.begin_read(io, dataset, block..block + 1))
                {
                    self.medium.decay(read.offset(), how);
                    self.queue.with_pool(|pool, _| pool.finish_read(read));
                }
            }
        }
    }
}

impl PoolAccess for PoolDisk {
    fn lock(&mut self) -> (impl DerefMut<Target = Requests>, &mut [u8]) {
        (
            &mut self.queue,
            &mut self.ring[..RING * usize::from(self.has_ring)],
        )
    }

    fn ring(&mut self) -> &mut [u8] {
        self.lock().1
    }

    fn acquire_ring(&mut self) -> bool {
        self.has_ring = true;
        true
    }

    fn release_ring(&mut self) {
        self.has_ring = false;
    }

    fn report_damage(&mut self, _: &str, _: u64, _: Damage) {}

    /// Any block may be listed, so that repairs in place meet the guest's writes as often as possible.
    fn is_listed_as_damaged(&mut self, _: Sectors) -> bool {
        true
    }

    fn note_repaired(&mut self, _: Sectors) {}

    fn clear_damage(&mut self, _: SectorRange) {}
}
