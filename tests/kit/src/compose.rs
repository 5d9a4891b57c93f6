//! The engines of all Compose guests. Their projects are in memory, so no snapshot or backup has them.

use std::collections::BTreeMap;

use hearth_init_protocol::project::{Bundle, FileChanges, MISTAKE, NOTHING_NEW, Order, Source};
use hearth_init_protocol::report::{EngineReport, ProjectReport, ServiceReport, ServiceState};
use hearth_init_protocol::settings::Settings;

use crate::CommandResult;

/// Each project has the one service `web`. A Compose file with the word `invalid` is refused, and one with `sick` makes
/// that service unhealthy.
#[derive(Default)]
pub struct FakeCompose {
    /// The projects that run, by their guests' names and their own.
    pub projects: BTreeMap<(String, String), Bundle>,
    /// Whether a registry has newer images, and whether those work.
    pub new_images_work: Option<bool>,
    /// The engines have the init of 0.3.0.
    pub has_older_init: bool,
    /// The update that each guest has staged last.
    staged: BTreeMap<String, String>,
}

fn compose_file(bundle: &Bundle) -> String {
    let contents = bundle
        .files
        .get("compose.yaml")
        .and_then(|it| it.contents.clone());
    String::from_utf8_lossy(&contents.unwrap_or_default()).into_owned()
}

/// What the digested bundle `new` costs, if the app has written nothing.
fn changes(old: &Bundle, new: &Bundle) -> FileChanges {
    let mut changes = FileChanges::default();
    for (path, entry) in old.digested().files {
        let Some(bytes) = old.files[&path].contents.as_ref().map(|it| it.len() as u64) else {
            continue;
        };
        match new.files.get(&path) {
            None if !new.is_partial => changes.deleted.insert(path, bytes),
            Some(other) if other.contents != entry.contents => changes.replaced.insert(path, bytes),
            _ => None,
        };
    }
    changes
}

impl FakeCompose {
    pub(crate) fn report(&self, guest: &str) -> EngineReport {
        let mut engine = EngineReport {
            is_ready: true,
            keeps_data: !self.has_older_init,
            ..EngineReport::default()
        };
        for (_, bundle) in self.projects.iter().filter(|it| it.0.0 == guest) {
            let mut project = ProjectReport::default();
            (project.name, project.version) = (bundle.name.clone(), bundle.version.clone());
            project.services.push(ServiceReport {
                name: "web".into(),
                state: match compose_file(bundle).contains("sick") {
                    true => ServiceState::Unhealthy,
                    false => ServiceState::Healthy,
                },
                ports: vec!["8080:80/tcp".into()],
            });
            engine.projects.push(project);
        }
        engine
    }

    pub(crate) fn fails_trial(&self, guest: &str, settings: &Settings) -> bool {
        self.new_images_work == Some(false)
            && settings.update.is_some()
            && settings.update.as_ref() == self.staged.get(guest)
    }

    pub(crate) fn obey(&mut self, guest: &str, input: &[u8]) -> CommandResult {
        let order = Order::decode(input).expect("a valid order");
        let (exit_code, text) = self.carry_out(guest, order).unwrap_or_else(|why| (1, why));
        CommandResult {
            stdout: text.into(),
            stderr: b"working\n".into(),
            exit_code,
        }
    }

    fn carry_out(&mut self, guest: &str, order: Order) -> Result<(u8, String), String> {
        let key = |project: &str| (guest.to_string(), project.to_string());
        let find = |name: &str| {
            self.projects
                .get(&key(name))
                .ok_or(format!("the guest runs no project {name}"))
        };
        let cost = |new: &Bundle| {
            find(&new.name)
                .map(|old| changes(old, new))
                .unwrap_or_default()
        };
        let is_approved = match &order {
            Order::Preview(_) | Order::Change(..) if self.has_older_init => {
                return Err("the guest's init does not know this request".into());
            }
            Order::Change(bundle, approved) => {
                cost(&bundle.digested()).first_beyond(approved).is_none()
            }
            Order::Up(bundle) => self.has_older_init || cost(&bundle.digested()).is_empty(),
            _ => true,
        };
        if !is_approved {
            return Err("a file would be deleted or replaced, and no plan has said so".into());
        }
        let text = match order {
            Order::Preview(bundle) => {
                serde_json::to_string(&cost(&bundle)).expect("its keys are strings")
            }
            Order::Up(bundle) | Order::Change(bundle, _)
                if compose_file(&bundle).contains("invalid") =>
            {
                return Ok((MISTAKE, "yaml: line 1: did not find expected key".into()));
            }
            Order::Up(mut bundle) | Order::Change(mut bundle, _) => {
                if let Some(old) = find(&bundle.name).ok().filter(|_| bundle.is_partial) {
                    bundle.files = old.files.clone().into_iter().chain(bundle.files).collect();
                }
                self.projects.insert(key(&bundle.name), bundle);
                String::new()
            }
            Order::Down { project, .. } => {
                find(&project)?;
                self.projects.remove(&key(&project));
                String::new()
            }
            Order::Measure(project) => find(&project).map(|_| "3145728\n".into())?,
            Order::Restart(project, _) => find(&project).map(|_| String::new())?,
            Order::Logs { project, .. } => {
                find(&project).map(|_| format!("the log of {project}\n"))?
            }
            Order::Show(project) => {
                let source = Source {
                    file: "compose.yaml".into(),
                    text: compose_file(find(&project)?),
                    variables: Vec::new(),
                };
                serde_json::to_string(&source).expect("it has only strings")
            }
            Order::Stage { id, bundles, .. } => {
                self.staged.insert(guest.into(), id);
                if self.new_images_work.is_none() && bundles.is_empty() {
                    return Ok((NOTHING_NEW, String::new()));
                }
                "a new image for web\n".into()
            }
        };
        Ok((0, text))
    }
}
