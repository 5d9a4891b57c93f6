//! Puts writes, discards, changes and flushes into the log, and completes them.
//!
//! They enter in order of arrival. One that waits for space or for a read holds up only its own client. One that waits
//! for room in the log holds up all later data, which would otherwise take that room bit by bit.

use super::Requests;
use super::buffers::INLINE_BUFFER;
use super::clients::ClientSet;
use super::commands::Transfer;
use super::request::{Action, Slot};
use super::scheduler::BACKGROUND;
use crate::error::{Error, Result, ensure};
use crate::io::DiskError;
use crate::layout::{BLOCK_BYTES, CHUNK_BLOCKS};
use crate::pool::MAX_GROUP;
use crate::record::Operation;

/// The records of the largest change, which is a rollback.
const MAX_CHANGE_RECORDS: usize = 3 * MAX_GROUP;

impl Requests {
    /// A disk without a cache takes one command at a time, so writes lose nothing by waiting for the previous batch.
    /// They then share a command.
    #[inline(never)]
    pub(super) fn log_batch(&mut self) {
        if self.pool.is_writing_log() {
            return;
        }
        let guests = self
            .waiting
            .iter()
            .map(|it| &self.requests[*it])
            .filter(|it| it.lane != BACKGROUND);
        let blocks = guests.map(|it| it.span.blocks.len()).sum();
        if self.allows_inline_syncs && blocks < INLINE_BUFFER.len() / BLOCK_BYTES {
            self.pool.begin_batch(blocks);
        }
        self.log_waiting();
        self.io.attach_inline_sync(&mut self.pool);
    }

    pub(super) fn log_waiting(&mut self) {
        let mut is_stalled = false;
        let (mut blocked_clients, mut is_log_full, mut kept) = (ClientSet::default(), false, 0);
        for at in 0..self.waiting.len() {
            let slot = self.waiting[at];
            let (client, action) = (self.requests[slot].client, self.requests[slot].action);
            // A deletion may be what the others are waiting for.
            let is_blocked = kept > 0
                && (blocked_clients.contains(client)
                    || is_log_full && !matches!(action, Action::Change | Action::Flush));
            if !is_blocked && self.is_turn(slot) {
                if self.try_to_log(slot) {
                    continue;
                }
                let records = if action == Action::Change {
                    MAX_CHANGE_RECORDS
                } else {
                    CHUNK_BLOCKS as usize
                };
                is_log_full |= self.pool.admit(Operation::Staged, records) == Err(Error::Busy);
                is_stalled |=
                    self.requests[slot].lane != BACKGROUND && self.requests[slot].unmerged == 0;
            }
            blocked_clients.insert(client);
            self.waiting[kept] = slot;
            kept += 1;
        }
        self.waiting.truncate(kept);
        self.scheduler.is_writer_stalled = is_stalled || is_log_full;
    }

    #[inline(always)]
    fn is_turn(&mut self, slot: Slot) -> bool {
        let request = &self.requests[slot];
        request.action != Action::Write
            || self.scheduler.may_write(request.lane)
            || request.is_urgent
    }

    /// Returns false if the request has to wait.
    #[inline]
    fn try_to_log(&mut self, slot: Slot) -> bool {
        let client = self.requests[slot].client;
        if self.requests[slot].result.is_ok() {
            match self.clients.states[client]
                .failure
                .map_or_else(|| self.log(slot), Err)
            {
                Ok(()) => {}
                Err(Error::Busy) => return false,
                Err(Error::Full) if self.make_space_for(slot) => return false,
                Err(error) => self.fail(slot, error),
            }
        }
        let request = &mut self.requests[slot];
        if request.reads_in_flight > 0 {
            return false;
        }
        // A failed request waits here too, since the disk may be writing a part of it.
        (request.lsn, request.change) = (self.pool.end(), None);
        self.logged.push_back(slot);
        true
    }

    #[cold]
    fn make_space_for(&mut self, slot: Slot) -> bool {
        let request = &self.requests[slot];
        let writer = (request.action != Action::Change).then_some(request.span.dataset);
        // A client that has stopped at an earlier failure gets that, whatever space there is.
        self.clients.states[request.client].failure.is_none() && self.make_space(writer)
    }

    #[cold]
    pub(super) fn fail(&mut self, slot: Slot, error: Error) {
        let request = &mut self.requests[slot];
        request.fail(error);
        if request.action != Action::Read {
            self.clients.note_failure(request.client, error);
        }
    }

    #[inline]
    fn log(&mut self, slot: Slot) -> Result<()> {
        if self.requests[slot].unmerged != 0 {
            self.merge_edges(slot)?;
        }
        let request = &mut self.requests[slot];
        let end = request.span.blocks.end;
        // A power cut may keep only some parts, and the dataset's position must not claim the whole request then.
        let whole = request.position;
        let is_in_stream =
            self.clients.states[request.client].stops_on_failure && whole.is_multiple_of(2);
        let partial = whole.saturating_sub((is_in_stream && request.span.blocks.len() > 1).into());
        match request.action {
            Action::Write => self.log_data(slot, end, partial)?,
            Action::Discard => self.log_discard(slot, partial)?,
            Action::MarkLost => self.log_loss(slot, partial)?,
            Action::Change => {
                request.change.as_mut().ok_or(Error::Invalid)?(&mut self.pool)?;
                self.changes += 1;
            }
            Action::Flush | Action::Read => {}
        }
        if partial < whole {
            self.pool.raise_last_position(whole);
        }
        Ok(())
    }

    /// Starts to write a request's pages, up to block `end`.
    #[inline(always)]
    fn log_data(&mut self, slot: Slot, end: u32, position: u64) -> Result<()> {
        let request = &mut self.requests[slot];
        while request.next < end {
            ensure(self.io.commands.can_write(), Error::Busy)?;
            let index = request.index_of(request.next);
            let good = (request.bad >> index).trailing_zeros();
            let checksums =
                &request.checksums[index..][..(end - request.next).min(good.max(1)) as usize];
            let write = self.pool.begin_write(
                &mut self.io,
                request.span.dataset,
                request.next,
                checksums,
                position,
            )?;
            request.next += write.blocks();
            if good == 0 {
                self.pool.finish_write(write, Err(DiskError));
                continue;
            }
            self.scheduler.begin_write(request.lane, write.blocks());
            let buffer = request.pages.part(index, write.blocks() as usize);
            self.io
                .commands
                .push(write.offset(), buffer, Transfer::Write { slot, write });
        }
        Ok(())
    }

    /// Discards the blocks that end up all zeros, and writes the partial ones that do not.
    #[inline(never)]
    fn log_discard(&mut self, slot: Slot, position: u64) -> Result<()> {
        let request = &self.requests[slot];
        let (blocks, written) = (
            request.span.blocks.clone(),
            request.edges() & !request.holes,
        );
        self.log_data(slot, blocks.start + (written & 1), position)?;
        let (request, end) = (&mut self.requests[slot], blocks.end - (written >> 1));
        while request.next < end {
            request.next = self.pool.discard_part(
                &mut self.io,
                request.span.dataset,
                request.next..end,
                position,
            )?;
        }
        self.log_data(slot, blocks.end, position)
    }

    #[cold]
    fn log_loss(&mut self, slot: Slot, position: u64) -> Result<()> {
        let request = &mut self.requests[slot];
        while request.next < request.span.blocks.end {
            let write = self.pool.begin_write(
                &mut self.io,
                request.span.dataset,
                request.next,
                &[0],
                position,
            )?;
            self.pool.finish_write(write, Err(DiskError));
            request.next += 1;
        }
        Ok(())
    }

    /// Completes a request's partial blocks with their old contents.
    #[inline(never)]
    fn merge_edges(&mut self, slot: Slot) -> Result<()> {
        if self.requests[slot].unread != 0 {
            ensure(!self.overlaps_invisible(slot), Error::Busy)?;
            self.start_reads(slot)?;
        }
        let request = &mut self.requests[slot];
        ensure(request.reads_in_flight == 0, Error::Busy)?;
        ensure(
            request.bad == 0 || self.clients.states[request.client].stops_on_failure,
            Error::Damaged,
        )?;
        let pages = self.io.buffers.bytes(request.pages.bytes());
        while request.unmerged != 0 {
            let index = request.unmerged.trailing_zeros() as usize;
            request.unmerged &= !(1 << index);
            let (new, old) = pages.split_at_mut(request.read_page(index) * BLOCK_BYTES);
            let (new, covered) = (
                &mut new[index * BLOCK_BYTES..][..BLOCK_BYTES],
                request.covered(index),
            );
            for kept in [0..covered.start, covered.end..BLOCK_BYTES] {
                new[kept.clone()].copy_from_slice(&old[kept]);
            }
            request.checksums[index] = self.pool.data_checksum()(new);
        }
        Ok(())
    }

    /// Returns true if a read of a request's blocks could miss an earlier operation on them.
    fn overlaps_invisible(&self, slot: Slot) -> bool {
        let span = &self.requests[slot].span;
        self.logged.iter().map(|it| &self.requests[*it]).any(|it| {
            it.lsn > self.pool.visible()
                && it.span.dataset == span.dataset
                && it.span.blocks.start < span.blocks.end
                && span.blocks.start < it.span.blocks.end
        })
    }

    /// Completes what has become visible. A flush asks for its sync only now, or it would cost two.
    pub(super) fn finish_logged(&mut self) {
        let visible = self.pool.visible();
        while let Some(slot) = self
            .logged
            .pop_front_if(|it| self.requests[*it].lsn <= visible)
        {
            let request = &mut self.requests[slot];
            if request.action == Action::Flush {
                if self.clients.states[request.client].failure == Some(Error::DiskFailed) {
                    request.fail(Error::DiskFailed);
                }
                if request.result.is_ok() {
                    self.pool.sync(request.lsn);
                    self.syncing.push_back(slot);
                    continue;
                }
            }
            self.finish(slot);
        }
    }

    #[inline(never)]
    pub(super) fn finish_flushes(&mut self) {
        let (durable, failure) = (self.pool.durable(), self.pool.health().failure);
        while let Some(slot) = self
            .syncing
            .pop_front_if(|it| self.requests[*it].lsn <= durable || failure.is_some())
        {
            if let Some(error) = failure
                && self.requests[slot].lsn > durable
            {
                self.fail(slot, error);
            }
            self.finish(slot);
        }
    }
}
