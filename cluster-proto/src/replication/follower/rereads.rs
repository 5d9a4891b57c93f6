//! Finds the damaged blocks of a compared segment.
//!
//! A pool fails a whole read if one block is damaged. The other blocks may be the only copies of a write that the
//! owner's disk has lost, so a check must not overwrite them. They are read again, one at a time.

use super::state::RequestKind;
use crate::replication::queue::{DiskState, Entry};
use crate::replication::{BLOCK, Board, Operation};

/// How far that has come. Both fields have a bit for each block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rereads {
    /// The blocks that have yet to be read. The lowest is next.
    left: u16,
    damaged: u16,
}

impl Rereads {
    pub fn new(blocks: u16) -> Self {
        Self {
            left: blocks,
            damaged: 0,
        }
    }

    /// Records the outcome of the current block's read.
    pub fn complete(&mut self, succeeded: bool) {
        let block = 1 << self.left.trailing_zeros();
        self.left &= !block;
        if !succeeded {
            self.damaged |= block;
        }
    }

    /// The damaged blocks, once all have been read.
    pub fn damaged(self) -> Option<u16> {
        (self.left == 0).then_some(self.damaged)
    }

    /// Starts the next read of `entry`, if it waits for one and the disk takes it.
    pub fn submit(entry: &mut Entry<RequestKind>, board: &mut impl Board) {
        if let RequestKind::Compare {
            rereads: Some(rereads),
            ..
        } = entry.part
            && entry.disk == DiskState::Waits
        {
            let index = rereads.left.trailing_zeros() as usize;
            let (block, at) = (entry.run.block(index), entry.at + index * BLOCK);
            entry.transfer(board, Operation::Read, block, at);
        }
    }
}
