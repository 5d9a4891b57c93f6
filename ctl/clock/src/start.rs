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

#[cfg(test)]
mod tests {
    use std::process::Stdio;
    use std::time::Duration;
    use std::{env, thread};

    use super::*;
    use crate::instant::real;
    use crate::{Clock, Pace};

    /// The test runs itself again as the program that follows the clock.
    #[test]
    fn a_rate_applies_from_the_start_of_the_program() {
        const STARTED_AT: &str = "HEARTH_TEST_STARTED_AT";
        const PAUSE: Duration = Duration::from_millis(2);
        if let Ok(started_at) = env::var(STARTED_AT) {
            let first = real();
            assert!(first >= started_at.parse().unwrap());
            thread::sleep(PAUSE);
            assert!(Duration::from_nanos(real() - first) < PAUSE);
            return;
        }
        let mut command = Command::new(env::current_exe().unwrap());
        command
            .arg("a_rate_applies")
            .env(STARTED_AT, real().to_string())
            .stdout(Stdio::piped());
        set_rate(&mut command, 1);
        let clock = Clock::new(Pace::Real).unwrap();
        let output = spawn(&mut command, clock.file())
            .and_then(Child::wait_with_output)
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("ok. 1 passed"), "{text}");
    }
}
