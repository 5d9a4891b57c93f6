//! What the data volume records about each project, in `.hearth` beside the projects' folders.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use hearth_init_protocol::project::{Bundle, Order};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::resources::Declarations;
use crate::storage::tree::{self, if_present};
use crate::support::{Context as _, replace_file};

const RECORDS: &str = ".hearth/projects";
const SUMMARY_FILE: &str = "summary";
const OUTDATED_FILE: &str = "outdated";
const HALF_WRITTEN_FILE: &str = "half-written";
const BUNDLE_FILE: &str = "bundle";

/// How far a version of a project has come. A project has at most one version in each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It waits for an update.
    Staged,
    /// It has passed the checks, and its files may be half written.
    Pending,
    /// Its files are written, and it should run.
    Current,
    /// Its files are written, and it was taken down.
    Down,
    /// The version that is down was still pending, so some files may be this earlier one's.
    Superseded,
}

/// The stages of a project that should run, the newest version first.
pub const RUNNING: [Stage; 2] = [Stage::Pending, Stage::Current];
/// The stages whose files are in the project's folder.
pub const INSTALLED: [Stage; 2] = [Stage::Current, Stage::Down];
/// The stages of a project that exists, whether or not it should run.
pub const RUNNING_OR_DOWN: [Stage; 3] = [Stage::Pending, Stage::Current, Stage::Down];

/// What is often needed of a version. It holds secrets, and so is not `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Project {
    pub name: String,
    pub version: String,
    /// What Compose calls it. Its file may choose that.
    pub compose_name: String,
    /// The image of each service.
    pub images: BTreeMap<String, String>,
    /// The values to mask.
    pub secrets: Vec<String>,
    /// The paths in the guest that its services mount writable.
    #[serde(default)]
    pub writable: Vec<PathBuf>,
    /// The volumes and networks that its services use.
    #[serde(default)]
    pub declarations: Declarations,
}

pub struct Store {
    root: PathBuf,
}

impl Store {
    pub fn new(root: &Path) -> Self {
        Self { root: root.into() }
    }

    /// The folder with a project's files.
    pub fn folder(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// A path for the engine's other records.
    pub fn private(&self, name: &str) -> PathBuf {
        self.root.join(".hearth").join(name)
    }

    fn records(&self, name: &str) -> PathBuf {
        self.root.join(RECORDS).join(name)
    }

    fn path(&self, name: &str, stage: Stage) -> PathBuf {
        self.records(name).join(format!("{stage:?}").to_lowercase())
    }

    /// The names of all projects, also of those that are down.
    pub fn names(&self) -> io::Result<Vec<String>> {
        let entries = if_present(fs::read_dir(self.root.join(RECORDS)))?
            .into_iter()
            .flatten();
        let names = entries.map(|it| Ok(it?.file_name().to_string_lossy().into_owned()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        Ok(names)
    }

    /// The newest version of each project that should run.
    pub fn projects(&self) -> io::Result<Vec<Project>> {
        let names = self.names()?;
        let found = names.iter().map(|it| self.first(it, &RUNNING));
        found.filter_map(Result::transpose).collect()
    }

    /// The version in the first of these `stages` that has one.
    pub fn first(&self, name: &str, stages: &[Stage]) -> io::Result<Option<Project>> {
        let json = self.read_first(name, stages, SUMMARY_FILE)?;
        Ok(json.map(|it| serde_json::from_slice(&it)).transpose()?)
    }

    /// The files of the same.
    pub fn bundle(&self, name: &str, stages: &[Stage]) -> io::Result<Option<Bundle>> {
        let bytes = self.read_first(name, stages, BUNDLE_FILE)?;
        match bytes.map(|it| Order::decode(&it)) {
            None => Ok(None),
            Some(Ok(Order::Up(bundle))) => Ok(Some(bundle)),
            Some(_) => Err(io::Error::other(format!("the record of {name} is damaged"))),
        }
    }

    fn read_first(&self, name: &str, stages: &[Stage], file: &str) -> io::Result<Option<Vec<u8>>> {
        let read =
            |stage: &Stage| if_present(fs::read(self.path(name, *stage).join(file))).transpose();
        stages.iter().find_map(read).transpose()
    }

    pub fn has(&self, name: &str, stage: Stage) -> bool {
        self.path(name, stage).join(SUMMARY_FILE).exists()
    }

    /// Records a version. It exists from the moment at which its summary does.
    pub fn put(&self, stage: Stage, project: &Project, bundle: &Bundle) -> io::Result<()> {
        let put = || {
            let folder = self.path(&project.name, stage);
            self.remove(&project.name, stage)?;
            fs::create_dir_all(&folder)?;
            fs::write(folder.join(BUNDLE_FILE), Order::Up(bundle.clone()).encode())?;
            self.write_durably(&folder.join(SUMMARY_FILE), &serde_json::to_vec(project)?)
        };
        put().context(format_args!("record the project {}", project.name))
    }

    /// Replaces a file in one step, after all that has been written to the data volume so far.
    pub fn write_durably(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.flush()?;
        fs::create_dir_all(self.private(""))?;
        replace_file(path, bytes)?;
        self.flush()
    }

    /// Moves a version to another stage, if there is one.
    pub fn advance(&self, name: &str, from: Stage, to: Stage) -> io::Result<()> {
        if self.has(name, from) {
            self.flush()?;
            self.remove(name, to)?;
            fs::rename(self.path(name, from), self.path(name, to))?;
            self.flush()?;
        }
        Ok(())
    }

    /// Makes a pending version the current one, although its files may be half written. It can be repeated.
    pub fn abandon_pending(&self, name: &str) -> io::Result<()> {
        if self.has(name, Stage::Pending) {
            // A full disk must not keep a project from being taken down.
            let _ = File::create(self.records(name).join(HALF_WRITTEN_FILE));
            self.advance(name, Stage::Down, Stage::Superseded)?;
            self.advance(name, Stage::Current, Stage::Superseded)?;
        }
        self.advance(name, Stage::Pending, Stage::Current)
    }

    /// Whether the installed version was abandoned while it was pending.
    pub fn is_half_written(&self, name: &str) -> bool {
        self.records(name).join(HALF_WRITTEN_FILE).exists()
    }

    /// Makes a pending version the current one, once all of its files are written.
    pub fn complete_pending(&self, name: &str) -> io::Result<()> {
        self.advance(name, Stage::Pending, Stage::Current)?;
        self.remove(name, Stage::Down)?;
        tree::remove(&self.records(name).join(HALF_WRITTEN_FILE))?;
        self.remove(name, Stage::Superseded)
    }

    pub fn remove(&self, name: &str, stage: Stage) -> io::Result<()> {
        if_present(fs::remove_file(self.path(name, stage).join(SUMMARY_FILE)))?;
        tree::remove(&self.path(name, stage))
    }

    /// Whether a project's containers may be older than its files and images.
    pub fn is_outdated(&self, name: &str) -> bool {
        self.records(name).join(OUTDATED_FILE).exists()
    }

    pub fn set_outdated(&self, name: &str, is_outdated: bool) -> io::Result<()> {
        let path = self.records(name).join(OUTDATED_FILE);
        match is_outdated {
            true => File::create(path).map(drop),
            false => tree::remove(&path),
        }
    }

    /// A record that belongs to no single version of a project. One that was never written is empty.
    pub fn record<T: DeserializeOwned + Default>(&self, name: &str, file: &str) -> io::Result<T> {
        match if_present(fs::read(self.records(name).join(file)))? {
            Some(json) => Ok(serde_json::from_slice(&json)?),
            None => Ok(T::default()),
        }
    }

    /// Writes such a record, if it has changed.
    pub fn set_record<T>(&self, name: &str, file: &str, value: &T) -> io::Result<()>
    where
        T: Serialize + DeserializeOwned + Default + PartialEq,
    {
        if self.record::<T>(name, file)? == *value {
            return Ok(());
        }
        self.write_durably(&self.records(name).join(file), &serde_json::to_vec(value)?)
    }

    /// Deletes a project's folder, and then its records.
    pub fn delete(&self, name: &str) -> io::Result<()> {
        // A service may have left a remote file system mounted there.
        let inside = format!(" {}/", self.folder(name).display());
        if fs::read_to_string("/proc/self/mounts")?.contains(&inside) {
            return Err(io::Error::other(format!(
                "something is still mounted in the folder of {name}, so that is kept. Reboot the guest, and try again"
            )));
        }
        tree::remove(&self.folder(name))?;
        tree::remove(&self.records(name))?;
        self.flush()
    }

    /// Flushes the data volume. Docker does not flush the layers that it pulls.
    pub fn flush(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(File::open(&self.root)?)?)
    }
}
