//! The images of a package: named by digest, packed once however many guests use them.
//!
//! Disks may be larger than one likes to hold in memory, so an image is read twice in pieces: first for its digest,
//! checksum and length, which the manifest in front of all images needs, and then into the archive, where it must still
//! be the same. What a file holds for a guest, and so all that is said here, is [`Content`]'s.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_proto::manifest::{Digest, Image, ImageNumber, MAX_IMAGES};
use el2_hyp::image::HEAD_BYTES;
use hearth_common::report::Failure;
use hearth_common::source::resolve;
use sha2::{Digest as _, Sha256};

use crate::config::guest::container::KnownContainer;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::{Checked, Reported};
use crate::formats::boot::require_whole;
use crate::formats::content::{Content, Unusable, Use};
use crate::formats::image_store::refuse_if_in_use;
use crate::formats::image_store::{
    ImageSource, ImageStore, PreparedImage, holds_known_disk, is_archive, needs_unpacking,
};
use crate::formats::uefi;
use crate::progress::Progress;

/// How much of a file is read at once.
const PIECE_BYTES: usize = 1 << 20;

/// The keys for the checksum of a URL. Each takes every kind.
pub(crate) const CHECKSUM_KEYS: [&str; 3] = ["checksum", "sha256", "sha512"];

/// CRC-32C by sixteen tables: several times as quick as what a board carries for want of an instruction.
const CRC: crc::Crc<u32, crc::Table<16>> = crc::Crc::<u32, crc::Table<16>>::new(&crc::CRC_32_ISCSI);

/// SHA-256 of `bytes`.
pub fn digest(bytes: &[u8]) -> Digest {
    Digest(Sha256::digest(bytes).into())
}

/// CRC-32C of `bytes`.
pub fn crc32c(bytes: &[u8]) -> u32 {
    CRC.checksum(bytes)
}

/// An image, and where its bytes are.
#[derive(Clone, Debug)]
pub struct FoundImage {
    /// What the manifest says of it.
    pub image: Image,
    /// A file that holds it.
    pub path: PathBuf,
    format: Format,
    /// Its first bytes, up to [`HEAD_BYTES`]: what a kernel is known by.
    head: Vec<u8>,
}

/// How an image is read from its file.
#[derive(Clone, Debug)]
enum Format {
    File(Use),
    Firmware,
    Unpacked(PreparedImage),
    /// It has no file.
    Made(Arc<[u8]>),
    /// Only the cluster has it.
    Held,
}

impl Format {
    fn open(&self, path: &Path) -> Result<Content, Unusable> {
        match self {
            Self::File(Use::Disk) => require_whole(Content::open(path, Use::Disk)?),
            Self::File(used) => Content::open(path, *used),
            Self::Made(bytes) => Ok(Content::made(bytes.to_vec())),
            Self::Firmware => uefi::open(path),
            Self::Held => Err(io::Error::from(io::ErrorKind::NotFound).into()),
            Self::Unpacked(image) => require_whole(image.content(path)?),
        }
    }
}

/// The image that a volume is created from.
#[derive(Default)]
pub struct VolumeImage {
    /// `None` if its file is missing.
    pub source: Option<ImageSource>,
    /// The disk's size in bytes, if that is known without fetching or unpacking.
    pub length: Option<u64>,
}

impl FoundImage {
    /// The file at `path`, as it stands.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn plain(path: &Path) -> Result<Self, Unusable> {
        let format = Format::File(Use::Initrd);
        Ok(measure(&mut format.open(path)?, path, format, |_| {})?)
    }

    /// A small image that has no file. Messages call it `name`.
    pub fn made(name: &str, bytes: Vec<u8>) -> Self {
        Self {
            image: Image {
                digest: digest(&bytes),
                length: bytes.len() as u32,
                crc32c: crc32c(&bytes),
            },
            path: name.into(),
            head: bytes.iter().copied().take(HEAD_BYTES).collect(),
            format: Format::Made(bytes.into()),
        }
    }

    /// The bytes of an image that has no file.
    pub(crate) fn made_bytes(&self) -> Option<&[u8]> {
        match &self.format {
            Format::Made(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// True if only the cluster has its bytes. See [`load_held`](crate::load_held).
    pub fn is_held(&self) -> bool {
        matches!(self.format, Format::Held)
    }

    /// Its bytes, once more.
    ///
    /// # Errors
    /// The file cannot be read any more, or is another.
    pub fn open(&self) -> Result<Content, Unusable> {
        self.format.open(&self.path)
    }
}

impl Unusable {
    /// The same of the file at `path`, as a command's failure.
    pub fn into_failure(self, path: &Path) -> Failure {
        match self {
            Self::Io(error) => Failure::file("read", path, error),
            Self::Refused { what, help } => {
                Failure::Trouble(format!("{} {what}; {help}", path.display()))
            }
        }
    }
}

/// A file that has been read.
#[derive(Debug)]
struct Read {
    number: ImageNumber,
    /// What the image was taken out of.
    wrapping: Option<String>,
}

/// All images of a package.
#[derive(Debug, Default)]
pub struct Images {
    list: Vec<FoundImage>,
    by_path: HashMap<(PathBuf, Use), Read>,
    /// The archives that a boot disk has been taken out of. Another disk may have the same file as it is.
    boot_archives: HashMap<PathBuf, ImageNumber>,
    firmware: HashMap<PathBuf, ImageNumber>,
    /// Looked for only once, since a failing download is slow.
    default_firmware: Option<Result<PathBuf, String>>,
    pub(crate) store: ImageStore,
    /// The images that a running cluster has.
    pub(crate) held: Vec<Image>,
    /// The container guest that a command is about to create or change.
    pub(crate) known_container: Option<KnownContainer>,
    notes: Vec<String>,
    /// The images of volumes that are not there. That matters only if the volume does not exist either.
    pub(crate) missing: BTreeSet<String>,
    pub(crate) progress: Progress,
}

impl Images {
    pub(crate) fn new(progress: Progress) -> Self {
        Self {
            progress,
            ..Self::default()
        }
    }

    /// The cluster's image that the file at `path` stands for, if that is named after the digest of one.
    pub(crate) fn held(&self, path: &Path) -> Option<FoundImage> {
        let name = path.file_name()?.to_str()?;
        Some(FoundImage {
            image: *self.held.iter().find(|it| it.digest.to_string() == name)?,
            path: path.into(),
            format: Format::Held,
            head: Vec::new(),
        })
    }

    /// True if only the cluster has the bytes of an image that [`Self::add`] gave.
    pub(crate) fn is_held(&self, number: ImageNumber) -> bool {
        self.list[usize::from(number.0)].is_held()
    }

    /// Reads the file at `path`, which is relative to `folder`, unless it has been read. Notes why not.
    pub fn add(
        &mut self,
        keys: &mut Keys<'_, '_, '_>,
        folder: &Path,
        (path, used): (&Located<&str>, Use),
    ) -> Checked<ImageNumber> {
        let source = match used {
            Use::Disk => read_source(keys, folder, path)?,
            _ => ImageSource::File(resolve(folder, path.value)),
        };
        if let Some(number) = self
            .held(Path::new(path.value))
            .and_then(|it| self.insert(it))
        {
            return Ok(number);
        }
        let added = self.add_source(&source, used);
        added.map_err(|why| note_unusable(keys, path, &source, why))
    }

    /// Like [`add`](Self::add), for the ephemeral disk that firmware boots. Only this one is taken out of an archive,
    /// since a guest may read any other archive straight from its disk.
    pub(crate) fn add_boot_disk(
        &mut self,
        keys: &mut Keys<'_, '_, '_>,
        folder: &Path,
        path: &Located<&str>,
    ) -> Checked<ImageNumber> {
        let source = read_source(keys, folder, path)?;
        let added = self.add_boot_source(&source);
        added.map_err(|why| note_unusable(keys, path, &source, why))
    }

    fn add_boot_source(&mut self, source: &ImageSource) -> Result<ImageNumber, Unusable> {
        let observer = self.progress.observer();
        let path = self.store.fetch(source, observer)?;
        if let Some(number) = self.boot_archives.get(&path).filter(|_| !source.is_raw()) {
            return Ok(*number);
        }
        if !source.is_raw() && is_archive(&path)? {
            let image = self.store.prepare(&path, Some(u32::MAX.into()), observer)?;
            match image.not_a_disk {
                Some(data) => self.note(&data.note(source)),
                None => {
                    let number = self.read(&path, Format::Unpacked(image))?.number;
                    self.boot_archives.insert(path, number);
                    return Ok(number);
                }
            }
        }
        self.add_source(source, Use::Disk)
    }

    fn add_source(&mut self, source: &ImageSource, used: Use) -> Result<ImageNumber, Unusable> {
        let observer = self.progress.observer();
        // An initrd is also taken byte for byte.
        let used = if source.is_raw() { Use::Initrd } else { used };
        let known = (self.store.fetch(source, observer)?, used);
        if let Some(read) = self.by_path.get(&known) {
            return Ok(read.number);
        }
        let path = &known.0;
        refuse_if_in_use(path)?;
        let format = match used == Use::Disk && needs_unpacking(path)? && holds_known_disk(path)? {
            true => Format::Unpacked(self.store.prepare(path, Some(u32::MAX.into()), observer)?),
            false => Format::File(used),
        };
        let read = self.read(path, format)?;
        Ok(self.by_path.entry(known).or_insert(read).number)
    }

    /// Adds the firmware in the file `named`, or else Debian's, and returns it with its file. Notes why not.
    pub fn add_firmware(
        &mut self,
        keys: &mut Keys<'_, '_, '_>,
        folder: &Path,
        named: Option<&Located<&str>>,
    ) -> Checked<(ImageNumber, PathBuf)> {
        let span = named.map_or(keys.span.clone(), |it| it.span.clone());
        let path = match named {
            Some(named) => resolve(folder, named.value),
            None => {
                let found = self
                    .default_firmware
                    .get_or_insert_with(|| uefi::locate(self.progress.observer()));
                found
                    .clone()
                    .map_err(|error| keys.error(span.clone(), &error))?
            }
        };
        let held = self.held(&path).and_then(|it| self.insert(it));
        if let Some(number) = held.or(self.firmware.get(&path).copied()) {
            return Ok((number, path));
        }
        let text = path.to_string_lossy();
        let name = Located {
            value: named.map_or(&*text, |it| it.value),
            span,
        };
        let read = self.read(&path, Format::Firmware);
        let number = read
            .map_err(|why| note_unusable(keys, &name, &(&path).into(), why))?
            .number;
        self.firmware.insert(path.clone(), number);
        Ok((number, path))
    }

    /// Checks the image that a volume is created from, or notes why it is unusable. The volume usually exists already,
    /// so nothing is fetched or unpacked.
    pub fn volume_image(
        &mut self,
        keys: &mut Keys<'_, '_, '_>,
        folder: &Path,
        location: &Located<&str>,
    ) -> Checked<VolumeImage> {
        let source = read_source(keys, folder, location)?;
        let length = match &source {
            ImageSource::Url(_) => None,
            ImageSource::File(path) if path.exists() => {
                disk_length(path).map_err(|why| note_unusable(keys, location, &source, why))?
            }
            ImageSource::Raw(path) if path.exists() => None,
            ImageSource::File(_) | ImageSource::Raw(_) => {
                self.missing.insert(location.value.into());
                return Ok(VolumeImage::default());
            }
        };
        Ok(VolumeImage {
            source: Some(source),
            length,
        })
    }

    /// Adds an image, unless an equal one is there. Returns `None` if the package is full.
    pub(crate) fn insert(&mut self, found: FoundImage) -> Option<ImageNumber> {
        let image = found.image;
        if self.list.len() < MAX_IMAGES && self.list.iter().all(|it| it.image != image) {
            self.list.push(found);
        }
        let index = self.list.iter().position(|it| it.image == image)?;
        Some(ImageNumber(index.try_into().ok()?))
    }

    /// Reads a file once.
    fn read(&mut self, path: &Path, format: Format) -> Result<Read, Unusable> {
        let mut content = format.open(path)?;
        if content.length() == 0 {
            return Err(empty());
        }
        if u32::try_from(content.length()).is_err() {
            let what = format!("has {} bytes", content.length());
            let help = "an image in a package is less than 4 GiB; a volume can be larger: name one beside the image, \
                        `volume = \"root\"`";
            return Err(Unusable::new(what, help));
        }
        let help = "use the same file for several guests; a package does not hold as many images";
        let too_many = || Unusable::new("is one image too many", help);
        let report = |bytes| self.progress.more("reading", path, bytes);
        let found = measure(&mut content, path, format, report)?;
        if let Some(note) = content.note() {
            self.note(note);
        }
        Ok(Read {
            number: self.insert(found).ok_or_else(too_many)?,
            wrapping: content.wrapping(),
        })
    }

    /// Remembers what the operator should know, once.
    pub fn note(&mut self, note: &str) {
        if !self.notes.iter().any(|known| known == note) {
            self.notes.push(note.to_string());
        }
    }

    /// What the operator should know.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// What the image in the file at `path` was taken out of, if it does not stand there as it is.
    pub fn wrapping(&self, path: &Path, used: Use) -> Option<String> {
        let read = self.by_path.get(&(path.to_path_buf(), used))?;
        read.wrapping.clone()
    }

    /// All files that were read.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        let files = self.by_path.keys().map(|(path, _)| path);
        files.chain(self.boot_archives.keys()).map(PathBuf::as_path)
    }

    /// The first bytes of an image that [`Self::add`] gave.
    pub fn head(&self, number: ImageNumber) -> &[u8] {
        &self.list[usize::from(number.0)].head
    }

    /// What the manifest says of it.
    pub fn image(&self, number: ImageNumber) -> &Image {
        &self.list[usize::from(number.0)].image
    }

    /// All images, in the manifest's order.
    pub fn iter(&self) -> impl Iterator<Item = &FoundImage> {
        self.list.iter()
    }

    /// The bytes of all of them.
    pub fn total_bytes(&self) -> u64 {
        self.list
            .iter()
            .map(|found| u64::from(found.image.length))
            .sum()
    }

    /// Writes the bytes of `found` to `out`.
    ///
    /// # Errors
    /// Where the file cannot be read, is no longer what it was, or `out` refuses.
    pub fn copy(&self, found: &FoundImage, out: &mut impl Write) -> io::Result<()> {
        let content = found.open();
        let mut content = content.map_err(|why| match why {
            Unusable::Io(error) => error,
            Unusable::Refused { what, .. } => io::Error::other(format!("it now {what}")),
        })?;
        let crc32c = pass(&mut content, |piece| {
            self.progress.more("writing", &found.path, piece.len());
            out.write_all(piece)
        })?;
        // Against a file that somebody happens to write, the checksum is enough; SHA-256 takes eight times as long.
        if (content.length(), crc32c) == (found.image.length.into(), found.image.crc32c) {
            return Ok(());
        }
        let message = format!("{} changed while it was packed", found.path.display());
        Err(io::Error::other(message))
    }
}

/// The file or URL that a disk's table names in `location`, its checksum and `raw`.
fn read_source(
    keys: &mut Keys<'_, '_, '_>,
    folder: &Path,
    location: &Located<&str>,
) -> Checked<ImageSource> {
    let checksums = CHECKSUM_KEYS.map(|key| keys.text(key, &format!("{key} = \"9f86d081…\"")));
    let mut checksums = checksums.into_iter().flatten();
    let (checksum, second) = (checksums.next(), checksums.next());
    let span = checksum.as_ref().unwrap_or(location).span.clone();
    let path = match ImageSource::is_url(location.value) {
        true => location.value.into(),
        false => resolve(folder, location.value),
    };
    let is_raw = keys.truth("raw", false).is_some_and(|it| it.value);
    if let Some(second) = second {
        return Err(keys.problem(
            second.span,
            "this disk has two checksums",
            "keep one of them",
        ));
    }
    let source = ImageSource::new(&path, checksum.map(|it| it.value));
    let source = source.map_err(|error| keys.error(span, &error))?;
    Ok(if is_raw { source.into_raw() } else { source })
}

/// The size in bytes of the disk in a file, unless it would have to be unpacked.
fn disk_length(path: &Path) -> Result<Option<u64>, Unusable> {
    if needs_unpacking(path)? || is_archive(path)? {
        return Ok(None);
    }
    match Content::open(path, Use::Disk)?.length() {
        0 => Err(empty()),
        length => Ok(Some(length)),
    }
}

fn empty() -> Unusable {
    Unusable::new("is empty", "give the file that you meant")
}

/// Notes why the file at `path` cannot be used.
fn note_unusable(
    keys: &mut Keys<'_, '_, '_>,
    path: &Located<&str>,
    source: &ImageSource,
    why: Unusable,
) -> Reported {
    let (message, help) = match why {
        Unusable::Refused { what, help } => (format!("{} {what}", path.value), help),
        Unusable::Io(error) => (
            format!("cannot read {source}: {error}"),
            "paths start from the folder of the file that names them".into(),
        ),
    };
    keys.problem(path.span.clone(), message, help)
}

/// Reads all of `content`, which is below 4 GiB, and tells `read` how many bytes each time.
fn measure(
    content: &mut Content,
    path: &Path,
    format: Format,
    read: impl Fn(usize),
) -> io::Result<FoundImage> {
    let length = u32::try_from(content.length()).map_err(io::Error::other)?;
    let (mut sha, mut head) = (Sha256::new(), Vec::new());
    let crc32c = pass(content, |piece| {
        sha.update(piece);
        head.extend(piece.iter().take(HEAD_BYTES - head.len()));
        read(piece.len());
        Ok(())
    })?;
    let image = Image {
        digest: Digest(sha.finalize().into()),
        length,
        crc32c,
    };
    Ok(FoundImage {
        image,
        path: path.into(),
        format,
        head,
    })
}

/// Reads all of `content` and gives its pieces to `each`, one after another; their CRC-32C.
fn pass(content: &mut Content, mut each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<u32> {
    let mut piece = vec![0; PIECE_BYTES];
    let (mut crc, mut done) = (CRC.digest(), 0);
    while done < content.length() {
        let count = (content.length() - done).min(piece.len() as u64);
        let bytes = &mut piece[..count as usize];
        content.read_at(bytes, done)?;
        crc.update(bytes);
        done += count;
        each(bytes)?;
    }
    Ok(crc.finalize())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_that_has_changed_is_not_packed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "as it was").unwrap();
        let found = FoundImage::plain(file.path()).unwrap();
        assert_eq!(found.image.digest, digest(b"as it was"));
        let copies = |bytes: &str| {
            fs::write(&file, bytes).unwrap();
            let mut out = Vec::new();
            Images::default().copy(&found, &mut out).map(|()| out)
        };
        assert_eq!(copies("as it was").unwrap(), b"as it was");
        for other in ["as it is!", "as it was."] {
            let refused = copies(other).unwrap_err().to_string();
            assert!(refused.ends_with("changed while it was packed"));
        }
    }
}
