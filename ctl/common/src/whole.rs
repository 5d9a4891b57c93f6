//! Refuses to overwrite files.

use std::path::Path;

use crate::report::Failure;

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
