//! Takes projects down, and deletes them. The caller holds the engine's lock.
//!
//! Only a container knows which anonymous volumes are its own, so a project that is down keeps its containers. They are
//! *parked*: stopped, without a restart policy, and under a name that no other project wants.

use std::collections::BTreeSet;
use std::fs;
use std::io;

use super::Engine;
use super::docker::{Container, Docker, RestartPolicy, Volume};
use super::store::{Project, RUNNING_OR_DOWN, Stage};
use crate::storage::tree::{self, if_present};

/// Records the project that is being taken down.
const LEAVING: &str = "leaving";
/// Records the anonymous volumes that a project's containers have ever had.
const ANONYMOUS_VOLUMES: &str = "anonymous-volumes";
const PARKED_PREFIX: &str = "hearth-down.";

/// It holds all that parking takes from a container, so that no crash can lose that.
fn parked_name(container: &Container) -> String {
    let Container {
        id,
        name,
        restart_policy,
        ..
    } = container;
    format!(
        "{PARKED_PREFIX}{id:.12}.{}.{}.{name}",
        restart_policy.name, restart_policy.max_retries
    )
}

/// The name and the restart policy that a container had, if it is parked.
fn before_parking(container: &Container) -> Option<(&str, RestartPolicy)> {
    let parts = Vec::from_iter(container.name.strip_prefix(PARKED_PREFIX)?.splitn(4, '.'));
    let [_id, policy, max_retries, name] = parts[..] else {
        return None;
    };
    Some((
        name,
        RestartPolicy {
            name: policy.into(),
            max_retries: max_retries.parse().ok()?,
        },
    ))
}

impl<D: Docker> Engine<D> {
    /// Stops a project. `with_data` deletes it instead.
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
            let result = self.take_down(&name, with_data);
            if result.is_ok() || self.docker.is_running() {
                fs::remove_file(path)?;
                self.store.flush()?;
            }
            result?;
        }
        Ok(())
    }

    fn take_down(&self, name: &str, with_data: bool) -> io::Result<()> {
        let Some(project) = self.store.first(name, &RUNNING_OR_DOWN)? else {
            return Ok(());
        };
        match with_data {
            true => self.delete_containers_and_volumes(&project)?,
            false => self.park(&project)?,
        }
        self.store.advance(name, Stage::Pending, Stage::Current)?;
        self.store.advance(name, Stage::Current, Stage::Down)?;
        if_present(fs::remove_file(self.outcome_file(name)))?;
        match with_data {
            true => self.store.delete(name),
            false => Ok(()),
        }
    }

    /// Away from its files, Compose goes by the labels. So this works whatever has happened to those.
    fn compose_by_labels(&self, project: &Project, arguments: &[&str]) -> io::Result<()> {
        let arguments = [&["--project-name", &project.compose_name], arguments].concat();
        self.compose(&self.store.private(""), &arguments)
    }

    fn park(&self, project: &Project) -> io::Result<()> {
        self.compose_by_labels(project, &["stop"])?;
        for container in self.containers_of(project)? {
            if before_parking(&container).is_none() {
                self.docker
                    .rename(&container.id, &parked_name(&container))?;
            }
            // At a boot, Docker starts a container with `restart: always` although it was stopped.
            self.docker
                .set_restart_policy(&container.id, &RestartPolicy::default())?;
        }
        Ok(())
    }

    /// Gives a project's parked containers their names and restart policies back.
    ///
    /// A container whose name is taken keeps its parked name. Compose finds it by its labels, and replaces it if the
    /// files now give it another name.
    pub(super) fn unpark(&self, project: &Project) -> io::Result<()> {
        for container in self.containers_of(project)? {
            if let Some((name, policy)) = before_parking(&container) {
                // The parked name is the only record of the policy, so the rename comes last.
                self.docker.set_restart_policy(&container.id, &policy)?;
                let renamed = self.docker.rename(&container.id, name);
                if let Err(why) = renamed {
                    self.output.say(&format!(
                        "warning: the container {name} cannot have its name back: {why}"
                    ));
                }
            }
        }
        Ok(())
    }

    fn delete_containers_and_volumes(&self, project: &Project) -> io::Result<()> {
        let volumes = self.volumes_of(project)?;
        // The record only matters after a crash, and a full disk must not keep a project from being deleted.
        let _ = self.record_anonymous_volumes(project);
        // Compose's `--volumes` would delete a volume that has become external, and miss inherited anonymous ones.
        self.compose_by_labels(project, &["down", "--remove-orphans"])?;
        for Volume { name, .. } in &volumes {
            match self.docker.remove_volume(name) {
                Err(why) if why.kind() == io::ErrorKind::ResourceBusy => self
                    .output
                    .say(&format!("warning: the volume {name} is kept: {why}")),
                result => result?,
            }
        }
        Ok(())
    }

    /// The volumes that a project owns, named or not.
    fn volumes_of(&self, project: &Project) -> io::Result<Vec<Volume>> {
        let recorded: BTreeSet<String> = self.store.record(&project.name, ANONYMOUS_VOLUMES)?;
        let mounts = Vec::from_iter(
            self.containers_of(project)?
                .into_iter()
                .flat_map(|it| it.mounts),
        );
        let is_own = |it: &Volume| match it.is_anonymous {
            true => recorded.contains(&it.name) || mounts.contains(&it.folder),
            false => it.project == project.compose_name,
        };
        let mut volumes = self.docker.volumes()?;
        volumes.retain(|it| is_own(it) && !project.external_volumes.contains(&it.name));
        Ok(volumes)
    }

    pub(super) fn record_anonymous_volumes(&self, project: &Project) -> io::Result<()> {
        let anonymous = self
            .volumes_of(project)?
            .into_iter()
            .filter(|it| it.is_anonymous);
        let names = BTreeSet::from_iter(anonymous.map(|it| it.name));
        self.store
            .set_record(&project.name, ANONYMOUS_VOLUMES, &names)
    }

    /// The size of a project's folder and volumes, in bytes.
    pub(super) fn measure(&self, name: &str) -> io::Result<u64> {
        let project = self.require(name, &RUNNING_OR_DOWN)?;
        let volumes = self.volumes_of(&project)?.into_iter().map(|it| it.folder);
        let mut bytes = 0_u64;
        for folder in volumes.chain([self.store.folder(name)]) {
            tree::walk(&folder, |_, metadata| {
                if metadata.is_file() {
                    bytes = bytes.saturating_add(metadata.len());
                }
                Ok(())
            })?;
        }
        Ok(bytes)
    }
}
