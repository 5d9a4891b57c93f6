//! Passes the queue's commands to the disk, and its completions back.

use el2_hyp::volume::{SECTOR_BYTES, Sector};
use platform::disk::{Flush, Operation, Segment};
use storage::DiskError;
use storage::requests::CommandKind;

use super::{BoardPool, OpenPool};
use crate::disk::{BoardDisk, Completion, DiskDriver, Requester};

impl OpenPool {
    /// Submits as many commands as the disk takes. Returns true if one has ended at once.
    #[inline(always)]
    pub(super) fn submit_commands(&mut self, disk: &BoardDisk<impl DiskDriver>) -> bool {
        self.queue.has_command() && self.submit_batch(disk)
    }

    #[inline(never)]
    fn submit_batch(&mut self, disk: &BoardDisk<impl DiskDriver>) -> bool {
        let (mut batch, mut has_ended) = (disk.batch(), false);
        let mut room = batch.room();
        while room > 0
            && let Some(command) = self.queue.next_command()
        {
            let tag = Requester::Pool.tag(command.tag.into());
            let is_in_flight = if command.kind == CommandKind::Flush {
                batch.flush(tag).map(|flush| flush == Flush::Underway)
            } else {
                let operation = if command.kind == CommandKind::Read {
                    Operation::Read
                } else {
                    Operation::Write
                };
                let first = Sector(self.start.0 + command.offset / SECTOR_BYTES);
                let segment = Segment {
                    address: self.buffers + command.buffer.start as u64,
                    bytes: command.buffer.len() as u32,
                };
                // SAFETY: the buffers are never freed, and the queue leaves a command's range alone until it completes.
                // If the disk hangs, the queue fails it before that. A late transfer then reaches only these buffers
                // and blocks that nothing durable refers to, and no pool is opened until the driver is idle.
                unsafe { batch.transfer(tag, operation, first, segment) }.map(|()| true)
            };
            if is_in_flight == Ok(true) {
                room -= 1;
            } else {
                self.queue
                    .complete(command.tag, is_in_flight.map(drop).map_err(|_| DiskError));
                has_ended = true;
            }
        }
        has_ended
    }

    /// Tells the disk of an erase block that has become free, if it is the turn of background work.
    #[cold]
    pub(super) fn submit_discard(&mut self, disk: &BoardDisk<impl DiskDriver>) {
        if !disk.can_discard() {
            return self.queue.forget_discards();
        }
        let mut batch = disk.batch();
        if batch.has_room()
            && let Some((tag, bytes)) = self.queue.next_discard()
        {
            let first = Sector(self.start.0 + bytes.start / SECTOR_BYTES);
            let count = (bytes.end - bytes.start) / SECTOR_BYTES;
            if batch.discard(tag.into(), first, count as u32).is_err() {
                self.queue.complete(tag, Err(DiskError));
            }
        }
    }
}

impl BoardPool {
    /// Takes the completions of [`Requester::Pool`]. Call [`poll`](Self::poll) afterwards.
    #[inline(always)]
    pub fn complete(&self, completions: &[Completion]) {
        // The commands of a disk that hung have been failed already, and their tags may be in use again.
        if let Some(mut open) = self.open()
            && !open.queue.is_disk_lost()
        {
            open.queue.complete_all(
                completions
                    .iter()
                    .map(|it| (it.id() as u16, it.result.map_err(|_| DiskError))),
            );
        }
    }

    /// Fails all requests, because the disk is broken. Those of local guests are forgotten instead, since their devices
    /// fail them next.
    #[cold]
    pub fn lose_disk(&self) {
        if let Some(mut guard) = self.lock() {
            guard.open.orphan_volumes();
            guard.lose_disk();
        }
    }
}
