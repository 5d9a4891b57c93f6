//! Private folders for what passes between the boards and restic.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use hearth_client::{Error, Result};
use hearth_common::private::{self, TempDir};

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
        Self::try_inside(parent).map_err(|error| scratch_error(parent, error))
    }

    pub fn try_inside(parent: &Path) -> std::io::Result<Self> {
        remove_abandoned(parent);
        let folder = private::temporary_folder_named(parent, PREFIX)?;
        let lock = File::open(folder.path())?;
        lock.lock().map(|()| Self {
            folder,
            _lock: lock,
        })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

impl AsRef<Path> for Scratch {
    fn as_ref(&self) -> &Path {
        self.path()
    }
}

pub fn scratch_error(path: &Path, error: std::io::Error) -> Error {
    Error::file("write to", path, error)
        .map_message(|why| text!("{why}; HEARTH_SCRATCH names another folder for temporary files"))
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
