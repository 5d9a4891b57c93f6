//! The functions with which a pool sums its metadata and its volumes' blocks.

use crate::codec::Checksum;

/// A pool's two checksums. The host supplies them, since a board has instructions for that.
#[derive(Clone, Copy)]
pub struct Checksums {
    /// For labels, superblocks, tables, nodes and the journal. A pool of version 1 uses it for data too, and its blocks
    /// keep that checksum until they are written again.
    pub metadata: Checksum,
    /// For a volume's block. Its result for a part of a block is ignored.
    pub data: Checksum,
}

impl Checksums {
    /// The same function for both, for models and tests.
    #[must_use]
    pub const fn uniform(checksum: Checksum) -> Self {
        Self {
            metadata: checksum,
            data: checksum,
        }
    }

    /// The functions by which a stored block may have been summed, the more likely one first.
    #[must_use]
    pub fn of_blocks(&self) -> [Checksum; 2] {
        [self.data, self.metadata]
    }

    /// Returns true if `block` is what was stored with the checksum `expected`.
    pub(crate) fn matches(&self, block: &[u8], expected: u32) -> bool {
        self.of_blocks().iter().any(|sum| sum(block) == expected)
    }
}

/// Verifies blocks by the function that has matched last, so that a run of converted blocks is summed only once.
pub(crate) struct BlockVerifier([Checksum; 2]);

impl BlockVerifier {
    pub fn new(checksums: Checksums) -> Self {
        Self(checksums.of_blocks())
    }

    #[inline(always)]
    pub fn matches(&mut self, block: &[u8], expected: u32) -> bool {
        self.0[0](block) == expected || self.matches_other(block, expected)
    }

    #[cold]
    #[inline(never)]
    fn matches_other(&mut self, block: &[u8], expected: u32) -> bool {
        let is_match = self.0[1](block) == expected;
        if is_match {
            self.0.reverse();
        }
        is_match
    }
}
