//! Lists and fetches single files from the ext4 file systems in a backup.
//!
//! `partition` chooses a file system, whose segments are fetched when [`guest_files`](hearth_client::guest_files)
//! reads them. `compose` finds a project's folders. `walk` passes the files to a `folder` on this machine, or to an
//! `archive`. All that a file system says is hostile.

mod archive;
mod compose;
mod folder;
mod partition;
mod walk;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use hearth_client::guest_files::{FileKind, FileSystem, Node, Tree, printable};
use hearth_client::{Code, Result};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::{Backup, Selection};
use super::store::Store;

pub use archive::Download;
pub use compose::BackupProject;

/// Names a file or folder in a backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BrowseRequest {
    /// The guest's name.
    pub guest: String,
    /// Which backup.
    pub backup: Selection,
    /// A Compose project. The path then begins in its folder, or in its `volume`.
    #[serde(default)]
    pub project: Option<String>,
    /// The guest's or the project's volume. The default is the guest's first that has ext4.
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
            project: None,
            volume: None,
            partition: None,
            path: path.into(),
        }
    }

    /// What to call a copy of it.
    fn name(&self) -> &OsStr {
        let of_project = self
            .project
            .as_ref()
            .map(|it| self.volume.as_ref().unwrap_or(it));
        let whole = Path::new(of_project.unwrap_or(&self.guest)).file_name();
        self.path.file_name().or(whole).unwrap_or("files".as_ref())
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
    /// The guest's other partitions and volumes, which are not part of this, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<String>,
    /// In the root folder of a Compose guest, its projects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub projects: Vec<BackupProject>,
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
    /// What the file system is too damaged to give, or the target cannot hold, a sentence each.
    pub failed: Vec<String>,
    /// The guest's other partitions and volumes, which are not part of this, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<String>,
}

/// What a request has named.
struct Found {
    backup: Backup,
    tree: Tree,
    node: Node,
    is_container: bool,
    unread: Vec<String>,
}

impl Store {
    /// Lists a folder in a backup.
    ///
    /// # Errors
    /// There is no such backup or path, it has no ext4, e2fsprogs is missing, or the repository cannot be read.
    pub fn list_files(&self, request: &BrowseRequest) -> Result<FileList> {
        let Found {
            backup,
            tree,
            node: found,
            is_container,
            unread,
        } = self.find_file(request)?;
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
                modified: inode.and_then(|it| it.modified.try_into().ok()),
                target: link
                    .map(|it| tree.file_system.read_link(it))
                    .transpose()?
                    .map(|it| printable(&it)),
            });
        }
        let path = found.display();
        Ok(FileList {
            backup,
            projects: if is_container && path == "/" {
                compose::projects(&tree)?
            } else {
                Vec::new()
            },
            path,
            files,
            unread,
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
        let to = if to.is_dir() {
            to.join(request.name())
        } else {
            to.into()
        };
        folder::check_free(&to, overwrite)?;
        let found = self.find_file(request)?;
        let tally = folder::write(&found.tree, &found.node, &self.environment, &to)?;
        Ok(FetchedFiles {
            backup: found.backup,
            path: to,
            files: tally.files,
            bytes: tally.bytes,
            skipped: tally.skipped,
            failed: tally.failed,
            unread: found.unread,
        })
    }

    /// Finds a file or folder that is to be streamed.
    ///
    /// # Errors
    /// Those of [`Self::list_files`], or it is a file that cannot be read.
    pub fn open_download(&self, request: &BrowseRequest) -> Result<Download> {
        let Found {
            tree, node, unread, ..
        } = self.find_file(request)?;
        let file = walk::inode_of(&tree, &node)?.filter(|it| it.kind == FileKind::File);
        file.iter()
            .try_for_each(|it| tree.file_system.check_readable(it))?;
        Ok(Download {
            tree,
            node,
            file,
            name: printable(request.name().as_bytes()),
            unread,
            environment: self.environment.clone(),
        })
    }

    fn find_file(&self, request: &BrowseRequest) -> Result<Found> {
        let (stored, warnings) = self.find(&request.guest, &request.backup)?;
        self.environment.notes(warnings);
        let is_container = stored.site.guests[stored.position()?].is_container();
        if request.project.is_some() && !is_container {
            return Err(Code::InvalidRequest.error(format!(
                "{} is no Compose guest, and has no projects",
                request.guest
            )));
        }
        let mut unread = Vec::new();
        let file_system = FileSystem::open(|| partition::find(&stored, request, &mut unread))?;
        let tree = Tree::new(file_system, is_container)?;
        let base = request
            .project
            .as_ref()
            .map(|it| compose::folder(&tree, it, request.volume.as_deref()));
        let base = base.transpose()?.map(|it| it + "/").unwrap_or_default();
        let node = tree.resolve(&[base.as_bytes(), request.path.as_os_str().as_bytes()].concat());
        let node = node.map_err(|error| match error.code {
            Code::NotFound if !unread.is_empty() => error.map_message(|why| {
                text!("{why}. Not all of it was searched: {}", unread.join("; "))
            }),
            _ => error,
        })?;
        Ok(Found {
            backup: stored.backup,
            tree,
            node,
            is_container,
            unread,
        })
    }
}
