//! Finds the folders of a Compose guest's projects and of their volumes.

use hearth_client::guest_files::{FileKind, Tree, printable};
use hearth_client::words::listed;
use hearth_client::{Code, Result};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::restic::is_id;

const PROJECTS: &str = "/projects";
const VOLUMES: &str = "/var/lib/docker/volumes";

/// A Compose project in a backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BackupProject {
    /// Its name.
    pub name: String,
    /// The names of its volumes, as its Compose file has them, or else as Docker does.
    pub volumes: Vec<String>,
}

fn folders_in(tree: &Tree, path: &str) -> Result<Vec<String>> {
    let entries = tree.children_at(path.as_bytes())?.into_iter();
    let folders = entries.filter(|it| it.kind == FileKind::Folder && !it.name.starts_with(b"."));
    Ok(folders.map(|it| printable(&it.name)).collect())
}

/// The projects of a container guest, if it is a Compose guest.
pub fn projects(tree: &Tree) -> Result<Vec<BackupProject>> {
    let volumes = folders_in(tree, VOLUMES)?;
    let names = folders_in(tree, PROJECTS)?;
    // Compose calls a volume PROJECT_NAME, and one project's name may begin with another's.
    let owner = |volume: &str| {
        names
            .iter()
            .filter(|it| volume.starts_with(&format!("{it}_")))
            .max_by_key(|it| it.len())
    };
    let project = |name: &String| {
        let own = volumes.iter().filter(|it| owner(it) == Some(name));
        let mut own = Vec::from_iter(own.map(|it| it[name.len() + 1..].into()));
        // A `name` in the Compose file gives them another prefix. Anonymous volumes have a digest for a name.
        if own.is_empty() {
            own.extend(
                volumes
                    .iter()
                    .filter(|it| owner(it).is_none() && !is_id(it))
                    .cloned(),
            );
        }
        BackupProject {
            name: name.clone(),
            volumes: own,
        }
    };
    Ok(names.iter().map(project).collect())
}

/// The path of a project's folder, or of one of its volumes.
pub fn folder(tree: &Tree, project: &str, volume: Option<&str>) -> Result<String> {
    let all = projects(tree)?;
    let Some(found) = all.iter().find(|it| it.name == project) else {
        return Err(missing(
            "Compose project",
            project,
            all.into_iter().map(|it| it.name).collect(),
        ));
    };
    let Some(volume) = volume else {
        return Ok(format!("{PROJECTS}/{project}"));
    };
    // One that is external, or has a `name` of its own, goes by that.
    let (present, names) = (
        folders_in(tree, VOLUMES)?,
        [format!("{project}_{volume}"), volume.into()],
    );
    match names.iter().find(|it| present.contains(it)) {
        Some(name) => Ok(format!("{VOLUMES}/{name}/_data")),
        None => Err(missing(
            "volume of that project",
            volume,
            found.volumes.clone(),
        )),
    }
}

fn missing(kind: &str, name: &str, present: Vec<String>) -> hearth_client::Error {
    let others = if present.is_empty() {
        "none".into()
    } else {
        listed(&present, "and")
    };
    Code::NotFound.error(format!(
        "{name} is no {kind} in this backup, which has {others}"
    ))
}
