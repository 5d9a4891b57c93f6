//! The calls of whoever drives the disk.

use alloc::vec::Vec;
use core::ops::Range;

use super::Requests;
use super::commands::{Command, CommandKind, IoWithoutBuffers, MAX_TRANSFERS, Transfer};
use super::request::Slot;
use super::scheduler::Work;
use crate::error::Error;
use crate::io::{Device, DiskError, MAX_REQUESTS, Purpose, Tag};
use crate::pool::{Pool, Write};

impl Requests {
    /// Returns true if [`Self::next_command`] has something.
    #[must_use]
    pub fn has_command(&self) -> bool {
        !self.io.commands.queued.is_empty() && !self.is_disk_lost
    }

    /// Takes the oldest command. Writes that wait here are merged, so take one only when the disk has room for it.
    #[inline]
    pub fn next_command(&mut self) -> Option<Command> {
        let command = self
            .io
            .commands
            .queued
            .pop_front_if(|_| !self.is_disk_lost)?;
        self.scheduler.begin_command();
        let entry = &mut self.io.commands.entries[usize::from(command.tag)];
        if usize::from(command.tag) >= MAX_REQUESTS || entry.is_repeatable() {
            entry.command = Some(command.clone());
        }
        Some(command)
    }

    /// Takes an erase block that has become free, when it is its turn: a tag for [`Self::complete`], and its bytes in
    /// the pool. Call it after each poll if the disk can discard. That is only a hint, so a failure does not matter.
    pub fn next_discard(&mut self) -> Option<(u16, Range<u64>)> {
        if !self.io.commands.can_write()
            || !self.has_discard()
            || !self.scheduler.is_background_turn()
        {
            return None;
        }
        self.needs_poll = true;
        let (bytes, tag) = (self.pool.begin_discard()?, self.io.commands.free.pop()?);
        self.io.commands.entries[usize::from(tag)].transfer = Some(Transfer::Discard);
        self.scheduler.begin_command();
        Some((tag, bytes))
    }

    /// Returns true if [`Self::next_discard`] may have something.
    #[must_use]
    #[inline]
    pub fn has_discard(&self) -> bool {
        self.pool.has_unused_space() && !self.is_disk_lost
    }

    /// Drops the discards that are due, for a disk that takes none.
    pub fn forget_discards(&mut self) {
        self.pool.forget_unused_space();
    }

    /// The memory of a command, for a disk without DMA.
    pub fn buffer(&mut self, range: Range<usize>) -> &mut [u8] {
        self.io.buffers.bytes(range)
    }

    /// Takes the completion of a command.
    #[inline(never)]
    pub fn complete(&mut self, tag: u16, result: Result<(), DiskError>) {
        self.complete_command(tag, result);
    }

    /// Like [`Self::complete`], for several commands.
    pub fn complete_all(
        &mut self,
        completions: impl Iterator<Item = (u16, Result<(), DiskError>)>,
    ) {
        for (tag, result) in completions {
            self.complete_command(tag, result);
        }
    }

    #[inline(always)]
    fn complete_command(&mut self, tag: u16, result: Result<(), DiskError>) {
        self.scheduler.end_command();
        self.needs_poll = true;
        if result.is_err() && !self.is_disk_lost && self.io.commands.retry(tag) {
            return;
        }
        let mut next = Some(tag);
        while let Some(at) = next {
            let entry = &mut self.io.commands.entries[usize::from(at)];
            (next, entry.failures) = (entry.next.take(), 0);
            match entry.transfer.take() {
                None => return,
                Some(Transfer::Own {
                    tag: Tag(Purpose::Copy(at)),
                    ..
                }) => {
                    self.scheduler.charge(Work::Checkpoint);
                    self.pool.complete_copy(at, result.is_err());
                }
                Some(Transfer::Own { tag, data }) => self.complete_own(tag, result.map(|()| data)),
                Some(Transfer::Copy { tag, .. }) if result.is_err() => {
                    self.complete_own(tag, Err(DiskError))
                }
                Some(Transfer::Copy { tag, to, buffer }) => {
                    entry.transfer = Some(Transfer::Own { tag, data: 0..0 });
                    self.io.commands.join(at, CommandKind::Write, to, buffer);
                }
                Some(Transfer::Discard) => {
                    self.io.commands.free.push(at);
                    self.scheduler.charge(Work::Background);
                    self.pool.is_discarding = false;
                }
                Some(Transfer::Read { slot, part }) => {
                    self.io.commands.free.push(at);
                    self.complete_read(slot, part, result)
                }
                Some(Transfer::Write { slot, write }) => {
                    self.io.commands.free.push(at);
                    self.scheduler
                        .end_write(self.requests[slot].lane, write.blocks());
                    if result.is_err()
                        && self.clients.states[self.requests[slot].client].stops_on_failure
                    {
                        self.pool.move_out_of_stream(&write);
                    }
                    if !self.pool.has_write_cache() && result.is_ok() {
                        self.cache_write(slot, &write);
                    }
                    self.pool.finish_write(write, result);
                    if result.is_err() {
                        self.fail(slot, Error::DiskFailed);
                    }
                }
            }
        }
    }

    #[inline(never)]
    fn cache_write(&mut self, slot: Slot, write: &Write) {
        let request = &self.requests[slot];
        let index = request.index_of(self.pool.first_block_of(write));
        let buffer = request.pages.part(index, write.blocks() as usize);
        self.pool.cache_write(write, self.io.buffers.bytes(buffer));
    }

    #[inline(never)]
    fn complete_own(&mut self, tag: Tag, result: Result<Range<usize>, DiskError>) {
        if matches!(tag.0, Purpose::Checkpoint | Purpose::Move | Purpose::Moved) {
            self.scheduler.charge(Work::Checkpoint);
        }
        let mut io = IoWithoutBuffers {
            commands: &mut self.io.commands,
            writes: Vec::new(),
        };
        self.pool.complete(
            &mut io,
            tag,
            result.map(|data| &*self.io.buffers.bytes(data)),
        );
        for (buffer, data) in io.writes {
            self.io.buffers.bytes(buffer).copy_from_slice(&data);
        }
        // A walk may have been waiting for this.
        self.clients.wake();
    }

    /// Fails the commands in flight and all later ones, because the disk is gone. No block is reported as bad for that.
    #[cold]
    pub fn lose_disk(&mut self) {
        self.is_disk_lost = true;
        self.io.commands.queued.clear();
        (0..MAX_TRANSFERS as u16).for_each(|tag| self.complete(tag, Err(DiskError)));
    }

    /// Returns true if the pool has requests of its own that are queued or in flight.
    #[must_use]
    pub fn has_own_commands(&self) -> bool {
        let own = &self.io.commands.entries[..MAX_REQUESTS];
        self.pool.is_discarding || own.iter().any(|it| it.transfer.is_some())
    }

    /// The number of open clients.
    #[must_use]
    pub fn open_clients(&self) -> usize {
        self.clients.states.iter().filter(|it| it.is_open).count()
    }

    /// Returns true if no request and no command is left.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.free.len() == self.requests.len() && !self.has_own_commands()
    }

    /// Goes on with a [reopened](Pool::reopening) pool, and leaves the old one in its place.
    ///
    /// # Panics
    /// If a client is open or the queue is not [drained](Self::is_drained), since dataset IDs and LSNs are reused.
    #[cold]
    pub fn swap_pool(&mut self, pool: &mut Pool) {
        assert!(self.open_clients() == 0 && self.is_drained());
        pool.replace_spare_memory(self.pool.replace_spare_memory(None));
        core::mem::swap(&mut self.pool, pool);
        (self.is_disk_lost, self.needs_poll) = (false, true);
        self.changes += 1;
    }

    /// Returns true if there were any.
    pub(super) fn fail_commands_if_lost(&mut self) -> bool {
        let has_any = self.is_disk_lost && !self.io.commands.queued.is_empty();
        if has_any {
            self.lose_disk();
        }
        has_any
    }

    /// Carries out a command on a blocking device, and completes it.
    pub fn execute(&mut self, command: Command, device: &mut dyn Device) {
        let buffer = self.buffer(command.buffer);
        let result = match command.kind {
            CommandKind::Read => device.read(command.offset, buffer),
            CommandKind::Write => device.write(command.offset, buffer),
            CommandKind::Flush => device.flush(),
        };
        self.complete(command.tag, result);
    }

    /// Finishes all requests and background work on a blocking device.
    pub fn run(&mut self, device: &mut dyn Device) {
        while self.poll() || self.has_command() {
            while let Some(command) = self.next_command() {
                self.execute(command, device);
            }
        }
    }
}
