//! Files that appear under their name only when they are complete.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempPath;

use super::{FILE_MODE, TEMPORARY_PREFIX, folder_of, git};
use crate::report::Failure;

/// Who may have a new file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only its owner, and not Git.
    Private,
    /// Its owner and Git: a part of a configuration.
    Versioned,
    /// Everybody whom the umask allows, and Git.
    Public,
}

/// A file that is being written under a temporary name. Dropping it removes it, and leaves an older file as it was.
pub struct PartialFile {
    path: PathBuf,
    temporary: TempPath,
    file: BufWriter<File>,
}

impl PartialFile {
    /// Starts a private file that will take the name `path`.
    ///
    /// # Errors
    /// It cannot be created, or kept out of Git.
    pub fn create(path: &Path) -> Result<Self, Failure> {
        Self::with_access(path, Access::Private)
    }

    /// Like [`Self::create`], for a file that may be less private.
    ///
    /// # Errors
    /// Those of [`Self::create`].
    pub fn with_access(path: &Path, access: Access) -> Result<Self, Failure> {
        let create = || {
            path.file_name()
                .ok_or_else(|| io::Error::other("it is not a file name"))?;
            if access == Access::Private {
                git::ignore_prefix(folder_of(path), TEMPORARY_PREFIX)?;
                git::ignore(path)?;
            }
            let mode = if access == Access::Public {
                0o644
            } else {
                FILE_MODE
            };
            let mut builder = tempfile::Builder::new();
            builder
                .prefix(TEMPORARY_PREFIX)
                .permissions(Permissions::from_mode(mode));
            // The error would name the temporary file, which means nothing to the user.
            builder
                .tempfile_in(folder_of(path))
                .map_err(|it| io::Error::from(it.kind()))
        };
        let (file, temporary) = create()
            .map_err(|error| Failure::file("write", path, error))?
            .into_parts();
        Ok(Self {
            path: path.into(),
            temporary,
            file: BufWriter::new(file),
        })
    }

    /// Appends `bytes`.
    ///
    /// # Errors
    /// The system's.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let written = self.file.write_all(bytes);
        written.map_err(|error| Failure::file("write", &self.path, error))
    }

    /// Flushes the buffer, and returns the file and its temporary path.
    ///
    /// # Errors
    /// The system's.
    pub fn file(&mut self) -> Result<(&File, &Path), Failure> {
        let flushed = self.file.flush();
        flushed.map_err(|error| Failure::file("write", &self.path, error))?;
        Ok((self.file.get_ref(), &self.temporary))
    }

    /// Gives the file its name durably, in place of any other.
    ///
    /// # Errors
    /// The system's.
    pub fn finish(self) -> Result<(), Failure> {
        self.rename(true).map(drop)
    }

    /// Like [`Self::finish`], but returns false and changes nothing if the name is taken.
    ///
    /// # Errors
    /// The system's.
    pub fn finish_new(self) -> Result<bool, Failure> {
        self.rename(false)
    }

    fn rename(mut self, replaces: bool) -> Result<bool, Failure> {
        let failed = |error| Failure::file("write", &self.path, error);
        let synced = self
            .file
            .flush()
            .and_then(|()| self.file.get_ref().sync_all());
        synced.map_err(failed)?;
        let renamed = match replaces {
            true => self.temporary.persist(&self.path),
            false => self.temporary.persist_noclobber(&self.path),
        };
        match renamed.map_err(|it| it.error) {
            Err(error) if !replaces && error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            renamed => renamed
                .and_then(|()| File::open(folder_of(&self.path))?.sync_all())
                .map(|()| true)
                .map_err(failed),
        }
    }
}
