//! Checks blocks in the ring buffer against a disk's checksums.

use core::task::Poll;

use super::queue::SectorRange;
use super::{BLOCK, Board, Verified};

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

/// Like [`verify`], for blocks that the disk has just read. A pool has verified them already.
pub(super) fn verify_read(board: &mut impl Board, run: SectorRange, at: usize) -> Option<Verified> {
    match board.pool() {
        Some(_) => Some(Verified {
            right: run.all_blocks(),
            wrong: 0,
        }),
        None => verify(board, run, at),
    }
}

/// Whether a block of `run` that fails its checksum is certainly damaged.
pub(super) fn is_settled(board: &mut impl Board, run: &SectorRange) -> bool {
    board.intents().is_some_and(|it| it.is_settled(run))
        || run.bytes() <= BLOCK && is_void(board, run)
}

pub(super) fn is_void(board: &mut impl Board, block: &SectorRange) -> bool {
    board.checksum(*block) == Poll::Ready(VOID_CHECKSUM)
}

/// Renews the checksums of these `blocks` of `run`, one bit each. Returns false if the board cannot take them now.
pub(super) fn accept(board: &mut impl Board, run: SectorRange, at: usize, blocks: u16) -> bool {
    if blocks == run.all_blocks() && run.is_aligned() {
        return board.accept(run, at);
    }
    let blocks = if run.is_aligned() { blocks } else { 0 };
    each_block(blocks).all(|index| board.accept(run.block(index), at + index * BLOCK))
}

/// The indices of the bits that are set.
pub(super) fn each_block(blocks: u16) -> impl Iterator<Item = usize> {
    (0..u16::BITS as usize).filter(move |index| blocks >> index & 1 != 0)
}
