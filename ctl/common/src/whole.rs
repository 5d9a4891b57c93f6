//! Atomic file creation.

use std::fs;
use std::path::{Path, PathBuf};

use crate::report::Failure;

pub use crate::deprecated::in_whole::*;

/// Lets `write` create a temporary file, and renames that to `path`. After an error the temporary file is removed.
///
/// # Errors
/// Those of `write`, or the file cannot be renamed.
pub fn write_whole<T>(
    path: &Path,
    write: impl FnOnce(&Path) -> Result<T, Failure>,
) -> Result<T, Failure> {
    write_atomically(path, write)
}

/// Like [`write_whole`], for a caller with an error type of its own.
///
/// # Errors
/// Those of `write`, or the file cannot be renamed.
pub fn write_atomically<T, E: From<Failure>>(
    path: &Path,
    write: impl FnOnce(&Path) -> Result<T, E>,
) -> Result<T, E> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{}.part", std::process::id()));
    let temporary = PathBuf::from(temporary);
    let written = write(&temporary).and_then(|written| {
        let renamed = fs::rename(&temporary, path);
        renamed.map_err(|error| Failure::file("write", path, error))?;
        Ok(written)
    });
    if written.is_err() {
        let _ = fs::remove_file(&temporary); // It may not even be there.
    }
    written
}

/// Guards against overwriting a file by mistake.
///
/// # Errors
/// The file exists, and `force` is not set.
pub fn refuse_existing(path: &Path, force: bool) -> Result<(), Failure> {
    match path.exists() && !force {
        true => Err(Failure::Trouble(format!(
            "{} exists; --force replaces it",
            path.display()
        ))),
        false => Ok(()),
    }
}
