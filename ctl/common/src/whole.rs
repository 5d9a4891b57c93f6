//! Files that are there whole or not at all.

use std::fs;
use std::path::{Path, PathBuf};

use crate::report::Failure;

pub use crate::deprecated::in_whole::*;

/// Has `write` make a file beside `path`, which then takes that name, in place of one that may be there. A file that
/// comes only half into being goes away again.
///
/// # Errors
/// Those of `write`, or that the file cannot take the name.
pub fn write_whole<T>(
    path: &Path,
    write: impl FnOnce(&Path) -> Result<T, Failure>,
) -> Result<T, Failure> {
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

/// That nobody loses a file who meant another name.
///
/// # Errors
/// There is one, and it is not to be replaced.
pub fn refuse_existing(path: &Path, force: bool) -> Result<(), Failure> {
    match path.exists() && !force {
        true => Err(Failure::Trouble(format!(
            "{} exists; --force replaces it",
            path.display()
        ))),
        false => Ok(()),
    }
}
