//! Private folders for what passes between the boards and restic, and the lock that lets one backup run at a time.

use std::fs::{self, File, Permissions, TryLockError};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;

use super::claim::{Claim, refuse_if_claimed};
use crate::{Client, Code, Error, Result};

const PREFIX: &str = "hearth-backup-";
/// A folder that is younger may be about to be locked.
const MIN_ABANDONED_AGE: Duration = Duration::from_secs(60);

/// A folder that is removed when this is dropped, or else when the next one is made.
pub struct Scratch {
    folder: TempDir,
    _lock: File,
}

impl Scratch {
    pub fn new() -> Result<Self> {
        let parent = hearth_pack::scratch_folder().unwrap_or_else(std::env::temp_dir);
        Self::inside(&parent)
    }

    pub fn inside(parent: &Path) -> Result<Self> {
        remove_abandoned(parent);
        let create = || {
            let folder = tempfile::Builder::new()
                .prefix(PREFIX)
                .permissions(Permissions::from_mode(0o700))
                .tempdir_in(parent)?;
            let lock = File::open(folder.path())?;
            lock.lock().map(|()| Self {
                folder,
                _lock: lock,
            })
        };
        create().map_err(|error| scratch_error(parent, error))
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

pub fn scratch_error(path: &Path, error: std::io::Error) -> Error {
    Error::file("write to", path, error).map_message(|why| {
        format!("{why}; HEARTH_SCRATCH names another folder for temporary files")
    })
}

/// Removes the folders of this user's processes that were killed. What fails here is tried again the next time.
fn remove_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_old_and_own = |it: fs::Metadata| {
            let age = it.modified().ok().and_then(|it| it.elapsed().ok());
            it.is_dir()
                && it.uid() == rustix::process::geteuid().as_raw()
                && age > Some(MIN_ABANDONED_AGE)
        };
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(is_old_and_own)
            && File::open(entry.path()).is_ok_and(|it| it.try_lock().is_ok())
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// Keeps other backups, restores and trials of the cluster away for as long as the result lives. Each
/// removes what the one before has left. Other machines are kept away only if the cluster has a server guest.
pub fn exclude_others(client: &mut Client) -> Result<(Option<Claim>, Exclusive)> {
    let path = &client.config().key_file;
    let local = lock_key_file(path)?;
    match client.is_inside_cluster() {
        true => refuse_if_claimed(path, client.unix_ms()).map(|()| (None, local)),
        false => Ok((Claim::take(client)?, local)),
    }
}

/// Takes this machine's lock. It is on the key's file, which cron and the server share.
pub fn lock_key_file(path: &Path) -> Result<Exclusive> {
    let file = File::open(path).map_err(|error| Error::file("open", path, error))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(Code::Busy.error(
            "a backup, restore or trial of this cluster is running: wait for it, or cancel its task on the page",
        )),
        // Without locks, as on some network file systems, a collision makes one of the two fail, and harms neither.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(Exclusive(file)),
    }
}

/// See [`exclude_others`].
pub struct Exclusive(File);

impl Drop for Exclusive {
    fn drop(&mut self) {
        // Closing would not do while another thread is starting a program, which shares the file for a moment.
        let _ = self.0.unlock();
    }
}
