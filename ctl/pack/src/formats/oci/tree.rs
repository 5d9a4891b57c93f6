//! The file system that the layers describe, in memory and without its files' contents.
//!
//! Names and inodes are separate, as in a real one. So a hard link keeps its contents when a later layer deletes or
//! replaces the name that it was made from.

use std::collections::BTreeMap;

use tar::EntryType;

use super::error::{Result, check_count, check_size, damaged};
use super::inode::{Inode, Kind, invalid_member};
use super::limits::{
    MAX_ENTRIES, MAX_FOLDER_ENTRIES, MAX_IMAGE_BYTES, MAX_METADATA_BYTES, MAX_NAME_BYTES,
    MAX_PATH_BYTES, MAX_PATH_DEPTH,
};
use super::path;
use crate::formats::tar_reader::Member;

/// Hides the name that follows it in the lower layers.
const WHITEOUT_PREFIX: &[u8] = b".wh.";
/// Hides all that its folder has in the lower layers.
const OPAQUE_WHITEOUT: &[u8] = b".wh..wh..opq";

type Name = Box<[u8]>;

pub struct Tree {
    /// In the order of their members. Those that have lost all their names stay.
    inodes: Vec<Inode>,
    root: Entry,
    members: usize,
    usage: Usage,
}

/// What a name in a folder stands for.
struct Entry {
    inode: usize,
    /// The highest layer that has written it or something below it. A whiteout spares its own layer's entries.
    layer: usize,
    /// Nothing below it is from a lower layer than this. It keeps repeated whiteouts cheap.
    lowest_layer: usize,
    children: BTreeMap<Name, Entry>,
}

impl Entry {
    fn new(inode: usize, layer: usize) -> Self {
        Self {
            inode,
            layer,
            lowest_layer: layer,
            children: BTreeMap::new(),
        }
    }

    /// Removes all below it that `layer` has not written.
    fn make_opaque(&mut self, layer: usize) {
        if self.lowest_layer < layer {
            self.lowest_layer = layer;
            self.children.retain(|_, it| it.layer == layer);
            self.children
                .values_mut()
                .for_each(|it| it.make_opaque(layer));
        }
    }

    fn list(self, path: Name, paths: &mut Vec<(usize, Name)>) {
        for (name, child) in self.children {
            child.list([&path[..], &name].join(&b'/').into(), paths);
        }
        paths.push((self.inode, path));
    }
}

/// What has been used of the limits. Deleting a file gives nothing back.
#[derive(Default)]
struct Usage {
    entries: usize,
    metadata_bytes: usize,
    file_bytes: u64,
}

impl Usage {
    fn add_entry(&mut self) -> Result<()> {
        self.entries += 1;
        check_count(self.entries, MAX_ENTRIES, "files, folders and links")
    }

    fn add_metadata(&mut self, bytes: usize) -> Result<()> {
        self.metadata_bytes += bytes;
        check_size(
            self.metadata_bytes as u64,
            MAX_METADATA_BYTES as u64,
            "all paths and extended attributes",
        )
    }

    fn add_contents(&mut self, bytes: u64) -> Result<()> {
        self.file_bytes = self.file_bytes.saturating_add(bytes);
        check_size(self.file_bytes, MAX_IMAGE_BYTES, "all files")
    }
}

impl Tree {
    pub fn new() -> Self {
        Self {
            inodes: vec![Inode::implied_folder()],
            root: Entry::new(0, 0),
            members: 0,
            usage: Usage::default(),
        }
    }

    /// Applies the next member, which belongs to the layer with this index.
    pub fn apply(&mut self, layer: usize, member: &Member) -> Result<()> {
        let number = self.members;
        self.members += 1;
        self.usage.add_entry()?;
        self.usage.add_contents(member.length)?;
        let path = self.resolve(&member.path)?;
        // As in Docker, a layer cannot change the root folder itself.
        let Some((name, folder)) = path.split_last() else {
            return Ok(());
        };
        if **name == *OPAQUE_WHITEOUT {
            if let Some(folder) = self.find(folder) {
                folder.make_opaque(layer);
            }
        } else if let Some(name) = name.strip_prefix(WHITEOUT_PREFIX) {
            self.hide(folder, name, layer);
        } else if member.header.entry_type() == EntryType::Link {
            let target = self.resolve(&member.link)?;
            let target = self.find(&target).map(|it| it.inode);
            let target = target.filter(|it| !self.inodes[*it].is_folder());
            let target = target.ok_or_else(|| {
                invalid_member(member, "is a hard link to a missing file or to a folder")
            })?;
            self.insert(&path, target, layer)?;
        } else {
            let inode = Inode::of(member, number)?;
            // This is overlayfs's own whiteout, which would stay in the guest's listings as a broken name.
            if let Kind::Device {
                entry_type: EntryType::Char,
                major: 0,
                minor: 0,
            } = inode.kind
            {
                self.hide(folder, name, layer);
                return Ok(());
            }
            self.usage.add_metadata(inode.metadata_bytes())?;
            self.inodes.push(inode);
            self.insert(&path, self.inodes.len() - 1, layer)?;
        }
        Ok(())
    }

    /// Returns the inodes, and every path with the index of its inode, sorted by that. The paths begin with `root`.
    pub fn into_paths(self, root: &str) -> (Vec<Inode>, Vec<(usize, Name)>) {
        let mut paths = Vec::new();
        self.root.list(root.as_bytes().into(), &mut paths);
        paths.sort_unstable();
        (self.inodes, paths)
    }

    /// Follows the symbolic links in all but the last part of a member's path. The parts do not have to exist.
    fn resolve(&self, path: &[u8]) -> Result<Vec<Name>> {
        let mut pending = path::normalize(path)?;
        let last = pending.pop();
        pending.reverse();
        let mut resolved: Vec<(&[u8], Option<&Entry>)> = Vec::new();
        let mut followed_bytes = 0;
        while let Some(part) = pending.pop() {
            if part == b".." {
                resolved.pop();
                continue;
            }
            let folder = resolved.last().map_or(Some(&self.root), |it| it.1);
            let entry = folder.and_then(|it| it.children.get(part));
            let Some(Kind::Symlink(target)) = entry.map(|it| &self.inodes[it.inode].kind) else {
                resolved.push((part, entry));
                continue;
            };
            followed_bytes += target.len();
            if followed_bytes > MAX_PATH_BYTES {
                return Err(damaged(format_args!(
                    "{} leads through too many symbolic links",
                    path.escape_ascii()
                )));
            }
            if target.starts_with(b"/") {
                resolved.clear();
            }
            pending.extend(path::split(target).rev());
        }
        Ok(resolved
            .iter()
            .map(|it| it.0)
            .chain(last)
            .map(Name::from)
            .collect())
    }

    fn find(&mut self, path: &[Name]) -> Option<&mut Entry> {
        path.iter()
            .try_fold(&mut self.root, |folder, name| folder.children.get_mut(name))
    }

    /// Removes what the layers below `layer` have under this name.
    fn hide(&mut self, folder: &[Name], name: &[u8], layer: usize) {
        if let Some(folder) = self.find(folder) {
            match folder.children.get_mut(name) {
                Some(entry) if entry.layer == layer => entry.make_opaque(layer),
                _ => drop(folder.children.remove(name)),
            }
        }
    }

    /// Gives `inode` a resolved path, and creates the folders above it. Only a folder keeps what was below that path.
    fn insert(&mut self, path: &[Name], inode: usize, layer: usize) -> Result<()> {
        check_count(path.len(), MAX_PATH_DEPTH, "parts in a path")?;
        let (mut entry, mut path_bytes) = (&mut self.root, 0);
        for (depth, name) in (1..).zip(path) {
            path_bytes += 1 + name.len();
            check_count(name.len(), MAX_NAME_BYTES, "bytes in a name")?;
            check_count(path_bytes, MAX_PATH_BYTES, "bytes in a path")?;
            let existing = entry.children.get(name).map(|it| it.inode);
            if existing.is_none() {
                check_count(
                    entry.children.len() + 1,
                    MAX_FOLDER_ENTRIES,
                    "entries in a folder",
                )?;
                self.usage.add_metadata(path_bytes)?;
            }
            let inode = match existing {
                _ if depth == path.len() => inode,
                Some(folder) if self.inodes[folder].is_folder() => folder,
                _ => {
                    self.usage.add_entry()?;
                    self.inodes.push(Inode::implied_folder());
                    self.inodes.len() - 1
                }
            };
            entry = entry
                .children
                .entry(name.clone())
                .or_insert_with(|| Entry::new(inode, layer));
            (entry.inode, entry.layer) = (inode, layer);
        }
        if !self.inodes[inode].is_folder() {
            entry.children.clear();
        }
        Ok(())
    }
}
