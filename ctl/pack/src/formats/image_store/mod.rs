//! Turns a disk image as it was downloaded into one that can be read at any offset.
//!
//! A raw or qcow2 file is read in place. Any other passes through up to four steps, each streamed in bounded memory:
//! [`download`] fetches a URL into the cache, [`archive`] takes the disk out of a tar or zip archive, [`unpack`]
//! decompresses with a [`decoder`], and [`convert`] runs `qemu-img`. The last three write [`scratch`] files. [`detect`]
//! tells images from data that must stay as they are, and [`in_use`] refuses the disk of a running machine.
//!
//! A download has [`curl`] complete a [`partial`] file, which must then have its [`checksum`].

mod archive;
mod checksum;
mod convert;
mod curl;
pub(super) mod decoder;
mod detect;
mod download;
#[cfg(test)]
mod download_tests;
mod in_use;
mod partial;
pub(super) mod scratch;
mod source;
pub(super) mod task;
#[cfg(test)]
mod tests;
pub(super) mod unpack;

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::formats::boot::require_whole;
use crate::formats::content::{Content, NotADisk, Unusable, Use, read_start};
use crate::formats::disk_image::DiskImage;
use crate::progress::Observer;
use convert::ForeignFormat;
use decoder::Compression;
pub use detect::{holds_known_disk, is_archive, needs_unpacking};
pub(crate) use in_use::refuse_if_in_use;
pub use scratch::scratch_folder;
pub use source::{Download, ImageSource};
pub use task::ImageError;
use task::Task;

/// No volume is larger, so nothing is unpacked beyond this.
const MAX_IMAGE_BYTES: u64 = 2 << 40;

/// Opens disk images. It keeps what it has unpacked until it is dropped, so a plan and its execution share the work.
#[derive(Debug, Default)]
pub struct ImageStore {
    /// Overrides both the scratch folder and the download cache.
    pub(super) folder: Option<PathBuf>,
    done: Mutex<Done>,
    pub(super) containers: Mutex<super::oci::Cache>,
}

#[derive(Debug, Default)]
struct Done {
    verified: HashMap<Download, PathBuf>,
    unpacked: HashMap<FileVersion, PreparedImage>,
    intact: HashMap<PathBuf, FileVersion>,
}

/// Identifies a file's contents without reading them.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct FileVersion {
    device: u64,
    inode: u64,
    length: u64,
    changed: [i64; 2],
}

impl FileVersion {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            length: metadata.len(),
            changed: [metadata.ctime(), metadata.ctime_nsec()],
        })
    }
}

/// An open raw or qcow2 file, or one that is not a disk image.
#[derive(Clone, Debug)]
pub struct PreparedImage {
    file: Arc<File>,
    /// The file is raw even if it begins like another format.
    is_converted: bool,
    /// The formats that were removed, outermost first.
    wrapping: Vec<&'static str>,
    /// Set if the file is taken as it is.
    pub not_a_disk: Option<NotADisk>,
}

impl PreparedImage {
    fn as_it_is(file: File, not_a_disk: NotADisk) -> Self {
        Self {
            file: Arc::new(file),
            is_converted: false,
            wrapping: Vec::new(),
            not_a_disk: Some(not_a_disk),
        }
    }

    /// `path` is the original file, for messages.
    pub fn content(&self, path: &Path) -> Result<Content, Unusable> {
        let file = self.file.try_clone()?;
        let content = match self.is_converted {
            true => Content::part(file, 0, self.file.metadata()?.len()),
            false => Content::of_file(file, path, Use::Disk)?,
        };
        Ok(content.taken_out_of(&self.wrapping))
    }
}

impl ImageStore {
    /// A store that keeps its downloads and scratch files in `folder`.
    pub fn in_folder(folder: &Path) -> Self {
        Self {
            folder: Some(folder.into()),
            ..Self::default()
        }
    }

    /// Whether a file exists and passes `verify`. That is not asked again while a file that has passed is unchanged.
    pub fn is_intact(&self, path: &Path, verify: impl FnOnce() -> bool) -> bool {
        let Ok(version) = File::open(path).and_then(|it| FileVersion::of(&it)) else {
            return false;
        };
        let is_known = self.done().intact.get(path) == Some(&version);
        let is_intact = is_known || verify();
        if is_intact {
            self.done().intact.insert(path.into(), version);
        }
        is_intact
    }

    /// Opens an image to fill a volume. Unpacking stops as soon as the disk is known to exceed `max_bytes`. A file that
    /// is read in place may be longer, which the caller checks.
    ///
    /// # Errors
    /// It cannot be fetched or read, is not a disk, is in use, cut short or too large; or `observer` has cancelled.
    pub fn open(
        &self,
        source: &ImageSource,
        max_bytes: Option<u64>,
        observer: &dyn Observer,
    ) -> Result<DiskImage, ImageError> {
        let path = self.fetch(source, observer)?;
        refuse_if_in_use(&path)?;
        if source.is_raw() {
            return Ok(DiskImage::new(Content::raw(&path)?, &path, None)?);
        }
        let image = self.prepare(&path, max_bytes, observer)?;
        let content = match image.not_a_disk {
            Some(data) => Content::raw(&path)?.with_note(data.note(source)),
            None => require_whole(image.content(&path)?)?,
        };
        Ok(DiskImage::new(content, &path, image.not_a_disk)?)
    }

    /// The file that holds `source`. A URL is downloaded unless the cache has it intact.
    ///
    /// # Errors
    /// The download fails or has another digest, or `observer` has cancelled.
    pub fn fetch(
        &self,
        source: &ImageSource,
        observer: &dyn Observer,
    ) -> Result<PathBuf, ImageError> {
        let download = match source {
            ImageSource::File(path) | ImageSource::Raw(path) => return Ok(path.clone()),
            ImageSource::Url(download) => download,
        };
        if let Some(path) = self.done().verified.get(download).filter(|it| it.exists()) {
            return Ok(path.clone());
        }
        let cache = self
            .folder
            .clone()
            .or_else(|| hearth_common::state::cache_folder("images"));
        let cache =
            cache.ok_or_else(|| Unusable::new("cannot be cached", "set HOME or XDG_CACHE_HOME"))?;
        let task = Task {
            name: download.file_name(),
            max_bytes: MAX_IMAGE_BYTES,
            folder: Some(&cache),
            observer,
        };
        let path = download::fetch(download, &cache, &task)?;
        self.done().verified.insert(download.clone(), path.clone());
        Ok(path)
    }

    /// Unpacks and converts the file at `path` as far as it needs.
    pub(crate) fn prepare(
        &self,
        path: &Path,
        max_bytes: Option<u64>,
        observer: &dyn Observer,
    ) -> Result<PreparedImage, ImageError> {
        let file = File::open(path)?;
        let version = FileVersion::of(&file)?;
        if let Some(known) = self.done().unpacked.get(&version) {
            return Ok(known.clone());
        }
        let task = Task {
            name: path
                .file_name()
                .unwrap_or(path.as_os_str())
                .display()
                .to_string(),
            max_bytes: max_bytes.unwrap_or(MAX_IMAGE_BYTES),
            folder: self.folder.as_deref(),
            observer,
        };
        let image = prepare(file, path, &task)?;
        let was_searched = image.not_a_disk.is_some_and(|it| it.obstacle.is_some());
        if was_searched || !image.wrapping.is_empty() {
            self.done().unpacked.insert(version, image.clone());
        }
        Ok(image)
    }

    fn done(&self) -> MutexGuard<'_, Done> {
        self.done.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Takes `file` through the steps that it needs. `path` is its name, for messages.
fn prepare(mut file: File, path: &Path, task: &Task<'_>) -> Result<PreparedImage, ImageError> {
    let mut wrapping = Vec::new();
    if let Some(packaging) = detect::packaging(&file)? {
        let not_a_disk = |obstacle| NotADisk {
            packaging,
            obstacle,
        };
        let Some(format) = packaging.archive_format() else {
            return Ok(PreparedImage::as_it_is(file, not_a_disk(None)));
        };
        wrapping.extend(Compression::of(&read_start(&file)?).map(Compression::name));
        wrapping.push(format);
        file = match archive::extract(&file, packaging, task)? {
            Ok(disk) => disk,
            Err(obstacle) => return Ok(PreparedImage::as_it_is(file, not_a_disk(Some(obstacle)))),
        };
        task.observer.note(&format!(
            "{} is {packaging}, and the disk in it is used; {}",
            task.name,
            unpack::RAW_HELP
        ));
    }
    if let Some(compression) = Compression::of(&read_start(&file)?) {
        file = unpack::unpack(&file, compression, task)?;
        wrapping.push(compression.name());
    }
    let format = ForeignFormat::of(&read_start(&file)?);
    if let Some(format) = format {
        file = convert::to_raw(&file, path, format, task)?;
        wrapping.push(format.name());
    }
    Ok(PreparedImage {
        file: Arc::new(file),
        is_converted: format.is_some(),
        wrapping,
        not_a_disk: None,
    })
}
