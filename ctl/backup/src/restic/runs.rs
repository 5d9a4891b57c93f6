//! Remembers which restic processes the server guest has started, so that it knows their locks after a failover.
//!
//! Its host name alone proves nothing, since the server of another cluster may have the same name and repository. Each
//! process has a file that is locked while it runs and removed when it ends.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use hearth_common::private;
use tempfile::NamedTempFile;

/// How long a lost process is remembered. After that its lock is removed like anybody's.
const MEMORY: Duration = Duration::from_hours(7 * 24);

fn folder() -> Option<PathBuf> {
    hearth_common::state::cache_folder("restic-runs")
}

/// Records a process until the result is dropped. A failure only makes the next backup wait longer for its lock.
pub fn record(pid: u32) -> Option<NamedTempFile> {
    let folder = folder()?;
    private::create_subfolder(&folder).ok()?;
    let file = NamedTempFile::with_prefix_in(format!("{pid}-"), &folder).ok()?;
    file.as_file().lock().ok()?;
    File::open(folder).and_then(|it| it.sync_all()).ok()?;
    Some(file)
}

/// The IDs of the processes that were lost, except those that a running restic has now.
pub fn lost() -> BTreeSet<i32> {
    let (mut lost, mut running) = (BTreeSet::new(), BTreeSet::new());
    let entries = folder().and_then(|it| fs::read_dir(it).ok());
    for entry in entries.into_iter().flatten().flatten() {
        let name = entry.file_name();
        let pid = name
            .to_str()
            .and_then(|it| it.split_once('-')?.0.parse::<i32>().ok());
        let age = entry
            .metadata()
            .ok()
            .and_then(|it| it.modified().ok()?.elapsed().ok());
        if !File::open(entry.path()).is_ok_and(|it| it.try_lock_shared().is_ok()) {
            running.extend(pid);
        } else if age > Some(MEMORY) {
            let _ = fs::remove_file(entry.path());
        } else {
            lost.extend(pid);
        }
    }
    &lost - &running
}
