//! Reads single files through `restic mount`, which loads the repository's index only once.

use std::fs;
use std::io::{self, Read as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use hearth_client::guest_files::fuse::DetachedMount;
use hearth_common::private;

use super::process::POLL_INTERVAL;
use super::{Restic, Running, SHORT_ID_DIGITS};

/// What unmounts a FUSE file system, also for an ordinary user.
const UNMOUNT_PROGRAMS: [&str; 2] = ["fusermount3", "fusermount"];

/// One snapshot of a mounted repository. restic ends when the mount is closed, even if this process is killed.
pub struct Mounted {
    mount: DetachedMount,
    snapshot: PathBuf,
    _running: Running,
}

impl Mounted {
    /// Returns `None` if this machine cannot mount the repository. Other commands then say what else may be wrong.
    pub fn open(restic: &Restic, id: &str) -> Option<Self> {
        let folder = private::temporary_folder(&std::env::temp_dir())
            .ok()
            .filter(|_| restic.may_use_fuse())?;
        let arguments = ["mount", "--no-lock", folder.path().to_str()?];
        let mut running = restic.spawn(None, &arguments, Stdio::null()).ok()?;
        while !folder.path().join("ids").exists() {
            running.child.try_wait().ok().filter(Option::is_none)?;
            restic.sleep(4 * POLL_INTERVAL).ok()?;
        }
        let mount = DetachedMount::hold(folder.path()).ok()?;
        let detach = |program: &&str| {
            let mut command = Command::new(program);
            let status = command
                .arg("-uzq")
                .arg(folder.path())
                .stdin(Stdio::null())
                .status();
            status.is_ok_and(|it| it.success())
        };
        if !UNMOUNT_PROGRAMS.iter().any(detach) {
            return None;
        }
        Some(Self {
            mount,
            snapshot: ["ids", id.get(..SHORT_ID_DIGITS)?].iter().collect(),
            _running: running,
        })
    }

    /// Reads up to `max_bytes` of a file in the snapshot.
    pub fn read(&self, path: &str, max_bytes: u64) -> io::Result<Vec<u8>> {
        let file = fs::File::open(self.mount.path().join(&self.snapshot).join(path))?;
        let mut bytes = Vec::with_capacity(max_bytes as usize);
        file.take(max_bytes).read_to_end(&mut bytes).map(|_| bytes)
    }
}
