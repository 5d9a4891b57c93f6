//! Walking, copying and resolving paths in trees of files that an image or a container has made.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

use crate::support::Context as _;

/// As many as Linux follows in one path.
const MAX_SYMLINKS: usize = 40;
/// Linux's limit for one extended attribute, and for a file's list of them.
const MAX_XATTR_BYTES: usize = 64 << 10;

/// Where `path` leads for a process whose root is `root`, relative to that and without symbolic links. It need not
/// exist. Nothing else may change the tree meanwhile.
pub fn resolve(root: &Path, path: impl AsRef<Path>) -> io::Result<PathBuf> {
    let path = path.as_ref();
    let mut remaining: Vec<_> = path.iter().rev().map(ToOwned::to_owned).collect();
    let mut resolved = PathBuf::new();
    let mut links = 0;
    while let Some(name) = remaining.pop() {
        match name.as_encoded_bytes() {
            b"/" => resolved.clear(),
            b"." => {}
            b".." => _ = resolved.pop(),
            _ => match fs::read_link(root.join(&resolved).join(&name)) {
                Ok(_) if links == MAX_SYMLINKS => {
                    return Err(Errno::LOOP).context(format_args!("resolve {}", path.display()));
                }
                Ok(target) => {
                    links += 1;
                    remaining.extend(target.iter().rev().map(ToOwned::to_owned));
                }
                Err(_) => resolved.push(name),
            },
        }
    }
    Ok(resolved)
}

/// Visits everything below `root` with its relative path, folders before their contents. It follows no symbolic link,
/// and skips what vanishes meanwhile.
pub fn walk(
    root: &Path,
    mut visit: impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in if_present(fs::read_dir(root.join(&folder)))?
            .into_iter()
            .flatten()
        {
            let entry = entry?;
            if let Some(metadata) = if_present(entry.metadata())? {
                let path = folder.join(entry.file_name());
                visit(&path, &metadata)?;
                if metadata.is_dir() {
                    folders.push(path);
                }
            }
        }
    }
    Ok(())
}

/// Whether `folder` has a file or a symbolic link anywhere below it, or is a file itself. Empty files do not count,
/// since a volume that is a file leaves one behind as its mount point.
pub fn has_files(folder: &Path) -> io::Result<bool> {
    let has_data = |it: &fs::Metadata| it.is_file() && it.len() > 0;
    let mut found = folder.metadata().is_ok_and(|it| has_data(&it));
    if folder.is_dir() {
        walk(folder, |_, it| {
            found |= has_data(it) || it.is_symlink();
            Ok(())
        })?;
    }
    Ok(found)
}

/// Turns the error for a missing file into `None`.
pub fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Removes a file, or a folder with its contents, if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_file() {
        fs::remove_file(path)
    } else {
        fs::remove_dir_all(path)
    };
    if_present(removed).map(drop)
}

/// Creates `to` as a [`copy`] of the file or folder `from`.
pub fn copy_anew(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_file() {
        fs::copy(from, to)?;
        return copy_attributes(from, to);
    }
    fs::create_dir(to)?;
    copy(from, to)
}

/// Makes the empty folder `to` a copy of `from`, with all attributes and hard links. Busybox's `cp` would drop extended
/// attributes, and so file capabilities.
pub fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut folders = vec![PathBuf::new()];
    let mut linked = BTreeMap::new();
    walk(from, |path, metadata| {
        let (source, target) = (from.join(path), to.join(path));
        let inode = (metadata.dev(), metadata.ino());
        match FileType::from_raw_mode(metadata.mode()) {
            FileType::Directory => {
                folders.push(path.into());
                return fs::create_dir(target);
            }
            _ if linked.contains_key(&inode) => return fs::hard_link(&linked[&inode], target),
            FileType::RegularFile => _ = fs::copy(&source, &target)?,
            FileType::Symlink => symlink(fs::read_link(&source)?, &target)?,
            kind => rustix::fs::mknodat(CWD, &target, kind, Mode::empty(), metadata.rdev())?,
        }
        if metadata.nlink() > 1 {
            linked.insert(inode, target.clone());
        }
        copy_attributes(&source, &target)
    })?;
    // Filling a folder changes its time, so folders come last.
    folders
        .iter()
        .rev()
        .try_for_each(|it| copy_attributes(&from.join(it), &to.join(it)))
}

/// The owner comes first, since changing it clears the set-user-ID bit and capabilities.
fn copy_attributes(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(from)?;
    copy_owner_and_mode(&metadata, to)?;
    let mut names = [0_u8; MAX_XATTR_BYTES];
    let length = match rustix::fs::llistxattr(from, &mut names) {
        Err(Errno::NOTSUP) => 0,
        length => length?,
    };
    for name in names[..length]
        .split(|it| *it == 0)
        .filter(|it| !it.is_empty())
    {
        let mut value = vec![0_u8; MAX_XATTR_BYTES];
        let length = rustix::fs::lgetxattr(from, name, &mut value[..])?;
        rustix::fs::lsetxattr(to, name, &value[..length], XattrFlags::empty())?;
    }
    let time = Timespec {
        tv_sec: metadata.mtime(),
        tv_nsec: metadata.mtime_nsec(),
    };
    let times = Timestamps {
        last_access: time,
        last_modification: time,
    };
    Ok(rustix::fs::utimensat(
        CWD,
        to,
        &times,
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}

pub fn copy_owner_and_mode(from: &Metadata, to: &Path) -> io::Result<()> {
    lchown(to, Some(from.uid()), Some(from.gid()))?;
    match from.is_symlink() {
        true => Ok(()),
        false => fs::set_permissions(to, from.permissions()),
    }
}
