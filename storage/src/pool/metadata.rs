//! Updates the opaque metadata of a dataset or of the pool, at the cost of a small record for each changed part.

use super::Pool;
use crate::catalog::{DatasetId, METADATA_BYTES, NO_SLOT, POOL_METADATA_BYTES};
use crate::error::Result;
use crate::record::{Operation, PATCH_BYTES, Record};

impl Pool {
    /// Replaces a dataset's metadata atomically. If the new bytes survive a power cut, so has every operation that
    /// began before this one, so they can hold a watermark. It is cheap enough to accompany every flush.
    ///
    /// # Errors
    /// `Busy`, `NotFound`, or the pool's failure.
    pub fn set_metadata(&mut self, id: DatasetId, metadata: &[u8; METADATA_BYTES]) -> Result<()> {
        let old = self.catalog.resolve(id)?.properties.metadata;
        self.push_patches(id.slot, &old, metadata)
    }

    /// The bytes that the host keeps with the pool as a whole. They start as zeros.
    #[must_use]
    pub fn pool_metadata(&self) -> &[u8; POOL_METADATA_BYTES] {
        &self.catalog.metadata
    }

    /// Replaces them, like [`Self::set_metadata`].
    ///
    /// # Errors
    /// `Busy`, or the pool's failure.
    pub fn set_pool_metadata(&mut self, metadata: &[u8; POOL_METADATA_BYTES]) -> Result<()> {
        let old = self.catalog.metadata;
        self.push_patches(NO_SLOT, &old, metadata)
    }

    #[inline(never)]
    fn push_patches(&mut self, slot: u16, old: &[u8], new: &[u8]) -> Result<()> {
        self.admit(Operation::Patch, new.len().div_ceil(PATCH_BYTES))?;
        let before = self.end();
        for (part, (old, new)) in (0..).zip(old.chunks(PATCH_BYTES).zip(new.chunks(PATCH_BYTES))) {
            if old != new {
                self.push_patch(Record::patch(slot, part, new))?;
            }
        }
        if self.end() > before {
            self.log.end_operation();
        }
        Ok(())
    }

    pub(super) fn push_patch(&mut self, record: Record) -> Result<()> {
        record.apply_patch(&mut self.catalog)?;
        self.log.push(record);
        Ok(())
    }
}
