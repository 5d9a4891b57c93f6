//! Installs and starts projects. The caller holds the engine's lock.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use hearth_init_protocol::project::{Bundle, FileChanges, Files};
use hearth_init_protocol::report::ServiceState;

use super::Engine;
use super::checks::CANDIDATES;
use super::docker::{Container, Docker, Run};
use super::files::Folder;
use super::store::{INSTALLED, Project, RUNNING_OR_DOWN, Stage};
use crate::storage::tree;
use crate::support::replace_file;

/// A project's images are pulled before it is changed, so starting it needs no registry.
const UP: [&str; 4] = ["up", "--detach", "--pull=never", "--remove-orphans"];

impl<D: Docker> Engine<D> {
    /// Adds or changes a project. If it then does not start, it returns to its earlier files.
    pub(super) fn up(&self, bundle: Bundle, approved: &FileChanges) -> io::Result<()> {
        if let Some(path) = self.file_changes(bundle.digested())?.first_beyond(approved) {
            return Err(io::Error::other(format!(
                "{path} of {} would be deleted or replaced, and no plan has said so. Nothing has changed: `hearth \
                 compose GUEST up FOLDER` shows the plan",
                bundle.name
            )));
        }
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

    /// The installed files, but with the earlier entry, or none, for each that a failed `up` has not written.
    pub(super) fn written_files(&self, name: &str) -> io::Result<Files> {
        let installed = self.installed_files(name)?;
        if !self.store.is_half_written(name) {
            return Ok(installed);
        }
        let mut earlier = self
            .store
            .bundle(name, &[Stage::Superseded])?
            .unwrap_or_default()
            .files;
        let (folder, mut written) = (Folder::create(&self.store.folder(name))?, Files::new());
        for (path, entry) in installed {
            let entry = match folder.has_file(&path, &entry)? {
                true => Some(entry),
                false => earlier.remove(&path),
            };
            written.extend(entry.map(|it| (path, it)));
        }
        Ok(written)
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
        let (mut old, folder) = (self.written_files(name)?, self.store.folder(name));
        let left = self.leave_data_to_app(&mut old, &bundle)?;
        if let Some(first) = left.first() {
            self.output.say(&format!(
                "warning: files that are no longer sent stay in {}, since a service may write there: {first}{}",
                folder.display(),
                if left.len() > 1 { format!(" and {} more", left.len() - 1) } else { String::new() }
            ));
        }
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
            self.store.complete_pending(name)?;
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
        self.replace_containers(project)?;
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

    fn replace_containers(&self, project: &Project) -> io::Result<()> {
        // Compose leaves the anonymous volumes of a service that is gone, and nothing tells whose they were.
        self.record_anonymous_volumes(project)?;
        self.start(project, &[])?;
        self.store.set_outdated(&project.name, false)
    }

    fn start(&self, project: &Project, options: &[&str]) -> io::Result<()> {
        self.unpark(project)?;
        let (folder, arguments) = (
            self.store.folder(&project.name),
            [&UP[..], options].concat(),
        );
        self.with_pinned_images(project, || self.compose(&folder, &arguments))
    }

    /// Starts what Docker has not started by itself. It replaces containers only to complete a change or an update.
    pub(super) fn resume(&self, project: &Project) -> io::Result<()> {
        let (containers, name) = (self.containers_of(project)?, &project.name);
        let is_running = |it: &Container| matches!(it.run, Run::Running(_));
        let exists = |service: &String| containers.iter().any(|it| it.service == *service);
        let result = match self.store.is_outdated(name) {
            true => self.replace_containers(project),
            false if containers.iter().all(is_running) && project.images.keys().all(exists) => {
                Ok(())
            }
            false => self.start(project, &["--no-recreate"]),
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

    /// Deletes the images that no container and no project uses, even one that is down, and the folders of checks.
    pub(super) fn prune(&self) -> io::Result<()> {
        tree::remove(&self.store.private(CANDIDATES))?;
        let mut used = BTreeSet::new();
        for name in self.store.names()? {
            let Some(project) = self.store.first(&name, &RUNNING_OR_DOWN)? else {
                continue;
            };
            for reference in project.images.values() {
                used.extend(self.docker.image_id(reference)?);
            }
            used.extend(self.pins(&project)?.into_values());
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
