//! The bytes under a simulated pool, with a write cache.

#[path = "../../../../storage/tests/pool/image.rs"]
mod image;

use std::collections::{BTreeSet, VecDeque};

use cluster_proto::replication::{BLOCK, SECTOR};
use storage::{Device, DiskError};

use super::disk::{Decay, GARBAGE, fill};
use crate::dice::Dice;
pub use image::Image;
use image::parts;

/// The size of the smallest pool, and a little more.
pub const MEDIUM_BYTES: u64 = 28 << 20;

/// A disk's contents. As a [`Device`] it answers at once.
#[derive(Default)]
pub struct Medium {
    current: Image,
    /// What a power cut leaves at least.
    pub durable: Image,
    /// The writes since, each with its offset, and the number of writes before those.
    cached: VecDeque<(u64, Vec<u8>)>,
    flushed: usize,
    unreadable: BTreeSet<u64>,
}

impl Medium {
    /// One that holds these blocks.
    pub fn of(blocks: Image) -> Self {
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
        for (block, _, part) in parts(offset, buffer.len()) {
            match self.unreadable.contains(&(block / BLOCK as u64)) {
                true => result = Err(DiskError),
                false => self
                    .current
                    .read(offset + part.start as u64, &mut buffer[part]),
            }
        }
        result
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        for (block, ..) in parts(offset, data.len()) {
            self.unreadable.remove(&(block / BLOCK as u64));
        }
        self.current.write(offset, data);
        self.cached.push_back((offset, data.to_vec()));
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        self.flush_up_to(self.writes());
        Ok(())
    }
}
