//! Makes a squashfs of a tar stream with `mksquashfs -tar`. Under its other name, `sqfstar`, version 4.5 accepts no
//! compression level.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _, Write};
use std::process::{ChildStdin, Command, Stdio};

use super::error::{Result, into_stream, missing_program, printable, refused};
use super::merge::MergedImage;
use crate::formats::helper::{Helper, path_of};
use crate::formats::image_store::scratch::Scratch;
use crate::formats::image_store::task::Task;

const PROGRAM: &str = "mksquashfs";
const READER: &str = "unsquashfs";

/// Lets the program's absence be noticed before a long download.
pub fn check_installed() -> Result<()> {
    start(Command::new(PROGRAM).arg("-version")).map(drop)
}

fn start(command: &mut Command) -> Result<(Helper, ChildStdin)> {
    Helper::spawn_with_input(command.stdout(Stdio::null()))
        .map_err(|it| missing_program(PROGRAM, "squashfs-tools", &it))
}

/// Returns a scratch file with the image's file system.
pub fn make(image: &MergedImage, task: &Task<'_>) -> Result<File> {
    let scratch = Scratch::new(task.folder)?;
    let mut command = Command::new(PROGRAM);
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
        // Versions 4.5 and 4.7 to 4.7.4 can damage files with blocks of zeros. Those compress to almost nothing.
        .arg("-no-sparse")
        .args(["-mem", "32M", "-processors", "2"])
        .args(["-root-mode", "755", "-root-uid", "0", "-root-gid", "0"])
        // This caps all times, so it replaces the current time and changes no file's. Version 4.5 ignores `-root-time`.
        .env("SOURCE_DATE_EPOCH", image.newest_mtime().to_string());
    let (program, pipe) = start(&mut command)?;
    let check = || task.check_cancelled().and_then(|()| scratch.check_space(0));

    let mut input = Input {
        pipe,
        check: &check,
        is_broken: false,
    };
    let written = match image.write(&mut input, task) {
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
    written?;
    if image.has_hard_links() && count_entries(&scratch.file, task)? < image.entry_count() {
        return Err(refused(
            "has lost hard links in mksquashfs, which is a rare fault of that program",
            "repeat the command, or install a newer squashfs-tools than 4.7.5",
        ));
    }
    Ok(scratch.file)
}

fn count_entries(squashfs: &File, task: &Task<'_>) -> Result<usize> {
    let mut listing = Scratch::new(task.folder)?.file;
    let mut command = Command::new(READER);
    command
        .args(["-ls", "-dest", "root"])
        .arg(path_of(squashfs)?)
        .stdout(listing.try_clone()?);
    let program =
        Helper::spawn(&mut command).map_err(|it| missing_program(READER, "squashfs-tools", &it))?;
    program.wait(|| task.check_cancelled())?;
    listing.rewind()?;
    let mut lines = BufReader::new(listing).split(b'\n');
    Ok(lines.try_fold(0, |count, line| {
        line.map(|it| count + usize::from(it.starts_with(b"root/")))
    })?)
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
