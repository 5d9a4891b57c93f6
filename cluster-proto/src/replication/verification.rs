//! Checks blocks in the ring buffer against a disk's checksums.

use core::task::Poll;

use super::queue::SectorRange;
use super::{Board, Verified};

/// What a replica gets for a lost block whose checksum is not known. It says that the bytes there were never right.
pub const VOID_CHECKSUM: u32 = u32::MAX;

/// What is known of the blocks of an entry, one bit each.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Inspection {
    /// Every block is verified, repaired or lost.
    pub is_done: bool,
    /// Blocks that pass their checksums.
    pub right: u16,
    /// Blocks that were written again from another replica.
    pub repaired: u16,
    /// Blocks that no replica has.
    pub lost: u16,
    /// Blocks for which the compared replica has sent other bytes than the right ones.
    pub refuted: u16,
    /// One of the lost blocks could not be read at all.
    pub is_unreadable: bool,
}

/// What the checksums say of the blocks at `at`. Sectors that do not begin at a block have none.
pub(super) fn verify(board: &mut impl Board, run: SectorRange, at: usize) -> Option<Verified> {
    match run.is_aligned() {
        true => board.verify(run, at),
        false => Some(Verified::default()),
    }
}

pub(super) fn is_void(board: &mut impl Board, block: &SectorRange) -> bool {
    board.checksum(*block) == Poll::Ready(VOID_CHECKSUM)
}

/// The indices of the bits that are set.
pub(super) fn each_block(blocks: u16) -> impl Iterator<Item = usize> {
    (0..u16::BITS as usize).filter(move |index| blocks >> index & 1 != 0)
}
