//! Leaves the log in a [file on the SD card](disk_layout::log_file) when nobody could fetch it over the network.
//!
//! The file has two parts, and a boot writes at most one of them, once:
//! - The report on the last crash comes first. The boot after the crash writes it with blocking I/O, before it starts
//!   anything else that could crash again.
//! - The log of the last stranded boot follows. The housekeeping core writes it, one disk request at a time and without
//!   blocking.
//!
//! The board looks for the file right before it writes, since the card may have been in another computer meanwhile.
//!
//! **Lock order.** The file, then the disk or the log.

#[cfg(test)]
mod tests;

use alloc::vec;
use core::sync::atomic::Ordering;

use cluster_proto::service::log::{LOG_BYTES, PREVIOUS_BOOT};
use disk_layout::log_file::{self, MAX_READ_BYTES, NAME, Progress, Search};
use el2_hyp::lock::Mutex;
use el2_hyp::volume::{SECTOR_BYTES, Sector};
use platform::disk::{Flush, Operation};
use platform::dma::PAGE_BYTES;

use crate::console::RemoteLog;
use crate::disk::{BlockingIo, BoardDisk, BoardIo, DiskDriver, DiskHooks, DmaBuffer, IoResult};
use crate::info;
use crate::restart::{LastRestart, Phase, RetainedLog};
use crate::time::{self, AtomicTicks, Ticks};

/// How long a board is outside its cluster before it writes. A link and an election take a few seconds.
const STRANDED_US: u64 = 30_000_000;
/// Crashes that are closer together than this are a loop. Only its first is written, which spares the card.
const CRASH_LOOP_US: u64 = 600_000_000;
const POLL_US: u64 = 1_000_000;
/// The first part of the file. It has space for a heading, the reason for the restart, and the retained log.
const CRASH_BYTES: usize = (RetainedLog::TEXT_BYTES + HEADINGS_BYTES).next_multiple_of(PAGE_BYTES);
/// The second part. It has space for the same, and for the log of this boot.
const STRANDED_BYTES: usize = CRASH_BYTES + LOG_BYTES;
const HEADINGS_BYTES: usize = 1024;
const _: () = assert!(MAX_READ_BYTES <= STRANDED_BYTES as u64);

const CRASH_HEADING: &str = "\
== The last crash ==
This report stays until the next crash. Of several crashes in a row, it shows the first.
Each message begins with the seconds since power-on.

This board ";
const STRANDED_HEADING: &str = "\
== The last boot that could not join its cluster ==
Each message begins with the seconds since power-on.

";
const PREVIOUS_HEADING: &str = "\n-- What has survived of the boot before it --\n";

/// The state of the file.
pub struct LogFile {
    state: Mutex<State>,
    /// When a further crash deserves a report again.
    crash_loop_ends_at: AtomicTicks,
}

enum State {
    Disabled,
    /// This boot has had its attempt.
    Done,
    /// The file is written at that time, unless the board joins its cluster before.
    Waiting(Ticks),
    InFlight(Request, DmaBuffer),
}

#[derive(Clone, Copy)]
enum Request {
    Read(Search),
    Write(Sector),
    Flush,
}

impl Default for LogFile {
    fn default() -> Self {
        Self::new()
    }
}

impl LogFile {
    /// Does nothing about a stranded board until it is [enabled](Self::enable).
    pub const fn new() -> Self {
        Self {
            state: Mutex::new(State::Disabled),
            crash_loop_ends_at: AtomicTicks::new(Ticks::NEVER),
        }
    }

    /// Writes the report if the previous boot has crashed, and only then calls `open_card`. It blocks, so call it early
    /// in the boot. A card that has stopped answering may be left with a request.
    pub fn save_crash_report<D: DiskDriver>(
        &self,
        log: &RemoteLog,
        hooks: DiskHooks,
        open_card: impl FnOnce() -> Option<D>,
    ) {
        let mut open_card = Some(open_card);
        self.report_crash(log, &mut |restart| {
            let card = &mut open_card.take()?()?;
            Some(
                self.write_report(&mut BlockingIo::new(card, hooks), restart)
                    .unwrap_or(REFUSED),
            )
        });
    }

    /// The same for a board that boots from a USB disk, which it has only later in its boot.
    pub fn save_crash_report_to(&self, log: &RemoteLog, disk: &BoardDisk<impl DiskDriver>) {
        self.report_crash(log, &mut |restart| {
            Some(
                disk.blocking(|io| self.write_report(io, restart))
                    .unwrap_or(REFUSED),
            )
        });
    }

    /// `write` returns the outcome, unless there is no disk.
    fn report_crash(
        &self,
        log: &RemoteLog,
        write: &mut dyn FnMut(&LastRestart) -> Option<&'static str>,
    ) {
        let restart = log.last_restart().filter(|it| it.needs_report());
        let Some((restart, retained)) = restart.zip(log.retained()) else {
            return;
        };
        retained.enter(Phase::SavingReport);
        let mut is_reported = restart.follows_report();
        if !is_reported && let Some(outcome) = write(restart) {
            info!("{NAME} {outcome}");
            is_reported = outcome == REPORTED;
        }
        retained.enter(match is_reported {
            true => Phase::Reported,
            false => Phase::Normal,
        });
        let end = time::after_us(CRASH_LOOP_US);
        self.crash_loop_ends_at.store(end, Ordering::Relaxed);
    }

    /// Lets the next crash be reported once this boot has lasted long enough. Returns when to call again.
    pub fn poll_crash_loop(&self, log: &RemoteLog) -> Ticks {
        let end = &self.crash_loop_ends_at;
        if end.load(Ordering::Relaxed) <= time::now()
            && let Some(retained) = log.retained()
        {
            retained.enter(Phase::Normal);
            end.store(Ticks::NEVER, Ordering::Relaxed);
        }
        end.load(Ordering::Relaxed)
    }

    /// Returns the outcome, or `None` if a request has failed.
    fn write_report(
        &self,
        io: &mut BlockingIo<'_, impl DiskDriver>,
        restart: &LastRestart,
    ) -> Option<&'static str> {
        let mut search = Search::new(io.sectors());
        let file = loop {
            let mut bytes = vec![0; length(&search)];
            io.read_or_zero(search.wanted.first(), &mut bytes)
                .ok()?
                .ok()?;
            match search.advance(&bytes) {
                Some(Progress::Searching(next)) => search = next,
                Some(Progress::Found(file)) => break file,
                None => return Some(MISSING),
            }
        };
        let mut part = vec![0; CRASH_BYTES];
        log_file::blank(&mut part);
        let heading = [CRASH_HEADING, &restart.alert().text, "\n\n"];
        restart.read(PREVIOUS_BOOT, heading.into_iter().fold(&mut part[..], put));
        *self.state.lock() = State::Done;
        io.write(file.first(), &part).ok()?.ok()?;
        io.flush().ok()?.ok()?;
        Some(REPORTED)
    }

    /// Call it once, on a board that may have booted from an SD card.
    pub fn enable(&self) {
        if let state @ State::Disabled = &mut *self.state.lock() {
            *state = State::Waiting(time::after_us(STRANDED_US));
        }
    }

    /// Starts writing once the board has been stranded for long enough: it should be in a cluster, and is not. Returns
    /// when to call again.
    #[inline(never)]
    pub fn poll(&self, disk: &BoardDisk<impl DiskDriver>, is_stranded: bool) -> Ticks {
        let mut state = self.state.lock();
        match *state {
            State::Disabled | State::Done => return Ticks::NEVER,
            State::InFlight(..) => {}
            State::Waiting(_) if !is_stranded => {
                *state = State::Waiting(time::after_us(STRANDED_US))
            }
            State::Waiting(due) => {
                if due <= time::now()
                    && let Some(buffer) = DmaBuffer::new(STRANDED_BYTES as u32)
                {
                    let search = Search::new(disk.blocking(|io| io.sectors()));
                    *state = submit(disk, Request::Read(search), buffer);
                }
            }
        }
        time::after_us(POLL_US)
    }

    /// Takes the completion of a [`BoardIo::LogFile`] request.
    #[inline(never)]
    pub fn complete(&self, disk: &BoardDisk<impl DiskDriver>, log: &RemoteLog, result: IoResult) {
        let mut state = self.state.lock();
        let State::InFlight(request, mut buffer) = core::mem::replace(&mut *state, State::Done)
        else {
            return;
        };
        *state = match request {
            _ if result.is_err() => end(buffer, REFUSED),
            Request::Read(search) => match search.advance(buffer.bytes(length(&search))) {
                Some(Progress::Searching(next)) => submit(disk, Request::Read(next), buffer),
                Some(Progress::Found(file)) => {
                    // Waiting for the other boards logs nothing by itself.
                    info!(
                        "this board has not been in a cluster for {} s",
                        STRANDED_US / 1_000_000
                    );
                    compose_stranded(log, buffer.bytes(STRANDED_BYTES));
                    let first = Sector(file.first().0 + CRASH_BYTES as u64 / SECTOR_BYTES);
                    submit(disk, Request::Write(first), buffer)
                }
                None => end(buffer, MISSING),
            },
            Request::Write(_) => submit(disk, Request::Flush, buffer),
            Request::Flush => end(buffer, WRITTEN),
        };
    }
}

const WRITTEN: &str = "on the SD card now has this log";
const REPORTED: &str = "on the SD card now has the crash report";
const MISSING: &str = "is not on the SD card as `hearth flash` made it, so it is not written";
const REFUSED: &str = "cannot be written: the SD card refuses";

fn length(search: &Search) -> usize {
    (search.wanted.sectors() * SECTOR_BYTES) as usize
}

fn end(buffer: DmaBuffer, outcome: &str) -> State {
    buffer.free();
    info!("{NAME} {outcome}");
    State::Done
}

#[inline(never)]
fn submit(disk: &BoardDisk<impl DiskDriver>, request: Request, mut buffer: DmaBuffer) -> State {
    let transfer = match request {
        Request::Read(search) => Some((Operation::Read, search.wanted.first(), length(&search))),
        Request::Write(first) => Some((Operation::Write, first, STRANDED_BYTES)),
        Request::Flush => None,
    };
    // No slot of the queue is reserved for this. An SD card's flush needs none.
    if transfer.is_some() && !disk.batch().has_room() {
        // What the search has found may be outdated by the next attempt.
        buffer.free();
        return State::Waiting(time::now());
    }
    let submitted = match transfer {
        Some((operation, first, length)) => disk
            .transfer(BoardIo::LogFile, operation, first, &mut buffer, length)
            .map(|()| Flush::Underway),
        None => disk.flush(BoardIo::LogFile),
    };
    match submitted {
        Ok(Flush::Underway) => State::InFlight(request, buffer),
        Ok(Flush::Needless) => end(buffer, WRITTEN),
        Err(_) => end(buffer, REFUSED),
    }
}

/// Copies `text` to the start of `space`, and returns the rest.
fn put<'a>(space: &'a mut [u8], text: &str) -> &'a mut [u8] {
    let (start, rest) = space.split_at_mut(text.len());
    start.copy_from_slice(text.as_bytes());
    rest
}

fn compose_stranded(log: &RemoteLog, part: &mut [u8]) {
    log_file::blank(part);
    let rest = put(part, STRANDED_HEADING);
    let length = log.read(0, rest).length;
    if let Some(restart) = log.last_restart() {
        restart.read(PREVIOUS_BOOT, put(&mut rest[length..], PREVIOUS_HEADING));
    }
}
