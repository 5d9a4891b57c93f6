//! A request queue on a disk like an SD card: no cache, and one command at a time.

use std::collections::VecDeque;
use std::ops::Range;

use storage::requests::*;
use storage::{Checksums, DatasetId, Geometry, Kind, Pool};

use crate::disk::Disk;
use crate::host::{Host, block_of, checksum};

const COMMAND_US: u64 = 500;
const BYTES_PER_US: u64 = 23;

pub struct Card {
    pub queue: Requests,
    pub disk: Disk,
    pub now_us: u64,
    pub in_flight: VecDeque<Command>,
    pub executed: Vec<Command>,
    pub discarded: Vec<Range<u64>>,
}

#[derive(Clone, Copy)]
pub struct User {
    pub client: Client,
    pub volume: DatasetId,
}

impl Card {
    /// Creates thin volumes with these names.
    pub fn new(geometry: Geometry, names: &[&str], blocks: u32) -> Self {
        let mut host = Host::new(geometry, 0x1234_5678_9abc, false);
        for name in names {
            host.create(name, Kind::Thin, blocks).unwrap();
        }
        host.settle();
        Self::open(host.io.disk)
    }

    pub fn open(mut disk: Disk) -> Self {
        let mut queue = Requests::new(Pool::open(&mut disk, Checksums::uniform(checksum)).unwrap());
        queue.allow_inline_syncs(true);
        Self {
            queue,
            disk,
            now_us: 0,
            in_flight: VecDeque::new(),
            executed: Vec::new(),
            discarded: Vec::new(),
        }
    }

    pub fn user(&mut self, name: &str) -> User {
        User {
            client: self.queue.open_client(OnFailure::Continue).unwrap(),
            volume: self.queue.pool().find(name).unwrap().id,
        }
    }

    /// Submits a write, whose position is its value.
    pub fn write(&mut self, user: User, blocks: Range<u32>, value: u32) {
        let data = block_of(value).repeat(blocks.len());
        let at = Sectors::of_blocks(user.volume, blocks);
        self.queue
            .write(user.client, 0, at, value.into(), &data)
            .unwrap();
    }

    /// Writes a block, waits, flushes, and waits again.
    pub fn commit(&mut self, user: User, block: u32, value: u32) {
        self.write(user, block..block + 1, value);
        self.wait(user);
        self.queue.flush(user.client, 0).unwrap();
        self.wait(user);
    }

    pub fn poll(&mut self) {
        self.queue.set_time(self.now_us);
        while self.queue.poll() {}
        self.in_flight
            .extend(std::iter::from_fn(|| self.queue.next_command()));
    }

    /// Executes a command or waits for a deadline. Returns false if there is neither.
    pub fn step(&mut self) -> bool {
        self.poll();
        if let Some(command) = self.in_flight.pop_front() {
            self.now_us += COMMAND_US + command.buffer.len() as u64 / BYTES_PER_US;
            self.executed.push(command.clone());
            self.queue.execute(command, &mut self.disk);
        } else if let Some((tag, bytes)) = self.queue.next_discard() {
            self.disk.current.0.retain(|it, _| !bytes.contains(it));
            self.discarded.push(bytes);
            self.queue.complete(tag, Ok(()));
        } else if let Some(due) = self.queue.next_due_us() {
            self.now_us = due;
        } else {
            return false;
        }
        self.poll();
        true
    }

    /// Takes a user's completions, which must be successes, and returns their number.
    pub fn collect(&mut self, user: User) -> usize {
        std::iter::from_fn(|| {
            self.queue
                .take_completion(user.client)
                .map(|it| it.result.unwrap())
        })
        .count()
    }

    pub fn wait(&mut self, user: User) {
        self.poll();
        self.collect(user);
        while self.queue.outstanding(user.client) > 0 {
            assert!(self.step(), "the queue is stuck");
            self.collect(user);
        }
    }

    pub fn settle(&mut self) {
        self.queue.with_pool(|pool, _| pool.apply(pool.end()));
        while self.step() {}
    }

    /// What a board would find that started now.
    pub fn reopened(&self) -> Host {
        Host::open(self.disk.clone(), 1, checksum).unwrap()
    }
}
