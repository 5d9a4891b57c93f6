//! The key `compose` of the configuration file, which lists the folders of a guest's projects.

use std::path::{self, Path, PathBuf};

use hearth_common::source::{Source, resolve};
use hearth_init_protocol::report::EngineReport;
use toml_edit::{Array, DocumentMut, Item};

use super::changes::ProjectChange;
use super::project::name_of;
use super::{ComposeProject, order, up};
use crate::operations::guests::lifecycle::is_stopped;
use crate::operations::load::document_of;
use crate::workflows::create::configuration::{self, tables};
use crate::workflows::kept_config;
use crate::{Client, Code, Error, Loss, Result, Text, Wait};

/// What a plan says of an [`Unsent`] project.
pub(crate) const GETS_FILES: &str = "gets the files of the project";

/// Each Compose guest's name and list.
fn lists(document: &mut DocumentMut) -> Vec<(String, &mut Array)> {
    let guests = tables(document.get_mut("guest")).into_iter();
    let lists = guests.filter_map(|table| {
        let name = table.get("name").and_then(Item::as_str)?.into();
        let container = table.get_mut("container")?.as_table_like_mut()?;
        Some((name, container.get_mut("compose")?.as_array_mut()?))
    });
    lists.collect()
}

fn own_folder(client: &Client) -> Result<PathBuf> {
    let path = &client.config().path;
    let folder = path::absolute(path)
        .map(|it| it.with_file_name(""))
        .and_then(|it| it.canonicalize());
    folder.map_err(|it| Error::file("find", path, it))
}

/// A project's folder, as the configuration names it.
pub(crate) fn folder_text(client: &Client, folder: &Path) -> Result<String> {
    let relative = folder.strip_prefix(own_folder(client)?).unwrap_or(folder);
    Ok(Path::new(".").join(relative).display().to_string())
}

/// The configuration in which the guest's list `has` the project from `folder`, or lacks it; `None` for no change.
pub(super) fn edit(
    client: &Client,
    guest: &str,
    name: &str,
    folder: Option<&Path>,
    has: bool,
) -> Result<Option<Source>> {
    let (source, base) = (Source::read(&client.config().path)?, own_folder(client)?);
    let mut document = document_of(&source)?;
    let Some((_, list)) = lists(&mut document).into_iter().find(|it| it.0 == guest) else {
        return Ok(None);
    };
    let place = |text: &str| {
        let path = resolve(&base, text);
        path.canonicalize().unwrap_or(path)
    };
    let listed = list
        .iter()
        .map(|it| place(it.as_str().unwrap_or_default()))
        .enumerate();
    let present = Vec::from_iter(listed)
        .into_iter()
        .find(|it| name_of(&it.1) == name);
    match (present, folder.filter(|_| has)) {
        (Some((_, old)), Some(new)) if old == new => return Ok(None),
        (Some((at, _)), Some(new)) => drop(list.replace(at, folder_text(client, new)?)),
        (None, Some(new)) => list.push(folder_text(client, new)?),
        (Some((at, _)), None) if !has => drop(list.remove(at)),
        _ => return Ok(None),
    }
    list.fmt();
    Ok(Some(configuration::with_text(
        &source,
        document.to_string(),
    )))
}

/// Writes what [`edit`] returns.
pub(crate) fn save(
    client: &mut Client,
    guest: &str,
    name: &str,
    folder: Option<&Path>,
    has: bool,
) -> Result<()> {
    if let Some(source) = edit(client, guest, name, folder, has)? {
        configuration::write(&source)?;
        client.uncancellable(kept_config::keep);
    }
    Ok(())
}

/// A listed project whose guest lacks its present files, or may.
pub(crate) struct Unsent {
    pub guest: String,
    project: ComposeProject,
    /// `None` if the guest does not exist yet, or its Docker does not answer.
    engine: Option<EngineReport>,
}

impl Unsent {
    /// What sending it costs, if the guest can be asked. The guest's files may be newer, from the page or an update.
    pub fn preview(&self, client: &mut Client) -> Result<Option<ProjectChange>> {
        let preview = |engine| {
            ProjectChange::preview(client, &self.guest, engine, self.project.bundle.clone())
        };
        self.engine.as_ref().map(preview).transpose()
    }

    pub fn describe(&self) -> String {
        format!("guest {}: {GETS_FILES} {}", self.guest, self.project.name())
    }
}

/// Compares the listed folders with their guests. The texts say what cannot be compared.
pub(crate) fn survey(client: &mut Client) -> Result<(Vec<Unsent>, Vec<String>)> {
    let (mut unsent, mut remarks) = (Vec::<Unsent>::new(), Vec::new());
    let mut document = document_of(&Source::read(&client.config().path)?)?;
    for (guest, list) in lists(&mut document)
        .into_iter()
        .filter(|it| !it.1.is_empty())
    {
        let (view, base) = (client.view()?, own_folder(client)?);
        let id = view.guest_named(&guest).ok();
        if id.is_some_and(|it| is_stopped(&view, it)) {
            remarks.push(format!(
                "{guest} is stopped, so its projects are not compared with their folders"
            ));
            continue;
        }
        let engine = id.and_then(|it| order::ask_engine(client, &view, it));
        let mut names = Vec::new();
        for folder in list
            .iter()
            .filter_map(|it| it.as_str())
            .map(|it| resolve(&base, it))
        {
            if id.is_some() && !folder.exists() {
                remarks.push(format!(
                    "{} is missing, so {guest} keeps that project as it is",
                    folder.display()
                ));
                continue;
            }
            let project = ComposeProject::read(client, &folder)?;
            if names.contains(&project.bundle.name) {
                let why = format!(
                    "two projects of {guest} are called {}: rename one's folder",
                    project.name()
                );
                return Err(Code::InvalidRequest.error(why));
            }
            names.push(project.bundle.name.clone());
            if !engine.iter().flat_map(|it| &it.projects).any(|it| {
                (&it.name, &it.version) == (&project.bundle.name, &project.bundle.version)
            }) {
                unsent.push(Unsent {
                    guest: guest.clone(),
                    project,
                    engine: engine.clone(),
                });
            }
        }
    }
    Ok((unsent, remarks))
}

/// Which of the projects that [`survey`] finds are sent.
pub(crate) enum Selection<'a> {
    /// Those that their guests do not run, unless a file would be lost.
    Missing,
    /// Those that a plan [describes](Unsent::describe), with its losses.
    Planned(&'a [&'a str], &'a [Loss]),
}

/// Sends projects, and returns what is left to do.
pub(crate) fn send(
    client: &mut Client,
    waits: bool,
    selection: &Selection<'_>,
) -> Result<Vec<Text>> {
    let (unsent, _) = survey(client)?;
    let mut sent = Vec::new();
    for item in &unsent {
        let (Unsent { guest, project, .. }, name) = (item, item.project.name());
        let engine = order::wait_for_engine(client, guest)?;
        let present = engine.projects.iter().find(|it| it.name == name);
        let is_selected = match selection {
            Selection::Missing => present.is_none(),
            Selection::Planned(lines, _) => lines.contains(&item.describe().as_str()),
        };
        if !is_selected || present.is_some_and(|it| it.version == project.bundle.version) {
            continue;
        }
        let preview = ProjectChange::preview(client, guest, &engine, project.bundle.clone());
        let (change, approved) = match (selection, preview) {
            (Selection::Planned(_, losses), preview) => (preview?, *losses),
            (Selection::Missing, Ok(change)) if change.is_lossless() => (change, &[][..]),
            (Selection::Missing, Err(error)) if error.code != Code::Unsupported => {
                return Err(error);
            }
            (Selection::Missing, _) => {
                client.note(text!(
                    "{name} is down in {guest}, and has files there: `hearth apply` starts it"
                ));
                continue;
            }
        };
        client.step(format!("sending {name} to {guest}"));
        change.send(client, approved)?;
        sent.push((guest, name));
    }
    let mut left = Vec::new();
    for (guest, name) in sent {
        let started = up::wait_for_services(client, guest, name, (!waits).then_some(Wait::No))?;
        left.extend((started.complete == Some(false)).then_some(started.done));
    }
    Ok(left)
}
