//! Starts a program so that it lives by the lab's time, if it asks the C library for the time: QEMU does.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Child, Command};

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::memfd::{MFdFlags, memfd_create};

use super::page::{RATE_VARIABLE, VARIABLE};

/// The library, made of `preload.rs`.
static LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/preload.so"));
/// The dynamic linker's variable (ld.so(8)).
const PRELOAD: &str = "LD_PRELOAD";

/// Starts a program that follows the clock in that file.
///
/// # Errors
/// What the system says.
pub fn spawn(command: &mut Command, clock: BorrowedFd<'_>) -> io::Result<Child> {
    let inherited = follow(command, clock)?;
    for file in &inherited {
        // Another program that is started just now may inherit it, too, and has no use for it.
        fcntl(file, FcntlArg::F_SETFD(FdFlag::empty()))?;
    }
    command.spawn()
}

/// Makes the time of a `command` that [follows](follow) a clock go at so many parts per million of that clock's rate.
pub fn set_rate(command: &mut Command, ppm: u32) {
    command.env(OsStr::from_bytes(RATE_VARIABLE.to_bytes()), ppm.to_string());
}

/// Has `command` follow the clock in that file. It must inherit the descriptors that this gives.
///
/// # Errors
/// What the system says.
pub fn follow(command: &mut Command, clock: BorrowedFd<'_>) -> io::Result<[OwnedFd; 2]> {
    // Neither file has a name that could be left behind. The program finds both by its own descriptors.
    let mut library = File::from(memfd_create("hearth-preload", MFdFlags::MFD_CLOEXEC)?);
    library.write_all(LIBRARY)?;
    let inherited = [library.into(), clock.try_clone_to_owned()?];
    let [library, clock] = inherited
        .each_ref()
        .map(|file: &OwnedFd| format!("/proc/self/fd/{}", file.as_raw_fd()));
    let mut libraries = OsString::from(library);
    // Whatever else is wanted there comes behind.
    if let Some(others) = std::env::var_os(PRELOAD).filter(|others| !others.is_empty()) {
        libraries.push(":");
        libraries.push(others);
    }
    let variable = VARIABLE.to_str().map_err(io::Error::other)?;
    command.env(PRELOAD, libraries).env(variable, clock);
    Ok(inherited)
}
