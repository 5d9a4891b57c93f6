//! The options that say which backups are meant, for commands that need no cluster.

use std::path::{Path, PathBuf};

use hearth_backup::{Store, check_may_prune, record_damage};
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
    /// The cluster that has made the backups, if that had another name.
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
                (outline.backup, Some(outline.cluster.to_string()))
            }
        };
        let store = Store {
            config,
            cluster,
            environment: interactive_environment(None),
        };
        Ok(store.made_by(self.from_cluster.as_deref()))
    }

    /// Refuses if the cluster knows of damage. Pruning needs no cluster, so one that does not answer allows it.
    pub fn check_may_prune(&self) -> Result<()> {
        let connected = self.repository.is_none().then(|| self.target.connect());
        match connected.map(|it| check_may_prune(&mut it?)) {
            Some(Err(error)) if error.code == Code::Damaged => Err(error),
            Some(Err(why)) => {
                note(format!(
                    "the cluster cannot be asked whether the repository is damaged ({why}). If in doubt, run \
                     `hearth backup verify` first"
                ));
                Ok(())
            }
            _ => Ok(()),
        }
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
