//! Where a card's image goes: to a file, or to a disk.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, ErrorKind, IsTerminal as _, Write as _, stderr, stdin};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use hearth_client::{Code, Error};
use hearth_common::interrupt::Interrupt;
use hearth_common::private;
use hearth_common::progress::Bar;
use hearth_pack::Size;
use nix::libc::O_EXCL;
use nix::sys::stat::{major, minor};
use rustix::fs::{FlockOperation, fcntl_lock};
use tempfile::TempDir;

use super::burn::{WriteError, burn};
use super::disk::{Disk, System};
use super::existing::{Volumes, WrittenCard};

/// The image in the scratch folder.
const IMAGE_NAME: &str = "card.img";

/// Where the card goes.
pub enum Target {
    /// An image file of this size.
    Image {
        /// The file.
        path: PathBuf,
        /// Its size.
        bytes: u64,
    },
    /// A disk with a card, which nobody else can use meanwhile.
    Disk {
        /// As the operator named it.
        path: PathBuf,
        /// It, open.
        file: File,
        /// What it is.
        disk: Disk,
        /// Whether the operator has said yes already.
        yes: bool,
    },
}

/// The folder of a file, which may be this one.
fn folder_of(path: &Path) -> PathBuf {
    Path::new(".").join(path.parent().unwrap_or(Path::new("")))
}

fn path_error(code: Code, path: &Path, why: &str) -> Error {
    code.error(format!("{}: {why}", path.display()))
}

impl Target {
    /// An image file, which may replace one if it is to.
    ///
    /// # Errors
    /// Something is there.
    pub fn image(path: &Path, bytes: u64, replace: bool) -> Result<Self, Error> {
        if !folder_of(path).is_dir() {
            return Err(path_error(
                Code::NotFound,
                path,
                "there is no such folder: make it first",
            ));
        }
        let (code, why) = match fs::metadata(path) {
            Ok(it) if it.is_dir() => (
                Code::File,
                "it is a folder: give the image a name, or --all for all boards' images in that folder",
            ),
            Ok(it) if !it.is_file() => (Code::File, "-o makes image files; --to writes to a disk"),
            Ok(_) if !replace => {
                let why = match Volumes::of(path).loss() {
                    Some(loss) => format!("it exists; --force replaces it. {loss}"),
                    None => "it exists; --force replaces it, and --update rewrites only what boots"
                        .into(),
                };
                return Err(path_error(Code::AlreadyExists, path, &why));
            }
            _ => {
                let path = path.to_path_buf();
                return Ok(Self::Image { path, bytes });
            }
        };
        Err(path_error(code, path, why))
    }

    /// An image file that is to be updated.
    ///
    /// # Errors
    /// There is none.
    pub fn existing_image(path: &Path) -> Result<Self, Error> {
        match fs::metadata(path) {
            Ok(it) => Self::image(path, it.len(), true),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let why = "there is no such image; leave --update out to make it";
                Err(path_error(Code::NotFound, path, why))
            }
            Err(error) => Err(Error::file("find", path, error)),
        }
    }

    /// The card in a disk.
    ///
    /// # Errors
    /// It is none, or may not be written to.
    pub fn disk(path: &Path, takes_fixed: bool, yes: bool) -> Result<Self, Error> {
        let found = fs::metadata(path).map_err(|error| Error::file("find", path, error))?;
        if !found.file_type().is_block_device() {
            let why = "it is no disk (`lsblk` lists them); -o makes an image file";
            return Err(path_error(Code::File, path, why));
        }
        let number = format!("{}:{}", major(found.rdev()), minor(found.rdev()));
        let system = System(Path::new("/"));
        let disk = system
            .card(&number, takes_fixed)
            .map_err(|why| path_error(Code::File, path, &why))?;
        // With this flag the system refuses a disk that it uses itself, in whatever way, and does not begin to.
        let mut options = OpenOptions::new();
        let opened = options
            .read(true)
            .write(true)
            .custom_flags(O_EXCL)
            .open(path);
        let file = opened.map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => {
                let own = std::env::current_exe().unwrap_or_else(|_| "hearth".into());
                let why = format!(
                    "only root may write to it: type `sudo {} flash` and the rest as before",
                    own.display()
                );
                path_error(Code::File, path, &why)
            }
            ErrorKind::ResourceBusy => {
                let why = "the system uses it: stop what does, if it is the right disk";
                path_error(Code::Conflict, path, why)
            }
            _ => Error::file("open", path, error),
        })?;
        let path = path.to_path_buf();
        Ok(Self::Disk {
            path,
            file,
            disk,
            yes,
        })
    }

    /// The file or disk.
    pub fn path(&self) -> &Path {
        let (Self::Image { path, .. } | Self::Disk { path, .. }) = self;
        path
    }

    /// Reads the partitions of a card that is to be updated.
    ///
    /// # Errors
    /// It is not a board's card.
    pub fn written_card(&self) -> Result<WrittenCard, Error> {
        let path = self.path();
        let file = File::open(path).map_err(|error| Error::file("open", path, error))?;
        WrittenCard::read(path, &file, self.bytes())
    }

    /// How large the card is.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Image { bytes, .. } => *bytes,
            Self::Disk { disk, .. } => disk.bytes,
        }
    }

    /// What to say where `least` bytes are needed.
    pub fn too_small(&self, least: u64) -> Error {
        match self {
            Self::Image { .. } => Code::NoSpace.error(format!(
                "an SD card for this board has at least {0}: give --size {1}M or more",
                Size(least),
                least >> 20
            )),
            Self::Disk { path, disk, .. } => Code::NoSpace.error(format!(
                "{}: this SD card ({disk}) is too small: take one with at least {}",
                path.display(),
                Size(least)
            )),
        }
    }

    /// A folder for what is needed on the way. It goes when it is dropped.
    ///
    /// # Errors
    /// What the system says.
    pub fn scratch(&self) -> Result<TempDir, Error> {
        let folder = match self {
            // The image itself begins in it.
            Self::Image { path, .. } => folder_of(path),
            Self::Disk { .. } => std::env::temp_dir(),
        };
        private::temporary_folder(&folder).map_err(|error| Error::file("write to", &folder, error))
    }

    /// Has `write` fill an image, and puts that where it belongs; where that is.
    ///
    /// # Errors
    /// What the system says; the operator does not want it; the card is not good.
    pub fn fill(
        self,
        scratch: &TempDir,
        (board, volumes): (&str, &Volumes),
        write: impl FnOnce(&File) -> io::Result<Vec<Range<u64>>>,
    ) -> Result<PathBuf, Error> {
        let made = scratch.path().join(IMAGE_NAME);
        let (image, ranges) = make_image(&made, write)?;
        match self {
            Self::Image { path, .. } => {
                let named = image
                    .sync_all()
                    .and_then(|()| private::git::ignore(&path))
                    .and_then(|()| fs::rename(&made, &path));
                named.map_err(|error| Error::file("write", &path, error))?;
                Ok(path)
            }
            Self::Disk {
                path,
                file,
                disk,
                yes,
            } => {
                let question = format!("Write the SD card of board {board} to it?");
                ask(&path, &disk, &losses(&path, &disk, volumes), &question, yes)?;
                write_sd_card(&image, (&ranges, 1), &file)
                    .map_err(|why| failure(&path, &why, &describe(&why)))?;
                Ok(path)
            }
        }
    }

    /// Has `write` make the file systems in an image, and copies those alone. `first_sector` replaces the card's, if
    /// it gets another owner.
    ///
    /// # Errors
    /// As [`Self::fill`], or a board is using the image file.
    pub fn update(
        self,
        scratch: &TempDir,
        board: &str,
        first_sector: Option<&[u8]>,
        write: impl FnOnce(&File) -> io::Result<Vec<Range<u64>>>,
    ) -> Result<PathBuf, Error> {
        let (image, ranges) = make_image(&scratch.path().join(IMAGE_NAME), write)?;
        let (path, card) = match self {
            Self::Image { path, .. } => {
                let file = OpenOptions::new().read(true).write(true).open(&path);
                let file = file.map_err(|error| Error::file("open", &path, error))?;
                if fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
                    let why = "it is in use; stop the board, or whatever has it, first";
                    return Err(path_error(Code::Conflict, &path, why));
                }
                (path, file)
            }
            Self::Disk {
                path,
                file,
                disk,
                yes,
            } => {
                let plan = format!(
                    "{}: {disk}\nWhat it boots will be replaced. Its volumes and its journal are kept.",
                    path.display()
                );
                ask(
                    &path,
                    &disk,
                    &plan,
                    &format!("Update it for board {board}?"),
                    yes,
                )?;
                (path, file)
            }
        };
        // The owner comes last. Until then, only a repetition with --adopt takes the card.
        let written = write_sd_card(&image, (&ranges, ranges.len()), &card).and_then(|()| {
            let renamed = first_sector.map_or(Ok(()), |it| card.write_all_at(it, 0));
            let synced = renamed.and_then(|()| card.sync_all());
            synced.map_err(|error| WriteError::System("writing", error))
        });
        written.map_err(|why| {
            let text = format!("{}. Its volumes were not touched", describe(&why));
            failure(&path, &why, &text)
        })?;
        Ok(path)
    }
}

/// Creates an image, and returns it with the ranges that `write` has filled.
fn make_image(
    path: &Path,
    write: impl FnOnce(&File) -> io::Result<Vec<Range<u64>>>,
) -> Result<(File, Vec<Range<u64>>), Error> {
    let failed = |error| Error::file("write", path, error);
    let image = private::options()
        .create_new(true)
        .open(path)
        .map_err(failed)?;
    let ranges = write(&image).map_err(failed)?;
    Ok((image, ranges))
}

fn failure(path: &Path, why: &WriteError, text: &str) -> Error {
    let code = match why {
        WriteError::Cancelled => Code::Cancelled,
        WriteError::System(..) => Code::File,
        WriteError::Mismatch(_) => Code::Damaged,
    };
    path_error(code, path, text)
}

/// Shows what will happen, and waits for a yes unless the operator has given that already.
fn ask(path: &Path, disk: &Disk, plan: &str, question: &str, yes: bool) -> Result<(), Error> {
    // Nobody may be reading.
    let _ = writeln!(stderr(), "{plan}");
    if yes {
        return Ok(());
    }
    if !stdin().is_terminal() {
        let why =
            format!("nobody is there to be asked whether {disk} may be overwritten: --yes says so");
        return Err(path_error(Code::ConfirmationRequired, path, &why));
    }
    if !is_yes(&format!("{question} Type yes: "), &mut stdin().lock()) {
        let why = "it was left as it is, since you did not say yes";
        return Err(path_error(Code::Cancelled, path, why));
    }
    Ok(())
}

/// What is on a disk, and that it will be lost.
fn losses(path: &Path, disk: &Disk, volumes: &Volumes) -> String {
    let mut text = format!("{}: {disk}\n", path.display());
    for partition in &disk.partitions {
        text += &format!("  {partition}\n");
    }
    text += match disk.partitions.is_empty() {
        true => "It has no partitions.",
        false => "All of that will be lost.",
    };
    match volumes.loss() {
        Some(loss) => format!("{text} {loss}"),
        None => text,
    }
}

fn is_yes(question: &str, answers: &mut impl BufRead) -> bool {
    // Nobody may be reading; then nobody says yes.
    let _ = write!(stderr(), "{question}").and_then(|()| stderr().flush());
    let mut answer = String::new();
    answers.read_line(&mut answer).is_ok() && answer.trim() == "yes"
}

/// Writes the card, with a line that says how far it is, and listens to Ctrl-C meanwhile.
fn write_sd_card(
    image: &File,
    ranges: (&[Range<u64>], usize),
    card: &File,
) -> Result<(), WriteError> {
    let interrupt = Interrupt::catch_all()
        .map_err(|error| WriteError::System("preparing", io::Error::other(error)))?;
    let (mut doing, mut bar) = ("", None);
    burn(image, ranges, card, &mut |what, done, total| {
        if what != doing {
            (doing, bar) = (what, Some(Bar::new(what)));
        }
        if let Some(bar) = &mut bar {
            bar.show_part(done, total);
        }
        !interrupt.wait(Duration::ZERO)
    })
}

/// Why there is no card, and what to do.
fn describe(why: &WriteError) -> String {
    let (what, advice) = match why {
        WriteError::Cancelled => ("stopped".into(), "run this again"),
        WriteError::System(doing, error) => (
            format!("{doing} failed ({error})"),
            "reinsert it and try again, or take another SD card",
        ),
        WriteError::Mismatch(at) => (
            format!("what it gives back at byte {at} is not what was written"),
            "it is worn out, or smaller than it says: take another SD card",
        ),
    };
    format!("{what}. The SD card is not complete, and no board boots from it: {advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_yes_is_one() {
        for (answer, yes) in [
            ("yes\n", true),
            ("y\n", false),
            ("no\n", false),
            ("", false),
            ("\n", false),
        ] {
            assert_eq!(is_yes("", &mut answer.as_bytes()), yes, "{answer:?}");
        }
    }

    #[test]
    fn a_card_that_is_not_complete_is_called_so() {
        for why in [
            WriteError::Cancelled,
            WriteError::Mismatch(7),
            WriteError::System("writing", ErrorKind::StorageFull.into()),
        ] {
            assert!(
                describe(&why).contains("no board boots from it"),
                "{}",
                describe(&why)
            );
        }
    }
}
