//! A board's disk file with the timing of an SD card.
//!
//! QEMU gets the disk as a Network Block Device on an unnamed socket ([`nbd`]). The supervisor's thread asks the
//! [`model`] when each command completes, and carries it out on the file at that time of the lab's clock. So a power
//! cut loses the queued writes and no completed one. That thread also advances the clock, so the lab's time stands
//! still while the host's disk works, and the host's speed does not show.

mod model;
mod nbd;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use nix::fcntl::{FallocateFlags, FcntlArg, fallocate, fcntl};
use nix::libc;

use super::protocol::SdCardState;
pub use model::{ModelSdCard, SdCardKind, SdCardWrite};
use nbd::{Command, Request, Session, Stop};

/// The commands that may wait for the card. QEMU sends 16 at a time.
const MAX_QUEUED: usize = 64;
/// QEMU also closes the connection when it exits, so that is a failure only if it still runs after this time.
const EXIT_GRACE: Duration = Duration::from_secs(2);

/// A board's SD card. Its wear and its counters outlast the board's restarts.
#[derive(Debug)]
pub struct SdCard {
    model: ModelSdCard,
    reads: u64,
    writes: u64,
    discards: u64,
    stalls: u64,
    /// Present while the board has power.
    connection: Option<Connection>,
    /// When to report that the connection has dropped, and why it has.
    disconnect: Option<(Duration, &'static str)>,
}

#[derive(Debug)]
struct Connection {
    file: File,
    socket: UnixStream,
    session: Session,
    /// Requests with the times at which they complete, in that order.
    queue: VecDeque<(Duration, Request)>,
}

impl SdCard {
    pub fn new(model: ModelSdCard) -> Self {
        Self {
            model,
            reads: 0,
            writes: 0,
            discards: 0,
            stalls: 0,
            connection: None,
            disconnect: None,
        }
    }

    /// Opens and locks the disk file, and returns QEMU's end of the socket. If `syncs`, writes reach the host's disk.
    ///
    /// # Errors
    /// The file cannot be written, or is in use.
    pub fn power_on(&mut self, path: &Path, syncs: bool) -> io::Result<UnixStream> {
        let flags = if syncs { libc::O_DSYNC } else { 0 };
        let mut file = File::options()
            .read(true)
            .write(true)
            .custom_flags(flags)
            .open(path)?;
        lock(&file)?;
        // This also gives the size of a block device, which its metadata lacks.
        let bytes = file.seek(SeekFrom::End(0))?;
        let (socket, emulator) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        self.model.power_off();
        self.connection = Some(Connection {
            file,
            socket,
            session: Session::new(bytes),
            queue: VecDeque::new(),
        });
        Ok(emulator)
    }

    /// Drops the queued commands, and releases the file.
    pub fn power_off(&mut self) {
        (self.connection, self.disconnect) = (None, None);
    }

    /// [`Self::exchange`] is to be called whenever this becomes readable or writable.
    pub fn socket(&self) -> Option<&UnixStream> {
        self.connection.as_ref().map(|it| &it.socket)
    }

    /// Queues the requests that have arrived, and sends what is waiting. Returns the stalls that these requests meet.
    pub fn exchange(&mut self, now: Duration) -> Vec<Duration> {
        let mut stalls = Vec::new();
        let Some(connection) = &mut self.connection else {
            return stalls;
        };
        let read = connection.socket.read_to_end(&mut connection.session.input);
        let is_open = read.is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock);
        let stop = loop {
            let request = match connection.session.next_request() {
                Ok(_) if connection.queue.len() == MAX_QUEUED => break Stop::Invalid,
                Ok(request) => request,
                Err(stop) => break stop,
            };
            let done = match &request.command {
                Command::Read { bytes, .. } => {
                    self.reads += 1;
                    self.model.read(now, *bytes as u64)
                }
                Command::Write { offset, data } => {
                    self.writes += 1;
                    let write = self.model.write(now, *offset, data.len() as u64);
                    stalls.extend(write.stall);
                    write.done
                }
                Command::Discard { .. } => {
                    self.discards += 1;
                    self.model.discard(now)
                }
            };
            connection.queue.push_back((done, request));
        };
        self.disconnect = match stop {
            Stop::Incomplete if is_open => None,
            Stop::Incomplete | Stop::Closed => {
                Some((now + EXIT_GRACE, "QEMU has closed the NBD connection"))
            }
            Stop::Invalid => Some((
                now,
                "QEMU has sent an NBD request that the lab cannot accept",
            )),
        };
        match self.disconnect {
            None => connection.send(),
            Some(_) => self.connection = None,
        }
        self.stalls += stalls.len() as u64;
        stalls
    }

    /// When [`Self::poll`] and [`Self::take_disconnect`] are to be called next.
    pub fn next_due(&self) -> Option<Duration> {
        match &self.connection {
            Some(connection) => connection.queue.front().map(|it| it.0),
            None => self.disconnect.map(|it| it.0),
        }
    }

    /// Returns once why a board that still has power has lost its card.
    pub fn take_disconnect(&mut self, now: Duration) -> Option<&'static str> {
        self.disconnect.take_if(|it| it.0 <= now).map(|it| it.1)
    }

    /// Carries out and answers the commands that complete by `now`.
    ///
    /// # Errors
    /// The last error of the host's file. The board gets an I/O error for that command.
    pub fn poll(&mut self, now: Duration) -> io::Result<()> {
        let mut outcome = Ok(());
        let Some(connection) = &mut self.connection else {
            return outcome;
        };
        while let Some((_, request)) = connection.queue.pop_front_if(|it| it.0 <= now) {
            let data = carry_out(&connection.file, request.command);
            connection
                .session
                .reply(request.cookie, data.as_deref().ok());
            connection.send();
            outcome = data.and(outcome);
        }
        outcome
    }

    /// Completes no new command for this long.
    pub fn stall(&mut self, now: Duration, length: Duration) {
        self.stalls += 1;
        self.model.stall(now, length);
    }

    pub fn set_kind(&mut self, kind: SdCardKind) {
        self.model.set_kind(kind);
    }

    pub fn state(&self, board: &str) -> SdCardState {
        SdCardState {
            board: board.into(),
            kind: self.model.kind(),
            reads: self.reads,
            writes: self.writes,
            discards: self.discards,
            stalls: self.stalls,
            service_seconds: self.model.service_time().as_secs_f64(),
        }
    }
}

impl Connection {
    /// Sends as much as the socket takes.
    fn send(&mut self) {
        let output = &mut self.session.output;
        while !output.is_empty()
            && let Ok(sent) = self.socket.write(output.as_slices().0)
        {
            output.drain(..sent);
        }
    }
}

/// Returns the data that the command has read.
fn carry_out(file: &File, command: Command) -> io::Result<Vec<u8>> {
    let mut read = Vec::new();
    match command {
        Command::Read { offset, bytes } => {
            read.resize(bytes, 0);
            file.read_exact_at(&mut read, offset)?;
        }
        Command::Write { offset, data } => file.write_all_at(&data, offset)?,
        Command::Discard { offset, bytes } => {
            let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
            // A discard is only a hint, and not every file system has holes.
            let _ = fallocate(file, hole, offset as _, bytes as _);
        }
    }
    Ok(read)
}

/// Keeps other labs and `hearth volume` off the file, as QEMU's own lock would. The lock belongs to the open file,
/// since a process loses its own locks whenever it closes any descriptor of that file.
fn lock(file: &File) -> io::Result<()> {
    let whole = libc::flock {
        l_type: libc::F_WRLCK as _,
        l_whence: libc::SEEK_SET as _,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    match fcntl(file, FcntlArg::F_OFD_SETLK(&whole)) {
        Ok(_) => Ok(()),
        Err(_) => Err(io::Error::other(
            "it is in use. Stop the board or program that has it",
        )),
    }
}
