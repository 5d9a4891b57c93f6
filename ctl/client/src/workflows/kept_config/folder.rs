//! A configuration's folder as a working copy of the one that the cluster keeps.
//!
//! Its lock has the digest of the kept configuration that it descends from, and `cluster.secrets/` a copy of that.
//! A file that another machine has outside its folder lies below [`MIRROR`] here. The cluster never sees that path.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};

use hearth_common::private::{self, Access, PartialFile};
use hearth_common::source::{Source, resolve};
use hearth_pack::Lock;
use toml_edit::DocumentMut;

use super::references::{self, Role};
use super::{Bundle, FORMAT, Kept, KeptFile, parse};
use crate::operations::load::document_of;
use crate::{Error, Result};

/// The lock's key for the digest of the ancestor.
const ANCESTOR_KEY: &str = "kept";
const ANCESTOR_PREFIX: &str = "kept-";
const MIRROR: &str = "cluster.outside/";

/// The folder of the configuration at this path.
#[derive(Clone, Copy)]
pub struct Folder<'a>(pub &'a Path);

impl Folder<'_> {
    pub fn ancestor_digest(self) -> Result<Option<String>> {
        let lock = Lock::read(self.0)?;
        Ok(lock.and_then(|it| Some(it.later.get(ANCESTOR_KEY)?.as_str()?.into())))
    }

    /// The ancestor, unless its copy is missing, as it is in a fresh clone from version control.
    pub fn ancestor(self) -> Result<Option<Kept>> {
        let read = |digest: String| Kept::decode(fs::read(self.ancestor_path(&digest)).ok()?).ok();
        Ok(self.ancestor_digest()?.and_then(read))
    }

    /// Writes `lock` with this ancestor. That one rename commits whatever was written before it.
    pub fn commit(self, lock: &str, ancestor: Option<&Kept>) -> Result<()> {
        let (mut lock, former) = (parse(lock)?, self.ancestor_digest()?);
        if let Some(kept) = ancestor {
            self.create_private_folder()?;
            write(
                &self.ancestor_path(&kept.digest),
                &kept.bytes,
                Access::Private,
            )?;
            lock[ANCESTOR_KEY] = toml_edit::value(&kept.digest);
        }
        let text = lock.to_string();
        write(
            &hearth_pack::lock_path(self.0),
            text.as_bytes(),
            Access::Public,
        )?;
        if let Some(former) = former.filter(|it| ancestor.is_none_or(|kept| kept.digest != *it)) {
            // Nothing reads a copy that is left over.
            let _ = fs::remove_file(self.ancestor_path(&former));
        }
        Ok(())
    }

    /// What the cluster would keep of the folder, except for the images' digests.
    pub fn read(self) -> Result<Bundle> {
        let source = Source::read(self.0)?;
        let mut document = document_of(&source)?;
        let (mut files, mut secrets) = (BTreeMap::new(), BTreeMap::new());
        for (written, role) in references::all(&document) {
            let text = || fs::read_to_string(self.path(&written)).ok();
            let name = original(&written);
            match role {
                Role::Text => files.extend(text().map(|it| (name, KeptFile::Text(it)))),
                Role::Secret => secrets.extend(text().map(|it| (name, it))),
                Role::Kernel | Role::Initrd | Role::Disk(_) => {}
            }
        }
        let lock = fs::read_to_string(hearth_pack::lock_path(self.0)).ok();
        let without_ancestor = |mut lock: DocumentMut| {
            lock.remove(ANCESTOR_KEY);
            lock.to_string()
        };
        Ok(Bundle {
            format: FORMAT,
            configuration: match references::rewrite(&mut document, original) {
                true => document.to_string(),
                false => source.text,
            },
            lock: lock
                .as_deref()
                .map(parse)
                .transpose()?
                .map(without_ancestor),
            files,
            secrets: Some(secrets),
        })
    }

    /// The paths as the file here writes them, by the names that the cluster has for them.
    pub fn places(self) -> Result<BTreeMap<String, String>> {
        let written = references::all(&document_of(&Source::read(self.0)?)?).into_keys();
        Ok(written.map(|it| (original(&it), it)).collect())
    }

    pub fn path(self, written: &str) -> PathBuf {
        resolve(self.0.parent().unwrap_or(Path::new("")), written)
    }

    /// Copies a file that is about to be replaced to a new name, and returns that.
    pub fn save_copy(self, path: &Path) -> Result<PathBuf> {
        let copy = self.unused_path("replaced", path)?;
        let bytes = fs::read(path).map_err(|error| Error::file("read", path, error))?;
        write(&copy, &bytes, Access::Private)?;
        Ok(copy)
    }

    /// A new path in the private folder for another version of a file.
    pub fn unused_path(self, prefix: &str, file: &Path) -> Result<PathBuf> {
        self.create_private_folder()?;
        let name = file.file_name().unwrap_or_default().display();
        let mut paths =
            (1u64..).map(|it| self.private_folder().join(format!("{prefix}-{it}-{name}")));
        Ok(paths
            .find(|it| !it.exists())
            .expect("a folder has fewer files"))
    }

    pub fn create_private_folder(self) -> Result<()> {
        create_ignored(&self.private_folder())
    }

    /// Prepares for a file at this path. A mirrored one may be a secret, which must stay out of version control.
    pub fn prepare(self, written: &str) -> Result<PathBuf> {
        if written.starts_with(MIRROR) {
            create_ignored(&self.path(MIRROR))?;
        }
        Ok(self.path(written))
    }

    fn private_folder(self) -> PathBuf {
        self.0.with_extension("secrets")
    }

    fn ancestor_path(self, digest: &str) -> PathBuf {
        self.private_folder()
            .join(format!("{ANCESTOR_PREFIX}{digest}.json"))
    }
}

fn create_ignored(folder: &Path) -> Result<()> {
    private::create_folder(folder).map_err(|error| Error::file("create", folder, error))
}

/// Replaces a file atomically and durably, unless it has these bytes.
pub fn write(path: &Path, bytes: &[u8], access: Access) -> Result<()> {
    if fs::read(path).is_ok_and(|it| it == bytes) {
        return Ok(());
    }
    create_parent(path)?;
    let mut file = PartialFile::with_access(path, access)?;
    file.write(bytes)?;
    Ok(file.finish()?)
}

pub fn create_parent(file: &Path) -> Result<()> {
    let folder = file.parent().unwrap_or(Path::new(""));
    fs::create_dir_all(folder).map_err(|error| Error::file("create", folder, error))
}

/// Whether a path stays inside the folder, and names nothing hidden outside the mirror.
pub fn is_inside(written: &str) -> bool {
    let is_plain = |part: Component<'_>| match part {
        Component::Normal(_) if written.starts_with(MIRROR) => true,
        Component::Normal(name) => !name.as_encoded_bytes().starts_with(b".") && name != "~",
        other => other == Component::CurDir,
    };
    let path = Path::new(written);
    path.file_name().is_some() && path.components().all(is_plain)
}

/// The place for another machine's file. It keeps its own name, from which a disk's serial is derived.
pub fn mirrored(name: &str) -> String {
    if is_inside(name) && !name.starts_with(MIRROR) {
        return name.into();
    }
    let escaped = name
        .split_inclusive('/')
        .map(|part| match part.ends_with('/') {
            true => format!("@{part}"),
            false => part.into(),
        });
    format!("{MIRROR}{}", String::from_iter(escaped))
}

/// The inverse of [`mirrored`].
pub fn original(written: &str) -> String {
    let Some(escaped) = written.strip_prefix(MIRROR) else {
        return written.into();
    };
    let parts = escaped.split_inclusive('/');
    parts
        .map(|it| {
            it.strip_prefix('@')
                .filter(|_| it.ends_with('/'))
                .unwrap_or(it)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mirrored_path_is_inside_the_folder_and_maps_back() {
        let parts = ["", "/", "../", "./", "~/", ".git/", "@a/", "a/", MIRROR];
        for (first, second) in parts.iter().flat_map(|one| parts.map(|other| (one, other))) {
            for name in ["key", ".key", "@key"].map(|it| format!("{first}{second}{it}")) {
                let place = mirrored(&name);
                assert!(
                    is_inside(&place) && !place.split('/').any(|it| it == ".."),
                    "{place}"
                );
                assert_eq!(original(&place), name);
            }
        }
    }
}
