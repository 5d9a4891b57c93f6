//! The functions of [`crate::block_hash`] with NEON.

use crate::block_hash::{Block, KEY};

core::arch::global_asm!(include_str!("block_hash.S"), options(raw));

// SAFETY: `block_hash.S` defines them with these signatures.
unsafe extern "C" {
    fn hearth_block_hash(unused: usize, from: &Block, key: *const u32) -> u64;
    fn hearth_copy_and_block_hash(to: &mut Block, from: &Block, key: *const u32) -> u64;
}

/// The hash of a block.
#[inline(always)]
#[must_use]
pub fn hash(block: &Block) -> u64 {
    // SAFETY: the routine reads the block, and as many bytes of the key, which is as long. It preserves all vector
    // registers, and the others as the procedure call standard requires.
    unsafe { hearth_block_hash(0, block, KEY.as_ptr()) }
}

/// Copies `from` to `to`, and returns the hash of what it has stored. Each byte is loaded once, so that holds even if a
/// guest changes `from` meanwhile.
#[inline(always)]
pub fn copy_and_hash(to: &mut Block, from: &Block) -> u64 {
    // SAFETY: as above, and it writes the other block.
    unsafe { hearth_copy_and_block_hash(to, from, KEY.as_ptr()) }
}
