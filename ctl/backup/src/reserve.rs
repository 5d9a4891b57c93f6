//! Space that a repository in a folder sets aside for pruning. restic must write a lock and a new index before it can
//! free anything, so it could not prune a full disk otherwise.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use super::restic::Restic;

/// restic ignores this file in its repository.
const FILE: &str = "hearth-reserve";
/// What is set aside besides the size of the index.
const MARGIN_BYTES: u64 = 256 << 10;

/// Sets the space aside, as far as the disk has it.
pub fn fill(restic: &Restic) {
    if let Some(Err(error)) = restic.folder().map(fill_folder) {
        tracing::debug!(%error, "the repository's reserve is short");
    }
}

/// Frees the space.
pub fn release(restic: &Restic) {
    // If it is missing or stays, restic says whether that matters.
    let _ = restic.folder().map(|it| fs::remove_file(it.join(FILE)));
}

fn fill_folder(folder: &Path) -> io::Result<()> {
    let sizes = fs::read_dir(folder.join("index"))?.map(|it| Ok(it?.metadata()?.len()));
    let wanted = MARGIN_BYTES + sizes.sum::<io::Result<u64>>()?;
    let mut file = File::options()
        .create(true)
        .append(true)
        .open(folder.join(FILE))?;
    let missing = wanted.saturating_sub(file.metadata()?.len());
    // A file system that compresses would set nothing aside for zeros.
    io::copy(&mut File::open("/dev/urandom")?.take(missing), &mut file).map(drop)
}
