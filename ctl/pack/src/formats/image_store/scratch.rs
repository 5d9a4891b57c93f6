//! Sparse files without a name, which the kernel removes however the process ends.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::{env, io};

use hearth_common::private;
use hearth_common::size::Size;

use super::task::ImageError;
use crate::formats::content::Unusable;

/// The space that is left free for other programs.
const RESERVE_BYTES: u64 = 128 << 20;
/// Runs of zeros of this size become holes.
const HOLE_BYTES: usize = 64 << 10;
/// `f_type` of tmpfs and ramfs (statfs(2)).
const MEMORY_FILE_SYSTEMS: [u32; 2] = [0x0102_1994, 0x8584_58f6];
const HELP: &str = "name a folder with enough space in HEARTH_SCRATCH";

/// The folder for large temporary files: `$HEARTH_SCRATCH`, or else the first of `$TMPDIR`, `/var/tmp` and the tool's
/// cache that is writable and not in memory.
pub fn scratch_folder() -> Option<PathBuf> {
    let variable = |name| {
        env::var_os(name)
            .filter(|it| !it.is_empty())
            .map(PathBuf::from)
    };
    let defaults = [
        variable("TMPDIR"),
        Some("/var/tmp".into()),
        hearth_common::state::cache_folder("scratch"),
    ];
    variable("HEARTH_SCRATCH").or_else(|| {
        defaults
            .into_iter()
            .flatten()
            .find(|it| is_writable_disk(it))
    })
}

fn is_writable_disk(folder: &Path) -> bool {
    let file = private::create_subfolder(folder).and_then(|()| tempfile::tempfile_in(folder));
    let system = file.ok().and_then(|it| rustix::fs::fstatfs(it).ok());
    system.is_some_and(|it| !MEMORY_FILE_SYSTEMS.contains(&(it.f_type as u32)))
}

pub struct Scratch {
    pub file: File,
    folder: PathBuf,
    /// What to do if the folder is full.
    help: &'static str,
}

impl Scratch {
    /// An empty file in `folder`, or else in the [`scratch_folder`].
    pub fn new(folder: Option<&Path>) -> Result<Self, Unusable> {
        let folder = folder.map(PathBuf::from).or_else(scratch_folder);
        let no_folder = || {
            Unusable::new(
                "must be unpacked, and no temporary folder is on a disk",
                HELP,
            )
        };
        let folder = folder.ok_or_else(no_folder)?;
        let file = private::create_subfolder(&folder).and_then(|()| tempfile::tempfile_in(&folder));
        let file = file.map_err(|error| write_error(&folder, &error, HELP))?;
        Ok(Self::of(file, folder, HELP))
    }

    /// Watches the space for a file that is in `folder` already.
    pub fn of(file: File, folder: PathBuf, help: &'static str) -> Self {
        Self { file, folder, help }
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Fails unless the file can grow by `bytes`.
    pub fn check_space(&self, bytes: u64) -> Result<(), ImageError> {
        let system = rustix::fs::fstatvfs(&self.file).map_err(io::Error::from)?;
        let free = system.f_bavail.saturating_mul(system.f_frsize);
        if bytes.saturating_add(RESERVE_BYTES) <= free {
            return Ok(());
        }
        let available = Size((self.allocated_bytes()? + free).saturating_sub(RESERVE_BYTES));
        let what = format!(
            "needs more than the {available} that are available in {}",
            self.folder.display()
        );
        Err(ImageError::NoSpace(Unusable::new(what, self.help)))
    }

    pub fn allocated_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.blocks() * 512)
    }

    /// Writes `bytes` at `offset`, which must be the end of the file.
    pub fn append(&self, bytes: &[u8], offset: u64) -> Result<(), ImageError> {
        static ZEROS: [u8; HOLE_BYTES] = [0; HOLE_BYTES];
        self.check_space(bytes.len() as u64)?;
        let parts = bytes.chunks(HOLE_BYTES).zip((offset..).step_by(HOLE_BYTES));
        let written = parts
            .filter(|(part, _)| **part != ZEROS[..part.len()])
            .try_for_each(|(part, at)| self.file.write_all_at(part, at))
            .and_then(|()| self.file.set_len(offset + bytes.len() as u64));
        Ok(written.map_err(|error| write_error(&self.folder, &error, self.help))?)
    }
}

pub fn write_error(folder: &Path, error: &io::Error, help: &str) -> Unusable {
    Unusable::new(
        format!("cannot be written to {}: {error}", folder.display()),
        help,
    )
}
