//! Decides which volumes and networks are deleted with a project.
//!
//! Docker's label only tells which project created one. Since then it may have become external, or another project may
//! have begun to use it. So the files and containers of all projects are consulted too, and a doubt keeps it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fmt, fs, io, process};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Engine;
use super::docker::{Container, Docker, text};
use super::output::Output;
use super::store::{Project, RUNNING_OR_DOWN};

/// Records what a project owns without its label: its anonymous volumes, and what deleted projects have left to it.
const ADOPTED: &str = "adopted";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Resource {
    Volume(String),
    Network(String),
}

impl Resource {
    /// How to delete it once its project is gone.
    fn removal_advice(&self) -> String {
        let (kind, name) = match self {
            Self::Volume(name) => ("volume", name),
            Self::Network(name) => ("network", name),
        };
        format!("If nothing needs it, run `hearth guest exec GUEST -- docker {kind} rm {name}`")
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Volume(name) => write!(formatter, "the volume {name}"),
            Self::Network(name) => write!(formatter, "the network {name}"),
        }
    }
}

/// The resources that a project's files declare.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Declarations {
    own: BTreeSet<Resource>,
    external: BTreeSet<Resource>,
}

impl Declarations {
    /// Those in the output of Compose's `config`.
    pub fn parse(config: &Value) -> Self {
        let mut declarations = Self::default();
        declarations.add(config);
        declarations
    }

    fn add(&mut self, config: &Value) {
        for (section, resource) in SECTIONS {
            for (_, keys) in entries(&config[section]) {
                let set = match keys["external"] == true {
                    true => &mut self.external,
                    false => &mut self.own,
                };
                set.insert(resource(text(&keys["name"])));
            }
        }
    }

    fn contains(&self, resource: &Resource) -> bool {
        self.own.contains(resource) || self.external.contains(resource)
    }
}

/// What Compose can tell about a project's declarations.
struct Reading {
    declared: Declarations,
    /// All that it declares external is known, even what no service uses.
    knows_external: bool,
    /// All that its services can use is known, in any profile.
    knows_used: bool,
}

/// A top-level key of a Compose file, and the kind of resource that it declares.
type Section = (&'static str, fn(String) -> Resource);
const SECTIONS: [Section; 2] = [
    ("volumes", Resource::Volume),
    ("networks", Resource::Network),
];

fn entries(map: &Value) -> impl Iterator<Item = (&String, &Value)> {
    map.as_object().into_iter().flatten()
}

/// A Compose file with one service that uses all volumes and networks of `config`, so that Compose resolves them.
fn probe_file(compose_name: &str, config: &Value) -> Value {
    let mount = |(key, _): (&String, _)| json!({"type": "volume", "source": key, "target": format!("/{key}")});
    let service = json!({
        "image": "probe",
        "volumes": Vec::from_iter(entries(&config["volumes"]).map(mount)),
        "networks": Vec::from_iter(entries(&config["networks"]).map(|it| it.0)),
    });
    let mut file = json!({"name": compose_name, "services": {"probe": service}});
    for (section, _) in SECTIONS {
        for (key, keys) in entries(&config[section]) {
            file[section][key] =
                json!({"name": keys["name"], "external": keys["external"] == true});
        }
    }
    file
}

/// A resource that a project has created or adopted.
pub struct Owned {
    pub resource: Resource,
    /// Where a volume's files are.
    pub folder: Option<PathBuf>,
    /// Why it outlives the project, if it does.
    pub kept_because: Option<String>,
    /// The other projects that declare it as their own, and so adopt it.
    heirs: Vec<String>,
}

impl Owned {
    fn new(resource: Resource, folder: Option<PathBuf>) -> Self {
        Self {
            resource,
            folder,
            kept_because: None,
            heirs: Vec::new(),
        }
    }

    fn is_used_by(&self, container: &Container) -> bool {
        match &self.resource {
            Resource::Volume(_) => self.folder.iter().any(|it| container.mounts.contains(it)),
            Resource::Network(name) => container.networks.contains(name),
        }
    }

    fn keep(&mut self, reason: String) {
        self.kept_because.get_or_insert(reason);
    }
}

impl<D: Docker> Engine<D> {
    /// What a project owns, and what of that must be kept when it is deleted.
    pub(super) fn resources_of(&self, project: &Project) -> io::Result<Vec<Owned>> {
        let mut owned = self.created_or_adopted(project)?;
        let Reading {
            declared,
            knows_external,
            ..
        } = self.read_declarations(project);
        let mut unreadable = None;
        for it in &mut owned {
            if declared.external.contains(&it.resource) {
                it.keep("it is external".into());
            }
        }
        for name in self.store.names()?.iter().filter(|it| **it != project.name) {
            let Some(other) = self.store.first(name, &RUNNING_OR_DOWN)? else {
                continue;
            };
            let Reading {
                declared,
                knows_used,
                ..
            } = self.read_declarations(&other);
            let adopted = self.adopted(name)?;
            if !knows_used {
                unreadable = Some(other.name);
            }
            for it in &mut owned {
                if declared.contains(&it.resource) || adopted.contains(&it.resource) {
                    it.keep(format!("{name} uses it"));
                }
                if declared.own.contains(&it.resource) {
                    it.heirs.push(name.clone());
                }
            }
        }
        let mut containers = self.docker.containers()?;
        containers.retain(|it| it.project != project.compose_name);
        let anonymous = self.anonymous_volumes(project)?;
        for it in &mut owned {
            if let Some(user) = containers.iter().find(|container| it.is_used_by(container)) {
                it.keep(format!("{} uses it", user.project));
            }
            let is_known = declared.own.contains(&it.resource) || anonymous.contains(&it.resource);
            let advice = it.resource.removal_advice();
            if !knows_external && !is_known {
                it.keep(format!(
                    "Compose cannot tell whether it is external. {advice}"
                ));
            }
            let is_named_volume =
                matches!(it.resource, Resource::Volume(_)) && !anonymous.contains(&it.resource);
            if let Some(other) = unreadable.as_ref().filter(|_| is_named_volume) {
                it.keep(format!(
                    "Compose cannot read the files of {other}, which may use it. {advice}"
                ));
            }
            if declared.external.contains(&it.resource) {
                it.heirs.clear();
            }
        }
        Ok(owned)
    }

    fn created_or_adopted(&self, project: &Project) -> io::Result<Vec<Owned>> {
        let mut adopted = self.adopted(&project.name)?;
        adopted.extend(self.anonymous_volumes(project)?);
        let volumes = self.docker.volumes()?.into_iter().map(|it| {
            let volume = Owned::new(Resource::Volume(it.name), Some(it.folder));
            (it.project, volume)
        });
        let networks = self.docker.networks()?.into_iter();
        let networks =
            networks.map(|it| (it.project, Owned::new(Resource::Network(it.name), None)));
        let owned = volumes.chain(networks).filter(|(creator, it)| {
            *creator == project.compose_name || adopted.contains(&it.resource)
        });
        Ok(owned.map(|it| it.1).collect())
    }

    /// What a project declared when it was sent, and what its files declare now.
    fn read_declarations(&self, project: &Project) -> Reading {
        let folder = self.store.folder(&project.name);
        let read = |global_options, options| {
            self.config(&folder, global_options, options, &Output::silent())
                .ok()
        };
        // Compose 2.26 leaves out what no active service uses, unless it is told to leave variables as they are.
        let (all_profiles, literal) = (
            read(&["--profile=*"], &[]),
            read(&[], &["--no-interpolate"]),
        );
        let (mut knows_used, mut knows_external) = (all_profiles.is_some(), literal.is_some());
        let resolved = all_profiles.or_else(|| read(&[], &[])).unwrap_or_default();
        let mut declared = project.declarations.clone();
        declared.add(&resolved);
        if let Some(literal) = literal {
            declared.add(&literal);
            let mut unresolved = Value::Null;
            for (section, _) in SECTIONS {
                for (key, keys) in entries(&literal[section]) {
                    if text(&keys["name"]).contains('$') && resolved[section][key].is_null() {
                        // The probe lacks the variables of included files, so it can only add to what is kept.
                        knows_external &= keys["external"] != true;
                        unresolved[section][key] = keys.clone();
                    }
                }
            }
            knows_used = unresolved.is_null()
                || self
                    .probe(project, &unresolved)
                    .map(|it| declared.add(&it))
                    .is_ok();
        }
        Reading {
            declared,
            knows_external,
            knows_used,
        }
    }

    /// Has Compose resolve the names in `config` with a project's variables.
    fn probe(&self, project: &Project, config: &Value) -> io::Result<Value> {
        // A plan gets here without the engine's lock.
        let path = self.shared.join(format!("probe-{}.json", process::id()));
        fs::write(&path, probe_file(&project.compose_name, config).to_string())?;
        let options = ["--project-directory=.", "--file", &path.to_string_lossy()];
        let resolved = self.config(
            &self.store.folder(&project.name),
            &options,
            &[],
            &Output::silent(),
        );
        fs::remove_file(&path)?;
        resolved
    }

    fn adopted(&self, name: &str) -> io::Result<BTreeSet<Resource>> {
        self.store.record(name, ADOPTED)
    }

    fn adopt(&self, name: &str, resources: BTreeSet<Resource>) -> io::Result<()> {
        let adopted = &self.adopted(name)? | &resources;
        self.store.set_record(name, ADOPTED, &adopted)
    }

    /// The anonymous volumes that a project's containers have, or have had.
    fn anonymous_volumes(&self, project: &Project) -> io::Result<BTreeSet<Resource>> {
        let (adopted, containers) = (self.adopted(&project.name)?, self.containers_of(project)?);
        let mut anonymous = BTreeSet::new();
        for volume in self.docker.volumes()? {
            let resource = Resource::Volume(volume.name);
            let is_mounted = containers
                .iter()
                .any(|it| it.mounts.contains(&volume.folder));
            if volume.is_anonymous
                && (is_mounted || adopted.contains(&resource))
                && !project.declarations.external.contains(&resource)
            {
                anonymous.insert(resource);
            }
        }
        Ok(anonymous)
    }

    /// Only a container knows its anonymous volumes, so this comes before any container is removed.
    pub(super) fn record_anonymous_volumes(&self, project: &Project) -> io::Result<()> {
        self.adopt(&project.name, self.anonymous_volumes(project)?)
    }

    /// Deletes a resource, or says why it is kept. The project's containers must be gone.
    pub(super) fn release(&self, owned: &Owned) -> io::Result<()> {
        let resource = &owned.resource;
        let reason = match &owned.kept_because {
            Some(reason) => reason.clone(),
            None => match self.docker.remove(resource) {
                Err(why) if why.kind() == io::ErrorKind::ResourceBusy => why.to_string(),
                result => return result,
            },
        };
        self.output
            .say(&format!("warning: {resource} is kept: {reason}"));
        for heir in &owned.heirs {
            // A full disk must not keep a project from being deleted. The resource then outlives its heir too.
            let _ = self.adopt(heir, [resource.clone()].into());
        }
        Ok(())
    }
}
