//! One pass over what a guest has changed of its ephemeral disks, a section at a time.
//!
//! Of each disk the blocks go first that have become zeros. They give memory back, which the others may need where the
//! disk is nearly full.

use crate::guest::Guest;
use crate::record::content::BlockFilter;
use crate::record::{NoRoom, Writer};

/// Blocks of a disk that a step looks at.
pub const BLOCKS_PER_STEP: u32 = 4096;

/// How far a pass is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pass {
    slot: usize,
    which: BlockFilter,
    block: u32,
}

impl Pass {
    /// From the disk in a slot on.
    pub const fn from(slot: usize) -> Self {
        Self {
            slot,
            which: BlockFilter::Cleared,
            block: 0,
        }
    }

    /// Perhaps writes a section to `buffer`: its length, and how the pass goes on, unless it is over.
    pub fn step(
        self,
        guest: &Guest,
        writer: &mut Writer,
        buffer: &mut [u8],
    ) -> Result<(usize, Option<Self>), NoRoom> {
        let Some((slot, blocks)) = guest.next_changed_disk(self.slot) else {
            return Ok((0, None));
        };
        let Self { which, block, .. } = if slot == self.slot {
            self
        } else {
            Self::from(slot)
        };
        let end = blocks.min(block + BLOCKS_PER_STEP);
        let (written, rest) = guest.write_blocks(slot, (block..end, which), (writer, buffer))?;
        let next = match (rest.unwrap_or(end), which) {
            (block, _) if block < blocks => Self { slot, which, block },
            (_, BlockFilter::Cleared) => Self {
                which: BlockFilter::Changed,
                ..Self::from(slot)
            },
            (_, BlockFilter::Changed) => Self::from(slot + 1),
        };
        Ok((written.bytes, Some(next)))
    }
}
