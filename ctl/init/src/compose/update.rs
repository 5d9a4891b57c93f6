//! The guest's part of an update: staging it before the snapshot, and trying it after the next boot.
//!
//! The snapshot has the staged update too. Only the guest's settings tell a trial from a return to that snapshot.

use std::collections::BTreeMap;
use std::fs;
use std::io;

use hearth_init_protocol::project::Bundle;
use hearth_init_protocol::report::ServiceState;
use serde::{Deserialize, Serialize};

use super::Engine;
use super::docker::{Docker, Run};
use super::pins::Images;
use super::store::Stage;
use crate::storage::tree::if_present;

const RECORD: &str = "update";
/// A service that Docker has restarted so often, while nothing else is still starting, will not recover.
const HOPELESS_RESTARTS: u64 = 8;

#[derive(Default, Serialize, Deserialize)]
pub struct Update {
    /// `None` until all images are pulled.
    id: Option<String>,
    pub timeout_s: u64,
    /// The ID of the image that each reference stands for, before the update and after it.
    old_images: BTreeMap<String, String>,
    new_images: BTreeMap<String, String>,
    /// The services that were up before.
    required: Vec<Required>,
}

#[derive(Serialize, Deserialize)]
struct Required {
    project: String,
    service: String,
    /// The image that it has to run; `None` if Compose builds that.
    image_id: Option<String>,
}

/// How a trial stands.
#[derive(Debug, PartialEq)]
pub enum Verdict {
    Passed,
    /// All services are up that have to be, and other projects are still being started.
    Unfinished,
    /// A service is not up yet.
    Undecided(Obstacle),
    Failed(Obstacle),
}

#[derive(Debug, PartialEq)]
pub struct Obstacle {
    pub project: String,
    pub service: String,
    /// Completes a sentence about the service.
    pub why: String,
}

impl<D: Docker> Engine<D> {
    fn recorded_update(&self) -> io::Result<Option<Update>> {
        let json = if_present(fs::read(self.store.private(RECORD)))?;
        Ok(json.map(|it| serde_json::from_slice(&it)).transpose()?)
    }

    fn record_update(&self, update: &Update) -> io::Result<()> {
        self.store
            .write_durably(&self.store.private(RECORD), &serde_json::to_vec(update)?)
    }

    /// The update that this boot tries, until it has passed.
    pub(super) fn trial(&self) -> io::Result<Option<Update>> {
        Ok(self
            .recorded_update()?
            .filter(|it| it.id.is_some() && it.id == self.instructions.update))
    }

    /// True if a pull was interrupted, and may have left tags on new images.
    pub(super) fn has_half_staged_update(&self) -> io::Result<bool> {
        Ok(self.recorded_update()?.is_some_and(|it| it.id.is_none()))
    }

    /// Pulls all images, and leaves their tags as they were. Returns a line for each thing that is new.
    pub(super) fn stage(
        &self,
        id: String,
        timeout_s: u64,
        bundles: Vec<Bundle>,
    ) -> io::Result<Vec<String>> {
        let mut news = Vec::new();
        for bundle in bundles {
            self.require(&bundle.name, &[Stage::Current])?;
            let (project, bundle) = self.prepare(bundle)?;
            let present = self.store.bundle(&project.name, &[Stage::Current])?;
            if present.is_none_or(|it| it.files != bundle.files) {
                news.push(format!("new files for {}", project.name));
                self.store.put(Stage::Staged, &project, &bundle)?;
            }
        }
        let mut projects = self.store.projects()?;
        for project in &mut projects {
            *project = self.require(
                &project.name,
                &[Stage::Staged, Stage::Pending, Stage::Current],
            )?;
        }
        let resolve_all = || {
            let mut ids = BTreeMap::new();
            for reference in projects.iter().flat_map(|it| it.images.values()) {
                ids.extend(
                    self.docker
                        .image_id(reference)?
                        .map(|it| (reference.clone(), it)),
                );
            }
            io::Result::Ok(ids)
        };
        let mut update = Update {
            timeout_s,
            old_images: resolve_all()?,
            ..Update::default()
        };
        self.record_update(&update)?;
        for name in projects.iter().map(|it| &it.name) {
            let folder = match self.store.has(name, Stage::Staged) {
                true => self.candidate_folder(name),
                false => self.store.folder(name),
            };
            self.pull(&folder, &[])?;
        }
        update.new_images = resolve_all()?;
        self.move_tags(&update.old_images)?;

        let containers = self.docker.containers()?;
        for project in &projects {
            for (container, state) in self.states(project, &containers) {
                let Some(reference) = project.images.get(&container.service) else {
                    continue;
                };
                let image_id = update.new_images.get(reference).cloned();
                if image_id
                    .as_ref()
                    .is_some_and(|it| *it != container.image_id)
                {
                    news.push(format!(
                        "a new image for {}/{}",
                        project.name, container.service
                    ));
                }
                if state.is_up() {
                    update.required.push(Required {
                        project: project.name.clone(),
                        service: container.service,
                        image_id,
                    });
                }
            }
        }
        update.id = Some(id);
        self.record_update(&update)?;
        news.sort_unstable();
        news.dedup();
        Ok(news)
    }

    fn move_tags(&self, images: &BTreeMap<String, String>) -> io::Result<()> {
        for (reference, id) in images {
            if self.docker.image_id(reference)?.as_ref() != Some(id) {
                self.docker.tag(id, reference)?;
            }
        }
        Ok(())
    }

    /// An image that somebody has deleted cannot get its tag back, and must not block all other work.
    pub(super) fn move_tags_if_present(&self, images: &Images) -> io::Result<()> {
        for (reference, id) in images {
            if self.docker.image_id(id)?.is_some() {
                self.move_tags(&[(reference.clone(), id.clone())].into())?;
            }
        }
        Ok(())
    }

    /// Drops a staged update, and all images that nothing uses.
    pub(super) fn discard_update(&self) -> io::Result<()> {
        self.return_tags()?;
        if let Some(update) = self.recorded_update()? {
            self.move_tags_if_present(&update.old_images)?;
            self.forget_update()?;
        }
        for name in self.store.names()? {
            self.store.remove(&name, Stage::Staged)?;
        }
        self.prune()
    }

    /// Gives the projects their new images and files, which take effect as they are started. It can be repeated.
    pub(super) fn begin_trial(&self, update: &Update) -> io::Result<()> {
        self.return_tags()?;
        for name in self.store.names()? {
            self.update_pins(&name)?;
        }
        self.move_tags(&update.new_images)?;
        for name in self.store.names()? {
            self.store.set_outdated(&name, true)?;
            self.store.advance(&name, Stage::Staged, Stage::Pending)?;
        }
        Ok(())
    }

    /// Keeps the update that is being tried, whatever its services do.
    pub(super) fn accept(&self) -> io::Result<()> {
        while !self.docker.is_running() {
            std::thread::sleep(std::time::Duration::from_secs(1));
        }
        self.trial()?.map_or(Ok(()), |it| self.begin_trial(&it))?;
        self.forget_update()
    }

    /// Ends a trial that has passed, or drops the record of one that will not be made.
    pub(super) fn forget_update(&self) -> io::Result<()> {
        self.store.flush()?;
        if_present(fs::remove_file(self.store.private(RECORD)))?;
        self.store.flush()
    }

    pub(super) fn judge(&self, update: &Update) -> io::Result<Verdict> {
        let (projects, containers) = (self.store.projects()?, self.docker.containers()?);
        let mut obstacles = Vec::new();
        for required in &update.required {
            let Some(project) = projects.iter().find(|it| it.name == required.project) else {
                continue;
            };
            let states = self.states(project, &containers);
            let is_settled = !self.is_starting(project)
                && states.iter().all(|it| it.1 != ServiceState::Starting);
            let own = Vec::from_iter(states.iter().filter(|it| it.0.service == required.service));
            let is_old =
                |image_id: &String| required.image_id.as_ref().is_some_and(|it| it != image_id);
            let failing = own
                .iter()
                .find(|it| !it.1.is_up() || is_old(&it.0.image_id));
            let (why, is_final) = match failing {
                _ if self.is_starting(project) => ("has not been started", false),
                None if !own.is_empty() => continue,
                None => ("has no container", true),
                Some((container, state)) => match state {
                    ServiceState::Running | ServiceState::Healthy => {
                        ("still has its old image", true)
                    }
                    ServiceState::Completed => ("has exited", true),
                    ServiceState::Failed => ("has exited, or cannot start", true),
                    ServiceState::Restarting => {
                        ("keeps exiting", container.restarts >= HOPELESS_RESTARTS)
                    }
                    ServiceState::Unhealthy => ("fails its health check", false),
                    ServiceState::Waiting => ("waits for a share", false),
                    ServiceState::Starting => ("is still starting", false),
                },
            };
            // Compose stops at a dependency that is not healthy yet, and its next attempt may get further.
            let is_held_up = failing.is_none_or(|it| it.0.run == Run::Created);
            let may_recover = |state| {
                matches!(
                    state,
                    ServiceState::Unhealthy | ServiceState::Restarting | ServiceState::Waiting
                )
            };
            let is_final = is_final
                && is_settled
                && !(is_held_up && states.iter().any(|it| may_recover(it.1)));
            let error = self.outcome(&project.name).and_then(Result::err);
            let obstacle = Obstacle {
                project: required.project.clone(),
                service: required.service.clone(),
                why: format!(
                    "{why}{}",
                    String::from_iter(error.map(|it| format!(": {it}")))
                ),
            };
            obstacles.push(((!is_final, is_held_up), obstacle));
        }
        // A service that has run is more likely the cause than one that waits for it.
        Ok(match obstacles.into_iter().min_by_key(|it| it.0) {
            Some(((false, _), obstacle)) => Verdict::Failed(obstacle),
            Some((_, obstacle)) => Verdict::Undecided(obstacle),
            None if projects.iter().any(|it| self.is_starting(it)) => Verdict::Unfinished,
            None => Verdict::Passed,
        })
    }
}
