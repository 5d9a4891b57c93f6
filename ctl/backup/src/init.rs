//! Creates repositories, but not by mistake in the place of one that is out of reach.

use hearth_client::backup_schedule::location_digest;
use hearth_client::{Client, Code, Done, Result, WithCode as _};
use hearth_common::private::PartialFile;
use hearth_pack::backup::RepositoryConfig;
use hearth_pack::secret;

use super::reconcile::reconcile;
use super::restic::Restic;
use super::store::Store;

/// The 64-bit numbers in a password that `init` makes.
const PASSWORD_WORDS: usize = 4;

/// When a repository that cannot be found is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Creation {
    /// Never: it has to be there.
    Never,
    /// Unless the cluster has backups at that location, whose disk may only be missing.
    UnlessKnown,
    /// Also then.
    Always,
}

impl Store {
    /// Creates the repositories that do not exist, and a random password for each that has none.
    ///
    /// # Errors
    /// None is configured, one cannot be reached or may not be created, or one exists and has another password.
    pub fn init(&self, creation: Creation) -> Result<Done> {
        let lines = self.repositories()?.into_iter().map(|config| match creation {
            Creation::Never => self.open_existing(config),
            Creation::UnlessKnown if self.has_backups_in(config) => {
                self.open_existing(config).map_err(|error| match error.code {
                    Code::Unreachable | Code::File => Code::Conflict.error(text!(
                        "the cluster has backups in {}, which cannot be opened now. Check that it is mounted or can be \
                         reached, and that {} has its password. If it is lost for good, `hearth backup init --force` \
                         creates an empty one",
                        config.location,
                        config.password_file.display()
                    )),
                    _ => error,
                })
            }
            _ => self.create(config),
        });
        Ok(Done::new(lines.collect::<Result<Vec<_>>>()?.join("\n")))
    }

    /// Tells a cluster which of its guests' backups the repositories have.
    ///
    /// # Errors
    /// A repository or the cluster does not answer.
    pub fn reconcile(&self, client: &mut Client) -> Result<()> {
        if !self
            .cluster
            .iter()
            .flat_map(|it| it.records())
            .any(|it| it.1.since != 0 || it.1.succeeded_at != 0)
        {
            return Ok(());
        }
        let mut all = self.repositories()?.into_iter();
        all.try_for_each(|it| reconcile(client, &self.restic(&it.location)?).map(drop))
    }

    fn has_backups_in(&self, config: &RepositoryConfig) -> bool {
        let mut records = self.cluster.iter().flat_map(|it| it.records());
        records.any(|(name, record)| {
            // A record from before 0.4.0 does not say where.
            let is_here = match record.location {
                0 => self
                    .config
                    .policy(name)
                    .is_some_and(|it| it.repository.location == config.location),
                known => known == location_digest(&config.location),
            };
            record.succeeded_at != 0 && is_here
        })
    }

    fn open_existing(&self, config: &RepositoryConfig) -> Result<String> {
        Restic::open(config, &self.environment)?.repository_id()?;
        let (location, password) = (&config.location, config.password_file.display());
        Ok(format!(
            "the repository {location} exists, and {password} opens it"
        ))
    }

    fn create(&self, config: &RepositoryConfig) -> Result<String> {
        let (location, password) = (&config.location, config.password_file.display());
        let is_new_password = create_password(config)?;
        match Restic::open(config, &self.environment)?.run(&["init"]) {
            Ok(_) => Ok(format!(
                "created the repository {location}. Its password is in {password}: keep a copy in another place, since \
                 without it no backup can be read"
            )),
            Err(error) if error.code == Code::AlreadyExists && is_new_password => {
                // A password that opens nothing would only be mistaken for the right one.
                let _ = std::fs::remove_file(&config.password_file);
                Err(Code::File.error(format!(
                    "the repository {location} exists already: put its password into {password}"
                )))
            }
            Err(error) if error.code == Code::AlreadyExists => self.open_existing(config),
            Err(error) => Err(error),
        }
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
