//! What new files cost a project. Whatever lies below a writable mount is the app's data, and is never deleted.

use std::io;
use std::path::{Path, PathBuf};

use hearth_init_protocol::project::{Bundle, COMPOSE_FILES, FileChanges, Files};
use serde_json::Value;

use super::Engine;
use super::checks::CANDIDATES;
use super::docker::{Docker, items};
use super::files::{Folder, is_dropped};
use super::store::RUNNING_OR_DOWN;

impl<D: Docker> Engine<D> {
    /// The files that a digested bundle would delete or replace. Its own mounts may spare some of them.
    pub(super) fn file_changes(&self, mut bundle: Bundle) -> io::Result<FileChanges> {
        let folder = self.store.folder(&bundle.name);
        if !folder.exists() {
            return Ok(FileChanges::default());
        }
        let mut old = self.written_files(&bundle.name)?;
        if bundle.is_partial {
            let earlier = Bundle {
                files: self.installed_files(&bundle.name)?,
                ..Bundle::default()
            };
            bundle.files = earlier
                .digested()
                .files
                .into_iter()
                .chain(bundle.files)
                .collect();
        }
        self.leave_data_to_app(&mut old, &bundle)?;
        Folder::create(&folder)?.changes(&old, &bundle)
    }

    /// Takes the app's data that `new` lacks out of the `old` files, so that it is not deleted. Returns those files.
    pub(super) fn leave_data_to_app(
        &self,
        old: &mut Files,
        new: &Bundle,
    ) -> io::Result<Vec<String>> {
        let (folder, writable) = (self.store.folder(&new.name), self.writable_paths()?);
        let is_data = |path: &str| {
            !is_compose_file(path) && writable.iter().any(|it| folder.join(path).starts_with(it))
        };
        let left = old.extract_if(.., |path, entry| {
            is_dropped(path, entry, &new.files) && is_data(path)
        });
        Ok(left
            .filter(|it| it.1.contents.is_some())
            .map(|it| it.0)
            .collect())
    }

    /// What any version of any project mounts writable. The records that 0.3.0 wrote lack that, but containers tell.
    fn writable_paths(&self) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::from_iter(
            self.docker
                .containers()?
                .into_iter()
                .flat_map(|it| it.writable),
        );
        for name in self.store.names()? {
            for stage in RUNNING_OR_DOWN {
                paths.extend(
                    self.store
                        .first(&name, &[stage])?
                        .into_iter()
                        .flat_map(|it| it.writable),
                );
            }
        }
        // An empty path would be the start of every other.
        paths.retain(|it| it.is_absolute());
        Ok(paths)
    }

    /// The writable mounts in Compose's `config` of a candidate, as they will be once that is installed.
    pub(super) fn writable_mounts(&self, config: &Value) -> Vec<PathBuf> {
        let entries = |key: &str| {
            config[key]
                .as_object()
                .into_iter()
                .flat_map(|it| it.values())
        };
        let mounts = entries("services").flat_map(|it| items(&it["volumes"]));
        let binds = mounts.filter(|it| it["type"] == "bind" && it["read_only"] != true);
        // A named volume can stand for a folder.
        let devices = entries("volumes").map(|it| &it["driver_opts"]["device"]);
        let sources = binds
            .map(|it| &it["source"])
            .chain(devices)
            .filter_map(Value::as_str);
        let installed =
            |source: &str| match Path::new(source).strip_prefix(self.store.private(CANDIDATES)) {
                Ok(inner) => self.store.folder("").join(inner),
                Err(_) => source.into(),
            };
        sources.map(installed).collect()
    }
}

/// Compose would go on reading such a file, so it must go even if a service mounts the whole folder.
fn is_compose_file(path: &str) -> bool {
    COMPOSE_FILES.contains(&path.replacen(".override.", ".", 1).as_str())
}
