//! Passes a file or folder of a backup to a [`Sink`], and names what is left out.

use std::collections::BTreeSet;

use hearth_client::guest_files::{
    FileKind, Inode, MAX_FOLDER_ENTRIES, Node, Tree, printable, unreadable,
};
use hearth_client::{Code, Environment, Meter, Result};
use hearth_pack::Size;

/// The deepest folder that is fetched.
const MAX_DEPTH: usize = 128;
/// The most entries of a folder and those above it, which are all in memory.
const MAX_OPEN_ENTRIES: usize = 2 * MAX_FOLDER_ENTRIES;
/// The most files that are named as left out, or as failed.
const MAX_REMARKS: usize = 1_000;

/// Gives all bytes of a file to its argument, piece by piece.
pub type Contents<'a> = &'a mut dyn FnMut(&mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()>;

/// Where the files go. Their paths begin below what was asked for, whose own path is empty. An error with
/// [`Code::File`] costs only that file or folder.
pub trait Sink {
    /// A folder that only leads to a container's volume has no inode.
    fn open_folder(&mut self, path: &[u8], inode: Option<&Inode>) -> Result<()>;
    fn close_folder(&mut self, path: &[u8], inode: &Inode);
    /// Leaves no file behind if that fails.
    fn file(&mut self, path: &[u8], inode: &Inode, contents: Contents<'_>) -> Result<()>;
    fn link(&mut self, path: &[u8], inode: &Inode, target: &[u8]) -> Result<()>;
}

/// What a walk has passed on, and what not. See [`FetchedFiles`](super::FetchedFiles).
#[derive(Default)]
pub struct Tally {
    pub files: u64,
    pub bytes: u64,
    pub skipped: Vec<String>,
    pub failed: Vec<String>,
}

/// The inode of a file or folder.
///
/// # Errors
/// It is something else.
pub fn inode_of(tree: &Tree, node: &Node) -> Result<Option<Inode>> {
    let Some(number) = node.entry.inode else {
        return Ok(None);
    };
    match tree.file_system.stat(&[number])?.remove(&number) {
        Some(inode) if matches!(inode.kind, FileKind::File | FileKind::Folder) => Ok(Some(inode)),
        Some(_) => Err(Code::InvalidRequest
            .error(format!("{} is neither a file nor a folder", node.display()))),
        None => Err(unreadable("an inode cannot be read")),
    }
}

pub fn walk(
    tree: &Tree,
    node: &Node,
    environment: &Environment,
    sink: &mut dyn Sink,
) -> Result<Tally> {
    let mut walk = Walk {
        tree,
        top: node,
        sink,
        tally: Tally::default(),
        meter: environment.meter(format!("fetching {}", node.display())),
        folders: BTreeSet::new(),
        open_entries: 0,
    };
    walk.visit(node, inode_of(tree, node)?.as_ref(), &[], 0)?;
    Ok(walk.tally)
}

struct Walk<'a> {
    tree: &'a Tree,
    /// What was asked for.
    top: &'a Node,
    sink: &'a mut dyn Sink,
    tally: Tally,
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

impl Walk<'_> {
    /// Passes on a node that lies `depth` levels below the one that was asked for.
    fn visit(
        &mut self,
        node: &Node,
        inode: Option<&Inode>,
        path: &[u8],
        depth: usize,
    ) -> Result<()> {
        let Some(inode) = inode else {
            return match node.entry.inode {
                None => self.visit_folder(node, None, path, depth),
                Some(_) => Err(unreadable("an inode cannot be read")),
            };
        };
        match inode.kind {
            FileKind::File => self.visit_file(inode, path),
            FileKind::Folder if depth >= MAX_DEPTH || !self.folders.insert(inode.number) => Err(
                unreadable("a folder is nested too deeply, or appears twice"),
            ),
            FileKind::Folder => self.visit_folder(node, Some(inode), path, depth),
            FileKind::Link => self.visit_link(node, inode, path, depth),
            FileKind::Other => {
                remark(
                    &mut self.tally.skipped,
                    format!("{} is a device, pipe or socket", node.display()),
                );
                Ok(())
            }
        }
    }

    fn visit_link(&mut self, node: &Node, inode: &Inode, path: &[u8], depth: usize) -> Result<()> {
        let target = self.tree.file_system.read_link(inode)?;
        let inside = self.top.locate(&target);
        let target = inside.map_or(target, |it| {
            [b"../".repeat(depth.saturating_sub(1)), it].concat()
        });
        if stays_inside(&target, depth) {
            return self.sink.link(path, inode, &target);
        }
        let why = format!(
            "{} is a link to {}, outside the folder",
            node.display(),
            printable(&target)
        );
        remark(&mut self.tally.skipped, why);
        Ok(())
    }

    fn visit_folder(
        &mut self,
        node: &Node,
        inode: Option<&Inode>,
        path: &[u8],
        depth: usize,
    ) -> Result<()> {
        let (entries, above) = (self.tree.children(node)?, self.open_entries);
        if above + entries.len() > MAX_OPEN_ENTRIES {
            return Err(unreadable("nested folders have too many entries"));
        }
        let inodes = self
            .tree
            .file_system
            .stat(&Vec::from_iter(entries.iter().filter_map(|it| it.inode)))?;
        self.sink.open_folder(path, inode)?;
        self.open_entries += entries.len();
        for entry in entries {
            let inode = entry.inode.and_then(|it| inodes.get(&it));
            let path = if depth == 0 {
                entry.name.clone()
            } else {
                [path, &entry.name].join(&b'/')
            };
            let child = node.child(entry);
            match self.visit(&child, inode, &path, depth + 1) {
                Err(error) if matches!(error.code, Code::DiskFailed | Code::File) => {
                    remark(
                        &mut self.tally.failed,
                        format!("{}: {error}", child.display()),
                    );
                }
                visited => visited?,
            }
        }
        self.open_entries = above;
        if let Some(inode) = inode {
            self.sink.close_folder(path, inode);
        }
        Ok(())
    }

    fn visit_file(&mut self, inode: &Inode, path: &[u8]) -> Result<()> {
        let (file_system, tally, meter) = (&self.tree.file_system, &mut self.tally, &self.meter);
        file_system.check_readable(inode)?;
        let mut bytes = tally.bytes;
        self.sink.file(path, inode, &mut |sink| {
            file_system.read(inode, &mut |part| {
                bytes += part.len() as u64;
                meter.status(format!("files: {}, {}", tally.files, Size(bytes)));
                sink(part)
            })
        })?;
        tally.files += 1;
        tally.bytes = bytes;
        Ok(())
    }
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
