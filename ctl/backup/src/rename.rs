//! Lets a guest's backups follow it to another name.

use std::collections::BTreeSet;

use cluster_proto::manifest::Name;
use cluster_proto::state::types::BackupRecord;
use hearth_client::edit::{Backups, EditRequest, EditWithBackups, plan_edit_with};
use hearth_client::executor::refusal;
use hearth_client::{Client, Code, Planned, Result};

use super::catalog::ownership::id_text;
use super::catalog::renamed::TAG;
use super::catalog::{Backup, Catalog};
use super::restic::ID_BATCH;
use super::store::Store;
use super::stored::Stored;

/// Plans a change of a guest. If that is a rename, its backups follow it.
///
/// # Errors
/// Those of [`plan_edit_with`].
pub fn plan_edit(client: &mut Client, request: &EditRequest) -> Result<Planned<EditWithBackups>> {
    plan_edit_with(client, request, &Repositories)
}

impl Catalog {
    /// The backups of the guest that is called `name` and has this record, without those of earlier namesakes.
    fn own<'a>(&'a self, name: &'a str, record: BackupRecord) -> Vec<&'a Backup> {
        let recorded = || Some(self.recorded(name, record)?.guest_id.clone());
        let guest_id = record.guest_id.map(id_text).or_else(recorded);
        let is_own = |it: &&Backup| it.is_own() && Some(&it.guest_id) == guest_id.as_ref();
        self.of(Some(name)).filter(is_own).collect()
    }

    /// The present name of the guest that was called `name` at `time`, if it has been renamed since.
    fn present_name(&self, name: &str, time: u64) -> Option<&str> {
        let renames = self.complete.iter().flat_map(|backup| {
            let later = backup
                .former_names
                .iter()
                .filter(|it| it.name == name && it.until >= time);
            later.map(|it| (it.until, backup.guest.as_deref()))
        });
        renames.min()?.1
    }
}

impl Stored {
    /// Gives the guests in this backup the names that they have now.
    pub(super) fn follow_renames(&mut self, catalog: &Catalog) {
        let Backup {
            guest,
            former_names,
            time,
            ..
        } = &self.backup;
        let present_name = |name: &str| match (guest, former_names.first()) {
            (Some(now), Some(first)) if first.name == name => Some(now.as_str()),
            // An earlier guest of that name must not be taken for this one.
            (Some(now), Some(first)) if now == name => Some(first.name.as_str()),
            (Some(own), _) => catalog
                .present_name(name, *time)
                .filter(|it| own != name && own != it),
            (None, _) => catalog.present_name(name, *time),
        };
        let mut policies = Vec::new();
        for guest in &mut self.site.guests {
            if let Some(name) = present_name(guest.name.as_str()).and_then(|it| Name::new(it).ok())
            {
                let policy = self.contents.policies.remove(guest.name.as_str());
                policies.extend(policy.map(|it| (name.to_string(), it)));
                guest.name = name;
            }
        }
        self.contents.policies.extend(policies);
    }
}

/// The catalog, unless the guest can have no backups there.
fn catalog(store: &Store, name: &str, record: BackupRecord) -> Result<Catalog> {
    if record == BackupRecord::NONE || store.config.repositories().is_empty() {
        return Ok(Catalog::default());
    }
    store.catalog().map_err(|error| {
        let why = text!(
            "the backups of {name} have to get its new name, and cannot be reached: {error}. Try again when they can; \
             without [backup] in the configuration, they keep the old name"
        );
        refusal(error.code, why)
    })
}

/// The repositories in a client's configuration.
struct Repositories;

impl Backups for Repositories {
    fn count(&self, client: &mut Client, name: &str, record: BackupRecord) -> Result<usize> {
        Ok(catalog(&Store::of(client)?, name, record)?
            .own(name, record)
            .len())
    }

    fn rename(
        &self,
        client: &mut Client,
        (old, new): (&str, &str),
        record: BackupRecord,
    ) -> Result<()> {
        let store = Store::of(client)?;
        let before = catalog(&store, old, record)?;
        let own = before.own(old, record);
        for repository in BTreeSet::from_iter(own.iter().map(|it| &it.repository)) {
            let here = Vec::from_iter(own.iter().filter(|it| it.repository == *repository));
            let renamed = Backup {
                guest: Some(new.into()),
                ..(**here[0]).clone()
            };
            // Numbers start at 1, so a name without backups shifts none.
            let free = before.next_number(&renamed);
            let shift = free.saturating_sub(here.iter().map(|it| it.series).min().unwrap_or(0));
            let tag = format!("{TAG}={new}:{shift}:{}", client.unix_ms());
            client.step(format!("renaming the backups of {old} in {repository}"));
            let restic = store.restic(repository)?;
            for batch in here.chunks(ID_BATCH) {
                let ids = batch.iter().map(|it| it.id.as_str());
                restic.run(&Vec::from_iter(
                    ["tag", "--add", &tag].into_iter().chain(ids),
                ))?;
            }
        }
        // restic reports success even if it could not write a tagged snapshot, or remove the former one.
        let is_left = |it: &Backup| own.iter().any(|own| own.id == it.id);
        match own.is_empty() || !store.catalog()?.of(Some(old)).any(is_left) {
        true => Ok(()),
        false => Err(Code::Failed.error(format!(
            "restic could not rename all backups of {old}: the repository must allow writing and deleting"
        ))),
    }
    }
}
