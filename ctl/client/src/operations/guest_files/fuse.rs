//! A private FUSE file system whose files come into being when they are opened.
//!
//! It is unmounted as soon as this process has opened its root, and lives for as long as that stays open. So nothing
//! else on the machine sees it, and a killed process leaves no mount behind.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, SystemTime};

use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen,
    ReplyWrite, Request, Session, WriteFlags,
};
use hearth_common::private;
use rustix::fs::{Mode, OFlags};

/// Nothing in the tree changes, so the kernel may keep what it has learnt.
const CACHE_LIFETIME: Duration = Duration::from_hours(24);
/// The time of folders and links, in seconds since 1970.
pub const FIXED_TIME: Duration = Duration::from_secs(1_000_000_000);
/// `PWD` for a program that runs in a detached mount. Nothing else would lead it to its working directory.
pub const WORKING_DIRECTORY: &str = "/proc/self/cwd";
const ROOT: u64 = 1;

/// A file or symbolic link. Its folders follow from its path.
pub struct Entry<'a> {
    /// Its path from the root.
    pub path: &'a str,
    /// Its size.
    pub bytes: u64,
    /// When it was last changed.
    pub modified: SystemTime,
    /// The target, if it is a link.
    pub link: Option<&'a str>,
}

/// The contents of an open file. They may be longer than its [`Entry`] says.
pub trait Body: Send {
    /// Up to `length` bytes. They are fewer only at the end of the file.
    fn read_at(&mut self, offset: u64, length: usize) -> io::Result<Cow<'_, [u8]>>;

    /// Writes all `bytes`. By default the file is read-only.
    fn write_at(&mut self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

/// A program that waits to open a file. It gets an I/O error if this is dropped.
pub struct Opening {
    /// The position of the file among the entries.
    pub entry: usize,
    reply: ReplyOpen,
    open_files: Arc<Mutex<OpenFiles>>,
}

impl Opening {
    /// Lets the program open the file, which has these contents.
    pub fn accept(self, body: Box<dyn Body>) {
        let mut files = lock(&self.open_files);
        files.last_handle += 1;
        let handle = files.last_handle;
        files.bodies.insert(handle, body);
        drop(files);
        // The page cache would only cost memory.
        self.reply
            .opened(FileHandle(handle), FopenFlags::FOPEN_DIRECT_IO);
    }
}

#[derive(Default)]
struct OpenFiles {
    last_handle: u64,
    bodies: HashMap<u64, Box<dyn Body>>,
}

fn lock(files: &Mutex<OpenFiles>) -> MutexGuard<'_, OpenFiles> {
    files.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The root of a file system that is no longer attached anywhere.
pub struct DetachedMount(OwnedFd);

impl DetachedMount {
    /// Opens the file system at `folder`, which the caller then unmounts lazily.
    pub fn hold(folder: &Path) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self(rustix::fs::open(folder, flags, Mode::empty())?))
    }

    /// A path to it for this process. A child can have it as its working directory.
    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

/// Mounts `entries`. The file system's thread calls `on_open`, and serves nothing else meanwhile.
pub fn mount<'a>(
    entries: impl Iterator<Item = Entry<'a>>,
    on_open: impl Fn(Opening) + Send + Sync + 'static,
) -> io::Result<DetachedMount> {
    let mut tree = Tree {
        nodes: HashMap::from([(ROOT, Node::folder(""))]),
        on_open: Box::new(on_open),
        open_files: Arc::default(),
        owner: (
            rustix::process::geteuid().as_raw(),
            rustix::process::getegid().as_raw(),
        ),
    };
    entries
        .enumerate()
        .try_for_each(|(index, entry)| tree.add(index, &entry))?;
    let folder = private::temporary_folder(&std::env::temp_dir())?;
    let mut session = Session::new(tree, folder.path(), &Config::default())?;
    let mut unmounter = session.unmount_callable();
    thread::Builder::new().spawn(move || session.run())?;
    let mount = DetachedMount::hold(folder.path());
    unmounter.unmount()?;
    mount
}

struct Node {
    name: Box<str>,
    kind: Kind,
}

enum Kind {
    Folder(Vec<u64>),
    File {
        entry: usize,
        bytes: u64,
        modified: SystemTime,
    },
    Link(Box<str>),
}

impl Node {
    fn folder(name: &str) -> Self {
        Self {
            name: name.into(),
            kind: Kind::Folder(Vec::new()),
        }
    }

    fn file_type(&self) -> FileType {
        match self.kind {
            Kind::Folder(_) => FileType::Directory,
            Kind::File { .. } => FileType::RegularFile,
            Kind::Link(_) => FileType::Symlink,
        }
    }
}

struct Tree {
    /// By inode number.
    nodes: HashMap<u64, Node>,
    on_open: Box<dyn Fn(Opening) + Send + Sync>,
    open_files: Arc<Mutex<OpenFiles>>,
    owner: (u32, u32),
}

/// An inode number depends only on the path. restic records it, and would otherwise store unchanged folders again.
fn inode_of(parent: u64, name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (parent, name).hash(&mut hasher);
    hasher.finish() >> 1
}

impl Tree {
    fn add(&mut self, index: usize, entry: &Entry<'_>) -> io::Result<()> {
        let mut names = entry.path.split('/');
        let (name, mut parent) = (names.next_back().unwrap_or_default(), ROOT);
        for folder in names {
            parent = match self.child(parent, folder) {
                Some(inode) => inode,
                None => self.insert(parent, Node::folder(folder))?,
            };
        }
        let file = Kind::File {
            entry: index,
            bytes: entry.bytes,
            modified: entry.modified,
        };
        let kind = entry.link.map_or(file, |it| Kind::Link(it.into()));
        self.insert(
            parent,
            Node {
                name: name.into(),
                kind,
            },
        )
        .map(drop)
    }

    fn insert(&mut self, parent: u64, node: Node) -> io::Result<u64> {
        let inode = inode_of(parent, &node.name);
        let is_free = self.nodes.insert(inode, node).is_none();
        match self.nodes.get_mut(&parent).map(|it| &mut it.kind) {
            Some(Kind::Folder(children)) if is_free => children.push(inode),
            _ => return Err(io::Error::other("two paths have the same inode number")),
        }
        Ok(inode)
    }

    fn child(&self, parent: u64, name: &str) -> Option<u64> {
        let inode = inode_of(parent, name);
        (*self.nodes.get(&inode)?.name == *name).then_some(inode)
    }

    fn kind(&self, inode: INodeNo) -> Option<&Kind> {
        self.nodes.get(&inode.0).map(|it| &it.kind)
    }

    fn attributes(&self, inode: u64) -> Option<FileAttr> {
        let (node, fixed) = (self.nodes.get(&inode)?, SystemTime::UNIX_EPOCH + FIXED_TIME);
        let (size, time, perm) = match &node.kind {
            Kind::Folder(_) => (0, fixed, 0o700),
            Kind::File {
                bytes, modified, ..
            } => (*bytes, *modified, 0o600),
            Kind::Link(target) => (target.len() as u64, fixed, 0o777),
        };
        Some(FileAttr {
            ino: INodeNo(inode),
            size,
            blocks: size.div_ceil(512),
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            kind: node.file_type(),
            perm,
            nlink: 1,
            uid: self.owner.0,
            gid: self.owner.1,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        })
    }
}

impl Filesystem for Tree {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let inode = name.to_str().and_then(|it| self.child(parent.0, it));
        match inode.and_then(|it| self.attributes(it)) {
            Some(attributes) => reply.entry(&CACHE_LIFETIME, &attributes, Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.attributes(inode.0) {
            Some(attributes) => reply.attr(&CACHE_LIFETIME, &attributes),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn readlink(&self, _: &Request, inode: INodeNo, reply: ReplyData) {
        match self.kind(inode) {
            Some(Kind::Link(target)) => reply.data(target.as_bytes()),
            _ => reply.error(Errno::EINVAL),
        }
    }

    fn readdir(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let Some(Kind::Folder(children)) = self.kind(inode) else {
            return reply.error(Errno::ENOTDIR);
        };
        for (next, child) in (1..).zip(children).skip(offset as usize) {
            let node = &self.nodes[child];
            if reply.add(INodeNo(*child), next, node.file_type(), &*node.name) {
                break;
            }
        }
        reply.ok();
    }

    fn open(&self, _: &Request, inode: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let Some(&Kind::File { entry, .. }) = self.kind(inode) else {
            return reply.error(Errno::EISDIR);
        };
        let open_files = self.open_files.clone();
        (self.on_open)(Opening {
            entry,
            reply,
            open_files,
        });
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut files = lock(&self.open_files);
        match files
            .bodies
            .get_mut(&handle.0)
            .map(|it| it.read_at(offset, size as usize))
        {
            Some(Ok(bytes)) => reply.data(&bytes),
            _ => reply.error(Errno::EIO),
        }
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let mut files = lock(&self.open_files);
        match files
            .bodies
            .get_mut(&handle.0)
            .map(|it| it.write_at(data, offset))
        {
            Some(Ok(())) => reply.written(data.len() as u32),
            _ => reply.error(Errno::EIO),
        }
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        lock(&self.open_files).bodies.remove(&handle.0);
        reply.ok();
    }
}
