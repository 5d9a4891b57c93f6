//! Makes a squashfs of a tar stream with `mksquashfs -tar`. Under its other name, `sqfstar`, version 4.5 accepts no
//! compression level.

use std::fs::File;
use std::io::{self, Write};
use std::process::{ChildStdin, Command, Stdio};

use super::error::{Result, into_stream, missing_program, printable, refused};
use crate::formats::helper::{Helper, path_of};
use crate::formats::image_store::scratch::Scratch;
use crate::formats::image_store::task::Task;

/// Returns a scratch file with the file system whose tar stream `write` produces, and what that has returned.
pub fn make<T>(
    task: &Task<'_>,
    write: impl FnOnce(&mut dyn Write) -> Result<T>,
) -> Result<(File, T)> {
    let scratch = Scratch::new(task.folder)?;
    let mut command = Command::new("mksquashfs");
    command
        .arg("-")
        .arg(path_of(&scratch.file)?)
        .args([
            "-tar",
            "-noappend",
            "-exit-on-error",
            "-quiet",
            "-no-progress",
        ])
        .args(["-comp", "zstd", "-Xcompression-level", "3"])
        .args(["-mem", "32M", "-processors", "2"])
        // The same image gives the same bytes, for any user and at any time.
        .args(["-mkfs-time", "0", "-root-time", "0", "-root-mode", "755"])
        .args(["-root-uid", "0", "-root-gid", "0"])
        .env_remove("SOURCE_DATE_EPOCH")
        .stdout(Stdio::null());
    let (program, pipe) = Helper::spawn_with_input(&mut command)
        .map_err(|it| missing_program("mksquashfs", "squashfs-tools", &it))?;
    let check = || task.check_cancelled().and_then(|()| scratch.check_space(0));

    let mut input = Input {
        pipe,
        check: &check,
        is_broken: false,
    };
    let written = match write(&mut input) {
        Err(error) if !input.is_broken => return Err(error),
        written => written,
    };
    drop(input);
    let outcome = program.wait(check)?;
    if !outcome.status.success() {
        return Err(refused(
            format!(
                "cannot be converted by mksquashfs ({})",
                printable(&outcome.errors)
            ),
            "check that squashfs-tools is 4.5.1 or newer, and that this machine has memory to spare",
        ));
    }
    Ok((scratch.file, written?))
}

/// The program's standard input.
struct Input<'a> {
    pipe: ChildStdin,
    check: &'a dyn Fn() -> Result<()>,
    /// The program has ended early, and its own message says why.
    is_broken: bool,
}

impl Write for Input<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.check)().map_err(into_stream)?;
        let written = self.pipe.write(bytes);
        written.inspect_err(|it| self.is_broken |= it.kind() == io::ErrorKind::BrokenPipe)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.pipe.flush()
    }
}
