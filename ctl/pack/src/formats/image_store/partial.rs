//! An unfinished download, `CACHE/DIGEST.part`, which outlasts the command.
//!
//! It is named by the digest that it must reach, so any mirror can complete it. Whoever writes, renames or removes it
//! holds its lock.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hearth_common::private;

use super::checksum::FileDigest;
use super::scratch::{Scratch, write_error};
use super::task::{ImageError, Task};

const EXTENSION: &str = "part";
/// Less than this is not worth keeping.
const MIN_KEPT_BYTES: u64 = 1 << 10;
/// One that has not grown for this long is removed, since its file may no longer be published.
const LIFETIME: Duration = Duration::from_hours(7 * 24);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);
const CACHE_HELP: &str = "free some space there, or set XDG_CACHE_HOME";

pub struct Partial {
    /// Its file is open for appending.
    pub scratch: Scratch,
    path: PathBuf,
}

impl Partial {
    /// Opens or creates the download, and waits while another command works on it.
    pub fn open(cache: &Path, digest: &FileDigest, task: &Task<'_>) -> Result<Self, ImageError> {
        let failed = |error| write_error(cache, &error, CACHE_HELP);
        let path = cache.join(digest.as_str()).with_extension(EXTENSION);
        private::create_subfolder(cache).map_err(failed)?;
        loop {
            if let Some(file) = lock(&path).map_err(failed)? {
                remove_abandoned(cache);
                let scratch = Scratch::of(file, cache.into(), CACHE_HELP);
                return Ok(Self { scratch, path });
            }
            let done = fs::metadata(&path).map_or(0, |it| it.len());
            task.report("waiting for another download of", done, None)?;
            std::thread::sleep(LOCK_POLL_INTERVAL);
        }
    }

    pub fn length(&self) -> io::Result<u64> {
        Ok(self.scratch.file.metadata()?.len())
    }

    /// Whether a later command will find it.
    pub fn is_worth_keeping(&self) -> bool {
        self.length().is_ok_and(|it| it >= MIN_KEPT_BYTES)
    }

    pub fn clear(&self) -> io::Result<()> {
        self.scratch.file.set_len(0)
    }

    /// Gives the verified file its name in `folder`, in the place of a damaged copy.
    pub fn finish(self, folder: &Path, name: &str) -> Result<PathBuf, ImageError> {
        let path = folder.join(name);
        let moved = private::create_subfolder(folder).and_then(|()| fs::rename(&self.path, &path));
        moved.map_err(|error| write_error(folder, &error, CACHE_HELP))?;
        Ok(path)
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        if !self.is_worth_keeping() && is_at(&self.scratch.file, &self.path) {
            // If it stays, it is removed after its lifetime.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Opens or creates the file at `path` with its lock, unless another command has that.
fn lock(path: &Path) -> io::Result<Option<File>> {
    let options = private::options().append(true).create(true).clone();
    let file = options.open(path)?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Ok(None),
        // On a file system without locks, the digest still catches two writers. The lock's previous holder may have
        // renamed or removed the file.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(is_at(&file, path).then_some(file)),
    }
}

fn is_at(file: &File, path: &Path) -> bool {
    let both = file.metadata().ok().zip(fs::metadata(path).ok());
    both.is_some_and(|(open, named)| (open.dev(), open.ino()) == (named.dev(), named.ino()))
}

fn remove_abandoned(cache: &Path) {
    for entry in fs::read_dir(cache).into_iter().flatten().flatten() {
        let path = entry.path();
        let modified = entry.metadata().and_then(|it| it.modified());
        if path.extension() == Some(EXTENSION.as_ref())
            && modified.is_ok_and(|it| it.elapsed().is_ok_and(|age| age > LIFETIME))
            && let Ok(Some(_locked)) = lock(&path)
        {
            // The next download tries again.
            let _ = fs::remove_file(&path);
        }
    }
}
