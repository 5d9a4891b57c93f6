//! An empty restic repository that opens at once.

use std::fs;
use std::path::Path;

use sha2::{Digest as _, Sha256};

/// The password of [`create_repository`].
pub const REPOSITORY_PASSWORD: &str = "not a secret";

/// Creates a repository in `folder`. `restic init` tunes a key to take half a second at every start; this one's takes
/// none.
pub fn create_repository(folder: &Path) {
    let key = include_bytes!("../restic/key.json");
    let name = Sha256::digest(key);
    let name: String = name.iter().map(|it| format!("{it:02x}")).collect();
    for part in ["data", "index", "keys", "locks", "snapshots"] {
        fs::create_dir_all(folder.join(part)).expect("a folder");
    }
    fs::write(folder.join("keys").join(name), key).expect("the key");
    fs::write(folder.join("config"), include_bytes!("../restic/config"))
        .expect("the configuration");
}
