//! Tests the disk through a temporary dataset in its pool, with one request in flight.

use alloc::boxed::Box;
use core::ops::Range;

use cluster_proto::service::diagnostics::{CheckState, DiskFigures, STALL};
use storage::dataset_info::{IMPORT_POSITION, Metadata, find};
use storage::requests::{Client, OnFailure, Requests, Sectors};
use storage::{BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, Error, Kind, Pool};

use super::{cancelled, failed, nanoseconds, pattern, running, skipped};
use crate::pool::{BoardPool, SCRATCH, block_checksum};
use crate::time::{self, Ticks};
use crate::volumes::{delete_dataset, free_bytes};

const MIN_CHUNKS: u32 = 16;
const MAX_CHUNKS: u32 = 512;
/// The dataset takes at most this fraction of the free space.
const FREE_PER_SCRATCH: u64 = 4;
const DMA_TRANSFERS: u32 = 256;
const RANDOM_OPERATIONS: u32 = 1_000;
/// A slow disk gets only the random operations of each kind that fit into this time.
const RANDOM_NS: u64 = 10_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Create,
    /// Two writes and two reads, in turns. A buffer never gets the contents that it had last, so a stale line shows.
    Dma,
    Write,
    Read,
    RandomReads,
    Commits,
    Delete,
}

/// A range of blocks, and which of their patterns is meant.
struct Transfer {
    blocks: Range<u32>,
    seed: u64,
}

impl Transfer {
    fn words(&self) -> impl Iterator<Item = [u8; 8]> + use<> {
        let (first, seed) = (u64::from(self.blocks.start) * BLOCK_BYTES as u64, self.seed);
        (first / 8..).map(move |word| (pattern(word) ^ seed).to_le_bytes())
    }
}

enum Operation {
    Create,
    Write(Transfer),
    Read(Transfer),
    Flush,
    Delete,
}

pub struct DiskCheck {
    phases: &'static [Phase],
    phase: usize,
    /// The operations of that phase that have completed.
    completed: u32,
    /// Keeps what an earlier check has left on the disk from passing for this one's.
    seed: u64,
    chunks: u32,
    client: Option<Client>,
    in_flight: Option<(Operation, Ticks)>,
    figures: DiskFigures,
    /// Why the check ends early.
    early_result: Option<Box<CheckState>>,
}

impl DiskCheck {
    pub fn of_dma(seed: u64) -> Self {
        Self::new(
            &[Phase::Create, Phase::Dma, Phase::Delete],
            MIN_CHUNKS,
            seed,
        )
    }

    pub fn of_speed(seed: u64) -> Self {
        use Phase::{Commits, Create, Delete, RandomReads, Read, Write};
        let phases = &[Create, Write, Read, RandomReads, Commits, Delete];
        Self::new(phases, MAX_CHUNKS, seed)
    }

    fn new(phases: &'static [Phase], chunks: u32, seed: u64) -> Self {
        Self {
            phases,
            phase: 0,
            completed: 0,
            seed,
            chunks,
            client: None,
            in_flight: None,
            figures: DiskFigures::default(),
            early_result: None,
        }
    }

    /// Takes a completion, and submits the next request. It must be called until the check has ended.
    #[inline(never)]
    pub fn step(&mut self, pool: &BoardPool, is_cancelled: bool) -> CheckState {
        let Some(queue) = &mut pool.lock() else {
            return skipped(&"the board has no disk with a pool");
        };
        if self.client.is_none() {
            let spare = free_bytes(queue.pool()) / FREE_PER_SCRATCH / CHUNK_BYTES as u64;
            self.chunks = spare.min(self.chunks.into()) as u32;
            if self.chunks < MIN_CHUNKS {
                return no_space();
            }
            self.client = queue.open_client(OnFailure::Continue);
        }
        let Some(client) = self.client else {
            return skipped(&"the pool has too many other users");
        };
        if let Err(error) = self.advance(queue, client, is_cancelled) {
            self.handle_error(error);
        }
        if let Some(&phase) = self.phases.get(self.phase) {
            let length = u64::from(self.length(phase));
            let done = self.phase as u64 * length + u64::from(self.completed);
            return running(done, self.phases.len() as u64 * length);
        }
        queue.close_client(client);
        match self.early_result.take() {
            Some(result) => *result,
            None if self.phases.contains(&Phase::Dma) => CheckState::Dma {
                transfers: DMA_TRANSFERS,
            },
            None => CheckState::Disk {
                figures: self.figures,
            },
        }
    }

    fn advance(
        &mut self,
        queue: &mut Requests,
        client: Client,
        is_cancelled: bool,
    ) -> storage::Result<()> {
        if let Some(completion) = queue.take_completion(client)
            && let Some((operation, started_at)) = self.in_flight.take()
        {
            let elapsed_ns = nanoseconds(time::now().since(started_at));
            completion.result?;
            if let Operation::Read(transfer) = &operation {
                let mut words = completion.data.as_chunks().0.iter().zip(transfer.words());
                if words.any(|(found, expected)| *found != expected) {
                    return Err(Error::Damaged);
                }
            }
            self.count(&operation, elapsed_ns);
        }
        match self.phases.get(self.phase) {
            Some(_) if self.in_flight.is_some() => {}
            Some(&phase) if is_cancelled && phase != Phase::Delete => self.end_early(cancelled()),
            Some(&phase) => self.submit(queue, client, self.next_operation(phase))?,
            None => {}
        }
        Ok(())
    }

    fn handle_error(&mut self, error: Error) {
        match error {
            // The dataset was evicted, or met the daily clean-up.
            Error::NotFound => {
                (self.phase, self.completed, self.figures) = (0, 0, DiskFigures::default());
            }
            Error::Full | Error::TooManyDatasets => self.end_early(no_space()),
            Error::Damaged => self.end_early(failed(&"what was written does not read back")),
            error => self.end_early(failed(&error)),
        }
    }

    /// Goes on to the deletion, or past it if that has failed itself.
    fn end_early(&mut self, result: CheckState) {
        self.early_result.get_or_insert(Box::new(result));
        self.phase = (self.phase + 1).max(self.phases.len() - 1);
        self.completed = 0;
    }

    /// The most operations of a phase.
    fn length(&self, phase: Phase) -> u32 {
        match phase {
            Phase::Create | Phase::Delete => 1,
            Phase::Dma => DMA_TRANSFERS,
            Phase::Write => self.chunks + 1,
            Phase::Read => self.chunks,
            Phase::RandomReads => RANDOM_OPERATIONS,
            Phase::Commits => 2 * RANDOM_OPERATIONS,
        }
    }

    fn next_operation(&self, phase: Phase) -> Operation {
        let index = self.completed;
        let transfer = |first: u32, blocks: u32, version: u32| Transfer {
            blocks: first..first + blocks,
            seed: self.seed ^ pattern(version.into()),
        };
        let chunk = || transfer(index * CHUNK_BLOCKS, CHUNK_BLOCKS, 0);
        let random_block = pattern(index.into()) as u32 % (self.chunks * CHUNK_BLOCKS);
        match phase {
            Phase::Create => Operation::Create,
            Phase::Dma => {
                let round = index / 4;
                let range = transfer(index % 2 * CHUNK_BLOCKS, 1 + round % CHUNK_BLOCKS, round);
                match index % 4 {
                    0 | 1 => Operation::Write(range),
                    _ => Operation::Read(range),
                }
            }
            Phase::Write if index < self.chunks => Operation::Write(chunk()),
            Phase::Read => Operation::Read(chunk()),
            Phase::RandomReads => Operation::Read(transfer(random_block, 1, 0)),
            Phase::Commits if index.is_multiple_of(2) => {
                Operation::Write(transfer(random_block, 1, 1))
            }
            Phase::Write | Phase::Commits => Operation::Flush,
            Phase::Delete => Operation::Delete,
        }
    }

    /// An operation for which the queue has no buffer is tried again in the next step.
    fn submit(
        &mut self,
        queue: &mut Requests,
        client: Client,
        operation: Operation,
    ) -> storage::Result<()> {
        let dataset = find(queue.pool(), SCRATCH).map(|it| it.id);
        let sectors = |transfer: &Transfer| {
            let sectors = dataset.map(|it| Sectors::of_blocks(it, transfer.blocks.clone()));
            sectors.ok_or(Error::NotFound)
        };
        let submitted = match &operation {
            Operation::Create => {
                let blocks = self.chunks * CHUNK_BLOCKS;
                let create = move |pool: &mut Pool| {
                    delete_dataset(pool, SCRATCH)?;
                    let properties = SCRATCH.properties(Kind::Reserved, blocks, &Metadata::NEW);
                    match pool.create(properties, None) {
                        // The queue would answer `Full` by evicting something that matters more.
                        Err(Error::Full) => Err(Error::TooManyDatasets),
                        created => created.map(drop),
                    }
                };
                queue.change(client, 0, Box::new(create))
            }
            Operation::Write(transfer) => {
                let mut words = transfer.words();
                let fill = &mut |block: &mut [u8]| {
                    let pairs = block.as_chunks_mut().0.iter_mut().zip(&mut words);
                    pairs.for_each(|(to, word)| *to = word);
                    block_checksum(block)
                };
                queue.write_from(client, 0, sectors(transfer)?, IMPORT_POSITION, fill)
            }
            Operation::Read(transfer) => queue.read(client, 0, sectors(transfer)?),
            Operation::Flush => queue.flush(client, 0),
            Operation::Delete => {
                queue.change(client, 0, Box::new(|it| delete_dataset(it, SCRATCH)))
            }
        };
        self.in_flight = submitted.ok().map(|()| (operation, time::now()));
        Ok(())
    }

    /// Adds a completed operation to the figures, and goes on to the next phase after the last one.
    fn count(&mut self, operation: &Operation, elapsed_ns: u64) {
        let (phase, figures) = (self.phases[self.phase], &mut self.figures);
        let measured = match phase {
            Phase::Write => Some((&mut figures.written, CHUNK_BYTES as u64, u64::MAX)),
            Phase::Read => Some((&mut figures.read, CHUNK_BYTES as u64, u64::MAX)),
            Phase::RandomReads => Some((&mut figures.random_reads, 1, RANDOM_NS)),
            Phase::Commits => Some((&mut figures.commits, 1, RANDOM_NS)),
            Phase::Create | Phase::Dma | Phase::Delete => None,
        };
        let mut is_out_of_time = false;
        if let Some((timed, amount, limit_ns)) = measured {
            timed.amount += amount * u64::from(!matches!(operation, Operation::Flush));
            timed.nanoseconds += elapsed_ns;
            is_out_of_time = timed.nanoseconds >= limit_ns;
            figures.stalls += u32::from(elapsed_ns >= 1_000 * STALL.0);
            figures.longest_ns = figures.longest_ns.max(elapsed_ns);
        }
        self.completed += 1;
        if is_out_of_time || self.completed == self.length(phase) {
            (self.phase, self.completed) = (self.phase + 1, 0);
        }
    }
}

fn no_space() -> CheckState {
    skipped(&"the pool has no space to spare")
}
