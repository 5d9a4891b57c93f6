//! Reads and changes the boards' pools while they run, and has guests use their disks.

use std::time::Duration;

use cluster_proto::replication::lineage::Lineage;
use kernel::pool::PoolGuard;
use kernel::testing::disk_program::{Drive, Io, MAX_BYTES};
use storage::dataset_info::{IMPORT_POSITION, Metadata, Role};
use storage::requests::{Busy, Client, OnFailure, Requests, Sectors};
use storage::{BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, Kind, Pool, Usage};

use crate::Boards;

/// How long a disk may take for one request, in virtual time.
const TIMEOUT: Duration = Duration::from_secs(60);
const SECTOR_BYTES: usize = 512;

impl Boards {
    fn queue(&self, board: usize) -> PoolGuard<'static> {
        let board = &self.cluster.boards[board];
        board.machine.select();
        board.parts.pool.lock().expect("the board has a pool")
    }

    /// Carries out one request on a board's pool, and returns the bytes that it has read.
    fn request(
        &mut self,
        board: usize,
        submit: impl Fn(&mut Requests, Client) -> Result<(), Busy>,
    ) -> storage::Result<Vec<u8>> {
        let client = self.queue(board).open_client(OnFailure::Continue);
        let client = client.expect("the queue has a free client");
        let has_ended = self.wait(TIMEOUT, |it| submit(&mut it.queue(board), client).is_ok())
            && self.wait(TIMEOUT, |it| it.queue(board).has_completion(client));
        assert!(has_ended, "the pool of board {board} does not answer");
        let mut queue = self.queue(board);
        let done = queue.take_completion(client).expect("it has ended");
        let result = done.result.map(|()| done.data.to_vec());
        queue.close_client(client);
        result
    }

    /// Changes a board's pool behind its back, and waits until that is durable.
    pub fn edit(
        &mut self,
        board: usize,
        edit: impl Fn(&mut Pool) -> storage::Result<()> + Clone + Send + 'static,
    ) {
        let change = |queue: &mut Requests, client| queue.change(client, 0, Box::new(edit.clone()));
        self.request(board, change)
            .expect("the pool takes the change");
        let flushed = self.request(board, |queue, client| queue.flush(client, 0));
        flushed.expect("the pool is flushed");
    }

    /// The names of the datasets in a board's pool, oldest first. A snapshot's is `VOLUME@NAME`.
    #[must_use]
    pub fn datasets(&self, board: usize) -> Vec<String> {
        let queue = self.queue(board);
        let mut all = Vec::from_iter(queue.pool().datasets());
        all.sort_by_key(|it| it.id.created());
        all.iter()
            .map(|it| it.properties.name.to_string())
            .collect()
    }

    /// How full a board's pool is, once it has applied its log.
    pub fn usage(&mut self, board: usize) -> Usage {
        let end = self.queue(board).pool().end();
        self.queue(board).with_pool(|pool, _| pool.apply(end));
        self.wait(TIMEOUT, |it| {
            let queue = it.queue(board);
            queue.pool().applied() >= end && !queue.pool().is_reclaiming()
        });
        self.queue(board).pool().usage()
    }

    /// Up to `limit` bytes from the start of a dataset.
    ///
    /// # Errors
    /// It does not exist, or is damaged there.
    pub fn read(&mut self, board: usize, dataset: &str, limit: usize) -> storage::Result<Vec<u8>> {
        let found =
            (self.queue(board).pool().find(dataset)).map(|it| (it.id, it.properties.blocks));
        let (id, blocks) = found.ok_or(storage::Error::NotFound)?;
        let mut bytes = Vec::new();
        for first in (0..blocks).step_by(CHUNK_BLOCKS as usize) {
            if bytes.len() >= limit {
                break;
            }
            let sectors = Sectors::of_blocks(id, first..blocks.min(first + CHUNK_BLOCKS));
            bytes.extend(self.request(board, |queue, client| queue.read(client, 0, sectors))?);
        }
        bytes.truncate(limit);
        Ok(bytes)
    }

    /// Gives a board a volume of `mib` MiB that is not thin, and begins with up to one chunk of `bytes`. Like an
    /// import, it has a lineage that names its contents.
    pub fn put(&mut self, board: usize, name: &str, bytes: &[u8], mib: u32) {
        let blocks = mib * ((1 << 20) / BLOCK_BYTES as u32);
        let properties = Role::Volume(name).properties(Kind::Reserved, blocks, &Metadata::NEW);
        self.edit(board, move |pool| {
            pool.create(properties.clone(), None).map(drop)
        });
        self.overwrite(board, name, bytes);
        let mut metadata = Metadata::NEW;
        let lineage =
            Lineage::seeded(test_kit::imported_id(bytes, mib), IMPORT_POSITION).to_bytes();
        metadata.replication[Lineage::OFFSET..][..Lineage::BYTES].copy_from_slice(&lineage);
        let id = self.queue(board).pool().find(name).expect("it exists").id;
        self.edit(board, move |pool| {
            // Its board may have marked it by now.
            let metadata = metadata.of_volume(pool.get(id)?.volume_id());
            pool.set_metadata(id, &metadata.encode())
        });
    }

    /// The size of a dataset in bytes, if the board has it.
    #[must_use]
    pub fn size(&self, board: usize, dataset: &str) -> Option<usize> {
        let blocks = self.queue(board).pool().find(dataset)?.properties.blocks;
        Some(blocks as usize * BLOCK_BYTES)
    }

    /// Replaces the first chunk of a volume on one board, behind the back of its guest and its other copies.
    pub fn overwrite(&mut self, board: usize, name: &str, bytes: &[u8]) {
        let id = self.queue(board).pool().find(name).expect("it exists").id;
        let mut chunk = bytes.to_vec();
        chunk.resize(CHUNK_BYTES, 0);
        let sectors = Sectors::of_blocks(id, 0..CHUNK_BLOCKS);
        let written = self.request(board, |queue, client| {
            queue.write(client, 0, sectors, 1, &chunk)
        });
        written.expect("the volume is written");
        let flushed = self.request(board, |queue, client| queue.flush(client, 0));
        flushed.expect("the pool is flushed");
    }

    /// Gives a board the volume `ballast`, which leaves about so many MiB of its pool free.
    pub fn fill(&mut self, board: usize, free_mib: u32) {
        let usage = self.usage(board);
        let free = usage.capacity.saturating_sub(usage.used + usage.reserved);
        // The volume's tree takes space too.
        let mib = ((free - free / 32) >> 20) as u32;
        if mib > free_mib {
            self.put(board, "ballast", b"full", mib - free_mib);
        }
    }

    /// Deletes a dataset, and leaves no tombstone.
    pub fn delete(&mut self, board: usize, dataset: &str) {
        let id = self
            .queue(board)
            .pool()
            .find(dataset)
            .expect("it exists")
            .id;
        self.edit(board, move |pool| pool.delete(id));
    }

    /// Damages every sector of a board's disk that begins with `text`.
    pub fn rot(&mut self, board: usize, text: &[u8]) {
        // Otherwise a checkpoint might still move the block.
        self.usage(board);
        let sectors = self.disk(board).find(text);
        assert!(!sectors.is_empty(), "the disk holds that text");
        for sector in sectors {
            self.disk(board).write(sector, &[0xee; SECTOR_BYTES]);
        }
    }

    /// The first disk of a guest that runs [`DISK_KERNEL`](crate::DISK_KERNEL).
    #[must_use]
    pub fn drive(&self, guest: &str) -> Drive {
        self.state(|state| {
            let found = state.guests().find(|it| it.2.name == guest);
            let definition = state.definition(found.expect("the guest exists").0);
            Drive::with_mac(definition.macs().next().unwrap_or_default(), 0)
        })
    }

    /// Has a guest carry out a request, and returns the bytes that it has read.
    #[track_caller]
    pub fn io(&mut self, guest: &str, io: Io) -> Vec<u8> {
        let ticket = self.drive(guest).start(io);
        let has_ended = self.wait(TIMEOUT, |_| ticket.answer().is_some());
        assert!(has_ended, "the disk of {guest} does not answer");
        let answer = ticket.answer().expect("it has ended");
        answer.expect("the guest's request succeeds")
    }

    /// Has a guest write `bytes` at any offset of its disk, and flush them.
    #[track_caller]
    pub fn write(&mut self, guest: &str, offset: usize, bytes: &[u8]) {
        const PART_BYTES: usize = 3 * CHUNK_BYTES;
        const _: () = assert!(PART_BYTES + 2 * SECTOR_BYTES <= MAX_BYTES);
        for (offset, part) in (offset..).step_by(PART_BYTES).zip(bytes.chunks(PART_BYTES)) {
            let (sector, skipped) = ((offset / SECTOR_BYTES) as u64, offset % SECTOR_BYTES);
            let length = (skipped + part.len()).next_multiple_of(SECTOR_BYTES);
            let mut sectors = match length == part.len() {
                true => vec![0; length],
                false => self.io(guest, Io::Read(sector, length)),
            };
            sectors[skipped..][..part.len()].copy_from_slice(part);
            self.io(guest, Io::Write(sector, sectors));
        }
        self.io(guest, Io::Flush);
    }
}
