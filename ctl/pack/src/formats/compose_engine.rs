//! Finds the image that Compose guests run, which `scripts/package compose` makes.

use std::env;
use std::path::{Path, PathBuf};

use crate::formats::debian;

/// How a configuration names that image, and the name of its file.
pub const ARCHIVE: &str = "hearth-compose.tar";
/// What to do without it.
pub(crate) const HOW_TO_GET: &str = "Hearth's packages include it. Otherwise run `scripts/package compose` in a checkout, \
     which builds no Rust, and copy target/package/hearth-compose.tar beside cluster.toml";
/// Where archives are looked for, from this program's folder: beside it, in a checkout, and in a package.
const FOLDERS: [&str; 3] = ["", "package", "../share/hearth"];

/// The archive of that name which came with this program.
pub fn packaged_archive(name: &str) -> Option<PathBuf> {
    let program = env::current_exe().ok()?;
    FOLDERS
        .iter()
        .find_map(|it| program.with_file_name(it).join(name).canonicalize().ok())
}

/// The engine in a configuration's `folder`, or else the one that came with this program.
pub(crate) fn locate(folder: &Path) -> PathBuf {
    let own = folder.join(ARCHIVE);
    let set_up = debian::in_checkout(".guests/containers").map(|it| it.join(ARCHIVE));
    let candidates = [Some(own.clone()), set_up, packaged_archive(ARCHIVE)];
    candidates
        .into_iter()
        .flatten()
        .find(|it| it.is_file())
        .unwrap_or(own)
}
