//! A disk that an operator has as a file, to fill a volume with.

use std::fs::File;
use std::path::{Path, PathBuf};

use hearth_common::report::Failure;

use crate::formats::content::{Content, NotADisk, ReadAt, Unusable, Use};

/// An image of a disk, raw or qcow2, which holds something.
pub struct DiskImage {
    content: Content,
    /// Its file.
    pub path: PathBuf,
    /// Set if the file is no disk image, and is taken as it is.
    pub(crate) packaging: Option<NotADisk>,
}

impl DiskImage {
    /// The raw or qcow2 image at `path`. [`ImageStore`](crate::ImageStore) opens other formats too.
    ///
    /// # Errors
    /// It cannot be read, is no disk, or is empty.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        let image =
            Content::open(path, Use::Disk).and_then(|content| Self::new(content, path, None));
        image.map_err(|why| why.into_failure(path))
    }

    pub(crate) fn new(
        content: Content,
        path: &Path,
        packaging: Option<NotADisk>,
    ) -> Result<Self, Unusable> {
        if content.length() == 0 {
            return Err(Unusable::new("is empty", "give the image that you meant"));
        }
        Ok(Self {
            content,
            path: path.into(),
            packaging,
        })
    }

    pub(crate) fn unnamed(content: Content) -> Self {
        Self {
            content,
            path: PathBuf::new(),
            packaging: None,
        }
    }

    pub(crate) fn into_content(self) -> Content {
        self.content
    }

    /// The raw image that lies in the file at `path` from a byte on.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn within(path: &Path, from: u64, length: u64) -> Result<Self, Failure> {
        let file = File::open(path).map_err(|error| Failure::file("open", path, error))?;
        Ok(Self {
            content: Content::part(file, from, length),
            path: path.to_path_buf(),
            packaging: None,
        })
    }

    /// A raw image of `length` bytes that `reader` supplies. Messages call it `name`.
    pub fn from_reader(name: &str, length: u64, reader: Box<dyn ReadAt>) -> Self {
        Self {
            content: Content::elsewhere(reader, length),
            path: name.into(),
            packaging: None,
        }
    }

    /// What the operator should know of it.
    pub fn note(&self) -> Option<&str> {
        self.content.note()
    }

    /// How many bytes a guest sees.
    pub fn length(&self) -> u64 {
        self.content.length()
    }

    /// Reads what a guest sees from a byte on.
    ///
    /// # Errors
    /// The file cannot be read, or ends before.
    pub fn read_at(&mut self, bytes: &mut [u8], from: u64) -> Result<(), Failure> {
        let read = self.content.read_at(bytes, from);
        read.map_err(|error| Failure::file("read", &self.path, error))
    }
}
