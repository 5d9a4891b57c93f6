//! Checks that a repository is sound, and that its backups hold what was read from the boards.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::{Backup, Catalog};
use super::scratch::Scratch;
use super::store::Store;
use crate::planned::Planned;
use crate::{Client, Code, Plan, Preview, Result};

/// Asks to verify backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyRequest {
    /// Only this guest's.
    pub guest: Option<String>,
    /// Read all backups, and not only the newest of each guest.
    #[serde(default)]
    pub all: bool,
}

/// What was verified.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Verified {
    /// The backups that were read whole and match their digests.
    pub sound: Vec<Backup>,
    /// What is wrong, a sentence each.
    pub problems: Vec<String>,
}

impl Store {
    /// Has restic check the structure of each repository, and reads backups whole.
    ///
    /// # Errors
    /// A repository cannot be reached, or the guest has no backup. Damage is part of the answer.
    pub fn verify(&self, request: &VerifyRequest) -> Result<Verified> {
        let (catalog, guest) = (self.catalog()?, request.guest.as_deref());
        if guest.is_some() {
            catalog.select(guest, &Default::default())?;
        }
        let mut answer = Verified::default();
        let mut is_sound = |what: &str, result: Result<()>| match result {
            Err(error) if error.code == Code::Cancelled => Err(error),
            Err(error) => {
                answer.problems.push(format!("{what}: {error}"));
                Ok(false)
            }
            Ok(()) => Ok(true),
        };
        for config in self.repositories()? {
            self.environment
                .step(format!("checking {}", config.location));
            let checked = self.restic(&config.location)?.run(&["check"]);
            is_sound("the repository", checked.map(drop))?;
        }
        for backup in &catalog.complete {
            let own = backup.guest.as_deref();
            let is_newest = catalog
                .select(own, &Default::default())
                .is_ok_and(|it| it == *backup);
            if (guest.is_none() || own == guest)
                && (request.all || is_newest)
                && is_sound(&backup.to_string(), self.read_whole(&catalog, backup))?
            {
                answer.sound.push(backup.clone());
            }
        }
        Ok(answer)
    }

    fn read_whole(&self, catalog: &Catalog, backup: &Backup) -> Result<()> {
        let (stored, meter) = (
            self.open(catalog, backup.clone())?,
            self.environment.meter(format!("reading {backup}")),
        );
        stored.fetch_images(Scratch::new()?.path())?;
        let mut done = 0;
        for volume in &stored.contents.volumes {
            let mut segments = stored.segments(volume);
            while let Some((_, bytes)) = segments.next()? {
                done += bytes.len() as u64;
                meter.show_part(done, backup.data_bytes);
            }
        }
        Ok(())
    }
}

impl Plan for Planned<VerifyRequest> {
    type Output = Verified;

    fn preview(&self) -> Preview {
        self.to_preview()
    }

    fn execute(self, client: &mut Client) -> Result<Verified> {
        Store::of(client).verify(&self.request)
    }
}
