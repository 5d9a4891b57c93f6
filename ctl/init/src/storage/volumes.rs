//! The container's volumes. Each is a folder or a file on the data volume, named by its percent-encoded path, and never
//! deleted.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};

use super::tree::{self, if_present, resolve};
use crate::support::Context as _;

const ESCAPED: &AsciiSet = &CONTROLS.add(b'/').add(b'%');
/// Holds a folder while it is filled or removed.
const STAGING: &str = "staging";
/// The folder on the data volume for volumes that newer files have replaced.
pub const REPLACED: &str = "replaced";

pub struct Volume {
    /// The path as the image or the operator has written it.
    pub path: String,
    /// Where that leads, relative to the container's root.
    pub target: PathBuf,
    /// Where its files are.
    pub folder: PathBuf,
}

/// The volumes that a container has, and has ever had.
pub struct Volumes<'a> {
    /// The data volume's root.
    pub data: &'a Path,
    /// The paths that are volumes now.
    pub wanted: &'a [String],
    /// The paths of the files that the operator supplies.
    pub files: &'a [String],
    /// The user and group of a volume at whose path the image has nothing.
    pub owner: Option<(u32, u32)>,
}

impl Volumes<'_> {
    /// Creates the missing volumes, and moves the files at their paths out of the layer `upper`. `view` shows that
    /// layer over the image until `unmount` is called.
    pub fn create(
        &self,
        view: &Path,
        upper: &Path,
        unmount: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut copied = Vec::new();
        let created = self.create_missing(view, upper, &mut copied);
        unmount()?;
        // After a failure too, or the next boot would take these files for newer ones, and copy them again.
        self.remove_copied(&copied).and(created)
    }

    /// Moves a former volume to [`REPLACED`] if it would hide files that the container has written to the layer `upper`
    /// meanwhile. Merging the two could mix the files of two databases.
    pub fn set_aside_outdated(&self, view: &Path, upper: &Path) -> io::Result<()> {
        let replaced = self.data.join(REPLACED);
        for volume in self.within_wanted(view)? {
            if tree::has_files(&upper.join(&volume.target))? {
                let name = volume.target.to_string_lossy().replace('/', "-");
                let mut paths = (1..=u32::MAX).map(|it| replaced.join(format!("{name}.{it}")));
                let free = paths.find(|it| it.symlink_metadata().is_err());
                fs::create_dir_all(&replaced)?;
                fs::rename(&volume.folder, free.ok_or(io::ErrorKind::StorageFull)?)?;
            }
        }
        Ok(())
    }

    /// A new volume gets what the container last saw at its path. `copied` gets those folders of `upper`.
    fn create_missing(
        &self,
        view: &Path,
        upper: &Path,
        copied: &mut Vec<PathBuf>,
    ) -> io::Result<()> {
        fs::create_dir_all(self.data.join("volumes"))?;
        tree::remove(&self.data.join(STAGING))?;
        for volume in self.locate(view, self.wanted)? {
            let stored = self.stored(view)?;
            // It may exist under another name, which a symbolic link leads from.
            if stored.iter().any(|it| it.target == volume.target) {
                continue;
            }
            let written = upper.join(&volume.target);
            // A former volume's files are older than any that the container has written there since.
            let has_written = tree::has_files(&written)?;
            let is_current = |outer: &Volume| self.wanted.contains(&outer.path) || !has_written;
            let within_outer = stored
                .iter()
                .rev()
                .filter(|it| is_current(it))
                .find_map(|it| it.subfolder(&volume.target));
            match within_outer {
                Some(folder) => fs::rename(folder, &volume.folder),
                None => self
                    .seed(&view.join(&volume.target), &volume)
                    .map(|()| copied.push(written)),
            }
            .context(format_args!("create the volume {}", volume.path))?;
        }
        Ok(())
    }

    /// Removes the `copied` folders, each in one step: what a crash left of one would count as newer than its volume.
    fn remove_copied(&self, copied: &[PathBuf]) -> io::Result<()> {
        let staging = self.data.join(STAGING);
        for folder in copied.iter().filter(|it| it.is_dir() || it.is_file()) {
            fs::rename(folder, &staging)?;
            tree::remove(&staging)?;
        }
        Ok(())
    }

    /// What to mount in `root`, outer volumes first. A former volume inside a wanted one is a part of that.
    pub fn to_mount(&self, root: &Path) -> io::Result<Vec<Volume>> {
        let mut volumes = self.within_wanted(root)?;
        volumes.dedup_by(|a, b| a.target == b.target);
        Ok(volumes)
    }

    fn within_wanted(&self, root: &Path) -> io::Result<Vec<Volume>> {
        let wanted = self.locate(root, self.wanted)?;
        let mut volumes = self.stored(root)?;
        volumes.retain(|volume| {
            wanted
                .iter()
                .any(|it| volume.target.starts_with(&it.target))
        });
        Ok(volumes)
    }

    /// After a crash the volume is either complete or absent.
    fn seed(&self, source: &Path, volume: &Volume) -> io::Result<()> {
        let staging = self.data.join(STAGING);
        if source.try_exists()? {
            // Half a copy must not keep the data volume full.
            tree::copy_anew(source, &staging)
                .or_else(|error| tree::remove(&staging).and(Err(error)))?;
            rustix::fs::syncfs(File::open(&staging)?)?;
        } else {
            match self.files.contains(&volume.path) {
                true => File::create(&staging).map(drop)?,
                false => fs::create_dir(&staging)?,
            }
            lchown(
                &staging,
                self.owner.map(|it| it.0),
                self.owner.map(|it| it.1),
            )?;
        }
        fs::rename(staging, &volume.folder)
    }

    fn stored(&self, root: &Path) -> io::Result<Vec<Volume>> {
        let mut paths = Vec::new();
        for entry in if_present(fs::read_dir(self.data.join("volumes")))?
            .into_iter()
            .flatten()
        {
            paths.push(
                percent_decode(entry?.file_name().as_encoded_bytes())
                    .decode_utf8_lossy()
                    .into_owned(),
            );
        }
        self.locate(root, &paths)
    }

    /// The volumes with these `paths`: outer ones first, and wanted ones before others with the same target.
    fn locate(&self, root: &Path, paths: &[String]) -> io::Result<Vec<Volume>> {
        let mut volumes = Vec::new();
        for path in paths {
            let target = resolve(root, path)?;
            if target.as_os_str().is_empty() {
                return Err(io::Error::other(format!(
                    "{path} is the container's root, and cannot be a volume"
                )));
            }
            volumes.push(Volume {
                path: path.clone(),
                target,
                folder: self.folder_of(path),
            });
        }
        volumes.sort_by_cached_key(|it| {
            (
                it.target.clone(),
                !self.wanted.contains(&it.path),
                it.path.clone(),
            )
        });
        Ok(volumes)
    }

    fn folder_of(&self, path: &str) -> PathBuf {
        self.data
            .join(format!("volumes/{}", utf8_percent_encode(path, ESCAPED)))
    }
}

impl Volume {
    /// The folder that this volume has at the container's path `target`, unless a symbolic link leads there.
    fn subfolder(&self, target: &Path) -> Option<PathBuf> {
        let inner = target.strip_prefix(&self.target).ok()?;
        let folder = self.folder.join(inner);
        (resolve(&self.folder, inner).ok()? == inner && (folder.is_dir() || folder.is_file()))
            .then_some(folder)
    }
}
