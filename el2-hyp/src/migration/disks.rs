//! One pass over the changed blocks of a guest's ephemeral (RAM-backed) disks, a section at a time.
//!
//! Blocks that have become zero are sent first. They free memory at the receiver, which the other blocks may need if
//! the disk is nearly full.

use crate::guest::Guest;
use crate::record::content::BlockFilter;
use crate::record::{NoRoom, Writer};

/// The number of blocks that one step examines.
pub const BLOCKS_PER_STEP: u32 = 4096;

/// The position of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pass {
    slot: usize,
    which: BlockFilter,
    block: u32,
}

impl Pass {
    /// Starts at the disk in this virtio slot.
    pub const fn from(slot: usize) -> Self {
        Self {
            slot,
            which: BlockFilter::Cleared,
            block: 0,
        }
    }

    /// Writes at most one section to `buffer`. Returns its length and the next position, or `None` at the end.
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
