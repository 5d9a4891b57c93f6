//! Docker and Compose for the tests.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use serde_json::{Value, json};

use super::docker::{self, Container, Docker, Network, RestartPolicy, Run, Volume};
use super::output::Output;
use super::resources::Resource;
use crate::support::lock;

/// A Docker whose Compose files are JSON. A service with `"fails": true` cannot start, and one whose image has the ID
/// `bad` exits at once. Its `mounts` are read-only, its `writes` are not, and `"anonymous": true` gives it a volume.
/// `named` lists the other volumes that it mounts, and `networks` its networks, both by their keys. A service with
/// `profiles` is inactive, and one with `"scale": 0` has no container.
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
    pub volumes: Vec<Volume>,
    pub networks: Vec<Network>,
    pub created: u32,
    pub restarted: Vec<String>,
    /// The services whose containers were stopped, in that order.
    pub stopped: Vec<String>,
}

/// Docker has one tag for all spellings of a reference.
fn tag_of(reference: &str) -> &str {
    reference
        .trim_start_matches("docker.io/library/")
        .trim_end_matches(":latest")
}

fn volume(name: &str, labels: Value) -> Volume {
    Volume::parse(
        &json!({"Name": name, "Mountpoint": format!("/nonexistent/{name}"), "Labels": labels}),
    )
}

/// Like Compose 2.26, this leaves out the volumes and networks that no active service uses. It replaces `$X` by `x`.
fn resolve(mut config: Value, has_all_profiles: bool) -> Value {
    let services = config["services"].as_object_mut().unwrap();
    services.retain(|_, keys| has_all_profiles || keys["profiles"].is_null());
    for section in ["volumes", "networks"] {
        let services = config["services"].as_object().unwrap().values();
        let uses = services.flat_map(|it| {
            docker::items(&it[section])
                .chain(docker::items(&it["named"]).filter(|_| section == "volumes"))
        });
        let used = Vec::from_iter(uses.map(|it| docker::text(it.get("source").unwrap_or(it))));
        if let Some(entries) = config[section].as_object_mut() {
            entries.retain(|key, _| used.contains(key));
        }
    }
    serde_json::from_str(&config.to_string().replace("$X", "x")).unwrap()
}

impl World {
    fn is_in_use(&self, volume: &Volume) -> bool {
        self.containers
            .iter()
            .any(|it| it.0.mounts.contains(&volume.folder))
    }

    fn require_free(&self, name: &str) -> io::Result<()> {
        match self.containers.iter().any(|it| it.0.name == name) {
            true => Err(io::Error::other(format!(
                "the name {name} is already in use"
            ))),
            false => Ok(()),
        }
    }

    fn container(&mut self, id: &str) -> &mut Container {
        &mut self
            .containers
            .iter_mut()
            .find(|it| it.0.id == id)
            .unwrap()
            .0
    }

    /// The volume of the container that is `replaced`, or a new one.
    fn anonymous_volume(&mut self, replaced: Option<&Container>) -> Volume {
        let is_inherited =
            |volume: &&Volume| replaced.is_some_and(|it| it.mounts.contains(&volume.folder));
        if let Some(volume) = self.volumes.iter().find(is_inherited) {
            return volume.clone();
        }
        // Docker 26 does not label it.
        let volume = volume(&format!("{:064x}", self.created), Value::Null);
        self.volumes.push(volume.clone());
        volume
    }

    fn up(&mut self, folder: &Path, config: &Value, recreates: bool) -> io::Result<()> {
        let is_orphan = |it: &Container| {
            config["name"] == it.project && config["services"][&it.service].is_null()
        };
        self.containers.retain(|it| !is_orphan(&it.0));
        for keys in config["volumes"]
            .as_object()
            .into_iter()
            .flat_map(|it| it.values())
        {
            let name = docker::text(&keys["name"]);
            if keys["external"] != true && self.volumes.iter().all(|it| it.name != name) {
                let labels = json!({"com.docker.compose.project": config["name"]});
                self.volumes.push(volume(&name, labels));
            }
        }
        for (_, keys) in config["networks"].as_object().into_iter().flatten() {
            let (name, project) = (docker::text(&keys["name"]), docker::text(&config["name"]));
            if keys["external"] != true && self.networks.iter().all(|it| it.name != name) {
                self.networks.push(Network { name, project });
            }
        }
        for (service, keys) in config["services"].as_object().unwrap() {
            if keys["scale"] == 0 {
                continue;
            }
            let (project, image_id) = (
                docker::text(&config["name"]),
                self.tags[tag_of(keys["image"].as_str().unwrap())].clone(),
            );
            let at = self
                .containers
                .iter()
                .position(|it| (&it.0.project, &it.0.service) == (&project, service));
            let is_outdated =
                |it: &(Container, Value)| recreates && (it.1 != *keys || it.0.image_id != image_id);
            if at.is_none_or(|it| is_outdated(&self.containers[it])) {
                let replaced = at.map(|it| self.containers.remove(it).0);
                self.created += 1;
                let name = keys["container_name"]
                    .as_str()
                    .map_or(format!("{project}-{service}-1"), String::from);
                self.require_free(&name)?;
                let mut container = Container {
                    id: self.created.to_string(),
                    name,
                    restart_policy: RestartPolicy {
                        name: "always".into(),
                        max_retries: 0,
                    },
                    writable: docker::items(&keys["writes"])
                        .map(|it| folder.join(docker::text(it)))
                        .collect(),
                    project: project.clone(),
                    service: service.clone(),
                    dependencies: docker::items(&keys["depends_on"])
                        .map(docker::text)
                        .collect(),
                    image: docker::text(&keys["image"]),
                    image_id,
                    mounts: docker::items(&keys["mounts"])
                        .map(|it| folder.join(docker::text(it)))
                        .collect(),
                    ..Container::default()
                };
                let name_of =
                    |section: &str, key| docker::text(&config[section][docker::text(key)]["name"]);
                for key in docker::items(&keys["named"]) {
                    container
                        .mounts
                        .push(volume(&name_of("volumes", key), Value::Null).folder);
                }
                for key in docker::items(&keys["networks"]) {
                    container.networks.push(name_of("networks", key));
                }
                if keys["anonymous"] == true {
                    container
                        .mounts
                        .push(self.anonymous_volume(replaced.as_ref()).folder);
                }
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
            .get(tag_of(reference))
            .or(world.images.iter().find(|it| *it == reference))
            .cloned())
    }

    fn tag(&self, id: &str, reference: &str) -> io::Result<()> {
        lock(&self.0)
            .tags
            .insert(tag_of(reference).into(), id.into());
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

    fn stop(&self, id: &str) -> io::Result<()> {
        let mut world = lock(&self.0);
        let container = world.container(id);
        container.run = Run::Exited { has_failed: true };
        let service = container.service.clone();
        world.stopped.push(service);
        Ok(())
    }

    fn rename(&self, id: &str, name: &str) -> io::Result<()> {
        let mut world = lock(&self.0);
        world.require_free(name)?;
        world.container(id).name = name.into();
        Ok(())
    }

    fn set_restart_policy(&self, id: &str, policy: &RestartPolicy) -> io::Result<()> {
        lock(&self.0).container(id).restart_policy = policy.clone();
        Ok(())
    }

    fn volumes(&self) -> io::Result<Vec<Volume>> {
        Ok(lock(&self.0).volumes.clone())
    }

    fn networks(&self) -> io::Result<Vec<Network>> {
        Ok(lock(&self.0).networks.clone())
    }

    fn remove_containers(&self, project: &str) -> io::Result<()> {
        lock(&self.0)
            .containers
            .retain(|it| it.0.project != project);
        Ok(())
    }

    fn remove(&self, resource: &Resource) -> io::Result<()> {
        let mut world = lock(&self.0);
        let name = match resource {
            Resource::Volume(name) => name.as_str(),
            // A stopped container does not protect its networks.
            Resource::Network(name) => {
                world.networks.retain(|it| it.name != *name);
                return Ok(());
            }
        };
        if world
            .volumes
            .iter()
            .any(|it| it.name == name && world.is_in_use(it))
        {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        world.volumes.retain(|it| it.name != name);
        Ok(())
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
            ["config", _, "--no-interpolate"] => {
                let config = read()?;
                let mut volumes = config["volumes"].as_object().into_iter().flatten();
                if volumes.any(|it| it.1["external"].is_string()) {
                    return Err(io::Error::other("external must be a boolean or mapping"));
                }
                print(&config.to_string())?;
            }
            ["--profile=*", "config", _] => print(&resolve(read()?, true).to_string())?,
            ["--project-directory=.", "--file", path, "config", _] => {
                print(&resolve(serde_json::from_slice(&fs::read(path)?)?, false).to_string())?;
            }
            ["config", _] => {
                let mut config = resolve(read()?, false);
                for keys in config["services"].as_object_mut().unwrap().values_mut() {
                    let bind =
                        |it| json!({"type": "bind", "source": folder.join(docker::text(it))});
                    keys["volumes"] = docker::items(&keys["writes"]).map(bind).collect();
                }
                print(&config.to_string())?;
            }
            ["pull", _, "--", services @ ..] => {
                for (service, keys) in read()?["services"].as_object().unwrap() {
                    if services.is_empty() || services.contains(&service.as_str()) {
                        let reference = tag_of(&docker::text(&keys["image"])).to_owned();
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
            ["up", options @ ..] => world.up(
                folder,
                &resolve(read()?, false),
                !options.contains(&"--no-recreate"),
            )?,
            ["restart", .., service] => world.restarted.push(service.to_string()),
            [_, _, "logs", ..] => {
                print("\x1b[2Kthe password is correct-horse, and the limit 10000")?
            }
            _ => panic!("{arguments:?}"),
        }
        Ok(())
    }
}
