//! Installs, starts and removes projects. The caller holds the engine's lock.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use hearth_init_protocol::project::{Bundle, Files};
use hearth_init_protocol::report::ServiceState;

use super::Engine;
use super::checks::CANDIDATES;
use super::docker::{Container, Docker, Run};
use super::files::Folder;
use super::store::{INSTALLED, Project, RUNNING_OR_DOWN, Stage};
use crate::storage::tree::{self, if_present};
use crate::support::replace_file;

/// Records the project that is being taken down.
const LEAVING: &str = "leaving";
/// A project's images are pulled before it is changed, so starting it needs no registry.
const UP: [&str; 4] = ["up", "--detach", "--pull=never", "--remove-orphans"];

impl<D: Docker> Engine<D> {
    /// Adds or changes a project. If it then does not start, it returns to its earlier files.
    pub(super) fn up(&self, bundle: Bundle) -> io::Result<()> {
        let (project, bundle) = self.prepare(bundle)?;
        let name = &project.name;
        let earlier = self.store.first(name, &[Stage::Current])?;
        let earlier = earlier.zip(self.store.bundle(name, &[Stage::Current])?);
        let before = self.containers_of(&project)?;
        self.store.put(Stage::Pending, &project, &bundle)?;
        let Err(error) = self.finish_pending(name) else {
            return Ok(());
        };
        let now = self.states(&project, &self.docker.containers()?);
        let has_other_image = |it: &Container| {
            it.run != Run::Created && before.iter().all(|old| old.image_id != it.image_id)
        };
        let outcome = match earlier.filter(|it| it.1.files != bundle.files) {
            _ if now.iter().any(|it| it.1 == ServiceState::Waiting) => {
                "starts once its share is mounted".into()
            }
            None => "has these files, and the guest keeps trying to start it".into(),
            // The old image must not meet data that the new one has converted.
            Some(_) if now.iter().any(|it| has_other_image(&it.0)) => {
                "keeps its new files, since a new image has run on its data".into()
            }
            Some((project, mut bundle)) => {
                self.output.say("going back to the earlier files");
                bundle.replace.clear();
                // Files that were only half written count as the ones to go back from.
                self.store.put(Stage::Staged, &project, &bundle)?;
                self.store.advance(name, Stage::Pending, Stage::Current)?;
                self.store.advance(name, Stage::Staged, Stage::Pending)?;
                match self.finish_pending(name) {
                    Ok(()) => "runs with its earlier files".into(),
                    Err(why) => {
                        format!("has its earlier files, and does not start with them either: {why}")
                    }
                }
            }
        };
        Err(io::Error::other(format!("{error}\n{name} {outcome}")))
    }

    pub(super) fn compose(&self, folder: &Path, arguments: &[&str]) -> io::Result<()> {
        let mut print = |line: &str| {
            self.output.say(line);
            Ok(())
        };
        self.docker
            .compose(folder, arguments, &self.output, &mut print)
    }

    pub(super) fn installed_files(&self, name: &str) -> io::Result<Files> {
        Ok(self
            .store
            .bundle(name, &INSTALLED)?
            .unwrap_or_default()
            .files)
    }

    pub(super) fn containers_of(&self, project: &Project) -> io::Result<Vec<Container>> {
        let mut containers = self.docker.containers()?;
        containers.retain(|it| it.project == project.compose_name);
        Ok(containers)
    }

    /// Writes the files of a project's pending version, and starts it.
    pub(super) fn finish_pending(&self, name: &str) -> io::Result<()> {
        let project = self.store.first(name, &[Stage::Pending])?;
        let Some((project, bundle)) = project.zip(self.store.bundle(name, &[Stage::Pending])?)
        else {
            return Ok(());
        };
        let (old, folder) = (self.installed_files(name)?, self.store.folder(name));
        let installed = Folder::create(&folder).and_then(|it| it.install(&old, &bundle));
        let kept =
            installed.or_else(|it| self.record_outcome(name, Err(it)).map(|()| Vec::new()))?;
        for path in &kept {
            self.output.say(&format!(
                "warning: {path} has changed in the guest, and is kept. To overwrite it, give --replace {path}"
            ));
        }
        let is_changed = |path: &&String| {
            old.get(*path) != bundle.files.get(*path) || bundle.replace.contains(*path)
        };
        let changed = Vec::from_iter(
            old.keys()
                .chain(bundle.files.keys())
                .filter(is_changed)
                .filter(|it| !kept.contains(it))
                .map(|it| folder.join(it)),
        );
        let result = self.recreate(&project, &changed);
        // A shutdown has interrupted it otherwise, and the next boot goes on.
        if result.is_ok() || self.docker.is_running() {
            self.store.advance(name, Stage::Pending, Stage::Current)?;
            self.store.remove(name, Stage::Down)?;
        }
        self.record_outcome(name, result)
    }

    /// Compose replaces the containers whose definition has changed. This restarts those whose files have.
    fn recreate(&self, project: &Project, changed: &[PathBuf]) -> io::Result<()> {
        let (before, folder) = (
            self.containers_of(project)?,
            self.store.folder(&project.name),
        );
        self.store.set_outdated(&project.name, true)?;
        self.replace_containers(&project.name)?;
        let is_outdated = |it: &Container| {
            let has_stayed =
                |old: &Container| old.id == it.id && matches!(old.run, Run::Running(_));
            let is_mounted = |path: &PathBuf| {
                it.mounts
                    .iter()
                    .any(|it| it.starts_with(&folder) && path.starts_with(it))
            };
            before.iter().any(has_stayed) && changed.iter().any(is_mounted)
        };
        let now = self.containers_of(project)?;
        let outdated = Vec::from_iter(
            now.iter()
                .filter(|it| is_outdated(it))
                .map(|it| it.service.as_str()),
        );
        match outdated.is_empty() {
            true => Ok(()),
            false => self.compose(
                &folder,
                &[&["restart", "--no-deps", "--"], &outdated[..]].concat(),
            ),
        }
    }

    fn replace_containers(&self, name: &str) -> io::Result<()> {
        self.compose(&self.store.folder(name), &UP)?;
        self.store.set_outdated(name, false)
    }

    /// Starts what Docker has not started by itself. It replaces containers only to complete a change or an update.
    pub(super) fn resume(&self, project: &Project) -> io::Result<()> {
        let (containers, name) = (self.containers_of(project)?, &project.name);
        let is_running = |it: &Container| matches!(it.run, Run::Running(_));
        let exists = |service: &String| containers.iter().any(|it| it.service == *service);
        let result = match self.store.is_outdated(name) {
            true => self.replace_containers(name),
            false if containers.iter().all(is_running) && project.images.keys().all(exists) => {
                Ok(())
            }
            false => self.compose(
                &self.store.folder(name),
                &[&UP[..], &["--no-recreate"]].concat(),
            ),
        };
        self.record_outcome(name, result)
    }

    pub(super) fn outcome_file(&self, name: &str) -> PathBuf {
        self.shared.join(format!("outcome-{name}"))
    }

    /// How the last attempt to start a project has ended; `None` if there was none since the boot.
    pub(super) fn outcome(&self, name: &str) -> Option<Result<(), String>> {
        let why = fs::read_to_string(self.outcome_file(name)).ok()?;
        Some(if why.is_empty() { Ok(()) } else { Err(why) })
    }

    fn record_outcome(&self, name: &str, result: io::Result<()>) -> io::Result<()> {
        let why = result
            .as_ref()
            .err()
            .map(|it| self.output.mask(&it.to_string()));
        replace_file(&self.outcome_file(name), why.unwrap_or_default().as_bytes())?;
        result
    }

    /// The project of this name that should run, or with `Stage::Down` among the `stages` also one that should not.
    pub(super) fn require(&self, name: &str, stages: &[Stage]) -> io::Result<Project> {
        self.store.first(name, stages)?.ok_or_else(|| {
            let names = self
                .store
                .projects()
                .unwrap_or_default()
                .into_iter()
                .map(|it| it.name);
            let names = Vec::from_iter(names).join(", ");
            io::Error::other(format!(
                "the guest runs no project {name}. It runs {}",
                if names.is_empty() { "none" } else { &names }
            ))
        })
    }

    /// Removes a project's containers and networks.
    pub(super) fn down(&self, name: &str, with_data: bool) -> io::Result<()> {
        self.require(name, &RUNNING_OR_DOWN)?;
        // It lies in memory if the volume is full, which is a reason to delete a project.
        let (intent, path) = (
            serde_json::to_vec(&(name, with_data))?,
            self.store.private(LEAVING),
        );
        self.store
            .write_durably(&path, &intent)
            .or_else(|_| fs::write(self.shared.join(LEAVING), &intent))?;
        self.finish_down()
    }

    /// Completes the removal that has begun, if any has.
    pub(super) fn finish_down(&self) -> io::Result<()> {
        for path in [self.store.private(LEAVING), self.shared.join(LEAVING)] {
            let Some(intent) = if_present(fs::read(&path))? else {
                continue;
            };
            let (name, with_data): (String, bool) = serde_json::from_slice(&intent)?;
            let result = self.remove(&name, with_data);
            if result.is_ok() || self.docker.is_running() {
                fs::remove_file(path)?;
                self.store.flush()?;
            }
            result?;
        }
        Ok(())
    }

    fn remove(&self, name: &str, with_data: bool) -> io::Result<()> {
        let Some(project) = self.store.first(name, &RUNNING_OR_DOWN)? else {
            return Ok(());
        };
        // Away from its files, Compose goes by the labels. So this works whatever has happened to those.
        let mut arguments = vec![
            "--project-name",
            &project.compose_name,
            "down",
            "--remove-orphans",
        ];
        arguments.extend(with_data.then_some("--volumes"));
        self.compose(&self.store.private(""), &arguments)?;
        self.store.advance(name, Stage::Pending, Stage::Current)?;
        self.store.advance(name, Stage::Current, Stage::Down)?;
        if_present(fs::remove_file(self.outcome_file(name)))?;
        match with_data {
            true => self.store.delete(name),
            false => Ok(()),
        }
    }

    /// The size of a project's folder and named volumes, in bytes.
    pub(super) fn measure(&self, name: &str) -> io::Result<u64> {
        let project = self.require(name, &RUNNING_OR_DOWN)?;
        let mut bytes = 0_u64;
        for folder in self
            .docker
            .volumes(&project.compose_name)?
            .into_iter()
            .chain([self.store.folder(name)])
        {
            tree::walk(&folder, |_, metadata| {
                bytes = bytes.saturating_add(if metadata.is_file() {
                    metadata.len()
                } else {
                    0
                });
                Ok(())
            })?;
        }
        Ok(bytes)
    }

    /// Deletes the images that neither a project nor a container uses, and the folders of checks.
    pub(super) fn prune(&self) -> io::Result<()> {
        tree::remove(&self.store.private(CANDIDATES))?;
        let mut used = BTreeSet::new();
        for reference in self
            .store
            .projects()?
            .iter()
            .flat_map(|it| it.images.values())
        {
            used.extend(self.docker.image_id(reference)?);
        }
        for (id, tags) in self
            .docker
            .images()?
            .iter()
            .filter(|it| !used.contains(&it.0))
        {
            // Docker refuses if a container has it.
            let _ = tags
                .iter()
                .chain([id])
                .try_for_each(|it| self.docker.remove_image(it));
        }
        Ok(())
    }
}
