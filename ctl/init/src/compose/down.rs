//! Takes projects down, and deletes them. The caller holds the engine's lock.
//!
//! Only a container knows which anonymous volumes are its own, so a project that is down keeps its containers. They are
//! *parked*: stopped, without a restart policy, and under a name that no other project wants.

use std::{fs, io, thread};

use super::Engine;
use super::docker::{Container, Docker, RestartPolicy, Run};
use super::store::{Project, RUNNING_OR_DOWN, Stage};
use crate::storage::tree::{self, if_present};

/// Records the project that is being taken down.
const LEAVING: &str = "leaving";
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
            true => self.delete_containers_and_resources(&project)?,
            false => self.park(&project)?,
        }
        self.store.abandon_pending(name)?;
        self.store.advance(name, Stage::Current, Stage::Down)?;
        if_present(fs::remove_file(self.outcome_file(name)))?;
        match with_data {
            true => self.store.delete(name),
            false => Ok(()),
        }
    }

    /// Stops each container before those that it depends on.
    ///
    /// Compose's `stop` needs either intact files, or a container for every dependency.
    fn stop(&self, project: &Project) -> io::Result<()> {
        let mut remaining = self.containers_of(project)?;
        while !remaining.is_empty() {
            let needed = Vec::from_iter(remaining.iter().flat_map(|it| it.dependencies.clone()));
            let mut batch =
                Vec::from_iter(remaining.extract_if(.., |it| !needed.contains(&it.service)));
            // Containers from different versions of the files can form a cycle.
            if batch.is_empty() {
                batch.append(&mut remaining);
            }
            self.stop_together(&batch)?;
        }
        Ok(())
    }

    /// Their grace periods run at the same time.
    fn stop_together(&self, containers: &[Container]) -> io::Result<()> {
        for container in containers
            .iter()
            .filter(|it| matches!(it.run, Run::Running(_)))
        {
            self.output.say(&format!("stopping {}", container.name));
        }
        let docker = &self.docker;
        thread::scope(|scope| {
            let stops = Vec::from_iter(
                containers
                    .iter()
                    .map(|it| scope.spawn(move || docker.stop(&it.id))),
            );
            stops
                .into_iter()
                .try_for_each(|it| it.join().expect("stopping does not panic"))
        })
    }

    fn park(&self, project: &Project) -> io::Result<()> {
        // A full disk must not keep a project running. An update pins it again before it moves a tag.
        if let Err(why) = self.pin_images(project) {
            self.output.say(&format!(
                "warning: the images of {} cannot be recorded: {why}",
                project.name
            ));
        }
        self.stop(project)?;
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

    /// Compose's `down` would go by the labels alone, and miss the anonymous volumes that a container has inherited.
    fn delete_containers_and_resources(&self, project: &Project) -> io::Result<()> {
        let resources = self.resources_of(project)?;
        // The record only matters after a crash, and a full disk must not keep a project from being deleted.
        let _ = self.record_anonymous_volumes(project);
        self.stop(project)?;
        self.docker.remove_containers(&project.compose_name)?;
        resources.iter().try_for_each(|it| self.release(it))
    }

    /// The size of a project's folder and of the volumes that would be deleted with it, in bytes.
    pub(super) fn measure(&self, name: &str) -> io::Result<u64> {
        let project = self.require(name, &RUNNING_OR_DOWN)?;
        let resources = self.resources_of(&project)?.into_iter();
        let volumes = resources
            .filter(|it| it.kept_because.is_none())
            .filter_map(|it| it.folder);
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
