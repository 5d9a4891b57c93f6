//! Reads and verifies blocks: for a client, or as the old contents of a partial block.

use super::Requests;
use super::buffers::page_bytes;
use super::commands::Transfer;
use super::request::{Action, Slot, mask};
use crate::error::{Error, Result, ensure};
use crate::io::DiskError;
use crate::layout::BLOCK_BYTES;
use crate::pool::{Extent, Read};

impl Requests {
    pub(super) fn locate_reads(&mut self) {
        let mut kept = 0;
        for at in 0..self.reads.len() {
            let slot = self.reads[at];
            let is_turn = self.scheduler.may_read(self.requests[slot].lane);
            match ensure(is_turn, Error::Busy).and_then(|()| self.start_reads(slot)) {
                Ok(()) => {}
                Err(Error::Busy) => {
                    self.reads[kept] = slot;
                    kept += 1;
                    continue;
                }
                Err(error) => {
                    self.fail(slot, error);
                    self.requests[slot].unread = 0;
                }
            }
            self.finish_if_read(slot);
        }
        self.reads.truncate(kept);
    }

    /// Starts the reads of all of a request's unread blocks.
    pub(super) fn start_reads(&mut self, slot: Slot) -> Result<()> {
        ensure(!self.is_disk_lost, Error::DiskFailed)?;
        let request = &mut self.requests[slot];
        while request.unread != 0 {
            ensure(self.io.commands.can_read(), Error::Busy)?;
            let index = request.unread.trailing_zeros() as usize;
            let wanted = match request.action == Action::Read && !request.reads_singly {
                true => (request.unread >> index).trailing_ones(),
                false => 1,
            };
            let block = request.block_at(index);
            let extent =
                self.pool
                    .begin_read(&mut self.io, request.span.dataset, block..block + wanted)?;
            let count = match &extent {
                Extent::Zeros(count) | Extent::Lost(count) => *count as usize,
                Extent::Data(read) => read.checksums().len(),
            };
            let (buffer, blocks) = (
                page_bytes(request.read_page(index), count),
                mask(index, count),
            );
            request.unread &= !blocks;
            match extent {
                Extent::Zeros(_) => request.holes |= blocks,
                Extent::Lost(_) => request.bad |= blocks,
                Extent::Data(read) => {
                    request.reads_in_flight += 1;
                    self.scheduler.begin_read(request.lane, count);
                    self.io.commands.push(
                        read.offset(),
                        buffer,
                        Transfer::Read { slot, index, read },
                    );
                    continue;
                }
            }
            self.io.buffers.bytes(buffer).fill(0);
        }
        Ok(())
    }

    /// Takes the disk's answer for the blocks of a request from `first` on.
    pub(super) fn complete_read(
        &mut self,
        slot: Slot,
        first: usize,
        read: Read,
        result: core::result::Result<(), DiskError>,
    ) {
        let (request, count) = (&mut self.requests[slot], read.checksums().len());
        request.reads_in_flight -= 1;
        self.scheduler.end_read(request.lane, count);
        if self.is_disk_lost {
            self.fail(slot, Error::DiskFailed);
        } else if result.is_err() && count > 1 {
            if request.unread == 0 {
                self.reads.push(slot);
            }
            request.unread |= mask(first, count);
            request.reads_singly = true;
        } else {
            let pages = self
                .io
                .buffers
                .bytes(page_bytes(request.read_page(first), count));
            for (at, page) in pages.chunks_exact_mut(BLOCK_BYTES).enumerate() {
                if result.is_err() || !read.accepts(at, (self.checksum)(page)) {
                    // It may hold another volume's data.
                    page.fill(0);
                    request.bad |= 1 << (first + at);
                }
            }
        }
        self.pool.finish_read(read);
        self.finish_if_read(slot);
    }

    #[inline(always)]
    fn finish_if_read(&mut self, slot: Slot) {
        let request = &mut self.requests[slot];
        if request.action == Action::Read && request.unread == 0 && request.reads_in_flight == 0 {
            if request.bad != 0 {
                request.fail(Error::Damaged);
            }
            self.finish(slot);
        }
    }
}
