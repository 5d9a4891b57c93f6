//! Creates every file and folder that holds a secret or a guest's data.
//!
//! Such a file has mode 0600 and such a folder 0700, from their creation on, and [`git`] does not take them.
//! [`PartialFile`] is for a file that must be complete or absent. A test fails if the tool creates files another way.

pub mod git;
mod partial;
#[cfg(test)]
mod tests;

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

pub use partial::{Access, PartialFile};
pub use tempfile::TempDir;

const FILE_MODE: u32 = 0o600;
const FOLDER_MODE: u32 = 0o700;
/// How the names of temporary files and folders begin.
const TEMPORARY_PREFIX: &str = ".hearth-";

/// Opens a file for reading and writing, and creates or empties it, like [`File::create`].
///
/// # Errors
/// The system's, or the file cannot be kept out of Git.
pub fn create(path: &Path) -> io::Result<File> {
    git::ignore(path)?;
    let file = options().create(true).truncate(true).open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.permissions().mode() & 0o777 != FILE_MODE {
        // It has existed before. This fails only for another user's file, or on a file system without modes.
        let _ = file.set_permissions(Permissions::from_mode(FILE_MODE));
    }
    Ok(file)
}

/// Like [`create`], but fails if the file exists.
///
/// # Errors
/// Those of [`create`].
pub fn create_new(path: &Path) -> io::Result<File> {
    let file = options().create_new(true).open(path)?;
    // It is still empty. If it cannot be removed either, the first error says more.
    git::ignore(path).inspect_err(|_| _ = fs::remove_file(path))?;
    Ok(file)
}

/// Like [`fs::write`].
///
/// # Errors
/// Those of [`create`].
pub fn write(path: &Path, bytes: impl AsRef<[u8]>) -> io::Result<()> {
    create(path)?.write_all(bytes.as_ref())
}

/// Creates a folder of the tool's own, all of which Git ignores. One that exists may be the user's, and stays as it is.
///
/// # Errors
/// The system's.
pub fn create_folder(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    create_subfolder(path)?;
    git::ignore_contents(path)
}

/// Keeps other users out of an existing folder of the tool's own.
///
/// # Errors
/// The system's.
pub fn restrict_folder(path: &Path) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(FOLDER_MODE))
}

/// Creates a folder in `parent` that is removed when the result is dropped.
///
/// # Errors
/// Those of [`create`].
pub fn temporary_folder(parent: &Path) -> io::Result<TempDir> {
    temporary_folder_named(parent, TEMPORARY_PREFIX)
}

/// Like [`temporary_folder`], for a caller that recognises by `prefix` what a killed process has left.
///
/// # Errors
/// Those of [`create`].
pub fn temporary_folder_named(parent: &Path, prefix: &str) -> io::Result<TempDir> {
    git::ignore_prefix(parent, prefix)?;
    let permissions = Permissions::from_mode(FOLDER_MODE);
    tempfile::Builder::new()
        .prefix(prefix)
        .permissions(permissions)
        .tempdir_in(parent)
}

/// Options to read and write a file in a cache or in a folder from this module. They set the mode, and leave Git alone.
pub fn options() -> OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).mode(FILE_MODE);
    options
}

/// The same as [`options`] for a folder and its missing parents, like [`fs::create_dir_all`].
///
/// # Errors
/// The system's.
pub fn create_subfolder(path: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(FOLDER_MODE)
        .create(path)
}

fn folder_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
