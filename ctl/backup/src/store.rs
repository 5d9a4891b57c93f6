//! A cluster's repositories. What is done here needs neither the boards nor their key.

use std::collections::BTreeMap;

use hearth_client::backup_schedule::REPAIR_ADVICE;
use hearth_client::{Client, Code, Environment, Error, Result};
use hearth_pack::backup::{BackupConfig, BackupPolicy, RepositoryConfig};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::ownership::{ClusterIdentity, ambiguity, describe_clusters};
use super::catalog::{Backup, Catalog, Selection};
use super::record::noting_damage;
use super::restic::Restic;
use super::stored::Stored;

/// The repositories that a configuration names.
#[derive(Clone)]
pub struct Store {
    /// The repositories, and each guest's retention.
    pub config: BackupConfig,
    /// The cluster on whose behalf they are read. `None` is for repositories that hold only one cluster's backups.
    pub cluster: Option<ClusterIdentity>,
    /// The name or ID of another cluster, whose backups are meant instead.
    pub from_cluster: Option<String>,
    /// For progress, cancellation and the time.
    pub environment: Environment,
}

/// Complete backups, by guest and then oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BackupList {
    /// The backups.
    pub backups: Vec<Backup>,
    /// The `guest_id` of each guest that exists, by name, if the cluster was asked.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub present: BTreeMap<String, String>,
}

/// Lists the backups of one guest, or all.
///
/// # Errors
/// Those of [`Store::list`].
pub fn list(client: &mut Client, guest: Option<&str>) -> Result<BackupList> {
    Store::of(client)?.list(guest)
}

impl Store {
    /// The repositories of a client's cluster.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub fn of(client: &mut Client) -> Result<Self> {
        Ok(Self {
            cluster: Some(ClusterIdentity::of(client)?),
            ..Self::offline(client)
        })
    }

    /// The same without asking the cluster, which is then known only by its name and key.
    pub fn offline(client: &Client) -> Self {
        Self {
            config: client.outline.backup.clone(),
            cluster: Some(ClusterIdentity::new(
                client.outline.cluster.as_str(),
                Some(client.key().cluster),
            )),
            from_cluster: None,
            environment: client.environment().clone(),
        }
    }

    /// The same, for the backups that another cluster has made there, if one is named.
    #[must_use]
    pub fn made_by(self, cluster: Option<&str>) -> Self {
        Self {
            from_cluster: cluster.map(String::from),
            ..self
        }
    }

    /// Lists the backups of one guest, or all.
    ///
    /// # Errors
    /// No repository is configured, or one cannot be read.
    pub fn list(&self, guest: Option<&str>) -> Result<BackupList> {
        let catalog = self.catalog()?;
        let warning = catalog.unreadable_warning();
        self.environment
            .notes(warning.map(|it| text!("{it}. {REPAIR_ADVICE}")));
        let is_meant = |it: &Backup| guest.is_none() || it.guest.as_deref() == guest;
        let backups = Vec::from_iter(catalog.complete.iter().filter(|it| is_meant(it)).cloned());
        self.environment
            .notes(catalog.elsewhere(is_meant).filter(|_| backups.is_empty()));
        let present = catalog
            .present
            .into_iter()
            .filter(|it| guest.is_none_or(|name| name == it.0));
        let present = present.map(|(name, it)| (name, it.id)).collect();
        Ok(BackupList { backups, present })
    }

    pub(super) fn repositories(&self) -> Result<Vec<&RepositoryConfig>> {
        Some(self.config.repositories())
            .filter(|it| !it.is_empty())
            .ok_or_else(not_configured)
    }

    /// The cluster's backups in all repositories. If one cannot be read, an older backup could pass for the newest, so
    /// that is an error.
    pub(super) fn catalog(&self) -> Result<Catalog> {
        self.catalog_of(&self.repositories()?)
    }

    /// All backups in these repositories, whoever has made them.
    pub(super) fn read(&self, repositories: &[&RepositoryConfig]) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        for config in repositories {
            catalog.read(&Restic::open(config, &self.environment)?)?;
        }
        catalog.attribute(self.cluster.as_ref());
        Ok(catalog)
    }

    fn catalog_of(&self, repositories: &[&RepositoryConfig]) -> Result<Catalog> {
        let mut catalog = self.read(repositories)?;
        let own_name = self.cluster.as_ref().map(ClusterIdentity::name);
        match (
            self.from_cluster
                .as_deref()
                .filter(|it| Some(*it) != own_name),
            own_name,
        ) {
            (Some(chosen), _) => {
                catalog.retain_chosen(|it| it.cluster == chosen || it.cluster_id == chosen)
            }
            (None, Some(name)) => catalog.retain_related(name),
            (None, None) => {
                let (all, clusters) = (
                    &catalog.complete,
                    describe_clusters(catalog.complete.iter()),
                );
                if clusters.len() > 1 && all.iter().any(|it| it.cluster != all[0].cluster) {
                    return Err(ambiguity("backups", &clusters));
                }
                catalog.retain_chosen(|_| true);
            }
        }
        Ok(catalog)
    }

    /// The repository at that location.
    pub(super) fn restic(&self, location: &str) -> Result<Restic> {
        let all = self.repositories()?;
        let config = all.into_iter().find(|it| it.location == location);
        Restic::open(config.ok_or_else(not_configured)?, &self.environment)
    }

    pub(super) fn open(&self, catalog: &Catalog, backup: Backup) -> Result<Stored> {
        let all = catalog.of(backup.guest.as_deref());
        let series = all
            .filter(|it| it.is_in_series_of(&backup))
            .cloned()
            .collect();
        let mut stored = Stored::open(self.restic(&backup.repository)?, backup, series)?;
        let passes = catalog.resumable().into_iter().cloned();
        let own = (&stored.backup.guest, &stored.backup.repository);
        stored.passes = passes
            .filter(|it| (&it.guest, &it.repository) == own)
            .collect();
        stored.is_of_present_guest = catalog.is_of_present_guest(&stored.backup);
        stored.follow_renames(catalog);
        Ok(stored)
    }

    /// Like [`Self::find`], and records in the client's cluster if the backup is too damaged to be opened.
    pub(super) fn find_for(
        &self,
        client: &mut Client,
        guest: &str,
        selection: &Selection,
    ) -> Result<(Stored, Vec<String>)> {
        noting_damage(client, self.find(guest, selection))
    }

    /// Opens a guest's backup. Also returns warnings if the choice may not be the one that is meant.
    pub(super) fn find(&self, guest: &str, selection: &Selection) -> Result<(Stored, Vec<String>)> {
        // Other guests' repositories matter only if its own has no such backup.
        let has_several = self.config.repositories().len() > 1;
        let own = match self.config.policy(guest) {
            Some(policy) if has_several => Some(self.catalog_of(&[&policy.repository])?),
            _ => None,
        };
        let own = own.filter(|it| it.select(Some(guest), selection).is_ok());
        let catalog = own.map_or_else(|| self.catalog(), Ok)?;
        let backup = catalog.select(Some(guest), selection)?;
        let succeeded_at = catalog.succeeded_at(Some(guest));
        catalog.refuse_outdated(&backup, selection)?;
        catalog.check_is_newest(&backup, selection, &self.environment)?;
        let is_recorded = |it: &Backup| it.is_recorded_as(succeeded_at);
        let is_missing =
            u64::from(succeeded_at) > backup.time && !catalog.all_complete().any(is_recorded);
        let missing = is_missing.then(|| {
            let time = self.environment.clock.format(u64::from(succeeded_at) * 1000);
            format!("the cluster remembers a newer backup of {guest} ({time}), which the repository lacks")
        });
        let warnings = match selection.number {
            Some(_) => Vec::from_iter(backup.origin_warning()),
            None => missing
                .into_iter()
                .chain(catalog.warnings(&backup, &self.environment))
                .collect(),
        };
        Ok((self.open(&catalog, backup)?, warnings))
    }
}

/// How a guest is backed up.
pub fn policy_of<'a>(config: &'a BackupConfig, guest: &str) -> Result<&'a BackupPolicy> {
    config
        .policy(guest)
        .ok_or_else(|| match config.guests.contains_key(guest) {
            true => Code::Configuration.error(format!(
                "the configuration has `backup = false` for {guest}"
            )),
            false => not_configured(),
        })
}

pub fn not_configured() -> Error {
    Code::Configuration.error(
        text!(
            "no repository is configured: add [backup] and below it repository = \"/mnt/backups\" to cluster.toml, and \
         run `hearth backup init`"),
    )
}
