//! The bytes under a simulated pool, with a write cache.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use cluster_proto::replication::{BLOCK, SECTOR};
use storage::{Device, DiskError};

use super::disk::{Decay, GARBAGE, fill};
use crate::dice::Dice;

/// The size of the smallest pool, and a little more.
pub const MEDIUM_BYTES: u64 = 28 << 20;

/// The blocks that have been written. The others are zeros.
#[derive(Clone, Default)]
pub struct Blocks(BTreeMap<u64, Vec<u8>>);

/// Calls `body` with each block that a transfer touches, the bytes within it, and those within the transfer.
fn for_each_block(
    offset: u64,
    length: usize,
    mut body: impl FnMut(u64, Range<usize>, Range<usize>),
) {
    let mut done = 0;
    while done < length {
        let at = offset as usize + done;
        let bytes = (BLOCK - at % BLOCK).min(length - done);
        body(
            (at / BLOCK) as u64,
            at % BLOCK..at % BLOCK + bytes,
            done..done + bytes,
        );
        done += bytes;
    }
}

impl Blocks {
    fn write(&mut self, offset: u64, data: &[u8]) {
        for_each_block(offset, data.len(), |block, within, part| {
            self.0.entry(block).or_insert_with(|| vec![0; BLOCK])[within]
                .copy_from_slice(&data[part]);
        });
    }
}

/// A disk's contents. As a [`Device`] it answers at once.
#[derive(Default)]
pub struct Medium {
    current: Blocks,
    /// What a power cut leaves at least.
    pub durable: Blocks,
    /// The writes since, each with its offset, and the number of writes before those.
    cached: VecDeque<(u64, Vec<u8>)>,
    flushed: usize,
    unreadable: BTreeSet<u64>,
}

impl Medium {
    /// One that holds these blocks.
    pub fn of(blocks: Blocks) -> Self {
        Self {
            current: blocks.clone(),
            durable: blocks,
            ..Self::default()
        }
    }

    /// The number of writes so far.
    pub fn writes(&self) -> usize {
        self.flushed + self.cached.len()
    }

    /// Makes the first so many writes durable.
    pub fn flush_up_to(&mut self, writes: usize) {
        while self.flushed < writes
            && let Some((offset, data)) = self.cached.pop_front()
        {
            self.durable.write(offset, &data);
            self.flushed += 1;
        }
    }

    /// Keeps, tears or drops each cached write.
    pub fn lose_power(&mut self, dice: &mut Dice) {
        let loss = [0, 5, 50][dice.pick(3)];
        for (offset, data) in self.cached.drain(..) {
            let is_whole = dice.below(100) >= loss;
            for (at, sector) in (offset..).step_by(SECTOR).zip(data.chunks(SECTOR)) {
                if is_whole || dice.below(2) == 0 {
                    self.durable.write(at, sector);
                }
            }
        }
        self.current.clone_from(&self.durable);
    }

    /// Damages the block at `offset`, which must be durable.
    pub fn decay(&mut self, offset: u64, how: Decay) {
        let mut garbage = [0; SECTOR];
        fill(&mut garbage, GARBAGE);
        for blocks in [&mut self.current, &mut self.durable] {
            blocks.write(
                offset,
                if how == Decay::LostWrites {
                    &[0; BLOCK]
                } else {
                    &garbage
                },
            );
        }
        if how == Decay::Unreadable {
            self.unreadable.insert(offset / BLOCK as u64);
        }
    }
}

impl Device for Medium {
    fn bytes(&self) -> u64 {
        MEDIUM_BYTES
    }

    fn has_write_cache(&self) -> bool {
        true
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let mut result = Ok(());
        for_each_block(offset, buffer.len(), |block, within, part| {
            match self.current.0.get(&block) {
                _ if self.unreadable.contains(&block) => result = Err(DiskError),
                Some(bytes) => buffer[part].copy_from_slice(&bytes[within]),
                None => buffer[part].fill(0),
            }
        });
        result
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        for_each_block(offset, data.len(), |block, _, _| {
            _ = self.unreadable.remove(&block)
        });
        self.current.write(offset, data);
        self.cached.push_back((offset, data.to_vec()));
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        self.flush_up_to(self.writes());
        Ok(())
    }
}
