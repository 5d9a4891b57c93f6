//! Lists and fetches single files from the ext4 file systems in a backup.
//!
//! `partition` chooses a file system, whose segments are fetched when [`guest_files`](hearth_client::guest_files)
//! reads them, and `extract` writes its files. All that a file system says is hostile.

mod extract;
mod partition;

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use hearth_client::Result;
use hearth_client::guest_files::{FileKind, FileSystem, Tree, printable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::{Backup, Selection};
use super::store::Store;

/// Names a file or folder in a backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BrowseRequest {
    /// The guest's name.
    pub guest: String,
    /// Which backup.
    pub backup: Selection,
    /// The volume. The default is the first that has ext4.
    pub volume: Option<String>,
    /// The partition, counted from 1 at the start of the volume. The default is the largest that has ext4.
    pub partition: Option<usize>,
    /// The path within that file system, or in a container.
    pub path: PathBuf,
}

impl BrowseRequest {
    /// A path in a guest's newest backup.
    pub fn new(guest: &str, path: &Path) -> Self {
        Self {
            guest: guest.into(),
            backup: Selection::default(),
            volume: None,
            partition: None,
            path: path.into(),
        }
    }
}

/// An entry of a folder in a backup. In its texts, control characters and bytes that are not UTF-8 are escaped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BackupFile {
    /// Its name.
    pub name: String,
    /// Its kind.
    pub kind: FileKind,
    /// The size of a regular file.
    pub bytes: Option<u64>,
    /// When it was last changed, in seconds since 1970. That of a folder is not fetched.
    pub modified: Option<u64>,
    /// Where a link leads.
    pub target: Option<String>,
}

/// A folder's entries by name, or a single file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FileList {
    /// The backup.
    pub backup: Backup,
    /// The path, with its links resolved.
    pub path: String,
    /// The entries.
    pub files: Vec<BackupFile>,
}

/// What was fetched.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FetchedFiles {
    /// The backup.
    pub backup: Backup,
    /// The new file or folder.
    pub path: PathBuf,
    /// The number of regular files.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// What is left out on purpose, a sentence each.
    pub skipped: Vec<String>,
    /// What the file system is too damaged to give, a sentence each.
    pub failed: Vec<String>,
}

impl Store {
    /// Lists a folder in a backup.
    ///
    /// # Errors
    /// There is no such backup or path, it has no ext4, e2fsprogs is missing, or the repository cannot be read.
    pub fn list_files(&self, request: &BrowseRequest) -> Result<FileList> {
        let (backup, tree) = self.open_tree(request)?;
        let found = tree.resolve(request.path.as_os_str().as_bytes())?;
        let entries = match found.entry.kind {
            FileKind::Folder => tree.children(&found)?,
            _ => vec![found.entry.clone()],
        };
        // Each folder's inode tends to be in a segment of its own.
        let inodes = entries
            .iter()
            .filter(|it| it.kind != FileKind::Folder)
            .filter_map(|it| it.inode);
        let (all, mut files) = (tree.file_system.stat(&Vec::from_iter(inodes))?, Vec::new());
        for entry in entries {
            let inode = entry.inode.and_then(|it| all.get(&it));
            let link = inode.filter(|it| it.kind == FileKind::Link);
            files.push(BackupFile {
                name: printable(&entry.name),
                kind: entry.kind,
                bytes: inode
                    .filter(|it| it.kind == FileKind::File)
                    .map(|it| it.bytes),
                modified: inode.map(|it| it.modified),
                target: link
                    .map(|it| tree.file_system.read_link(it))
                    .transpose()?
                    .map(|it| printable(&it)),
            });
        }
        Ok(FileList {
            backup,
            path: found.display(),
            files,
        })
    }

    /// Fetches a file or folder from a backup, as `to` or into that folder. It appears only once it is complete.
    /// `overwrite` lets it replace a file.
    ///
    /// # Errors
    /// Those of [`Self::list_files`], or it cannot be written.
    pub fn get_files(
        &self,
        request: &BrowseRequest,
        to: &Path,
        overwrite: bool,
    ) -> Result<FetchedFiles> {
        let name = request.path.file_name().unwrap_or(request.guest.as_ref());
        let to = if to.is_dir() {
            to.join(name)
        } else {
            to.into()
        };
        extract::check_free(&to, overwrite)?;
        let (backup, tree) = self.open_tree(request)?;
        let found = tree.resolve(request.path.as_os_str().as_bytes())?;
        let mut fetched = FetchedFiles {
            backup,
            path: to,
            files: 0,
            bytes: 0,
            skipped: Vec::new(),
            failed: Vec::new(),
        };
        extract::write(&tree, &found, &self.environment, &mut fetched).map(|()| fetched)
    }

    fn open_tree(&self, request: &BrowseRequest) -> Result<(Backup, Tree)> {
        let (stored, warning) = self.find(&request.guest, 0, &request.backup)?;
        self.environment.notes(warning);
        let is_container = stored.site.guests[stored.position()?].is_container();
        let file_system = FileSystem::open(|| partition::find(&stored, request))?;
        Ok((stored.backup, Tree::new(file_system, is_container)?))
    }
}
