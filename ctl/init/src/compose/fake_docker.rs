//! Docker and Compose for the tests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use serde_json::Value;

use super::docker::{self, Container, Docker, Run};
use super::output::Output;
use crate::support::lock;

/// A Docker whose Compose files are JSON. A service with `"fails": true` cannot start, and one whose image has the ID
/// `bad` exits at once.
#[derive(Clone, Default)]
pub struct FakeDocker(pub Arc<Mutex<World>>);

#[derive(Default)]
pub struct World {
    /// Both map references to IDs.
    pub registry: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
    pub images: Vec<String>,
    /// Each with its definition.
    pub containers: Vec<(Container, Value)>,
    pub created: u32,
    pub restarted: Vec<String>,
}

impl World {
    fn up(&mut self, folder: &Path, config: &Value, recreates: bool) -> io::Result<()> {
        for (service, keys) in config["services"].as_object().unwrap() {
            let (project, image_id) = (
                docker::text(&config["name"]),
                self.tags[keys["image"].as_str().unwrap()].clone(),
            );
            let at = self
                .containers
                .iter()
                .position(|it| (&it.0.project, &it.0.service) == (&project, service));
            let is_outdated =
                |it: &(Container, Value)| recreates && (it.1 != *keys || it.0.image_id != image_id);
            if at.is_none_or(|it| is_outdated(&self.containers[it])) {
                at.map(|it| self.containers.remove(it));
                self.created += 1;
                let container = Container {
                    id: self.created.to_string(),
                    project: project.clone(),
                    service: service.clone(),
                    image_id,
                    mounts: docker::items(&keys["mounts"])
                        .map(|it| folder.join(docker::text(it)))
                        .collect(),
                    ..Container::default()
                };
                self.containers.push((container, keys.clone()));
            }
            let own = self
                .containers
                .iter_mut()
                .find(|it| (&it.0.project, &it.0.service) == (&project, service));
            let (container, keys) = own.unwrap();
            if keys["fails"] == true {
                return Err(io::Error::other("no such device"));
            }
            container.run = match container.image_id == "bad" {
                true => Run::Exited { has_failed: true },
                false => Run::Running(Duration::from_secs(99)),
            };
        }
        Ok(())
    }
}

impl Docker for FakeDocker {
    fn is_running(&self) -> bool {
        true
    }

    fn containers(&self) -> io::Result<Vec<Container>> {
        Ok(lock(&self.0)
            .containers
            .iter()
            .map(|it| it.0.clone())
            .collect())
    }

    fn images(&self) -> io::Result<Vec<(String, Vec<String>)>> {
        Ok(lock(&self.0)
            .images
            .iter()
            .map(|it| (it.clone(), Vec::new()))
            .collect())
    }

    fn image_id(&self, reference: &str) -> io::Result<Option<String>> {
        let world = lock(&self.0);
        Ok(world
            .tags
            .get(reference)
            .or(world.images.iter().find(|it| *it == reference))
            .cloned())
    }

    fn tag(&self, id: &str, reference: &str) -> io::Result<()> {
        lock(&self.0).tags.insert(reference.into(), id.into());
        Ok(())
    }

    fn remove_image(&self, id: &str) -> io::Result<()> {
        let mut world = lock(&self.0);
        if world.containers.iter().all(|it| it.0.image_id != id) {
            world.images.retain(|it| it != id);
            world.tags.retain(|_, it| it != id);
        }
        Ok(())
    }

    fn volumes(&self, _: &str) -> io::Result<Vec<PathBuf>> {
        Ok(Vec::new())
    }

    fn compose(
        &self,
        folder: &Path,
        arguments: &[&str],
        _: &Output,
        print: &mut (dyn FnMut(&str) -> io::Result<()> + Send),
    ) -> io::Result<()> {
        let mut world = lock(&self.0);
        let read = || {
            let mut config: Value =
                serde_json::from_slice(&fs::read(folder.join("compose.yaml"))?)?;
            if config["name"].is_null() {
                config["name"] = folder.file_name().unwrap().to_str().into();
            }
            io::Result::Ok(config)
        };
        match arguments {
            ["config", ..] => print(&read()?.to_string())?,
            ["pull", _, "--", services @ ..] => {
                for (service, keys) in read()?["services"].as_object().unwrap() {
                    if services.is_empty() || services.contains(&service.as_str()) {
                        let reference = docker::text(&keys["image"]);
                        let id = world
                            .registry
                            .get(&reference)
                            .ok_or(io::Error::other("manifest unknown"))?
                            .clone();
                        world.images.retain(|it| *it != id);
                        world.images.push(id.clone());
                        world.tags.insert(reference, id);
                    }
                }
            }
            ["up", options @ ..] => {
                world.up(folder, &read()?, !options.contains(&"--no-recreate"))?
            }
            ["restart", .., service] => world.restarted.push(service.to_string()),
            [_, project, "down", ..] => world.containers.retain(|it| it.0.project != *project),
            [_, _, "logs", ..] => {
                print("\x1b[2Kthe password is correct-horse, and the limit 10000")?
            }
            _ => panic!("{arguments:?}"),
        }
        Ok(())
    }
}
