//! What the root of a Compose guest has besides a container's: a `/run` in memory, which the init shares with it.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use hearth_init_protocol::project::PROGRAM;
use rustix::mount::{MountFlags, MountPropagationFlags, mount_change};

use super::ROOT;
use super::root::bind;
use crate::compose::{
    INSTRUCTIONS_FILE, Instructions, PROGRAM_FOLDER, RUNTIME, SHARED_FOLDER, UNMOUNTED_FILE,
};
use crate::machine::mount;
use crate::shares::Shares;
use crate::support::replace_file;

/// The [`SHARED_FOLDER`], as the init sees it.
pub fn shared_folder() -> PathBuf {
    Path::new(ROOT).join("run").join(SHARED_FOLDER)
}

/// The folder with the init's other names, as the engine sees it.
pub fn program_folder() -> String {
    format!("/run/{SHARED_FOLDER}/{PROGRAM_FOLDER}")
}

pub fn prepare(instructions: &Instructions, shares: &Shares) -> io::Result<()> {
    let root = Path::new(ROOT);
    mount(
        "run",
        root.join("run"),
        "tmpfs",
        MountFlags::NOSUID,
        "mode=755",
    )?;
    bind(
        "/init".as_ref(),
        root,
        &format!("{}/{PROGRAM}", program_folder()),
    )?;
    if !shares.unmounted().is_empty() {
        symlink(PROGRAM, shared_folder().join(PROGRAM_FOLDER).join(RUNTIME))?;
    }
    fs::write(
        shared_folder().join(INSTRUCTIONS_FILE),
        serde_json::to_vec(instructions)?,
    )?;
    announce_shares(shares)?;
    // A share that is mounted later reaches the engine's namespace.
    Ok(mount_change(
        root,
        MountPropagationFlags::SHARED | MountPropagationFlags::REC,
    )?)
}

/// Tells the engine which shares are not mounted. Calls must not overlap.
pub fn announce_shares(shares: &Shares) -> io::Result<()> {
    let lines = String::from_iter(
        shares
            .unmounted()
            .iter()
            .map(|it| format!("{}\n", it.display())),
    );
    replace_file(&shared_folder().join(UNMOUNTED_FILE), lines.as_bytes())
}
