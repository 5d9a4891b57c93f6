//! Counts, logs and records bad blocks.

use core::ops::Range;
use core::sync::atomic::{AtomicU64, Ordering};

use storage::BLOCK_BYTES;

use crate::damage::DamageReports;
use crate::warn;

/// After this many disk errors, only those whose number is a power of two are logged.
const ERRORS_ALWAYS_LOGGED: u64 = 16;

/// Takes news about blocks, which are counted from the start of their volume.
pub struct BlockReports<'a> {
    pub(super) damage: &'a DamageReports,
    pub(super) errors: &'a AtomicU64,
}

impl BlockReports<'_> {
    /// A block fails its checksum or cannot be read. It counts once, however many readers meet it.
    #[cold]
    pub fn damaged(&self, volume: &str, block: u64) {
        if self.damage.block_damaged(volume, block) {
            self.errors.fetch_add(1, Ordering::Relaxed);
            self.log(volume, block, "is not repaired so far");
        }
    }

    /// A block was rewritten from a good copy.
    #[cold]
    pub fn repaired(&self, volume: &str, block: u64) {
        let is_new = self.damage.block_repaired(volume, block);
        self.errors.fetch_add(is_new.into(), Ordering::Relaxed);
        self.log(volume, block, "was repaired from another copy");
    }

    /// These blocks were overwritten whole, or have been verified.
    #[inline]
    pub fn written(&self, volume: &str, blocks: Range<u64>) {
        self.damage.blocks_written(
            volume,
            blocks.start,
            blocks.end.saturating_sub(blocks.start),
        );
    }

    /// No block is bad in the volumes whose [listed names](crate::damage::listed_name) `is_clear` accepts.
    /// Returns true if any was listed.
    pub fn clear_volumes(&self, is_clear: &dyn Fn(&str) -> bool) -> bool {
        self.damage.clear_volumes(is_clear)
    }

    fn log(&self, volume: &str, block: u64, outcome: &str) {
        let errors = self.errors.load(Ordering::Relaxed);
        if errors <= ERRORS_ALWAYS_LOGGED || errors.is_power_of_two() {
            let byte = block * BLOCK_BYTES as u64;
            warn!(
                "disk: error {errors}: the block at byte {byte} of volume {volume} is damaged, and {outcome}"
            );
        }
    }
}
