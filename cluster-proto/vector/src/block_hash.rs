//! The NH hash of a disk's block, with words of 32 bits and a fixed key. A pool's checksum of data is made from it.
//!
//! Each word is added to its word of the key. In each run of eight, the first four are multiplied by the last four, and
//! all products are summed. Two blocks that were made without knowing the key collide with a chance of 2^-32 at most
//! (Black and others, "UMAC: Fast and Secure Message Authentication", 1999).

#[cfg(all(target_arch = "aarch64", target_os = "none"))]
pub use crate::board::block_hash::{copy_and_hash, hash};
#[cfg(not(all(target_arch = "aarch64", target_os = "none")))]
pub use portable::{copy_and_hash, hash};

/// The size of a block.
pub const BLOCK_BYTES: usize = 4096;
const WORDS: usize = BLOCK_BYTES / size_of::<u32>();

/// What is hashed.
pub type Block = [u8; BLOCK_BYTES];

/// The upper halves of the numbers that SplitMix64 draws from the seed zero. Stored checksums depend on it.
pub(crate) static KEY: [u32; WORDS] = {
    let (mut key, mut at) = ([0; WORDS], 0);
    while at < WORDS {
        let state = (at as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (state ^ state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        key[at] = ((mixed ^ mixed >> 31) >> 32) as u32;
        at += 1;
    }
    key
};

/// The definition, in plain Rust.
pub mod portable {
    use super::{Block, KEY};

    /// The hash of a block.
    #[must_use]
    pub fn hash(block: &Block) -> u64 {
        let runs = block.as_chunks().0.as_chunks::<8>().0;
        let mut sum = 0_u64;
        for (words, key) in runs.iter().zip(KEY.as_chunks::<8>().0) {
            let term = |at: usize| u64::from(u32::from_le_bytes(words[at]).wrapping_add(key[at]));
            for at in 0..4 {
                sum = sum.wrapping_add(term(at) * term(at + 4));
            }
        }
        sum
    }

    /// Copies `from` to `to`, and returns the hash of what it has stored.
    pub fn copy_and_hash(to: &mut Block, from: &Block) -> u64 {
        *to = *from;
        hash(to)
    }
}
