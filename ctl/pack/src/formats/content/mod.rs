//! What a file holds for a guest: people have disks in QEMU's format and kernels that are compressed, and a board takes
//! neither.
//!
//! A [`Content`] is read like a raw file of its length, whatever the file is: a `qcow2` image is read in place, and a
//! `kernel` is unpacked, or made flat if it is an `elf` file. What cannot be read is refused by name, with the
//! command that helps. The file is a stranger's, so what it says of itself is checked where it is read, and no file
//! makes this program hold much more than [`MAX_KERNEL_BYTES`].

mod elf;
mod kernel;
mod magic;
mod packaging;
mod qcow2;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use magic::Disguise;
pub use magic::START_BYTES;
pub(crate) use packaging::{NotADisk, Obstacle, Packaging};
use qcow2::Qcow2;

/// How long a kernel may be when it is unpacked, bytes.
pub const MAX_KERNEL_BYTES: u64 = 256 << 20;

/// What a file is to be for a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Use {
    /// It is started.
    Kernel,
    /// The kernel's first files; it unpacks them itself.
    Initrd,
    /// A disk.
    Disk,
}

/// What is said of a kernel beyond [`MAX_KERNEL_BYTES`].
pub fn too_long() -> Unusable {
    Unusable::new(
        format!("becomes longer than {} MiB", MAX_KERNEL_BYTES >> 20),
        "give a smaller kernel",
    )
}

/// Why a file cannot be used.
#[derive(Debug)]
pub enum Unusable {
    /// The system does not let it be read.
    Io(io::Error),
    /// It is of a kind, or damaged in a way, that cannot be used.
    Refused {
        /// What it is, as what follows its name.
        what: String,
        /// What to do.
        help: String,
    },
}

impl Unusable {
    /// The file `what`, such as "is empty".
    pub fn new(what: impl Into<String>, help: impl Into<String>) -> Self {
        let (what, help) = (what.into(), help.into());
        Self::Refused { what, help }
    }
}

impl From<io::Error> for Unusable {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// The bytes that a guest gets.
pub struct Content {
    bytes: Bytes,
    length: u64,
    /// What they were taken out of, from the outside in.
    wrapping: Vec<&'static str>,
    note: Option<String>,
}

/// Where they are.
enum Bytes {
    /// As they stand in the file.
    File(File),
    /// The same, from a byte on.
    Part(File, u64),
    /// Made of the file.
    Made(Vec<u8>),
    /// Here and there in the file.
    Qcow2(Box<Qcow2>),
    /// Not in a file.
    Elsewhere(Box<dyn ReadAt>),
}

/// Bytes that are in no file. Most reads follow one another.
pub trait ReadAt: Send {
    /// Fills `bytes` with those from the offset `from` on.
    ///
    /// # Errors
    /// They cannot be had, or end before.
    fn read_at(&mut self, bytes: &mut [u8], from: u64) -> io::Result<()>;
}

impl Content {
    /// Opens the file at `path`. A disk's bytes are looked for as they are read; a kernel is unpacked at once.
    ///
    /// # Errors
    /// It cannot be read, or cannot be what it is to be.
    pub fn open(path: &Path, used: Use) -> Result<Self, Unusable> {
        Self::of_file(File::open(path)?, path, used)
    }

    /// The same for an open file, which messages call `path`.
    pub(crate) fn of_file(mut file: File, path: &Path, used: Use) -> Result<Self, Unusable> {
        // Also the size of a block device, of which the metadata knows none.
        let length = file.seek(SeekFrom::End(0))?;
        let mut content = Self::new(Bytes::File(file), length);
        let start = content.start()?;
        let disguise = Disguise::of(&start, used);
        match (used, disguise) {
            (Use::Kernel, Some(disguise @ Disguise::Disk(_))) => Err(Unusable::new(
                format!("is {disguise}, not a kernel"),
                "give it as a disk, and a kernel as kernel",
            )),
            (Use::Kernel, _) => kernel::unpack(content),
            (Use::Disk, Some(Disguise::Disk(magic::QCOW2))) => content.qcow2(path),
            (Use::Disk, Some(disguise @ Disguise::Disk(_))) => Err(Unusable::new(
                format!("is {disguise} of a kind that Hearth does not read"),
                conversion_help(path),
            )),
            (_, disguise) => {
                content.note = disguise.map(|it| it.note(path));
                Ok(content)
            }
        }
    }

    fn new(bytes: Bytes, length: u64) -> Self {
        Self {
            bytes,
            length,
            wrapping: Vec::new(),
            note: None,
        }
    }

    /// Bytes that have no file.
    pub fn made(bytes: Vec<u8>) -> Self {
        let length = bytes.len() as u64;
        Self::new(Bytes::Made(bytes), length)
    }

    /// `length` bytes of a file as they are, from one on.
    pub fn part(file: File, from: u64, length: u64) -> Self {
        Self::new(Bytes::Part(file, from), length)
    }

    /// `length` bytes that are in no file.
    pub(crate) fn elsewhere(reader: Box<dyn ReadAt>, length: u64) -> Self {
        Self::new(Bytes::Elsewhere(reader), length)
    }

    /// A file's own bytes, whatever they look like.
    pub(crate) fn raw(path: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let length = file.seek(SeekFrom::End(0))?;
        Ok(Self::part(file, 0, length))
    }

    /// Records the formats that were removed before the file was opened.
    pub(crate) fn taken_out_of(mut self, formats: &[&'static str]) -> Self {
        self.wrapping = [formats, &self.wrapping].concat();
        self
    }

    pub(crate) fn with_note(mut self, note: String) -> Self {
        self.note = Some(note);
        self
    }

    fn qcow2(self, path: &Path) -> Result<Self, Unusable> {
        let Bytes::File(file) = self.bytes else {
            return Ok(self);
        };
        let image = Qcow2::open(file, self.length).map_err(|error| {
            let help = match error {
                qcow2::Error::Io(error) => return Unusable::Io(error),
                qcow2::Error::Encrypted => decrypt(path),
                qcow2::Error::Damaged(_) => format!(
                    "copy it again, whole; `qemu-img check {}` tells more",
                    path.display()
                ),
                _ => conversion_help(path),
            };
            Unusable::new(error.to_string(), help)
        })?;
        let length = image.length();
        Ok(Self::new(Bytes::Qcow2(Box::new(image)), length).taken_out_of(&["qcow2"]))
    }

    /// Bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// What the bytes were taken out of, if they are not the file's own.
    pub fn wrapping(&self) -> Option<String> {
        (!self.wrapping.is_empty()).then(|| self.wrapping.join(", "))
    }

    /// What the operator should know.
    pub fn note(&self) -> Option<&str> {
        self.note.as_deref()
    }

    /// Fills `buffer` from `offset` on.
    ///
    /// # Errors
    /// The system's, [`io::ErrorKind::UnexpectedEof`] behind the end, and [`io::ErrorKind::InvalidData`] where the file
    /// is damaged.
    pub fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match &mut self.bytes {
            Bytes::File(file) => file.read_exact_at(buffer, offset),
            Bytes::Part(file, from) => file.read_exact_at(buffer, from.saturating_add(offset)),
            Bytes::Qcow2(image) => image.read_at(buffer, offset),
            Bytes::Elsewhere(reader) => reader.read_at(buffer, offset),
            Bytes::Made(bytes) => {
                let rest = usize::try_from(offset).ok().and_then(|at| bytes.get(at..));
                let part = rest.and_then(|rest| rest.get(..buffer.len()));
                let part = part.ok_or(io::ErrorKind::UnexpectedEof)?;
                buffer.copy_from_slice(part);
                Ok(())
            }
        }
    }

    /// The first bytes, by which a file is known.
    fn start(&mut self) -> io::Result<Vec<u8>> {
        let mut start = vec![0; self.length.min(START_BYTES as u64) as usize];
        self.read_at(&mut start, 0)?;
        Ok(start)
    }

    /// `length` bytes from `offset` on, as a stream.
    fn stream(&mut self, offset: u64, length: u64) -> impl Read {
        let end = offset.saturating_add(length).min(self.length);
        io::BufReader::new(Stream {
            content: self,
            at: offset.min(end),
            end,
        })
    }
}

/// A part of a content, read from its beginning.
struct Stream<'a> {
    content: &'a mut Content,
    at: u64,
    end: u64,
}

impl Read for Stream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = (self.end - self.at).min(buffer.len() as u64) as usize;
        self.content.read_at(&mut buffer[..count], self.at)?;
        self.at += count as u64;
        Ok(count)
    }
}

/// Up to [`START_BYTES`] of a file's first bytes.
pub(crate) fn read_start(mut file: &File) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    file.rewind()?;
    file.take(START_BYTES as u64).read_to_end(&mut start)?;
    Ok(start)
}

/// The disk's size in bytes, if a qcow2 file has this start.
pub(crate) fn qcow2_length(start: &[u8]) -> Option<u64> {
    let length = u64::from_be_bytes(*start.get(qcow2::LENGTH_OFFSET..)?.first_chunk()?);
    (Disguise::of(start, Use::Disk)? == Disguise::Disk(magic::QCOW2)).then_some(length)
}

/// What a disk with that start is and how to make it a raw one, if it is not stored byte by byte.
pub fn not_raw(start: &[u8], path: &Path) -> Option<Unusable> {
    match Disguise::of(start, Use::Disk)? {
        disk @ Disguise::Disk(_) => {
            let what = format!("is {disk}, and a board's disk is a raw one");
            Some(Unusable::new(what, conversion_help(path)))
        }
        _ => None,
    }
}

/// How to make a raw disk of one in any other format.
pub(crate) fn conversion_help(path: &Path) -> String {
    let raw = path.with_extension("raw");
    format!(
        "convert it: qemu-img convert -O raw {} {}",
        path.display(),
        raw.display()
    )
}

/// How to make a raw disk of an encrypted one.
fn decrypt(path: &Path) -> String {
    let raw = path.with_extension("raw");
    format!(
        "convert it, with its password in a file: qemu-img convert --object secret,id=key,file=PASSWORD --image-opts \
         driver=qcow2,encrypt.key-secret=key,file.filename={} -O raw {}",
        path.display(),
        raw.display()
    )
}
