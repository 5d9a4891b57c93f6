//! The lock that lets one backup, restore or trial of a cluster run at a time on this machine.
//!
//! It is a `flock` on the key's file, which cron and the server share. Single bytes of that file carry *signals*, as
//! locks that end with their process: the holder says whom it would give way to, and another says that it waits.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use serde::{Deserialize, Serialize};

use crate::{Code, Environment, Error, Progress, Result};

/// How often those who wait try the lock.
pub const LOCK_INTERVAL: Duration = Duration::from_millis(250);
/// The byte that says that somebody waits. Those before it are the [`Contender`]s'.
pub const WAITING_BYTE: u8 = 3;

/// Somebody to whom a backup may give way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Contender {
    /// A restore.
    Restore,
    /// A backup that somebody has asked for.
    RequestedBackup,
    /// A backup that is due.
    ScheduledBackup,
}

/// The key's file. Its locks end when this is dropped.
pub struct KeyFile(File);

impl KeyFile {
    pub fn open(path: &Path) -> Result<Self> {
        File::open(path)
            .map(Self)
            .map_err(|error| Error::file("open", path, error))
    }

    /// Takes this machine's lock.
    pub fn try_lock(&self) -> Result<()> {
        match self.0.try_lock() {
            Err(TryLockError::WouldBlock) => Err(Code::Busy.error(
                "a backup, restore or trial of this cluster is running: wait for it, or cancel its task on the page",
            )),
            // Without locks, as on some network file systems, a collision makes one of the two fail, and harms neither.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(()),
        }
    }

    /// Takes the lock. If its holder gives way to `contender`, this asks it to, and calls `wait` until it has.
    pub fn lock_as(
        &self,
        contender: Option<Contender>,
        wait: &mut dyn FnMut() -> Result<()>,
    ) -> Result<()> {
        loop {
            let would_give_way = contender.is_some_and(|it| self.has_signal(it as u8));
            let locked = self.try_lock();
            let must_wait = locked.is_err() && would_give_way;
            self.signal(WAITING_BYTE, must_wait);
            if !must_wait {
                return locked;
            }
            wait()?;
        }
    }

    pub fn signal(&self, byte: u8, is_on: bool) {
        let kind = if is_on { libc::F_RDLCK } else { libc::F_UNLCK };
        // Without signals nobody gives way, and a second operation is refused.
        let _ = fcntl(&self.0, FcntlArg::F_OFD_SETLK(&byte_lock(byte, kind)));
    }

    /// True if another handle of the file gives that signal.
    pub fn has_signal(&self, byte: u8) -> bool {
        let mut lock = byte_lock(byte, libc::F_WRLCK);
        // NFS turns a `flock` into a write lock of the whole file.
        fcntl(&self.0, FcntlArg::F_OFD_GETLK(&mut lock)).is_ok()
            && i32::from(lock.l_type) == libc::F_RDLCK
    }
}

fn byte_lock(byte: u8, kind: i32) -> libc::flock {
    libc::flock {
        l_type: kind as i16,
        l_whence: libc::SEEK_SET as i16,
        l_start: byte.into(),
        l_len: 1,
        l_pid: 0,
    }
}

impl Drop for KeyFile {
    fn drop(&mut self) {
        // Closing would not do while another thread is starting a program, which shares the file for a moment.
        let _ = self.0.unlock();
        (0..=WAITING_BYTE).for_each(|it| self.signal(it, false));
    }
}

/// Pauses between two requests that a backup give way, and says once what it waits for.
pub fn waiting_for_backup(environment: Environment) -> impl FnMut() -> Result<()> {
    let mut text =
        Some("a running backup is saving its progress, and will continue afterwards".into());
    move || {
        if let Some(text) = text.take() {
            (environment.progress)(Progress::Waiting { text });
        }
        pause(&environment, LOCK_INTERVAL)
    }
}

/// Sleeps, and fails if the operation is cancelled meanwhile.
pub fn pause(environment: &Environment, duration: Duration) -> Result<()> {
    match environment.pause(duration) {
        true => Err(Code::Cancelled.error("cancelled")),
        false => Ok(()),
    }
}
