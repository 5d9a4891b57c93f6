//! Output files that appear under their name only when they are complete.

use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use hearth_pack::Size;

use crate::plan::loss::{Loss, LossKind};
use crate::{Code, Error, Result, WithCode as _};

/// Returns the loss of the file at `path` if there is one, or refuses unless `overwrite` is set.
pub fn replaced_file(path: &Path, overwrite: bool) -> Result<Vec<Loss>> {
    let Ok(metadata) = path.metadata() else {
        return Ok(Vec::new());
    };
    let name = path.display().to_string();
    if !overwrite {
        return Err(Code::AlreadyExists.error(format!("{name} exists; --force replaces it")));
    }
    let text = format!("the file {name} is replaced ({})", Size(metadata.len()));
    Ok(vec![Loss::new(LossKind::File, &name, text)])
}

/// Who may read a new file.
#[derive(Clone, Copy)]
pub enum Access {
    /// Whoever the umask allows.
    Default = 0o666,
    Owner = 0o600,
}

/// A file that is being written under a temporary name. Dropping it removes the file.
pub struct PartialFile {
    path: PathBuf,
    temporary: PathBuf,
    file: Option<BufWriter<File>>,
}

impl PartialFile {
    /// Starts a file that will take the name `path`, replacing any that has it.
    pub fn create(path: &Path, access: Access) -> Result<Self> {
        let Some(name) = path.file_name() else {
            return Err(
                Code::InvalidRequest.error(format!("{} is not a file name", path.display()))
            );
        };
        let mut hidden = std::ffi::OsString::from(".");
        hidden.push(name);
        // In a container, the process has the same ID as the one whose file a power cut has left.
        let unique = hearth_pack::secret::random_number().code(Code::Failed)? as u32;
        hidden.push(format!(".{unique:08x}"));
        let temporary = path.with_file_name(hidden);
        let file = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(access as u32)
            .open(&temporary);
        let file = file.map_err(|error| Error::file("write", path, error))?;
        Ok(Self {
            path: path.into(),
            temporary,
            file: Some(BufWriter::new(file)),
        })
    }

    /// Appends `bytes`.
    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        let Some(file) = &mut self.file else {
            return Ok(());
        };
        let written = file.write_all(bytes);
        written.map_err(|error| Error::file("write", &self.temporary, error))
    }

    /// Flushes the buffer, and returns the file and its temporary path.
    pub fn file(&mut self) -> Result<(&File, &Path)> {
        let file = self
            .file
            .as_mut()
            .expect("it is there until it is finished");
        file.flush()
            .map_err(|error| Error::file("write", &self.temporary, error))?;
        Ok((file.get_ref(), &self.temporary))
    }

    /// Gives the file its final name, durably.
    pub fn finish(mut self) -> Result<()> {
        let Some(mut file) = self.file.take() else {
            return Ok(());
        };
        let folder = self.path.parent().filter(|folder| *folder != Path::new(""));
        let folder = folder.unwrap_or(Path::new(".")).to_path_buf();
        let done = file
            .flush()
            .and_then(|()| file.get_ref().sync_all())
            .and_then(|()| fs::rename(&self.temporary, &self.path))
            .and_then(|()| File::open(&folder)?.sync_all());
        if done.is_err() {
            let _ = fs::remove_file(&self.temporary);
        }
        done.map_err(|error| Error::file("write", &self.path, error))
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if self.file.take().is_some() {
            // If this fails, only a hidden file is left behind.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_gets_its_name_when_it_is_complete() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("web.hearth");
        let written = |bytes: &[u8]| {
            let mut file = PartialFile::create(&path, Access::Owner).unwrap();
            file.write(bytes).unwrap();
            file
        };
        let file = written(b"one");
        assert!(replaced_file(&path, false).unwrap().is_empty());
        file.finish().unwrap();
        assert!(
            replaced_file(&path, false)
                .unwrap_err()
                .message
                .contains("--force replaces it")
        );
        assert_eq!(replaced_file(&path, true).unwrap()[0].kind, LossKind::File);
        drop(written(b"two"));
        assert_eq!(fs::read(&path).unwrap(), b"one");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        written(b"").finish().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"");
    }
}
