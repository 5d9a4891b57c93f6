//! Leaves a container's new image to an [update](crate::update), which takes a snapshot and can go back.
//!
//! The rest of `apply` reads the configuration with the images that the guests have. The updates come after it, so that
//! a new image starts with the settings that were changed together with it.

use cluster_proto::state::types::Manager;
use hearth_common::source::Source;
use hearth_pack::container::ENGINE_ARCHIVE;
use toml_edit::{Item, TableLike, value};

use super::managers::may_take;
use super::step::ObjectKind;
use super::types::PlannedChange;
use crate::cluster::standalone::find_guest;
use crate::operations::containers::definition::settings_of;
use crate::operations::containers::templates;
use crate::operations::firmware::download::unless_lost;
use crate::operations::load::document_of;
use crate::plan::executor::stale_plan;
use crate::workflows::create::configuration::{self, put, tables};
use crate::workflows::update::{UpdateRequest, plan_update};
use crate::{Client, ClusterView, Loss, LossKind, Plan as _, Planned, Result, Text};

/// A guest whose `image` stands for another digest than the one that it runs.
#[derive(Clone)]
pub struct ImageUpdate {
    /// Its name in the configuration.
    pub name: String,
    /// Its name in the cluster, until it is renamed.
    present_name: String,
    reference: String,
    digest: String,
}

/// Finds those guests. If there are any, it also returns the configuration with their present images.
pub fn find(client: &mut Client, view: &ClusterView) -> Result<(Vec<ImageUpdate>, Option<Source>)> {
    let source = Source::read(&client.config().path)?;
    let (mut document, mut updates) = (document_of(&source)?, Vec::new());
    for table in tables(document.get_mut("guest")) {
        let text = |key| table.get(key).and_then(Item::as_str);
        let found = ["name", "was"]
            .into_iter()
            .find_map(|key| find_guest(&view.state, text(key)?));
        let guest = found
            .map(|it| it.0)
            .filter(|it| may_take(Manager::File, view.state.manager(*it)));
        let (Some(guest), Some(name), Some(reference)) = (guest, text("name"), image_of(table))
        else {
            continue;
        };
        let Some(present) = unless_lost(settings_of(client, view, guest))?.flatten() else {
            continue;
        };
        // As long as the reference stays, the lock pins its digest.
        if present.reference == reference {
            continue;
        }
        let digest = templates::resolve(client, reference)?;
        if digest != present.digest {
            updates.push(ImageUpdate {
                name: name.into(),
                present_name: view.guest_name(guest),
                reference: reference.into(),
                digest,
            });
            set_image(table, &present.reference);
        }
    }
    let held =
        (!updates.is_empty()).then(|| configuration::with_text(&source, document.to_string()));
    Ok((updates, held))
}

fn image_of(guest: &dyn TableLike) -> Option<&str> {
    let container = guest.get("container")?;
    let engine = container.get("compose").map(|_| ENGINE_ARCHIVE);
    container
        .get("image")
        .unwrap_or(container)
        .as_str()
        .or(engine)
}

fn set_image(guest: &mut dyn TableLike, reference: &str) {
    match guest.get_mut("container").and_then(Item::as_table_like_mut) {
        Some(container) => put(container, "image", &value(reference)),
        None => put(guest, "container", &value(reference)),
    }
}

impl ImageUpdate {
    /// Its line in a plan.
    pub fn change(&self) -> PlannedChange {
        self.line(format!(
            "is updated to {} ({})",
            self.reference, self.digest
        ))
    }

    fn line(&self, text: impl Into<Text>) -> PlannedChange {
        PlannedChange {
            kind: ObjectKind::Guest,
            name: self.name.clone(),
            change: text!("guest {}: ", self.name) + text,
            at_next_start: false,
        }
    }

    fn plan_for(&self, client: &mut Client, name: &str) -> Result<Planned<UpdateRequest>> {
        let request = UpdateRequest {
            container: Some(self.reference.clone()),
            digest: Some(self.digest.clone()),
            is_from_file: true,
            ..UpdateRequest::new(name)
        };
        plan_update(client, &request)
    }

    /// Makes the update's checks, and returns its steps and losses.
    pub fn preview(&self, client: &mut Client) -> Result<(Vec<PlannedChange>, Vec<Loss>)> {
        let plan = self.plan_for(client, &self.present_name)?;
        let steps = plan.steps.iter().map(|it| self.line(it));
        Ok((
            [self.change()].into_iter().chain(steps).collect(),
            plan.destroys,
        ))
    }

    /// Plans again, since `apply` may have renamed or started the guest, and returns what was done.
    pub fn run(&self, client: &mut Client, approved: &[Loss]) -> Result<Text> {
        let plan = self.plan_for(client, &self.name)?;
        let is_approved = |loss: &Loss| approved.iter().any(|it| it.snapshots == loss.snapshots);
        let mut deleted = plan
            .destroys
            .iter()
            .filter(|it| it.kind == LossKind::Snapshot);
        if let Some(loss) = deleted.find(|it| !is_approved(it)) {
            return Err(stale_plan(loss));
        }
        Ok(plan.execute(client)?.done)
    }
}
