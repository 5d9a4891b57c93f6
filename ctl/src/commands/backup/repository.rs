//! The options that say which backups are meant, for commands that need no cluster.

use std::path::{Path, PathBuf};

use hearth_backup::{ClusterIdentity, Store, record_damage};
use hearth_client::{Client, Code, Progress, Result, WithCode as _};
use hearth_pack::backup::{
    BackupConfig, DEFAULT_PASSWORD_FILE, RepositoryConfig, repository_location,
};

use crate::commands::Target;
use crate::commands::target::interactive_environment;
use crate::render;

/// Where the backups are.
#[derive(clap::Args)]
pub struct RepositoryOptions {
    /// The name or ID of the cluster that has made the backups, if that was another.
    #[arg(long, value_name = "NAME")]
    pub from_cluster: Option<String>,
    /// Use this repository and no cluster.toml, as when that is lost.
    #[arg(long, value_name = "LOCATION")]
    pub repository: Option<String>,
    /// The file with that repository's password; by default backup.key.
    #[arg(long, value_name = "FILE", requires = "repository")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    pub target: Target,
}

impl RepositoryOptions {
    /// The repositories. Neither the key nor a board is needed.
    pub fn store(&self) -> Result<Store> {
        let (config, cluster) = match &self.repository {
            Some(location) => {
                let password_file = self.password_file.clone();
                let repository = RepositoryConfig {
                    location: repository_location(location, Path::new(""))
                        .code(Code::InvalidRequest)?,
                    password_file: password_file.unwrap_or(DEFAULT_PASSWORD_FILE.into()),
                    environment_file: None,
                };
                (BackupConfig::for_reading(repository), None)
            }
            None => {
                let outline = self.target.source().outline()?;
                let key_tag = self.target.config().ok().map(|it| it.key_tag());
                (
                    outline.backup,
                    Some(ClusterIdentity::new(outline.cluster.as_str(), key_tag)),
                )
            }
        };
        Ok(Store {
            config,
            cluster,
            from_cluster: self.from_cluster.clone(),
            environment: interactive_environment(None),
        })
    }

    /// The repositories with all that the cluster knows of them, and its client. A cluster that does not answer is
    /// only worth a note, which says what it is not asked about.
    pub fn store_with_cluster(&self, question: &str) -> Result<(Store, Option<Client>)> {
        let mut store = self.store()?;
        if self.repository.is_some() || store.config.repositories().is_empty() {
            return Ok((store, None));
        }
        let asked = self
            .target
            .connect()
            .and_then(|mut it| Ok((ClusterIdentity::of(&mut it)?, it)));
        match asked {
            Ok((cluster, client)) => {
                store.cluster = Some(cluster);
                return Ok((store, Some(client)));
            }
            Err(why) => note(format!("the cluster cannot be asked {question}: {why}")),
        }
        Ok((store, None))
    }

    /// Keeps the cluster from calling its backups good.
    pub fn record_damage(&self) {
        self.tell_cluster(|client| {
            record_damage(client);
            Ok(())
        });
    }

    /// Tells the cluster what has become of its backups, if the repository is the one in its configuration. The command
    /// has done its work, so a cluster that does not answer is only worth a note.
    pub fn tell_cluster(&self, tell: impl FnOnce(&mut Client) -> Result<()>) {
        if self.repository.is_none()
            && let Err(why) = self.target.connect().and_then(|mut it| tell(&mut it))
        {
            note(format!(
                "the cluster has not been told, and `hearth status` may still call the backups good: {why}"
            ));
        }
    }
}

fn note(text: String) {
    render::progress::to_stderr()(Progress::Note { text: text.into() });
}
