//! The temporary folder into which skopeo downloads, since it cannot write to files without a name.

use std::collections::HashMap;
use std::fs::{self, DirEntry, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use hearth_common::private;
use tempfile::TempDir;

use super::layout::BLOB_FOLDER;

const PREFIX: &str = "hearth-pull-";

/// It is removed when it is dropped. If the process is killed, its lock ends, and the next pull removes it.
pub struct PullFolder {
    folder: TempDir,
    _lock: File,
}

impl PullFolder {
    pub fn create(parent: &Path) -> io::Result<Self> {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            // A leftover that cannot be removed only takes space.
            let _ = remove_if_abandoned(&entry);
        }
        let folder = private::temporary_folder_named(parent, PREFIX)?;
        let lock = File::open(folder.path())?;
        lock.lock_shared()?;
        private::create_subfolder(&folder.path().join(BLOB_FOLDER))?;
        Ok(Self {
            folder,
            _lock: lock,
        })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    pub fn blobs(&self) -> PathBuf {
        self.path().join(BLOB_FOLDER)
    }

    /// What has arrived so far. skopeo renames files meanwhile, so one may be missed, but none counts twice.
    pub fn stored_bytes(&self) -> u64 {
        let entries = fs::read_dir(self.blobs()).into_iter().flatten().flatten();
        let files = entries.filter_map(|it| it.metadata().ok());
        let lengths: HashMap<_, _> = files.map(|it| (it.ino(), it.len())).collect();
        lengths.values().sum()
    }
}

fn remove_if_abandoned(entry: &DirEntry) -> io::Result<()> {
    if !entry.file_name().to_string_lossy().starts_with(PREFIX) {
        return Ok(());
    }
    let (path, metadata) = (entry.path(), entry.metadata()?);
    let is_ours = metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw();
    // An empty folder may be so new that it is not locked yet.
    if is_ours && path.join(BLOB_FOLDER).exists() && File::open(&path)?.try_lock().is_ok() {
        fs::remove_dir_all(path)?;
    }
    Ok(())
}
