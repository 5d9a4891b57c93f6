//! Restores a damaged block in place, which heals every dataset that shares it and needs no space.

use super::{Extent, Pool, Read};
use crate::catalog::DatasetId;
use crate::error::{Error, Result, ensure};
use crate::io::{Purpose, Queue, Tag};
use crate::layout::BLOCK_BYTES;

pub enum Repair {
    Idle,
    /// Like a read, it keeps checkpoints from reusing or overwriting the block.
    Writing(Read),
    Flushing,
}

impl Pool {
    /// Starts to write `data` over a damaged block of a volume or snapshot. To learn the outcome, read the block once
    /// [`Self::is_repairing`] is false: the disk may not keep it, and a checkpoint may have copied the bad bytes.
    ///
    /// The caller must know that `data` is the block's current version, for instance from [`Self::last_change`]. Other
    /// versions may have the same checksum.
    ///
    /// # Errors
    /// `Damaged` if `data` does not have the block's checksum, and `Invalid` if the block has none because it is a
    /// hole, lost or unverified. Otherwise `Busy`, `NotFound` or the pool's failure.
    #[cold]
    pub fn repair(
        &mut self,
        io: &mut dyn Queue,
        id: DatasetId,
        block: u32,
        data: &[u8],
    ) -> Result<()> {
        self.failure.map_or(Ok(()), Err)?;
        ensure(!self.is_repairing(), Error::Busy)?;
        let Extent::Data(read) = self.begin_read(io, id, block..block.saturating_add(1))? else {
            return Err(Error::Invalid);
        };
        let checked = ensure(
            read.unverified == 0 && data.len() == BLOCK_BYTES,
            Error::Invalid,
        )
        .and_then(|()| ensure(read.accepts(0, data, self.store.checksums), Error::Damaged));
        if checked.is_ok() {
            io.write(Tag(Purpose::Repair), read.offset(), data);
            self.repair = Repair::Writing(read);
        } else {
            self.finish_read(read);
        }
        checked
    }

    /// Returns true until the last repair has been written and flushed.
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        !matches!(self.repair, Repair::Idle)
    }

    /// Returns true if the request was the flush.
    #[cold]
    pub(super) fn complete_repair(&mut self, io: &mut dyn Queue) -> bool {
        let Repair::Writing(read) = core::mem::replace(&mut self.repair, Repair::Idle) else {
            return true;
        };
        self.finish_read(read);
        io.flush(Tag(Purpose::Repair));
        self.repair = Repair::Flushing;
        false
    }
}
