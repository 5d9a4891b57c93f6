//! Asks a guest which of its files a project's new ones would delete or replace, and describes that for a plan.

use std::collections::BTreeMap;

use hearth_common::plural::counted;
use hearth_init_protocol::project::{Bundle, FileChanges, Order};
use hearth_init_protocol::report::EngineReport;
use hearth_pack::Size;

use super::order;
use crate::operations::containers::plain_line;
use crate::plan::executor::{refusal, stale_plan};
use crate::{Client, Code, Error, Loss, LossKind, Result, Text};

/// The most files that one line of a plan names.
const MAX_NAMED_FILES: usize = 50;
/// How the init of 0.3.0 begins to say that it has never had a project.
const NO_SUCH_PROJECT: &str = "the guest runs no project ";

/// A project's new files, and what they cost in its guest.
pub(crate) struct ProjectChange {
    guest: String,
    bundle: Bundle,
    files: FileChanges,
}

impl ProjectChange {
    /// Fails with [`Code::Unsupported`] if the guest's init would delete files without naming them.
    pub fn preview(
        client: &mut Client,
        guest: &str,
        engine: &EngineReport,
        bundle: Bundle,
    ) -> Result<Self> {
        let files = if engine.keeps_data {
            let json = order::run(client, guest, &Order::Preview(bundle.digested()))?.1;
            serde_json::from_str(&json).map_err(|_| {
                Code::Damaged.error(format!("the engine of {guest} has sent an invalid answer"))
            })?
        } else if is_new_or_unchanged(client, guest, engine, &bundle)? {
            FileChanges::default()
        } else {
            let danger = format!(
                "could delete the data of {} when it gets new files",
                bundle.name
            );
            return Err(older_init(guest, &danger));
        };
        Ok(Self {
            guest: guest.into(),
            bundle,
            files,
        })
    }

    pub fn is_lossless(&self) -> bool {
        self.files.is_empty()
    }

    pub fn losses(&self) -> Vec<Loss> {
        let kinds = [
            ("deletes", &self.files.deleted),
            ("replaces", &self.files.replaced),
        ];
        let loss = |(verb, files): (&str, &BTreeMap<String, u64>)| {
            let (guest, name) = (&self.guest, &self.bundle.name);
            let count = counted(files.len() as u64, "file");
            let text = format!(
                "{guest} has {name} already, and this {verb} {count} of it: {}",
                list(files)
            );
            Loss::new(LossKind::Rollback, guest, text)
        };
        kinds
            .into_iter()
            .filter(|it| !it.1.is_empty())
            .map(loss)
            .collect()
    }

    /// What a plan says if the files are replaced outside an update.
    pub fn advice(&self) -> Option<Text> {
        let guest = &self.guest;
        let text = text!(
            "no snapshot is taken. If an image changes, prefer `hearth guest update {guest} --compose FOLDER`"
        );
        (!self.is_lossless()).then_some(text)
    }

    /// Sends the files, if the `approved` losses name the same ones. The guest makes no further changes.
    pub fn send(self, client: &mut Client, approved: &[Loss]) -> Result<()> {
        let is_approved = |loss: &Loss| approved.iter().any(|it| it.text == loss.text);
        if let Some(loss) = self.losses().iter().find(|it| !is_approved(it)) {
            return Err(stale_plan(loss));
        }
        let order = match self.is_lossless() {
            true => Order::Up(self.bundle),
            false => Order::Change(self.bundle, self.files),
        };
        order::run(client, &self.guest, &order).map(drop)
    }
}

fn is_new_or_unchanged(
    client: &mut Client,
    guest: &str,
    engine: &EngineReport,
    bundle: &Bundle,
) -> Result<bool> {
    if let Some(running) = engine.projects.iter().find(|it| it.name == bundle.name) {
        return Ok(running.version == bundle.version && bundle.replace.is_empty());
    }
    // The report lacks the projects that are down.
    match order::run(client, guest, &Order::Show(bundle.name.clone())) {
        Ok(_) => Ok(false),
        Err(error) if error.message.starts_with(NO_SUCH_PROJECT) => Ok(true),
        Err(error) => Err(error),
    }
}

/// The refusal for a guest that still has the init of 0.3.0.
pub(super) fn older_init(guest: &str, danger: &str) -> Error {
    let why = text!(
        "{guest} has an older init, which {danger}. `hearth guest update {guest} --init-only` gives it the new one, \
         and keeps its images"
    );
    refusal(Code::Unsupported, why)
}

fn list(files: &BTreeMap<String, u64>) -> String {
    let describe =
        |(path, bytes): (&String, &u64)| format!("{} ({})", plain_line(path), Size(*bytes));
    let mut text = Vec::from_iter(files.iter().take(MAX_NAMED_FILES).map(describe)).join(", ");
    if files.len() > MAX_NAMED_FILES {
        text += &format!(" and {} more", files.len() - MAX_NAMED_FILES);
    }
    text
}
