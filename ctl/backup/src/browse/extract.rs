//! Writes a file or folder of a backup to this machine.
//!
//! All is created exclusively, inside a new private folder, so no link that the guest has made is ever followed.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::time::{Duration, SystemTime};

use cluster_proto::service::volume_stream::is_zero;
use hearth_client::guest_files::{
    FileKind, Inode, MAX_FOLDER_ENTRIES, Node, Tree, printable, unreadable,
};
use hearth_client::{Code, Environment, Error, Meter, Result};
use hearth_common::private;
use hearth_pack::Size;

use super::FetchedFiles;
use crate::scratch::Scratch;

/// The deepest folder that is fetched.
const MAX_DEPTH: usize = 128;
/// The most entries of a folder and those above it, which are all in memory.
const MAX_OPEN_ENTRIES: usize = 2 * MAX_FOLDER_ENTRIES;
/// The most files that are named as left out, or as failed.
const MAX_REMARKS: usize = 1_000;
/// The owner keeps these permissions on a folder, so that it can be moved and removed.
const OWNER_PERMISSIONS: u32 = 0o700;

/// Fails unless `path` is free, or a file that may be replaced.
pub fn check_free(path: &Path, overwrite: bool) -> Result<()> {
    let remedy = match path.symlink_metadata() {
        Ok(found) if found.is_dir() => "choose another name with --to",
        Ok(_) if !overwrite => "--force replaces it",
        Err(_) if path.as_os_str().as_bytes().ends_with(b"/") => {
            return Err(
                Code::NotFound.error(format!("the folder {} does not exist", path.display()))
            );
        }
        _ => return Ok(()),
    };
    Err(Code::AlreadyExists.error(format!("{} exists; {remedy}", path.display())))
}

/// Writes `node` as `fetched.path`, and counts it there.
pub fn write(
    tree: &Tree,
    node: &Node,
    environment: &Environment,
    fetched: &mut FetchedFiles,
) -> Result<()> {
    let to = fetched.path.clone();
    let failed = |error| Error::file("write", &to, error);
    let parent = to
        .parent()
        .filter(|it| !it.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    // The next `get` into this folder removes what a killed one has left.
    let staging = Scratch::try_inside(parent).map_err(|error| failed(error.kind().into()))?;
    let inode = node
        .entry
        .inode
        .map(|it| tree.file_system.stat(&[it]))
        .transpose()?;
    let (inode, path) = (
        inode.and_then(|it| it.into_values().next()),
        staging.path().join("new"),
    );
    let meter = environment.meter(format!("fetching {}", node.display()));
    let mut writer = Writer {
        tree,
        top: node,
        fetched,
        meter,
        folders: BTreeSet::new(),
        open_entries: 0,
    };
    if !writer.write(node, inode.as_ref(), &path, 0)? {
        return Err(Code::InvalidRequest
            .error(format!("{} is neither a file nor a folder", node.display())));
    }
    private::git::ignore(&to).map_err(failed)?;
    fs::rename(path, &to).map_err(failed)
}

struct Writer<'a> {
    tree: &'a Tree,
    /// What was asked for.
    top: &'a Node,
    fetched: &'a mut FetchedFiles,
    meter: Meter,
    /// The inodes of the folders so far. A sound file system has none twice.
    folders: BTreeSet<u32>,
    open_entries: usize,
}

fn remark(list: &mut Vec<String>, text: String) {
    match list.len() {
        ..MAX_REMARKS => list.push(text),
        MAX_REMARKS => list.push("further files".into()),
        _ => {}
    }
}

impl Writer<'_> {
    /// Writes a node that lies `depth` levels below the one that was asked for. Returns false if it is left out.
    fn write(
        &mut self,
        node: &Node,
        inode: Option<&Inode>,
        path: &Path,
        depth: usize,
    ) -> Result<bool> {
        let failed = |error| {
            Error::file(
                "write",
                Path::new(&printable(path.as_os_str().as_bytes())),
                error,
            )
        };
        let Some(inode) = inode else {
            return match node.entry.inode {
                None => self.write_folder(node, path, depth).map(|()| true),
                Some(_) => Err(unreadable("an inode cannot be read")),
            };
        };
        match inode.kind {
            FileKind::File => self.write_file(inode, path, &failed)?,
            FileKind::Folder if depth >= MAX_DEPTH || !self.folders.insert(inode.number) => {
                return Err(unreadable(
                    "a folder is nested too deeply, or appears twice",
                ));
            }
            FileKind::Folder => {
                self.write_folder(node, path, depth)?;
                File::open(path)
                    .and_then(|it| finish(&it, inode, OWNER_PERMISSIONS))
                    .map_err(failed)?;
            }
            FileKind::Link => {
                let target = self.tree.file_system.read_link(inode)?;
                let inside = self.top.locate(&target).filter(|_| depth > 0);
                let target = inside.map_or(target, |it| [b"../".repeat(depth - 1), it].concat());
                if !stays_inside(&target, depth) {
                    let why = format!(
                        "{} is a link to {}, outside the folder",
                        node.display(),
                        printable(&target)
                    );
                    remark(&mut self.fetched.skipped, why);
                    return Ok(false);
                }
                symlink(OsStr::from_bytes(&target), path).map_err(failed)?;
            }
            FileKind::Other => {
                remark(
                    &mut self.fetched.skipped,
                    format!("{} is a device, pipe or socket", node.display()),
                );
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn write_folder(&mut self, node: &Node, path: &Path, depth: usize) -> Result<()> {
        let (entries, above) = (self.tree.children(node)?, self.open_entries);
        if above + entries.len() > MAX_OPEN_ENTRIES {
            return Err(unreadable("nested folders have too many entries"));
        }
        let inodes = self
            .tree
            .file_system
            .stat(&Vec::from_iter(entries.iter().filter_map(|it| it.inode)))?;
        let shown = printable(path.as_os_str().as_bytes());
        // A hostile file system may list a name twice, first as a link.
        let created = match path.symlink_metadata() {
            Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
            Err(_) => private::create_subfolder(path),
        };
        created.map_err(|error| Error::file("create", Path::new(&shown), error))?;
        self.open_entries += entries.len();
        for entry in entries {
            let (inode, path) = (
                entry.inode.and_then(|it| inodes.get(&it)),
                path.join(OsStr::from_bytes(&entry.name)),
            );
            let child = node.child(entry);
            match self.write(&child, inode, &path, depth + 1) {
                Err(error) if error.code == Code::DiskFailed => {
                    // Half a file must not pass for a whole one, and there may be none.
                    let _ = fs::remove_file(&path);
                    remark(
                        &mut self.fetched.failed,
                        format!("{}: {error}", child.display()),
                    );
                }
                written => drop(written?),
            }
        }
        self.open_entries = above;
        Ok(())
    }

    fn write_file(
        &mut self,
        inode: &Inode,
        path: &Path,
        failed: &dyn Fn(io::Error) -> Error,
    ) -> Result<()> {
        self.tree.file_system.check_readable(inode)?;
        let (file, mut offset) = (
            private::options()
                .create_new(true)
                .open(path)
                .map_err(failed)?,
            0,
        );
        file.set_len(inode.bytes).map_err(failed)?;
        let FetchedFiles { files, bytes, .. } = self.fetched;
        self.tree.file_system.read(inode, &mut |part| {
            if !is_zero(part) {
                file.write_all_at(part, offset).map_err(failed)?;
            }
            offset += part.len() as u64;
            self.meter
                .status(format!("files: {files}, {}", Size(*bytes + offset)));
            Ok(())
        })?;
        *files += 1;
        *bytes += inode.bytes;
        finish(&file, inode, 0).map_err(failed)
    }
}

fn finish(file: &File, inode: &Inode, added_permissions: u32) -> io::Result<()> {
    file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(inode.modified))?;
    // The guest's permissions for its other users must not extend to those of this machine.
    file.set_permissions(Permissions::from_mode(
        inode.permissions & OWNER_PERMISSIONS | added_permissions,
    ))
}

/// Whether a link that lies `depth` levels down leads to a place in the same tree. After a name, `..` could follow
/// another link, so it is allowed only at the start.
fn stays_inside(target: &[u8], depth: usize) -> bool {
    let names = || target.split(|it| *it == b'/');
    let ups = names().take_while(|it| *it == b"..").count();
    !matches!(target, [] | [b'/', ..])
        && !target.contains(&0)
        && ups < depth
        && !names().skip(ups).any(|it| it == b"..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_that_stay_in_the_folder_are_kept() {
        let is_kept = |target: &str| stays_inside(target.as_bytes(), 2);
        assert_eq!(["a/b", "../a", "./a"].map(is_kept), [true; 3]);
        assert_eq!(
            ["/etc", "../../a", "a/../..", "./../..", ""].map(is_kept),
            [false; 5]
        );
    }
}
