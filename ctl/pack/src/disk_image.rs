//! A disk that an operator has as a file, to fill a volume with.

use std::fs::File;
use std::path::{Path, PathBuf};

use hearth_common::report::Failure;

use super::content::{Content, Use};

/// An image of a disk, raw or qcow2, which holds something.
pub struct DiskImage {
    content: Content,
    /// Its file.
    pub path: PathBuf,
}

impl DiskImage {
    /// The image at `path`.
    ///
    /// # Errors
    /// It cannot be read, is no disk, or is empty.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        let content = Content::open(path, Use::Disk).map_err(|why| why.into_failure(path))?;
        if content.length() == 0 {
            let what = format!("{} is empty; give the image that you meant", path.display());
            return Err(Failure::Trouble(what));
        }
        let path = path.to_path_buf();
        Ok(Self { content, path })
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
        })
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
