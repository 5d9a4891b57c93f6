//! The files that the operator supplies. Each is written once for each of its versions, so the container may change it.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use hearth_init_protocol::settings::SuppliedFile;

use super::tree::{if_present, resolve};
use crate::support::{Context as _, replace_file};

const RECORD: &str = "supplied";

/// Each file, and whether it lies in a volume.
pub type Files = BTreeMap<String, (SuppliedFile, bool)>;

/// Writes those of the `files` into `root` that it does not have yet. The folder `data` records them, and the folder
/// `layer` that its own are among those.
pub fn write(
    root: &Path,
    files: &Files,
    [data, layer]: [&Path; 2],
    owner: Option<(u32, u32)>,
) -> io::Result<()> {
    let (record, mark) = (data.join(RECORD), layer.join(RECORD));
    let json = if_present(fs::read(&record))?;
    let written: Files = json
        .and_then(|it| serde_json::from_slice(&it).ok())
        .unwrap_or_default();
    if written == *files && (files.is_empty() || mark.exists()) {
        return Ok(());
    }
    for (path, (file, is_kept)) in files {
        // A new volume has taken the file along. One that is no volume any more has taken it away.
        let is_present = written
            .get(path)
            .is_some_and(|(old, was_kept)| old == file && (*is_kept || !was_kept && mark.exists()));
        if !is_present {
            write_one(root, path, file, owner).context(format_args!("write the file {path}"))?;
        }
    }
    replace_file(&record, &serde_json::to_vec(files)?)?;
    replace_file(&mark, b"")
}

/// It writes in place, since the file may be a volume.
fn write_one(
    root: &Path,
    path: &str,
    supplied: &SuppliedFile,
    owner: Option<(u32, u32)>,
) -> io::Result<()> {
    let target = root.join(resolve(root, path)?);
    fs::create_dir_all(target.parent().unwrap_or(root))?;
    // A named pipe in its place must not hold up the start.
    let mut options = fs::File::options();
    options
        .write(true)
        .create(true)
        .truncate(true)
        .custom_flags(nix::libc::O_NONBLOCK);
    let mut file = options.open(target)?;
    file.write_all(&supplied.bytes())?;
    fchown(&file, owner.map(|it| it.0), owner.map(|it| it.1))?;
    file.set_permissions(fs::Permissions::from_mode(supplied.mode()))?;
    file.sync_all()
}
