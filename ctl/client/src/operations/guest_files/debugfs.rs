//! Reads an ext4 file system with e2fsprogs.
//!
//! Each command is a process with limits and an empty environment. Files are named to it by their inode numbers alone,
//! and it writes none, so no name from the file system reaches a command or a path.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};

use hearth_pack::secret;

use super::fuse::WORKING_DIRECTORY;
use super::image::{FILE_NAME, Image};
use super::{FileKind, printable};
use crate::{Code, Error, Result, WithCode as _};

/// Sets the limits of memory in KiB, of open files, of a file's size in blocks of 512 bytes, and of CPU seconds.
const LIMITED: &str = r#"ulimit -c 0; ulimit -v 2097152; ulimit -n 32; ulimit -f "$1"; ulimit -t "$2"; shift 2; exec "$@""#;
/// The CPU seconds of a command, and the bytes of output for which it gets one more.
const CPU_SECONDS: u64 = 120;
const BYTES_PER_CPU_SECOND: u64 = 4 << 20;
/// The most that is read of a folder, or of the descriptions of some inodes.
const MAX_OUTPUT_BYTES: u64 = 64 << 20;
/// The most entries that are read of one folder.
pub const MAX_FOLDER_ENTRIES: usize = 1 << 20;
/// The most that debugfs may write to its standard error, in blocks of 512 bytes, and how much an error repeats.
const MAX_ERROR_BLOCKS: &str = "2048";
const QUOTED_ERROR_BYTES: u64 = 400;
const MAX_LINK_BYTES: u64 = 4096;
/// The inodes that one process describes.
const STAT_BATCH: usize = 256;
/// e2fsck's exit codes from this one on mean that it has failed.
const E2FSCK_FAILURE: i32 = 4;
const ENCRYPTED_FLAG: u32 = 0x800;
pub(super) const ROOT_INODE: u32 = 2;

/// What a folder says of one of its files.
#[derive(Clone, Debug, PartialEq)]
pub struct FolderEntry {
    /// It is not empty, `.` or `..`, and has no slash or NUL.
    pub name: Vec<u8>,
    /// `None` for a folder that exists only on the way to a container's volume.
    pub inode: Option<u32>,
    /// Its kind.
    pub kind: FileKind,
}

/// What a file system says of one file.
#[derive(Debug, PartialEq)]
pub struct Inode {
    /// Its number.
    pub number: u32,
    /// Its kind.
    pub kind: FileKind,
    /// Without the bits for setuid, setgid and sticky.
    pub permissions: u32,
    /// Its size.
    pub bytes: u64,
    /// In seconds since 1970, or before.
    pub modified: i64,
    /// The nanoseconds after that.
    pub modified_ns: u32,
    is_encrypted: bool,
    /// The target of a link that is short enough to be in the inode.
    short_target: Option<Vec<u8>>,
}

/// An ext4 file system, whose files are named by their inodes.
pub struct FileSystem {
    image: Image,
    debugfs: PathBuf,
}

/// Looks in `PATH`, and where an ordinary user's may lack it.
fn find_program(name: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    let found = folders
        .map(|it| it.join(name))
        .find(|it| it.is_absolute() && it.is_file());
    found.ok_or_else(|| {
        Code::Unsupported.error(format!(
            "single files need the program {name} (`apt install e2fsprogs`)"
        ))
    })
}

/// Marks an error as the file system's own, which concerns only one of its files.
pub fn unreadable(why: impl std::fmt::Display) -> Error {
    Code::DiskFailed.error(format!("the guest's file system is damaged ({why})"))
}

impl FileSystem {
    /// Replays the journal of a file system that was not frozen, as its guest would at its next start.
    pub fn open(find: impl FnOnce() -> Result<Image>) -> Result<Self> {
        let debugfs = find_program("debugfs")?;
        let this = Self {
            image: find()?,
            debugfs,
        };
        if this.image.superblock.needs_replay {
            if !this.image.superblock.can_replay {
                return Err(Code::Unsupported.error(
                    "the file system was in use, and has an external journal or multiple mount protection. Restore the \
                     backup as a new guest with --as, and copy the file from there",
                ));
            }
            this.replay_journal()?;
        }
        this.image.hide_descriptors();
        Ok(this)
    }

    fn replay_journal(&self) -> Result<()> {
        let (mut output, input) = io::pipe().map_err(cannot_run)?;
        let mut command = self.limited("unlimited", 0);
        command
            .arg(find_program("e2fsck")?)
            .args(["-p", "-E", "journal_only", FILE_NAME]);
        command
            .stdout(input.try_clone().map_err(cannot_run)?)
            .stderr(input);
        let mut child = command.spawn().map_err(cannot_run)?;
        // It holds the pipe's other end.
        drop(command);
        let mut text = Vec::new();
        let read = (&mut output)
            .take(QUOTED_ERROR_BYTES)
            .read_to_end(&mut text);
        let drained = read.and_then(|_| io::copy(&mut output, &mut io::sink()));
        let status = child
            .wait()
            .and_then(|it| drained.map(|_| it))
            .map_err(cannot_run)?;
        self.image.check()?;
        if status.code().is_some_and(|it| it < E2FSCK_FAILURE) {
            return Ok(());
        }
        refuse_if_too_old(&text)?;
        let error = unreadable(format!(
            "e2fsck cannot replay its journal, and ends with {status}"
        ));
        Err(error.map_message(|why| {
            text!("{why}. Try an earlier backup, or restore this one with --to")
        }))
    }

    fn limited(&self, file_blocks: &str, output_bytes: u64) -> Command {
        let (mut command, seconds) = (
            Command::new("/bin/sh"),
            CPU_SECONDS + output_bytes / BYTES_PER_CPU_SECOND,
        );
        command.args(["-c", LIMITED, "sh", file_blocks, &seconds.to_string()]);
        command
            .env_clear()
            .env("PWD", WORKING_DIRECTORY)
            .current_dir(self.image.folder())
            .stdin(Stdio::null());
        command
    }

    /// Runs debugfs, and gives `sink` at most `max_bytes` of its output. Returns its complaints.
    fn run(
        &self,
        options: &[&str],
        script: &str,
        max_bytes: u64,
        sink: &mut dyn FnMut(&[u8]) -> Result<()>,
    ) -> Result<Option<String>> {
        let (mut input, mut errors) = (
            tempfile::tempfile().map_err(cannot_run)?,
            tempfile::tempfile().map_err(cannot_run)?,
        );
        input
            .write_all(script.as_bytes())
            .and_then(|()| input.rewind())
            .map_err(cannot_run)?;
        let mut command = self.limited(MAX_ERROR_BLOCKS, max_bytes);
        // With -c it does not read the bitmaps, which lie all over the file system.
        command
            .arg(&self.debugfs)
            .arg("-c")
            .args(options)
            .arg(FILE_NAME);
        command
            .stdin(input)
            .stdout(Stdio::piped())
            .stderr(errors.try_clone().map_err(cannot_run)?);
        let mut child = command.spawn().map_err(cannot_run)?;
        let (mut output, mut buffer) = (
            child.stdout.take().expect("it is piped").take(max_bytes),
            vec![0; 64 << 10],
        );
        let mut pass_on = || loop {
            match output.read(&mut buffer).map_err(cannot_run)? {
                0 => return Ok(()),
                length => self.image.check().and_then(|()| sink(&buffer[..length]))?,
            }
        };
        let passed_on = pass_on();
        // Any further output now ends it.
        drop(output);
        let status = child.wait().map_err(cannot_run)?;
        self.image.check().and(passed_on)?;
        let mut text = Vec::new();
        errors
            .rewind()
            .and_then(|()| errors.take(QUOTED_ERROR_BYTES).read_to_end(&mut text))
            .map_err(cannot_run)?;
        refuse_if_too_old(&text).map(|()| complaint(&text, status))
    }

    /// Gives `sink` at most `max_bytes` of an inode's contents, and returns how many it has had.
    fn cat(
        &self,
        inode: u32,
        max_bytes: u64,
        sink: &mut dyn FnMut(&[u8]) -> Result<()>,
    ) -> Result<u64> {
        let mut total = 0;
        self.image.reveal(inode);
        let complaint = self.run(
            &["-R", &format!("cat <{inode}>")],
            "",
            max_bytes.saturating_add(1),
            &mut |bytes| {
                let wanted = max_bytes.saturating_sub(total).min(bytes.len() as u64);
                total += wanted;
                sink(&bytes[..wanted as usize])
            },
        )?;
        complaint.map_or(Ok(total), |why| Err(unreadable(why)))
    }

    /// Refuses a regular file whose contents would be useless, or never end.
    pub fn check_readable(&self, inode: &Inode) -> Result<()> {
        let why = if inode.is_encrypted {
            "the guest has encrypted it"
        } else if inode.bytes > self.image.bytes() {
            "it is sparse, and larger than its volume"
        } else {
            return Ok(());
        };
        Err(Code::DiskFailed.error(format!(
            "{why}. Copy it from a guest that is restored with --as"
        )))
    }

    /// Gives `sink` all of a regular file.
    pub fn read(&self, inode: &Inode, sink: &mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> {
        match inode.bytes == 0 || self.cat(inode.number, inode.bytes, sink)? == inode.bytes {
            true => Ok(()),
            false => Err(unreadable("a file ends early")),
        }
    }

    fn read_all(&self, inode: u32, max_bytes: u64) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        let mut append = |bytes: &[u8]| {
            all.extend_from_slice(bytes);
            Ok(())
        };
        self.cat(inode, max_bytes, &mut append).map(|_| all)
    }

    /// The target of a symbolic link.
    pub fn read_link(&self, inode: &Inode) -> Result<Vec<u8>> {
        inode.short_target.clone().map_or_else(
            || self.read_all(inode.number, inode.bytes.min(MAX_LINK_BYTES)),
            Ok,
        )
    }

    /// A folder's entries. Its blocks are read as they are, since debugfs' `ls` would also read each entry's inode.
    pub(super) fn entries(&self, folder: u32) -> Result<Vec<FolderEntry>> {
        let blocks = self.read_all(folder, MAX_OUTPUT_BYTES)?;
        let entries = parse_entries(&blocks).filter(|_| (blocks.len() as u64) < MAX_OUTPUT_BYTES);
        entries.ok_or_else(|| {
            unreadable(format!(
                "a folder is malformed, or has over {MAX_FOLDER_ENTRIES} entries"
            ))
        })
    }

    /// Describes those of the inodes that can be read.
    pub fn stat(&self, inodes: &[u32]) -> Result<BTreeMap<u32, Inode>> {
        // A link's target is printed as it is, and could pass for the next inode's text if it knew the separator.
        let separator = format!("#{:016x}\n", secret::random_number().code(Code::Failed)?);
        let mut all = BTreeMap::new();
        for batch in inodes.chunks(STAT_BATCH) {
            batch.iter().for_each(|it| self.image.reveal(*it));
            let script =
                String::from_iter(batch.iter().map(|it| format!("stat <{it}>\n{separator}")));
            let mut text = Vec::new();
            self.run(&["-f", "-"], &script, MAX_OUTPUT_BYTES, &mut |bytes| {
                text.extend_from_slice(bytes);
                Ok(())
            })?;
            let mut rest = &text[..];
            for number in batch {
                let Some(next) = after(rest, separator.as_bytes()) else {
                    break;
                };
                all.extend(
                    parse_inode(*number, &rest[..rest.len() - next.len()]).map(|it| (*number, it)),
                );
                rest = next;
            }
        }
        Ok(all)
    }
}

/// Fails if e2fsprogs says that it does not know one of the file system's features.
fn refuse_if_too_old(errors: &[u8]) -> Result<()> {
    let mut lines = errors.split(|it| *it == b'\n').map(printable);
    let Some(line) = lines.find(|it| it.contains("unsupported") && it.contains("feature")) else {
        return Ok(());
    };
    Err(Code::Unsupported.error(format!(
        "this machine's e2fsprogs is too old for the guest's file system ({line}). Install a newer one, or restore the \
         backup as a new guest with --as"
    )))
}

fn cannot_run(error: io::Error) -> Error {
    Code::Failed.error(format!("cannot run e2fsprogs: {error}"))
}

/// What debugfs has written to its standard error, but for its version and its remark on `-c`. It reports most
/// failures only there.
fn complaint(errors: &[u8], status: ExitStatus) -> Option<String> {
    let mut lines = errors.split(|it| *it == b'\n').map(printable);
    let found = lines.find(|it| {
        !it.is_empty() && !it.starts_with("debugfs 1.") && !it.contains("catastrophic mode")
    });
    found.or_else(|| (!status.success()).then(|| format!("debugfs has ended with {status}")))
}

fn after<'a>(text: &'a [u8], marker: &[u8]) -> Option<&'a [u8]> {
    let at = text.windows(marker.len()).position(|it| it == marker)?;
    Some(&text[at + marker.len()..])
}

/// Parses the output of one `stat`. The fields come before any text that the guest has chosen.
fn parse_inode(number: u32, text: &[u8]) -> Option<Inode> {
    let text =
        text.strip_prefix(format!("debugfs: stat <{number}>\nInode: {number} ").as_bytes())?;
    let field = |name: &str| {
        let rest = after(text, name.as_bytes())?.trim_ascii_start();
        std::str::from_utf8(rest.split(|it| !it.is_ascii_alphanumeric()).next()?).ok()
    };
    let kind = match field("Type:")? {
        "regular" => FileKind::File,
        "directory" => FileKind::Folder,
        "symlink" => FileKind::Link,
        _ => FileKind::Other,
    };
    let bytes: u64 = field("Size:")?.parse().ok()?;
    let target = after(text, b"\nFast link dest: \"");
    // An inode of more than 128 bytes has a second word, with two more bits of seconds below the nanoseconds.
    let mut time = after(text, b"mtime: 0x")?
        .split(|it| *it == b' ')
        .next()?
        .split(|it| *it == b':');
    let mut word = || u32::from_str_radix(std::str::from_utf8(time.next()?).ok()?, 16).ok();
    let (seconds, extra) = (word()?.cast_signed(), word().unwrap_or(0));
    Some(Inode {
        number,
        kind,
        permissions: u32::from_str_radix(field("Mode:")?, 8).ok()? & 0o777,
        bytes,
        is_encrypted: u32::from_str_radix(field("Flags: 0x")?, 16).ok()? & ENCRYPTED_FLAG != 0,
        modified: i64::from(seconds) + (i64::from(extra & 3) << 32),
        modified_ns: (extra >> 2).min(999_999_999),
        short_target: target
            .filter(|_| kind == FileKind::Link)
            .and_then(|it| it.get(..bytes as usize))
            .map(Vec::from),
    })
}

/// Parses a folder's blocks. Names that could lead anywhere else are left out.
fn parse_entries(mut bytes: &[u8]) -> Option<Vec<FolderEntry>> {
    const HEADER_BYTES: usize = 8;
    const SMALLEST_BLOCK_BYTES: usize = 1024;
    // A folder that fits into its inode begins with its parent's number.
    if !bytes.len().is_multiple_of(SMALLEST_BLOCK_BYTES) {
        bytes = bytes.get(4..)?;
    }
    let mut entries = Vec::new();
    while let Some(&[a, b, c, d, low, high, name_bytes, kind]) = bytes.first_chunk::<HEADER_BYTES>()
    {
        let length = match u16::from_le_bytes([low, high]) {
            0 | u16::MAX => 1 << 16,
            length => usize::from(length),
        };
        let (record, inode) = (
            bytes.get(HEADER_BYTES..length)?,
            u32::from_le_bytes([a, b, c, d]),
        );
        bytes = &bytes[length..];
        let name = record.get(..name_bytes.into()).unwrap_or_default();
        if inode == 0
            || matches!(name, b"" | b"." | b"..")
            || name.contains(&b'/')
            || name.contains(&0)
        {
            continue;
        }
        if entries.len() == MAX_FOLDER_ENTRIES {
            return None;
        }
        let kind = match kind {
            1 => FileKind::File,
            2 => FileKind::Folder,
            7 => FileKind::Link,
            _ => FileKind::Other,
        };
        entries.push(FolderEntry {
            name: name.into(),
            inode: Some(inode),
            kind,
        });
    }
    Some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(names: &[&[u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (at, name) in names.iter().enumerate() {
            let length = if at + 1 == names.len() {
                1024 - bytes.len()
            } else {
                32
            };
            let start = bytes.len();
            bytes.extend([
                12,
                0,
                0,
                0,
                length as u8,
                (length >> 8) as u8,
                name.len() as u8,
                1,
            ]);
            bytes.extend(*name);
            bytes.resize(start + length, 0);
        }
        bytes
    }

    #[test]
    fn names_that_would_leave_their_folder_are_left_out() {
        let entries = parse_entries(&block(&[
            b".", b"..", b"../x", b"/etc", b"a\0b", b"", b"-rf \n",
        ]))
        .unwrap();
        assert_eq!(
            Vec::from_iter(entries.iter().map(|it| printable(&it.name))),
            ["-rf \\n"]
        );
    }

    #[test]
    fn no_change_of_one_byte_makes_a_parser_panic() {
        let stat = b"debugfs: stat <14>\nInode: 14   Type: symlink    Mode:  04777   Flags: 0x0\nUser: 0  Size: 3\n mtime: 0x10:0 -- \n\
                     Fast link dest: \"d/a\"\n";
        let inode = parse_inode(14, stat).unwrap();
        assert_eq!(
            (inode.permissions, inode.modified, inode.short_target),
            (0o777, 16, Some(b"d/a".into()))
        );
        for original in [block(&[b"one", b"two"]), stat.to_vec()] {
            for at in 0..original.len().min(160) {
                for value in [0, 1, 7, b'9', b'\n', 0xff] {
                    let mut bytes = original.clone();
                    bytes[at] = value;
                    assert!(
                        parse_entries(&bytes)
                            .unwrap_or_default()
                            .iter()
                            .all(|it| !it.name.is_empty())
                    );
                    assert!(parse_inode(14, &bytes).is_none_or(|it| it.permissions <= 0o777));
                }
            }
        }
    }
}
