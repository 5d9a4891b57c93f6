//! Writes a file or folder of a backup to this machine.
//!
//! All is created exclusively, inside a new private folder, so no link that the guest has made is ever followed.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use cluster_proto::service::volume_stream::is_zero;
use hearth_client::guest_files::{FileKind, Inode, Node, Tree};
use hearth_client::{Code, Environment, Error, Result};
use hearth_common::private;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT, utimensat};

use super::walk::{Contents, Sink, Tally, walk};
use crate::scratch::Scratch;

/// The permissions that are kept. A folder gets them all, so that it can be moved and removed.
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

/// Writes `node` as `to`.
pub fn write(tree: &Tree, node: &Node, environment: &Environment, to: &Path) -> Result<Tally> {
    let failed = |error| Error::file("write", to, error);
    let parent = to
        .parent()
        .filter(|it| !it.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    // The next `get` into this folder removes what a killed one has left.
    let staging = Scratch::try_inside(parent).map_err(|error| failed(error.kind().into()))?;
    let mut folder = Folder {
        root: staging.path().join("new"),
        lost_attributes: None,
    };
    let mut tally =
        walk(tree, node, environment, &mut folder).map_err(|error| match error.code {
            Code::File => error.map_message(|why| text!("{}: {why}", to.display())),
            _ => error,
        })?;
    tally.skipped.extend(
        folder
            .lost_attributes
            .map(|why| format!("some times or permissions, which cannot be set there: {why}")),
    );
    private::git::ignore(to).map_err(failed)?;
    fs::rename(folder.root, to).map_err(failed).map(|()| tally)
}

struct Folder {
    root: PathBuf,
    /// Why a time or permission could not be set, as on FAT.
    lost_attributes: Option<io::Error>,
}

/// The target may lack the space, or not allow the name or the kind.
fn cannot_hold(error: io::Error) -> Error {
    Code::File.error(format!("it cannot be written there: {error}"))
}

impl Folder {
    fn place(&self, path: &[u8]) -> PathBuf {
        match path {
            [] => self.root.clone(),
            _ => self.root.join(OsStr::from_bytes(path)),
        }
    }

    fn set_attributes(&mut self, place: &Path, inode: &Inode) {
        let times = Timestamps {
            last_access: Timespec {
                tv_sec: 0,
                tv_nsec: UTIME_OMIT,
            },
            last_modification: Timespec {
                tv_sec: inode.modified,
                tv_nsec: inode.modified_ns.into(),
            },
        };
        let timed =
            utimensat(CWD, place, &times, AtFlags::SYMLINK_NOFOLLOW).map_err(io::Error::from);
        // The guest's permissions for its other users must not extend to those of this machine.
        let permitted = match inode.kind {
            FileKind::File => fs::set_permissions(
                place,
                Permissions::from_mode(inode.permissions & OWNER_PERMISSIONS),
            ),
            _ => Ok(()),
        };
        if let Err(why) = timed.and(permitted) {
            self.lost_attributes = Some(why);
        }
    }
}

impl Sink for Folder {
    fn open_folder(&mut self, path: &[u8], _: Option<&Inode>) -> Result<()> {
        let place = self.place(path);
        // A hostile file system may list a name twice, first as a link. And the target may ignore case.
        let created = match place.symlink_metadata() {
            Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
            Err(_) => private::create_subfolder(&place),
        };
        created.map_err(cannot_hold)
    }

    fn close_folder(&mut self, path: &[u8], inode: &Inode) {
        self.set_attributes(&self.place(path), inode);
    }

    fn file(&mut self, path: &[u8], inode: &Inode, contents: Contents<'_>) -> Result<()> {
        let place = self.place(path);
        let file = private::options()
            .create_new(true)
            .open(&place)
            .map_err(cannot_hold)?;
        let mut offset = 0;
        let written = file
            .set_len(inode.bytes)
            .map_err(cannot_hold)
            .and_then(|()| {
                contents(&mut |part| {
                    if !is_zero(part) {
                        file.write_all_at(part, offset).map_err(cannot_hold)?;
                    }
                    offset += part.len() as u64;
                    Ok(())
                })
            });
        drop(file);
        match written {
            Ok(()) => self.set_attributes(&place, inode),
            // Half a file must not pass for a whole one.
            Err(_) => fs::remove_file(&place)
                .map_err(|why| Code::Failed.error(format!("cannot remove half a file: {why}")))?,
        }
        written
    }

    fn link(&mut self, path: &[u8], inode: &Inode, target: &[u8]) -> Result<()> {
        let place = self.place(path);
        symlink(OsStr::from_bytes(target), &place).map_err(cannot_hold)?;
        self.set_attributes(&place, inode);
        Ok(())
    }
}
