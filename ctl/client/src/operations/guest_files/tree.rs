//! Gives the files of a file system the paths that their guest sees.
//!
//! A container's data volume has what it has written over its image in `layer/upper`, and each of its volumes in a
//! folder of `volumes` that is named by its percent-encoded path.

use std::collections::{BTreeMap, VecDeque};

use percent_encoding::percent_decode;

use super::debugfs::{FileSystem, FolderEntry, ROOT_INODE, unreadable};
use super::{FileKind, printable};
use crate::{Code, Result};

/// The most symbolic links on one path, as in Linux.
const MAX_LINKS: usize = 40;

type Names = Vec<Vec<u8>>;

/// A file system, whose files are named by their paths.
pub struct Tree {
    /// What reads the files.
    pub file_system: FileSystem,
    root: Node,
    /// A container's volumes, by their paths.
    volumes: BTreeMap<Names, FolderEntry>,
    is_container: bool,
}

/// A file with its path.
#[derive(Clone)]
pub struct Node {
    path: Names,
    /// What its folder says of it.
    pub entry: FolderEntry,
}

impl Node {
    /// An entry of this folder, with its path.
    pub fn child(&self, entry: FolderEntry) -> Self {
        Self {
            path: [&self.path[..], std::slice::from_ref(&entry.name)].concat(),
            entry,
        }
    }

    /// An absolute path as one from this folder, if it begins with that.
    pub fn locate(&self, path: &[u8]) -> Option<Vec<u8>> {
        let all = Vec::from_iter(names(path.strip_prefix(b"/")?));
        Some(match all.strip_prefix(&self.path[..])? {
            [] => b".".into(),
            rest => rest.join(&b'/'),
        })
    }

    /// Its path, as text that is safe on a terminal.
    pub fn display(&self) -> String {
        format!("/{}", printable(&self.path.join(&b'/')))
    }
}

fn names(path: &[u8]) -> impl DoubleEndedIterator<Item = Vec<u8>> {
    path.split(|it| *it == b'/')
        .filter(|it| !matches!(*it, b"" | b"."))
        .map(Vec::from)
}

fn folder(name: &[u8], inode: Option<u32>) -> FolderEntry {
    FolderEntry {
        name: name.into(),
        inode,
        kind: FileKind::Folder,
    }
}

impl Tree {
    /// With `is_container`, the file system is that of a container's data volume.
    pub fn new(file_system: FileSystem, is_container: bool) -> Result<Self> {
        let root = Node {
            path: Vec::new(),
            entry: folder(b"", Some(ROOT_INODE)),
        };
        let mut tree = Self {
            file_system,
            root,
            volumes: BTreeMap::new(),
            is_container,
        };
        if !is_container {
            return Ok(tree);
        }
        let stored = tree.children_at(b"volumes")?;
        tree.root.entry.inode = tree.find(b"layer/upper")?.and_then(|it| it.entry.inode);
        let mut volumes = BTreeMap::new();
        for entry in stored
            .into_iter()
            .filter(|it| matches!(it.kind, FileKind::Folder | FileKind::File))
        {
            let path = Vec::from_iter(percent_decode(&entry.name));
            // Under a volume the layer is empty. Files there mean that this path has ceased to be one.
            let is_current = tree.children_at(&path)?.is_empty();
            let path = Vec::from_iter(names(&path));
            if is_current && !path.iter().any(|it| it == b".." || it.contains(&0)) {
                volumes.insert(path, entry);
            }
        }
        Ok(Self { volumes, ..tree })
    }

    /// The entries of the folder at a path, or none if there is no such folder.
    pub fn children_at(&self, path: &[u8]) -> Result<Vec<FolderEntry>> {
        let found = self
            .find(path)?
            .filter(|it| it.entry.kind == FileKind::Folder);
        found.map_or(Ok(Vec::new()), |it| self.children(&it))
    }

    /// A folder's entries, by name.
    pub fn children(&self, parent: &Node) -> Result<Vec<FolderEntry>> {
        let entries = parent
            .entry
            .inode
            .map(|it| self.file_system.entries(it))
            .transpose()?;
        // A device in a container's layer stands for a file that it has deleted.
        let entries = entries
            .into_iter()
            .flatten()
            .filter(|it| !self.is_container || it.kind != FileKind::Other);
        let mut all = BTreeMap::from_iter(entries.map(|it| (it.name.clone(), it)));
        for (path, volume) in &self.volumes {
            match path.strip_prefix(&parent.path[..]) {
                Some([name]) => drop(all.insert(
                    name.clone(),
                    FolderEntry {
                        name: name.clone(),
                        ..volume.clone()
                    },
                )),
                Some([name, ..]) => drop(
                    all.entry(name.clone())
                        .or_insert_with(|| folder(name, None)),
                ),
                _ => {}
            }
        }
        Ok(all.into_values().collect())
    }

    /// Finds a path, and follows symbolic links as the guest would.
    pub fn resolve(&self, path: &[u8]) -> Result<Node> {
        self.find(path)?.ok_or_else(|| {
            let remark = match self.is_container {
                true => ", or the container has it unchanged from its image",
                false => ", or it is in another file system",
            };
            Code::NotFound.error(text!(
                "{} is not in this backup{remark}. `hearth backup files` lists a folder, and --before chooses an earlier \
                 backup",
                printable(path)
            ))
        })
    }

    fn find(&self, path: &[u8]) -> Result<Option<Node>> {
        let (mut left, mut trail, mut links) =
            (VecDeque::from_iter(names(path)), Vec::<Node>::new(), 0);
        while let Some(name) = left.pop_front() {
            let parent = trail.last().unwrap_or(&self.root);
            if parent.entry.kind != FileKind::Folder {
                return Ok(None);
            }
            if name == b".." {
                trail.pop();
                continue;
            }
            let Some(entry) = self
                .children(parent)?
                .into_iter()
                .find(|it| it.name == name)
            else {
                return Ok(None);
            };
            let Some(link) = entry.inode.filter(|_| entry.kind == FileKind::Link) else {
                trail.push(parent.child(entry));
                continue;
            };
            links += 1;
            if links > MAX_LINKS {
                let why = format!("{} has too many levels of symbolic links", printable(path));
                return Err(Code::InvalidRequest.error(why));
            }
            let inode = self.file_system.stat(&[link])?.remove(&link);
            let target = self
                .file_system
                .read_link(&inode.ok_or_else(|| unreadable("a link cannot be read"))?)?;
            if target.starts_with(b"/") {
                trail.clear();
            }
            names(&target).rev().for_each(|it| left.push_front(it));
        }
        Ok(Some(trail.pop().unwrap_or_else(|| self.root.clone())))
    }
}
