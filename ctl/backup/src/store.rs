//! A cluster's repositories. What is done here needs neither the boards nor their key.

use hearth_client::backup_schedule::REPAIR_ADVICE;
use hearth_client::words::listed;
use hearth_client::{Client, Code, Done, Environment, Error, Result, WithCode as _};
use hearth_common::private::PartialFile;
use hearth_pack::backup::{BackupConfig, BackupPolicy, RepositoryConfig};
use hearth_pack::secret;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::{Backup, Catalog, Selection};
use super::record::noting_damage;
use super::restic::Restic;
use super::stored::Stored;

/// The 64-bit numbers in a password that `init` makes.
const PASSWORD_WORDS: usize = 4;

/// The repositories that a configuration names.
#[derive(Clone)]
pub struct Store {
    /// The repositories, and each guest's retention.
    pub config: BackupConfig,
    /// The cluster whose backups are meant. `None` is for repositories that hold only one cluster's.
    pub cluster: Option<String>,
    /// For progress, cancellation and the time.
    pub environment: Environment,
}

/// Complete backups, by guest and then oldest first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BackupList {
    /// The backups.
    pub backups: Vec<Backup>,
}

/// Lists the backups of one guest, or all.
///
/// # Errors
/// Those of [`Store::list`].
pub fn list(client: &Client, guest: Option<&str>) -> Result<BackupList> {
    Store::of(client).list(guest)
}

impl Store {
    /// The repositories of a client's cluster.
    pub fn of(client: &Client) -> Self {
        Self {
            config: client.outline.backup.clone(),
            cluster: Some(client.outline.cluster.to_string()),
            environment: client.environment().clone(),
        }
    }

    /// The same, for the backups that another cluster has made there, if one is named.
    #[must_use]
    pub fn made_by(self, cluster: Option<&str>) -> Self {
        Self {
            cluster: cluster.map(String::from).or(self.cluster),
            ..self
        }
    }

    /// Creates the repositories that do not exist, and a random password for each that has none.
    ///
    /// # Errors
    /// None is configured, one cannot be reached, or one exists and has another password.
    pub fn init(&self) -> Result<Done> {
        let mut lines = Vec::new();
        for config in self.repositories()? {
            let (location, password) = (&config.location, config.password_file.display());
            let is_new_password = create_password(config)?;
            let restic = Restic::open(config, &self.environment)?;
            match restic.run(&["init"]) {
                Ok(_) => lines.push(format!(
                    "created the repository {location}. Its password is in {password}: keep a copy in another \
                     place, since without it no backup can be read"
                )),
                Err(error) if error.code == Code::AlreadyExists && is_new_password => {
                    // A password that opens nothing would only be mistaken for the right one.
                    let _ = std::fs::remove_file(&config.password_file);
                    return Err(Code::File.error(format!(
                        "the repository {location} exists already: put its password into {password}"
                    )));
                }
                Err(error) if error.code == Code::AlreadyExists => {
                    restic.run(&["cat", "config", "--no-lock"])?;
                    lines.push(format!("the repository {location} exists, and {password} opens it"));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Done::new(lines.join("\n")))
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
        let mut backups = catalog.complete;
        backups.retain(|it| guest.is_none() || it.guest.as_deref() == guest);
        Ok(BackupList { backups })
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

    fn catalog_of(&self, repositories: &[&RepositoryConfig]) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        for config in repositories {
            catalog.read(&Restic::open(config, &self.environment)?)?;
        }
        let clusters = catalog.clusters();
        let names = listed(&clusters, "and");
        match &self.cluster {
            Some(own) if !clusters.is_empty() && !clusters.contains(own) => self.environment.note(format!(
                "cluster {own} has no backups, but there are some of {names}: --from-cluster chooses those"
            )),
            None if clusters.len() > 1 => {
                return Err(Code::InvalidRequest.error(format!(
                    "there are backups of the clusters {names}: choose one with --from-cluster"
                )));
            }
            _ => {}
        }
        if let Some(own) = &self.cluster {
            catalog.retain_cluster(own);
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
        let series =
            all.filter(|it| (it.series, &it.repository) == (backup.series, &backup.repository));
        let series = series.cloned().collect();
        let mut stored = Stored::open(self.restic(&backup.repository)?, backup, series)?;
        let passes = catalog.resumable().into_iter().cloned();
        let own = (&stored.backup.guest, &stored.backup.repository);
        stored.passes = passes
            .filter(|it| (&it.guest, &it.repository) == own)
            .collect();
        stored.follow_renames(catalog);
        Ok(stored)
    }

    /// Like [`Self::find`], and records in the client's cluster if the backup is too damaged to be opened.
    pub(super) fn find_for(
        &self,
        client: &mut Client,
        guest: &str,
        succeeded_at: u32,
        selection: &Selection,
    ) -> Result<(Stored, Option<String>)> {
        noting_damage(client, self.find(guest, succeeded_at, selection))
    }

    /// Opens a guest's backup. Also returns a warning if the choice may not be the one that is meant.
    /// `succeeded_at` is from the record of the cluster's guest of that name, or 0.
    pub(super) fn find(
        &self,
        guest: &str,
        succeeded_at: u32,
        selection: &Selection,
    ) -> Result<(Stored, Option<String>)> {
        // Other guests' repositories matter only if its own has no such backup.
        let has_several = self.config.repositories().len() > 1;
        let own = match self.config.policy(guest) {
            Some(policy) if has_several => Some(self.catalog_of(&[&policy.repository])?),
            _ => None,
        };
        let own = own.filter(|it| it.select(Some(guest), selection).is_ok());
        let catalog = own.map_or_else(|| self.catalog(), Ok)?;
        let backup = catalog.select_for(guest, succeeded_at, selection)?;
        catalog.refuse_outdated(&backup, succeeded_at, selection)?;
        catalog.check_is_newest(&backup, selection, &self.environment)?;
        let is_recorded = |it: &Backup| it.is_recorded_as(succeeded_at);
        let is_missing =
            u64::from(succeeded_at) > backup.time && !catalog.complete.iter().any(is_recorded);
        let missing = is_missing.then(|| {
            let time = self.environment.clock.format(u64::from(succeeded_at) * 1000);
            format!("the cluster remembers a newer backup of {guest} ({time}), which the repository lacks")
        });
        let warning = missing.or_else(|| catalog.earlier_series(&backup, &self.environment));
        Ok((
            self.open(&catalog, backup)?,
            warning.filter(|_| selection.number.is_none()),
        ))
    }
}

/// Writes a random password unless the file exists, and returns whether it has.
fn create_password(config: &RepositoryConfig) -> Result<bool> {
    let path = &config.password_file;
    if path.exists() {
        return Ok(false);
    }
    let words = (0..PASSWORD_WORDS).map(|_| secret::random_number().map(|it| format!("{it:016x}")));
    let password: String = words.collect::<Result<_, _>>().code(Code::Failed)?;
    let mut file = PartialFile::create(path)?;
    file.write(format!("{password}\n").as_bytes())?;
    Ok(file.finish_new()?)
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
