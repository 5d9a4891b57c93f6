//! Leaves the log in a [file on the SD card](el2_hyp::volume::log_file) when nobody could fetch it over the network.
//!
//! The file is written at most once a boot. The board looks for it right before that, and not at boot, since the card
//! may have been in another computer meanwhile. The housekeeping core does all the work, one disk request at a time and
//! without blocking.
//!
//! **Lock order.** The file, then the disk or the log.

#[cfg(test)]
mod tests;

use cluster_proto::service::log::{LOG_BYTES, PREVIOUS_BOOT};
use el2_hyp::lock::Mutex;
use el2_hyp::volume::log_file::{self, MAX_READ_BYTES, NAME, Progress, Search};
use el2_hyp::volume::{SECTOR_BYTES, Sector};
use platform::disk::{Flush, Operation};

use crate::console::RemoteLog;
use crate::disk::{BoardDisk, BoardIo, DiskDriver, DmaBuffer, IoResult};
use crate::info;
use crate::restart::LastRestart;
use crate::time::{self, Ticks};

/// How long a board is outside its cluster before it writes. A link and an election take a few seconds.
const STRANDED_US: u64 = 30_000_000;
const POLL_US: u64 = 1_000_000;
/// The part of the file that is written. It has space for the headings, and the logs of this boot and the one before.
const WRITTEN_BYTES: usize = LOG_BYTES + (16 << 10);
const _: () = assert!(MAX_READ_BYTES <= WRITTEN_BYTES as u64);

/// The state of the file.
pub struct LogFile(Mutex<State>);

enum State {
    /// The board has no such card, or this boot has had its attempt.
    Idle,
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
    /// Does nothing until it is [enabled](Self::enable).
    pub const fn new() -> Self {
        Self(Mutex::new(State::Idle))
    }

    /// Call it once, on a board that may have booted from an SD card.
    pub fn enable(&self) {
        *self.0.lock() = State::Waiting(time::after_us(STRANDED_US));
    }

    /// Starts writing once the board has been stranded for long enough: it should be in a cluster, and is not. After a
    /// crash it starts at once, since the next one may come soon. Returns when to call again.
    #[inline(never)]
    pub fn poll(
        &self,
        disk: &BoardDisk<impl DiskDriver>,
        log: &RemoteLog,
        is_stranded: bool,
    ) -> Ticks {
        let mut state = self.0.lock();
        match *state {
            State::Idle => return Ticks::NEVER,
            State::InFlight(..) => {}
            State::Waiting(due) => {
                if has_crashed(log) || is_stranded && due <= time::now() {
                    if let Some(buffer) = DmaBuffer::new(WRITTEN_BYTES as u32) {
                        let search = Search::new(disk.blocking(|io| io.sectors()));
                        *state = submit(disk, Request::Read(search), buffer);
                    }
                } else if !is_stranded {
                    *state = State::Waiting(time::after_us(STRANDED_US));
                }
            }
        }
        time::after_us(POLL_US)
    }

    /// Takes the completion of a [`BoardIo::LogFile`] request.
    #[inline(never)]
    pub fn complete(&self, disk: &BoardDisk<impl DiskDriver>, log: &RemoteLog, result: IoResult) {
        let mut state = self.0.lock();
        let State::InFlight(request, mut buffer) = core::mem::replace(&mut *state, State::Idle)
        else {
            return;
        };
        *state = match request {
            _ if result.is_err() => end(buffer, REFUSED),
            Request::Read(search) => match search.advance(buffer.bytes(length(&search))) {
                Some(Progress::Searching(next)) => submit(disk, Request::Read(next), buffer),
                Some(Progress::Found(file)) => {
                    // Waiting for the other boards logs nothing by itself.
                    if !has_crashed(log) {
                        info!(
                            "this board has not been in a cluster for {} s",
                            STRANDED_US / 1_000_000
                        );
                    }
                    compose(log, buffer.bytes(WRITTEN_BYTES));
                    submit(disk, Request::Write(file.first()), buffer)
                }
                None => end(buffer, MISSING),
            },
            Request::Write(_) => submit(disk, Request::Flush, buffer),
            Request::Flush => end(buffer, WRITTEN),
        };
    }
}

const WRITTEN: &str = "on the SD card now has this log";
const MISSING: &str = "is not on the SD card as `hearth flash` made it, so it is not written";
const REFUSED: &str = "cannot be written: the SD card refuses";

fn has_crashed(log: &RemoteLog) -> bool {
    log.last_restart().is_some_and(LastRestart::is_crash)
}

fn length(search: &Search) -> usize {
    (search.wanted.sectors() * SECTOR_BYTES) as usize
}

fn end(buffer: DmaBuffer, outcome: &str) -> State {
    buffer.free();
    info!("{NAME} {outcome}");
    State::Idle
}

#[inline(never)]
fn submit(disk: &BoardDisk<impl DiskDriver>, request: Request, mut buffer: DmaBuffer) -> State {
    let transfer = match request {
        Request::Read(search) => Some((Operation::Read, search.wanted.first(), length(&search))),
        Request::Write(first) => Some((Operation::Write, first, WRITTEN_BYTES)),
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

fn compose(log: &RemoteLog, file: &mut [u8]) {
    log_file::blank(file);
    let mut at = 0;
    let mut add = |heading: &str, from: u64| {
        file[at..][..heading.len()].copy_from_slice(heading.as_bytes());
        at += heading.len();
        at += log.read(from, &mut file[at..]).length;
    };
    add(
        "-- The boot that wrote this file. Each line begins with the seconds since power-on. --\n",
        0,
    );
    if log.last_restart().is_some() {
        add(
            "-- What has survived of the boot before it --\n",
            PREVIOUS_BOOT,
        );
    }
}
