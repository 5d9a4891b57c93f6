//! Reads and verifies blocks: for a client, or as the old contents of a partial block.

use super::Requests;
use super::commands::{ReadPart, Transfer};
use super::request::{Action, Slot, mask};
use crate::error::{Error, Result, ensure};
use crate::io::DiskError;
use crate::layout::{BLOCK_BYTES, offset_of};
use crate::node::Location;

impl Requests {
    pub(super) fn locate_reads(&mut self) {
        let mut kept = 0;
        for at in 0..self.reads.len() {
            let slot = self.reads[at];
            let is_turn = self.scheduler.may_read(self.requests[slot].lane);
            let started = match is_turn {
                true => self.start_reads(slot),
                false => Err(Error::Busy),
            };
            match started {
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
    #[inline(always)]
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
            let run = self.pool.locate_run(
                &mut self.io,
                request.span.dataset,
                block..block + wanted,
                &mut request.checksums[index..],
            )?;
            let count = usize::from(run.count);
            let (buffer, blocks) = (
                request.pages.part(request.read_page(index), count),
                mask(index, count),
            );
            request.unread &= !blocks;
            match run.first {
                Location::Zeros => request.holes |= blocks,
                Location::Lost => request.bad |= blocks,
                Location::Disk(address) => {
                    let part = ReadPart {
                        first: index as u8,
                        count: run.count,
                        unverified: run.unverified,
                        pin: self.pool.pin(),
                    };
                    request.reads_in_flight += 1;
                    self.scheduler.begin_read(request.lane, count);
                    self.io.commands.push(
                        offset_of(address),
                        buffer,
                        Transfer::Read { slot, part },
                    );
                    continue;
                }
            }
            self.io.buffers.bytes(buffer).fill(0);
        }
        Ok(())
    }

    /// Takes the disk's answer for a part of a request.
    #[inline(always)]
    pub(super) fn complete_read(
        &mut self,
        slot: Slot,
        part: ReadPart,
        result: core::result::Result<(), DiskError>,
    ) {
        let request = &mut self.requests[slot];
        let (first, count) = (usize::from(part.first), usize::from(part.count));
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
                .bytes(request.pages.part(request.read_page(first), count));
            for (at, page) in pages
                .as_chunks_mut::<BLOCK_BYTES>()
                .0
                .iter_mut()
                .enumerate()
            {
                let is_good = result.is_ok()
                    && (part.unverified & 1 << at != 0
                        || self.verifier.matches(page, request.checksums[first + at]));
                if !is_good {
                    // It may hold another volume's data.
                    page.fill(0);
                    request.bad |= 1 << (first + at);
                }
            }
        }
        self.pool.unpin(part.pin);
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
