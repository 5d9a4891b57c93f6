//! Runs programs on the host: the project's scripts, and the tools for disks whose boards are off.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::paths;

/// A command without the variables that cargo has set for this test, for any program that may call cargo.
///
/// The build script of `ring` watches these variables, so the tool would be recompiled whenever the caller changes.
pub fn outside_cargo(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name == "CARGO_MANIFEST_DIR" || name.to_string_lossy().starts_with("CARGO_PKG_") {
            command.env_remove(name);
        }
    }
    command
}

/// A command for the file of this name in `scripts/`, run [`outside_cargo`].
pub fn script(name: &str) -> Command {
    outside_cargo(paths::project().join("scripts").join(name))
}

/// Runs a command of the operator's tool.
///
/// # Panics
/// If it does not succeed.
#[track_caller]
pub fn hearth(words: &[&str]) {
    let output = Command::new(paths::tool()).args(words).output();
    let output = output.expect("hearth started");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "hearth {words:?}: {said}");
}

/// Whether nothing at all is wrong with the file system on a volume of a board's disk, once what its journal holds is
/// put in its place, as a mount does.
///
/// # Panics
/// If something is.
#[track_caller]
pub fn is_clean(disk: &str, volume: &str) {
    let copy = Path::new(disk).with_extension("volume");
    let _ = fs::remove_file(&copy);
    let text = copy.to_str().expect("a path of plain text");
    hearth(&["volume", "export", disk, volume, text]);
    let (code, said) = fsck(&["-y", "-E", "journal_only"], &copy);
    assert!(code <= 1, "{code}: {said}");
    let (code, said) = fsck(&["-f", "-n"], &copy);
    let _ = fs::remove_file(&copy);
    assert_eq!(code, 0, "{said}");
}

/// `e2fsck` on the copy of a volume; gives its exit code and words.
///
/// # Panics
/// If it does not start, or is killed.
pub fn fsck(options: &[&str], volume: &Path) -> (i32, String) {
    let path = std::env::var("PATH").unwrap_or_default();
    let output = Command::new("e2fsck")
        .env("PATH", format!("{path}:/usr/sbin:/sbin"))
        .args(options)
        .arg(volume)
        .output()
        .expect("e2fsck started");
    let text = [output.stdout, output.stderr].concat();
    let code = output.status.code().expect("e2fsck ended by itself");
    (code, String::from_utf8_lossy(&text).into_owned())
}
