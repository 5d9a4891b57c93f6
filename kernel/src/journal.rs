//! Keeps the agent's persistent state (votes, log and cluster state) on the board's disk.
//!
//! A [`JournalWriter`] turns records into sectors. This module writes and flushes them, one request at a time, and
//! reports how many records have become durable. It never blocks after boot, because an SD card's flush can take longer
//! than a lease. It runs on the housekeeping core.
//!
//! **Lock order.** The agent, the journal, the disk.

#[cfg(test)]
mod tests;

use core::fmt::Display;

use cluster_proto::agent::JournalLost;
use cluster_proto::journal_area::{
    self, AREA_BYTES, Area, Found, JournalOwner, JournalWriter, Located, Write,
};
use cluster_proto::node::Journal;
use cluster_proto::service::damage::Subject;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::Sector;
use platform::disk::{Flush, Operation, SubmitError};

use crate::disk::{
    BoardDisk, BoardIo, BootError, DiskDriver, DmaBuffer, HANG_TIMEOUT_US, IoResult,
};
use crate::time::{self, Ticks};
use crate::{info, random, warn};

const _: () = assert!(storage::label::JOURNAL_AREA_BYTES >= AREA_BYTES as u64);

/// The journal is given up after this many failed attempts to make the same sectors durable.
const MAX_FAILURES: u32 = 3;

/// The board's journal. It does nothing before it is opened.
pub struct DiskJournal<D: 'static>(Mutex<Option<OpenJournal<D>>>);

/// How far the sectors in the buffer have come.
#[derive(Clone, Copy)]
enum Step {
    Idle,
    WriteDue(Write),
    Writing(Write),
    FlushDue(Write),
    Flushing(Write),
    /// The journal was given up, and stays so until it is [retried](DiskJournal::retry).
    Lost {
        is_reported: bool,
    },
}

/// How far a journal that was given up has come back.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Recovery {
    /// It takes the agent's records, or has just been given up.
    None,
    /// It finishes the interrupted writes. That tests the disk, and leaves the areas as the writer knows them.
    Finishing,
    /// The agent has yet to begin a new journal.
    Finished,
}

struct OpenJournal<D: 'static> {
    disk: &'static BoardDisk<D>,
    writer: JournalWriter<'static>,
    /// Holds the sectors until they are flushed, since they must be written again if the flush fails.
    buffer: DmaBuffer,
    step: Step,
    /// Where a journal that was given up can go on. One that has outgrown its area cannot.
    interrupted: Option<Step>,
    recovery: Recovery,
    /// The disk has the buffer, even if the journal no longer waits for it.
    is_in_flight: bool,
    /// It has been reported as damaged.
    is_damaged: bool,
    failures: u32,
    /// When the request in flight times out.
    deadline: Ticks,
    /// Records that have become durable since the agent last asked.
    durable: u32,
}

impl<D: DiskDriver> Default for DiskJournal<D> {
    fn default() -> Self {
        Self::new()
    }
}

impl<D: DiskDriver> DiskJournal<D> {
    /// Creates a closed journal.
    pub const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Reads the journal of `owner`, passes it to `recover`, and starts a new one. `recover` also learns whether it was
    /// written on other hardware. This blocks, so call it at boot.
    ///
    /// # Errors
    /// The board cannot keep a journal. `recover` has not been called.
    pub(crate) fn open(
        &self,
        disk: Option<&'static BoardDisk<D>>,
        owner: JournalOwner,
        recover: impl FnOnce(Found<'_>, bool),
    ) -> Result<(), BootError> {
        let disk = disk
            .filter(|disk| disk.can_hold_journal())
            .ok_or(BootError::NoJournalArea)?;
        // The previous incarnation's last writes may still be in the disk's cache, and this one will rely on them.
        disk.blocking(|io| io.flush())?
            .map_err(|_| BootError::Flush)?;

        let mut is_readable = true;
        let mut read_area = |start| {
            let mut area = DmaBuffer::new(AREA_BYTES as u32).ok_or(BootError::NoMemory)?;
            let read = disk.blocking(|io| {
                io.transfer(Operation::Read, disk.absolute(start), &mut area, AREA_BYTES)
            })?;
            is_readable &= read.is_ok();
            Ok(area)
        };
        let (staging, mut buffer) = (
            read_area(disk.journal_start()[0])?.leak(),
            read_area(disk.journal_start()[1])?,
        );
        let areas = [&mut *staging, buffer.bytes(AREA_BYTES)];
        let Located {
            found,
            newest,
            has_moved,
        } = journal_area::find(areas, Some(&owner));
        // An unreadable area may have held the newest journal.
        let found = if is_readable { found } else { Found::Damaged };
        if matches!(found, Found::Damaged) {
            // A new journal replaces it, which often repairs a sector. If not, a failed write corrects this report.
            disk.damage().metadata_repaired(Subject::Journal);
        }
        recover(found, has_moved);
        let salt = u64::from_le_bytes(random::draw());
        *self.0.lock() = Some(OpenJournal {
            disk,
            writer: JournalWriter::new(owner, salt, newest, staging),
            buffer,
            step: Step::Idle,
            interrupted: None,
            recovery: Recovery::None,
            is_in_flight: false,
            is_damaged: false,
            failures: 0,
            deadline: Ticks::NEVER,
            durable: 0,
        });
        Ok(())
    }

    /// Queues a record for the next [`poll`](Self::poll).
    pub fn write(&self, position: Journal, record: &[u8]) {
        if let Some(journal) = &mut *self.0.lock()
            && journal.is_working()
            && let Err(full) = journal.writer.write(position, record)
        {
            journal.overflow(&full);
        }
    }

    /// Returns how many records have become durable since the last call.
    ///
    /// # Errors
    /// Once, after the journal has been given up.
    pub fn progress(&self) -> Result<u32, JournalLost> {
        let Some(journal) = &mut *self.0.lock() else {
            return Ok(0);
        };
        if let Step::Lost { is_reported: false } = journal.step {
            journal.step = Step::Lost { is_reported: true };
            return Err(JournalLost);
        }
        Ok(core::mem::take(&mut journal.durable))
    }

    /// Returns true if [`progress`](Self::progress) has something to report.
    pub fn has_progress(&self) -> bool {
        let journal = self.0.lock();
        journal.as_ref().is_some_and(|it| {
            it.durable > 0
                || it.recovery == Recovery::Finished
                || matches!(it.step, Step::Lost { is_reported: false })
        })
    }

    /// Returns true if it takes the agent's records.
    pub fn is_working(&self) -> bool {
        self.0.lock().as_ref().is_some_and(OpenJournal::is_working)
    }

    /// Returns true if nothing was left to write at the last [`poll`](Self::poll).
    pub fn is_idle(&self) -> bool {
        let journal = self.0.lock();
        journal
            .as_ref()
            .is_none_or(|it| matches!(it.step, Step::Idle | Step::Lost { .. }))
    }

    /// Submits the next request if none is in flight, and checks the timeout otherwise.
    pub fn poll(&self) {
        if let Some(journal) = &mut *self.0.lock() {
            journal.poll();
        }
    }

    /// Takes the completion of a [`BoardIo::Journal`] request. Call [`poll`](Self::poll) afterwards.
    pub fn complete(&self, result: IoResult) {
        if let Some(journal) = &mut *self.0.lock() {
            journal.complete(result);
        }
    }

    /// Gives the journal up because the disk is broken.
    pub fn lose_disk(&self) {
        if let Some(journal) = &mut *self.0.lock() {
            journal.give_up(&"the disk is broken");
            // A broken disk completes nothing, and a hung one is not used before it has.
            journal.is_in_flight = false;
        }
    }

    /// Returns true if the journal was given up because of its disk.
    pub(crate) fn can_recover(&self) -> bool {
        let journal = self.0.lock();
        journal.as_ref().is_some_and(|it| it.interrupted.is_some())
    }

    /// Returns true from a [`retry`](Self::retry) until the agent has the journal back, or it is given up again.
    pub(crate) fn is_recovering(&self) -> bool {
        let journal = self.0.lock();
        (journal.as_ref()).is_some_and(|it| it.recovery != Recovery::None)
    }

    /// Tries to bring back a journal that was given up. The disk must be known to be the same.
    #[cold]
    pub(crate) fn retry(&self) {
        if let Some(journal) = &mut *self.0.lock()
            && matches!(journal.step, Step::Lost { is_reported: true })
            && !journal.is_in_flight
            && let Some(step) = journal.interrupted.take()
        {
            (journal.step, journal.recovery) = (step, Recovery::Finishing);
            journal.failures = 0;
            journal.poll();
        }
    }

    /// Returns true, once, when a retry has succeeded. The next record must begin a new journal.
    pub(crate) fn take_recovery(&self) -> bool {
        let mut journal = self.0.lock();
        let finished = journal.as_mut();
        let Some(journal) = finished.filter(|it| it.recovery == Recovery::Finished) else {
            return false;
        };
        journal.recovery = Recovery::None;
        if core::mem::take(&mut journal.is_damaged) {
            journal.disk.damage().metadata_repaired(Subject::Journal);
        }
        info!("cluster: this board writes its journal again");
        true
    }
}

impl<D: DiskDriver> OpenJournal<D> {
    fn is_working(&self) -> bool {
        !matches!(self.step, Step::Lost { .. }) && self.recovery == Recovery::None
    }

    fn poll(&mut self) {
        loop {
            let next = match self.step {
                Step::Idle => match self.writer.next(self.buffer.bytes(AREA_BYTES)) {
                    Ok(Some(write)) => Ok(Step::WriteDue(write)),
                    Ok(None) if self.recovery == Recovery::None => return,
                    Ok(None) => return self.recovery = Recovery::Finished,
                    Err(full) => return self.overflow(&full),
                },
                Step::WriteDue(write) => self.submit(write).map(|()| Step::Writing(write)),
                Step::FlushDue(write) => {
                    self.disk.flush(BoardIo::Journal).map(|flush| match flush {
                        Flush::Underway => Step::Flushing(write),
                        Flush::Needless => self.finish_write(),
                    })
                }
                Step::Writing(_) | Step::Flushing(_) if time::now() > self.deadline => {
                    return self.give_up(&"the disk does not answer");
                }
                Step::Writing(_) | Step::Flushing(_) | Step::Lost { .. } => return,
            };
            match next {
                Ok(step) => {
                    (self.step, self.deadline) = (step, time::after_us(HANG_TIMEOUT_US));
                    self.is_in_flight = matches!(step, Step::Writing(_) | Step::Flushing(_));
                }
                // The next completion frees a slot and polls again.
                Err(SubmitError::Full) => return,
                Err(_) => return self.give_up_as_damaged(&"the disk refuses the request"),
            }
        }
    }

    fn submit(&mut self, write: Write) -> Result<(), SubmitError> {
        let area = self.disk.journal_start()[usize::from(write.area == Area::Second)];
        let first = self.disk.absolute(Sector(area.0 + write.first as u64));
        self.disk.transfer(
            BoardIo::Journal,
            Operation::Write,
            first,
            &mut self.buffer,
            write.bytes,
        )
    }

    fn complete(&mut self, result: IoResult) {
        self.is_in_flight = false;
        self.step = match (self.step, result) {
            (Step::Writing(write), Ok(())) => Step::FlushDue(write),
            (Step::Flushing(_), Ok(())) => self.finish_write(),
            // A failed flush may have lost the data, so both failures repeat the write.
            (Step::Writing(write) | Step::Flushing(write), Err(_)) => Step::WriteDue(write),
            _ => return,
        };
        self.failures += u32::from(result.is_err());
        if self.failures == MAX_FAILURES {
            self.give_up_as_damaged(&"the disk failed");
        }
    }

    fn finish_write(&mut self) -> Step {
        self.failures = 0;
        let records = self.writer.done();
        if self.recovery == Recovery::None {
            self.durable += records;
        }
        Step::Idle
    }

    #[cold]
    fn give_up(&mut self, reason: &dyn Display) {
        self.interrupted = Some(match self.step {
            Step::Lost { .. } => return,
            Step::Idle => Step::Idle,
            Step::WriteDue(write)
            | Step::Writing(write)
            | Step::FlushDue(write)
            | Step::Flushing(write) => Step::WriteDue(write),
        });
        warn!("cluster: this board no longer writes its journal: {reason}");
        // During a recovery the agent still takes the journal for lost.
        let is_reported = core::mem::replace(&mut self.recovery, Recovery::None) != Recovery::None;
        self.step = Step::Lost { is_reported };
    }

    #[cold]
    fn give_up_as_damaged(&mut self, reason: &dyn Display) {
        // A disk that is lost has an alert of its own, and may only have been unplugged.
        if !self.disk.is_lost() && !matches!(self.step, Step::Lost { .. }) {
            self.is_damaged = true;
            self.disk.damage().metadata_damaged(Subject::Journal);
        }
        self.give_up(reason);
    }

    /// Gives the journal up for good.
    fn overflow(&mut self, reason: &dyn Display) {
        self.give_up_as_damaged(reason);
        self.interrupted = None;
    }
}
