//! Finds the image that Compose guests run, which `scripts/package compose` makes.

use std::env;
use std::path::{Path, PathBuf};

use crate::formats::debian;

/// How a configuration names that image, and the name of its file.
pub const ARCHIVE: &str = "hearth-compose.tar";
/// What to do without it.
pub(crate) const HOW_TO_GET: &str = "Hearth's packages include it. Otherwise run `scripts/package compose` in a checkout, \
     which builds no Rust, and copy target/package/hearth-compose.tar beside cluster.toml";
/// Where it is looked for, from this program's folder.
const FOLDERS: [&str; 3] = ["", "package", "../share/hearth"];

/// The archive in a configuration's `folder`, or else the one that came with this program.
pub(crate) fn locate(folder: &Path) -> PathBuf {
    let program = env::current_exe().unwrap_or_default();
    let installed = FOLDERS.map(|it| program.with_file_name(it));
    let folders = installed
        .into_iter()
        .chain(debian::in_checkout(".guests/containers"));
    let own = folder.join(ARCHIVE);
    let mut candidates = [own.clone()]
        .into_iter()
        .chain(folders.map(|it| it.join(ARCHIVE)));
    candidates.find(|it| it.is_file()).unwrap_or(own)
}
