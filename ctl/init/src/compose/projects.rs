//! Checks, installs, starts and removes projects. The caller holds the engine's lock.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use hearth_init_protocol::project::{Bundle, Files, MAX_PROJECTS};
use hearth_init_protocol::report::ServiceState;
use serde_json::Value;

use super::docker::{Container, Docker, Run, items, text};
use super::files::Folder;
use super::store::{Project, Stage};
use super::{Engine, variables};
use crate::storage::tree::{self, if_present};
use crate::support::replace_file;

/// The stages whose files are in the project's folder.
pub const INSTALLED: [Stage; 2] = [Stage::Current, Stage::Down];
/// Projects are checked in folders below this one.
const CANDIDATES: &str = "candidates";
/// Records the project that is being taken down.
const LEAVING: &str = "leaving";
/// A project's images are pulled before it is changed, so starting it needs no registry.
const UP: [&str; 4] = ["up", "--detach", "--pull=never", "--remove-orphans"];

const NO_NETWORK: &str = "\nThe guest needs a router and a name server. With a fixed address, it gets `gateway` and `dns` \
     of [cluster] at its next start. A lab also needs `gateway = true` under [lab]";
const NO_ACCESS: &str =
    "\nCheck the image's name. If it is private, run `hearth compose GUEST login` first";
/// A part of Docker's error, and what to do about that.
const PULL_ADVICE: [(&str, &str); 7] = [
    ("network is unreachable", NO_NETWORK),
    ("dial tcp: lookup", NO_NETWORK),
    ("unauthorized", NO_ACCESS),
    ("denied", NO_ACCESS),
    ("no basic auth", NO_ACCESS),
    (
        "no space left",
        "\n`hearth guest set GUEST --size SIZE` grows the guest's volume",
    ),
    (
        "HTTP response to HTTPS client",
        "\nList a registry without HTTPS under `insecure-registries`, in a file that `hearth guest set GUEST --file \
         /etc/docker/daemon.json=FILE --restart` supplies",
    ),
];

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

    /// Has Compose check a project in a folder of its own, and pulls the images that are missing.
    pub(super) fn prepare(&self, mut bundle: Bundle) -> io::Result<(Project, Bundle)> {
        let name = bundle.name.clone();
        let old = self.installed_files(&name)?;
        if std::mem::take(&mut bundle.is_partial) {
            bundle.files = old.clone().into_iter().chain(bundle.files).collect();
            bundle.check().map_err(io::Error::other)?;
        }
        let mut candidate = Bundle {
            replace: BTreeSet::new(),
            ..bundle.clone()
        };
        if self.store.folder(&name).exists() {
            candidate.files = Folder::create(&self.store.folder(&name))?.preview(&old, &bundle)?;
        }
        let mut secrets = [&bundle, &candidate]
            .map(|it| variables::secrets(&it.files))
            .concat();
        secrets.sort_unstable();
        secrets.dedup();
        self.output.hide(&secrets);
        let folder = self.candidate_folder(&name);
        tree::remove(&folder)?;
        Folder::create(&folder)?.install(&Files::new(), &candidate)?;

        let config = self.read_config(&folder, &name)?;
        let compose_name = text(&config["name"]);
        let services = config["services"].as_object().into_iter().flatten();
        let image_of = |(service, keys): (&String, &Value)| {
            let built = || format!("{compose_name}-{service}");
            (
                service.clone(),
                keys["image"].as_str().map_or_else(built, String::from),
            )
        };
        let project = Project {
            images: services
                .filter(|it| it.1["scale"] != 0 && it.1["deploy"]["replicas"] != 0)
                .map(image_of)
                .collect(),
            version: bundle.version.clone(),
            name,
            compose_name,
            secrets,
        };
        self.refuse_conflicts(&project, &config)?;
        // Pulling an image that is present would update it without a way back.
        let mut missing = Vec::new();
        for (service, image) in &project.images {
            missing.extend(
                self.docker
                    .image_id(image)?
                    .is_none()
                    .then_some(service.as_str()),
            );
        }
        if !missing.is_empty() {
            self.pull(&folder, &missing)?;
        }
        Ok((project, bundle))
    }

    pub(super) fn candidate_folder(&self, name: &str) -> PathBuf {
        self.store.private(CANDIDATES).join(name)
    }

    fn read_config(&self, folder: &Path, name: &str) -> io::Result<Value> {
        let mut json = String::new();
        let mut collect = |line: &str| {
            json += line;
            Ok(())
        };
        let checked = self.docker.compose(
            folder,
            &["config", "--format=json"],
            &self.output,
            &mut collect,
        );
        checked.map_err(|error| {
            let why = error
                .to_string()
                .replace(&format!("{}/", folder.display()), "");
            io::Error::other(format!(
                "Compose refuses the files of {name}, so nothing has changed:\n{why}"
            ))
        })?;
        Ok(serde_json::from_str(&json)?)
    }

    /// Finds what Compose would notice only after it has stopped something, or not at all.
    fn refuse_conflicts(&self, project: &Project, config: &Value) -> io::Result<()> {
        let Project {
            name, compose_name, ..
        } = project;
        let refuse = |why: String| Err(io::Error::other(format!("{why}. Nothing has changed")));
        for other in self.store.names()? {
            let Some(other) = self.store.first(&other, &INSTALLED)? else {
                continue;
            };
            if other.name == *name && other.compose_name != *compose_name {
                return refuse(format!(
                    "Compose would now call this project {compose_name}, and leave the volumes of {0} behind. Write \
                     `name: {0}` into its file",
                    other.compose_name
                ));
            }
            if other.name != *name && other.compose_name == *compose_name {
                return refuse(format!(
                    "Compose calls the project {} {compose_name} too. Give one of them another `name:`",
                    other.name
                ));
            }
        }
        if self
            .store
            .projects()?
            .iter()
            .filter(|it| it.name != *name)
            .count()
            >= MAX_PROJECTS
        {
            return refuse(format!("a guest runs at most {MAX_PROJECTS} projects"));
        }
        let services = config["services"]
            .as_object()
            .into_iter()
            .flat_map(|it| it.values());
        let ports = Vec::from_iter(
            services
                .flat_map(|it| items(&it["ports"]))
                .filter(|it| it["host_ip"].is_null()),
        );
        for other in self
            .docker
            .containers()?
            .iter()
            .filter(|it| it.project != *compose_name)
        {
            for port in &ports {
                let (number, protocol) = (text(&port["published"]), text(&port["protocol"]));
                let is_same =
                    |it: &String| it.starts_with(&format!("{number}:")) && it.ends_with(&protocol);
                if other.ports.iter().any(is_same) {
                    return refuse(format!(
                        "the service {} of {} has port {number}/{protocol} already. Publish another one",
                        other.service, other.project
                    ));
                }
            }
        }
        Ok(())
    }

    /// Pulls the images of these `services`, or of all.
    pub(super) fn pull(&self, folder: &Path, services: &[&str]) -> io::Result<()> {
        let arguments = [&["pull", "--ignore-buildable", "--"], services].concat();
        self.compose(folder, &arguments).map_err(|why| {
            let why = why.to_string();
            let advice = PULL_ADVICE
                .iter()
                .find(|it| why.contains(it.0))
                .map_or("", |it| it.1);
            io::Error::other(format!(
                "an image cannot be pulled, so nothing has changed:\n{why}{advice}"
            ))
        })
    }

    pub(super) fn compose(&self, folder: &Path, arguments: &[&str]) -> io::Result<()> {
        let mut print = |line: &str| {
            self.output.say(line);
            Ok(())
        };
        self.docker
            .compose(folder, arguments, &self.output, &mut print)
    }

    fn installed_files(&self, name: &str) -> io::Result<Files> {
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
        self.require(name, &[Stage::Pending, Stage::Current, Stage::Down])?;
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
        let Some(project) = self
            .store
            .first(name, &[Stage::Pending, Stage::Current, Stage::Down])?
        else {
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
        let project = self.require(name, &[Stage::Pending, Stage::Current, Stage::Down])?;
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
