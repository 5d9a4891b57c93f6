//! A fair, ordered queue of requests over a [`Pool`]: the way in which boards, the tool and the simulator do I/O.
//!
//! Clients read and write sectors. The queue sums and verifies blocks, merges partial ones, and retries what the pool
//! cannot take yet. All data passes through its own buffers, so a client that changes its memory cannot make a block
//! differ from its checksum, and never sees bytes that failed theirs.
//!
//! One client's writes, discards, changes and flushes enter the log in the order submitted. A read sees all completed
//! writes, and is not ordered with those in flight. Only one client at a time may write to a block.
//!
//! In reading order:
//! - `submit`: the clients' calls. `request`: the state of one request.
//! - `clients`, `buffers`: who gets slots and memory. `scheduler`: who gets the disk.
//! - `ordered`, `reading`: how requests reach the pool.
//! - `commands`, `disk`: how their transfers, and the pool's own, reach the disk.

mod buffers;
mod clients;
mod commands;
mod disk;
mod ordered;
mod reading;
mod request;
mod scheduler;
mod submit;

use alloc::boxed::Box;

use alloc::vec;
use alloc::vec::Vec;

use buffers::Pages;
pub use buffers::{BUFFER_BYTES, Buffers};
use clients::Clients;
pub use clients::{Client, MAX_CLIENTS, OnFailure};
use commands::Io;
pub use commands::{Command, CommandKind};
pub use request::{BLOCK_SECTORS, Change, MAX_TRANSFER_BYTES, Sectors};
use request::{MAX_OUTSTANDING, Request, Slot};
use scheduler::{BACKGROUND, Scheduler};
pub use submit::{Busy, Completion};

use crate::catalog::DatasetId;
pub use crate::checkpoint::staged_cache::SpareMemory;
use crate::checksums::BlockVerifier;
use crate::error::{Error, Result};
use crate::io::Queue;
use crate::pool::Pool;
use crate::ring::{Ring, boxed_array};

type SlotQueue = Ring<Slot, { MAX_OUTSTANDING.next_power_of_two() }>;

/// Copies its second argument to its first, which is as long, and returns [its checksum](crate::Checksums::data).
pub type CopyAndSum = fn(&mut [u8], &[u8]) -> u32;

/// Deletes something that its owner can do without, because the pool is full. It gets the dataset whose write does not
/// fit, if there is one, and the [expendable](Requests::set_expendable) volumes, which the pool may lack.
///
/// # Errors
/// `Busy` has it called again. Any other error means that nothing can go.
pub type Evict = fn(&mut Pool, Option<DatasetId>, &[ExpendableVolume]) -> Result<()>;

/// A volume that a full pool may give up.
pub struct ExpendableVolume {
    /// Its name.
    pub name: crate::VolumeName,
    /// The ID that its dataset has once it is complete.
    pub id: u64,
}

/// A pool with its clients' requests.
pub struct Requests {
    pool: Pool,
    io: Io,
    verifier: BlockVerifier,
    copy_and_sum: Option<CopyAndSum>,
    evict: Evict,
    expendable: Vec<ExpendableVolume>,
    clients: Clients,
    pages: Pages,
    scheduler: Scheduler,
    /// The requests of the background lane whose completions have not been taken.
    background_requests: usize,
    requests: Box<[Request; MAX_OUTSTANDING]>,
    free: Vec<Slot>,
    /// Reads with blocks that have not been located, oldest first.
    reads: Vec<Slot>,
    /// The other requests that are not wholly in the log, oldest first.
    waiting: Vec<Slot>,
    /// Requests that wait to become visible, by LSN.
    logged: SlotQueue,
    /// Flushes that wait to become durable, by LSN.
    syncing: SlotQueue,
    submitted: u64,
    changes: u64,
    needs_poll: bool,
    is_disk_lost: bool,
    allows_inline_syncs: bool,
}

impl Requests {
    /// Creates a queue with its buffers on the heap.
    #[must_use]
    pub fn new(pool: Pool) -> Self {
        Self::with_buffers(pool, None, Box::new(vec![0; BUFFER_BYTES]))
    }

    /// Creates a queue on memory that a disk can reach, optionally with a faster way to take in data.
    #[must_use]
    #[cold]
    pub fn with_buffers(
        pool: Pool,
        copy_and_sum: Option<CopyAndSum>,
        buffers: Box<dyn Buffers>,
    ) -> Self {
        Self {
            scheduler: Scheduler::new(pool.has_write_cache()),
            background_requests: 0,
            verifier: BlockVerifier::new(pool.checksums()),
            pool,
            io: Io::new(buffers),
            copy_and_sum,
            evict: |_, _, _| Err(Error::Full),
            expendable: Vec::new(),
            clients: Clients::new(),
            pages: Pages::new(),
            requests: boxed_array(Request::unused),
            free: (0..MAX_OUTSTANDING).collect(),
            reads: Vec::with_capacity(MAX_OUTSTANDING),
            waiting: Vec::with_capacity(MAX_OUTSTANDING),
            logged: Ring::new(0),
            syncing: Ring::new(0),
            submitted: 0,
            changes: 0,
            needs_poll: true,
            is_disk_lost: false,
            allows_inline_syncs: false,
        }
    }

    /// Has `evict` make space before any request is told that the pool is full.
    #[must_use]
    pub fn evicting(self, evict: Evict) -> Self {
        Self { evict, ..self }
    }

    /// Lets a disk without a cache keep its staged blocks in `memory`, so that checkpoints need not read them back.
    #[must_use]
    pub fn caching_in(mut self, memory: Box<dyn SpareMemory>) -> Self {
        self.pool.replace_spare_memory(Some(memory));
        self
    }

    /// Replaces the list of volumes that [`Evict`] is told it may delete. The list is not stored on the disk.
    pub fn set_expendable(&mut self, volumes: Vec<ExpendableVolume>) {
        self.expendable = volumes;
    }

    /// Evicts something, for a write to that dataset if one is named. Returns false if nothing can go.
    #[cold]
    pub fn make_space(&mut self, writer: Option<DatasetId>) -> bool {
        let result = (self.evict)(&mut self.pool, writer, &self.expendable);
        self.changes += u64::from(result.is_ok());
        self.needs_poll = true;
        matches!(result, Ok(()) | Err(Error::Busy))
    }

    /// The pool, for questions that need no I/O.
    #[must_use]
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Calls the pool directly, outside any client's order: for walks, or to ask for a checkpoint.
    pub fn with_pool<T>(&mut self, call: impl FnOnce(&mut Pool, &mut dyn Queue) -> T) -> T {
        self.needs_poll = true;
        call(&mut self.pool, &mut self.io)
    }

    /// Lets a disk without a cache commit a small write with two commands. Boards always do.
    #[inline]
    pub fn allow_inline_syncs(&mut self, is_allowed: bool) {
        self.allows_inline_syncs = is_allowed;
    }

    /// Tells the time in microseconds, before a poll. Without that, background work does not yield to guests.
    #[inline]
    pub fn set_time(&mut self, now_us: u64) {
        self.scheduler.has_guest_request |=
            self.free.len() + self.background_requests < MAX_OUTSTANDING;
        self.scheduler
            .set_time(now_us, || self.pool.needs_checkpoint());
    }

    /// When to set the time and poll again, if background work is resting.
    #[must_use]
    #[inline]
    pub fn next_due_us(&self) -> Option<u64> {
        self.scheduler.due
    }

    /// Does a bounded amount of work. Call it after any other call, and again while it returns true. True also means
    /// that a client may have completions, or may succeed with what was [`Busy`].
    #[inline(always)]
    pub fn poll(&mut self) -> bool {
        let mut has_worked = false;
        if !self.pool.has_write_cache() {
            // A flush goes before the next batch of writes.
            self.finish_logged();
            has_worked = self.pool.take_steps(&mut self.io, false);
        }
        self.start_requests();
        if !self.logged.is_empty() {
            self.finish_logged();
        }
        let may_apply = !self.pool.is_applying() || self.scheduler.is_checkpoint_turn();
        has_worked |= self.pool.poll_parts(&mut self.io, may_apply) | self.fail_commands_if_lost();
        if !self.syncing.is_empty() {
            self.finish_flushes();
        }
        self.needs_poll = has_worked;
        self.clients.take_wakeup() | has_worked
    }

    /// The part of [`Self::poll`] that turns new requests into disk commands. It does no background work.
    #[inline]
    pub fn start_requests(&mut self) {
        if !self.reads.is_empty() {
            self.locate_reads();
        }
        if !self.waiting.is_empty() {
            match self.pool.has_write_cache() {
                true => self.log_waiting(),
                false => self.log_batch(),
            }
        }
    }

    /// Returns true if anything has happened that [`Self::poll`] has yet to see.
    #[must_use]
    pub fn needs_poll(&self) -> bool {
        self.needs_poll || self.clients.has_wakeup()
    }

    /// Returns true if something can complete without a further answer from the disk.
    #[must_use]
    pub fn can_complete(&self) -> bool {
        let is_visible = |slot: &Slot| self.requests[*slot].lsn <= self.pool.visible();
        self.clients.has_wakeup()
            || self.logged.front().is_some_and(is_visible)
            || !self.waiting.is_empty()
    }

    /// How many requests have been submitted. Background work can tell from it whether the disk is in demand.
    #[must_use]
    pub fn submitted(&self) -> u64 {
        self.submitted
    }

    /// How many [changes](Self::change) have been carried out. While it stays the same, so does the catalog.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns true after [`Self::lose_disk`].
    #[must_use]
    pub fn is_disk_lost(&self) -> bool {
        self.is_disk_lost
    }

    /// The RAM that the queue and the pool occupy, without any [`SpareMemory`].
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.pool.memory_bytes()
            + BUFFER_BYTES
            + size_of_val(&*self.requests)
            + self.io.commands.memory_bytes()
    }

    /// Hands a request that has no transfer in flight to its client.
    #[inline(always)]
    fn finish(&mut self, slot: Slot) {
        if !self
            .clients
            .push_completion(self.requests[slot].client, slot)
        {
            self.release(slot);
        }
    }

    #[inline(always)]
    fn release(&mut self, slot: Slot) {
        let request = &self.requests[slot];
        self.clients.refund(request.client, request.pages.cost());
        self.pages.free(request.pages);
        if request.lane == BACKGROUND {
            self.background_requests -= 1;
        }
        self.free.push(slot);
    }
}
