//! All that happens to a project's new files before anything changes: Compose checks them, and images are pulled.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use hearth_init_protocol::project::{Bundle, Files, MAX_PROJECTS};
use serde_json::Value;

use super::docker::{Docker, items, text};
use super::files::Folder;
use super::output::Output;
use super::resources::Declarations;
use super::store::{INSTALLED, Project};
use super::{Engine, variables};
use crate::storage::tree;

/// Projects are checked in folders below this one.
pub const CANDIDATES: &str = "candidates";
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
        "\nFor a registry without HTTPS, write {\"insecure-registries\": [\"HOST:PORT\"]} into daemon.json, and run `hearth \
         guest set GUEST --file /etc/docker/daemon.json=daemon.json --restart`",
    ),
];

/// An error that is the user's to correct.
fn mistake(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

impl<D: Docker> Engine<D> {
    /// Has Compose check a project in a folder of its own, and pulls the images that are missing.
    pub(super) fn prepare(&self, mut bundle: Bundle) -> io::Result<(Project, Bundle)> {
        let name = bundle.name.clone();
        let old = self.written_files(&name)?;
        if std::mem::take(&mut bundle.is_partial) {
            bundle.files = self
                .installed_files(&name)?
                .into_iter()
                .chain(bundle.files)
                .collect();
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
            writable: self.writable_mounts(&config),
            declarations: Declarations::parse(&config),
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

    /// Compose's model of the project in `folder`. The `global_options` go before the subcommand.
    pub(super) fn config(
        &self,
        folder: &Path,
        global_options: &[&str],
        options: &[&str],
        output: &Output,
    ) -> io::Result<Value> {
        let mut json = String::new();
        let mut collect = |line: &str| {
            json += line;
            Ok(())
        };
        let arguments = [global_options, &["config", "--format=json"], options].concat();
        self.docker
            .compose(folder, &arguments, output, &mut collect)?;
        Ok(serde_json::from_str(&json)?)
    }

    fn read_config(&self, folder: &Path, name: &str) -> io::Result<Value> {
        self.config(folder, &[], &[], &self.output)
            .map_err(|error| {
                let why = error
                    .to_string()
                    .replace(&format!("{}/", folder.display()), "");
                mistake(format!(
                    "Compose refuses the files of {name}, so nothing has changed:\n{why}"
                ))
            })
    }

    /// Finds what Compose would notice only after it has stopped something, or not at all.
    fn refuse_conflicts(&self, project: &Project, config: &Value) -> io::Result<()> {
        let Project {
            name, compose_name, ..
        } = project;
        let refuse = |why: String| Err(mistake(format!("{why}. Nothing has changed")));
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
            let wants_its_name =
                |it: &String| config["services"][it]["container_name"] == other.name;
            if project.images.keys().any(wants_its_name) {
                return refuse(format!(
                    "the service {} of {} has the container name {} already. Choose another `container_name`",
                    other.service, other.project, other.name
                ));
            }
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
}
