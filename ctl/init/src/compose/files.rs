//! Writes a project's files into its folder, beside what the app has written there.
//!
//! The app may change that folder at any moment, so no symbolic link in it is followed.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use hearth_init_protocol::project::{Bundle, Entry, FileChanges, Files, MAX_PROJECT_BYTES, digest};
use rustix::fs::{AtFlags, Mode, OFlags, fchmod, mkdirat, openat, renameat, statat, unlinkat};
use rustix::io::Errno;

use crate::support::Context as _;

/// The first user of a Linux machine. Compose files are written for a folder that this user owns.
const OWNER: u32 = 1000;
pub const TEMPORARY_NAME: &str = ".hearth-new";
const FOLDER_MODE: u32 = 0o755;
const READ_FLAGS: OFlags = OFlags::NOFOLLOW
    .union(OFlags::NONBLOCK)
    .union(OFlags::CLOEXEC);

/// What the folder has at a path.
#[derive(PartialEq)]
enum Found {
    Nothing,
    File(Vec<u8>),
    /// Something that was never sent as a file: a folder, a link, a larger file, or a parent that is no folder.
    Other,
}

pub struct Folder(OwnedFd);

impl Folder {
    pub fn create(path: &Path) -> io::Result<Self> {
        let is_new = !path.exists();
        fs::create_dir_all(path)?;
        let folder = File::open(path)?.into();
        if is_new {
            give_away(&folder, (OWNER, OWNER), FOLDER_MODE)?;
        }
        Ok(Self(folder))
    }

    /// Changes the files from `old` to `new`, except those that the app has changed. Returns the paths of those among
    /// them that `new` would have changed too. Repeating it after a crash completes it.
    pub fn install(&self, old: &Files, new: &Bundle) -> io::Result<Vec<String>> {
        for (path, entry) in old.iter().rev() {
            if is_dropped(path, entry, &new.files) {
                self.remove_unless_changed(path, entry)?;
            }
        }
        let mut kept = Vec::new();
        for (path, entry) in &new.files {
            let is_forced = new.replace.contains(path);
            if old.get(path) == Some(entry) && !is_forced {
                continue;
            }
            let is_installed = self.install_entry(path, old.get(path), entry, is_forced);
            if !is_installed.context(format_args!("write {path}"))? {
                kept.push(path.clone());
            }
        }
        Ok(kept)
    }

    /// Whether `path` is a file with the contents of `entry`.
    pub fn has_file(&self, path: &str, entry: &Entry) -> io::Result<bool> {
        Ok(
            matches!(self.read(path)?, Found::File(present) if entry.contents.as_ref() == Some(&present)),
        )
    }

    /// Returns `new`'s files with the contents that they would have after [`Self::install`].
    pub fn preview(&self, old: &Files, new: &Bundle) -> io::Result<Files> {
        let mut files = new.files.clone();
        for (path, entry) in files.iter_mut().filter(|it| !new.replace.contains(it.0)) {
            let sent = old.get(path).and_then(|it| it.contents.as_ref());
            if let (Some(contents), Found::File(present)) = (&mut entry.contents, self.read(path)?)
                && sent != Some(&present)
            {
                *contents = present;
            }
        }
        Ok(files)
    }

    /// The files that [`Self::install`] would delete or replace. `new` has the digests of its files.
    pub fn changes(&self, old: &Files, new: &Bundle) -> io::Result<FileChanges> {
        let mut changes = FileChanges::default();
        for (path, entry) in old.iter().filter(|it| is_dropped(it.0, it.1, &new.files)) {
            if let Found::File(present) = self.read(path)?
                && entry.contents.as_ref() == Some(&present)
            {
                changes.deleted.insert(path.clone(), present.len() as u64);
            }
        }
        for (path, entry) in &new.files {
            let Some(new_digest) = &entry.contents else {
                continue;
            };
            let sent = old.get(path).and_then(|it| it.contents.as_ref());
            let is_forced = new.replace.contains(path);
            let bytes = match self.read(path)? {
                Found::File(present) if digest(&present) == *new_digest => None,
                Found::File(present) if is_forced || sent == Some(&present) => {
                    Some(present.len() as u64)
                }
                Found::Other if is_forced => self.size(path)?,
                _ => None,
            };
            changes.replaced.extend(bytes.map(|it| (path.clone(), it)));
        }
        Ok(changes)
    }

    fn size(&self, path: &str) -> io::Result<Option<u64>> {
        let Some((parent, name)) = self.parent(path, false)? else {
            return Ok(None);
        };
        Ok(statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW)?
            .st_size
            .try_into()
            .ok())
    }

    fn install_entry(
        &self,
        path: &str,
        old: Option<&Entry>,
        new: &Entry,
        is_forced: bool,
    ) -> io::Result<bool> {
        let Some((parent, name)) = self.parent(path, true)? else {
            return Ok(false);
        };
        let Some(contents) = &new.contents else {
            return Ok(open_folder(&parent, name, Some(new.mode))?.is_some());
        };
        // This removes only an empty folder, such as Docker creates in place of a missing file that is mounted.
        let _ = unlinkat(&parent, name, AtFlags::REMOVEDIR);
        let sent = old.and_then(|it| it.contents.as_ref());
        let is_ours = match self.read(path)? {
            Found::Nothing => true,
            Found::File(present) => sent == Some(&present) || present == *contents,
            Found::Other => false,
        };
        if !is_ours && !is_forced {
            return Ok(false);
        }
        // An entrypoint may have given the file to the app's user.
        let present = openat(&parent, name, READ_FLAGS, Mode::empty()).map(File::from);
        let present = present.ok().and_then(|it| it.metadata().ok());
        let owner = present.map_or((OWNER, OWNER), |it| (it.uid(), it.gid()));
        let _ = unlinkat(&parent, TEMPORARY_NAME, AtFlags::empty());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = openat(&parent, TEMPORARY_NAME, flags, Mode::empty())?;
        give_away(&file, owner, new.mode)?;
        let mut file = File::from(file);
        file.write_all(contents)?;
        // After a crash, an empty file would pass for one that the app has changed.
        file.sync_data()?;
        renameat(&parent, TEMPORARY_NAME, &parent, name)?;
        Ok(true)
    }

    fn remove_unless_changed(&self, path: &str, sent: &Entry) -> io::Result<()> {
        let Some((parent, name)) = self.parent(path, false)? else {
            return Ok(());
        };
        match &sent.contents {
            // This fails if the app has files in it.
            None => _ = unlinkat(&parent, name, AtFlags::REMOVEDIR),
            Some(contents) if self.read(path)? == Found::File(contents.clone()) => {
                unlinkat(&parent, name, AtFlags::empty())?;
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn read(&self, path: &str) -> io::Result<Found> {
        let Some((parent, name)) = self.parent(path, false)? else {
            return Ok(Found::Other);
        };
        let file = match openat(&parent, name, READ_FLAGS, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(Found::Nothing),
            Err(Errno::LOOP | Errno::NXIO | Errno::ACCESS) => return Ok(Found::Other),
            file => File::from(file?),
        };
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.len() > MAX_PROJECT_BYTES as u64 {
            return Ok(Found::Other);
        }
        let mut bytes = Vec::new();
        file.take(MAX_PROJECT_BYTES as u64 + 1)
            .read_to_end(&mut bytes)?;
        Ok(Found::File(bytes))
    }

    /// The folder that holds `path`, and the last part of that. `None` if something else is in that folder's place.
    fn parent<'p>(&self, path: &'p str, creates: bool) -> io::Result<Option<(OwnedFd, &'p str)>> {
        let mut parts = path.split('/');
        let name = parts.next_back().unwrap_or_default();
        let mut folder = self.0.try_clone()?;
        for part in parts {
            match open_folder(&folder, part, creates.then_some(FOLDER_MODE))? {
                Some(inner) => folder = inner,
                None => return Ok(None),
            }
        }
        Ok(Some((folder, name)))
    }
}

/// Whether `new` lacks a file or folder that was sent, or has the other kind in its place.
pub fn is_dropped(path: &str, sent: &Entry, new: &Files) -> bool {
    new.get(path).map(|it| it.contents.is_some()) != Some(sent.contents.is_some())
}

/// Opens a folder. With a `mode`, it creates a missing one.
fn open_folder(parent: &OwnedFd, name: &str, mode: Option<u32>) -> io::Result<Option<OwnedFd>> {
    let is_new = match mode.map(|_| mkdirat(parent, name, Mode::RWXU)) {
        None | Some(Err(Errno::EXIST)) => false,
        Some(result) => result.map(|()| true)?,
    };
    let folder = match openat(parent, name, READ_FLAGS | OFlags::DIRECTORY, Mode::empty()) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(None),
        folder => folder?,
    };
    if let Some(mode) = mode.filter(|_| is_new) {
        give_away(&folder, (OWNER, OWNER), mode)?;
    }
    Ok(Some(folder))
}

fn give_away(file: &OwnedFd, (uid, gid): (u32, u32), mode: u32) -> io::Result<()> {
    // Only a test runs without root.
    if rustix::process::geteuid().is_root() {
        fchown(file, Some(uid), Some(gid))?;
    }
    Ok(fchmod(file, Mode::from_raw_mode(mode & 0o777))?)
}
