//! Checks that a repository is sound, and that its backups hold what was read from the boards.

use hearth_client::executor::{Effects, Request};
use hearth_client::status::VerificationId;
use hearth_client::{Client, Code, Result, Text, impl_plan};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::Backup;
use super::record::record_damage;
use super::store::Store;
use super::stored::Stored;
use crate::Scope;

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
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Verified {
    /// `sound` or `damaged`. A verification that cannot finish is an error.
    pub outcome: VerificationId,
    /// The backups that were read whole and match their digests.
    pub sound: Vec<Backup>,
    /// What is wrong, a sentence each.
    pub problems: Vec<Text>,
}

impl Store {
    /// Has restic check the structure of each repository, and reads backups whole. Problems should be
    /// [recorded in the cluster](record_damage), as executing a plan does.
    ///
    /// # Errors
    /// A repository cannot be read to the end, or the guest has no backup. Damage is part of the answer.
    pub fn verify(&self, request: &VerifyRequest) -> Result<Verified> {
        let (catalog, guest) = (self.catalog()?, request.guest.as_deref());
        if guest.is_some() {
            catalog.select(guest, &Default::default())?;
        }
        let mut answer = Verified {
            outcome: VerificationId::Sound,
            sound: Vec::new(),
            problems: Vec::new(),
        };
        let mut is_sound = |what: &str, result: Result<()>| match result {
            Err(error) if error.code == Code::Damaged => {
                answer.outcome = VerificationId::Damaged;
                answer.problems.push(text!("{what}: {error}"));
                Ok(false)
            }
            result => result.map(|()| true),
        };
        for config in self.repositories()? {
            self.environment
                .step(format!("checking {}", config.location));
            let checked = self.restic(&config.location)?.run(&["check"]);
            is_sound("the repository", checked.map(drop))?;
        }
        for backup in &catalog.complete {
            let own = backup.guest.as_deref();
            // Where it is not known which cluster is meant, the newest of each is read.
            let last_of_cluster = || {
                catalog
                    .of(own)
                    .rfind(|it| it.cluster_id == backup.cluster_id)
            };
            let is_newest = match catalog.select(own, &Default::default()) {
                Ok(newest) => newest == *backup,
                Err(_) => last_of_cluster() == Some(backup),
            };
            if (guest.is_none() || own == guest)
                && (request.all || is_newest)
                && is_sound(&backup.to_string(), self.read_whole(backup))?
            {
                answer.sound.push(backup.clone());
            }
        }
        Ok(answer)
    }

    fn read_whole(&self, backup: &Backup) -> Result<()> {
        let restic = self.restic(&backup.repository)?.without_cache();
        Stored::open(restic, backup.clone(), Vec::new())?.read_whole()
    }
}

impl_plan!(Planned<VerifyRequest> => Verified);

impl Request<Scope> for VerifyRequest {
    type Found = ();
    type Output = Verified;

    fn check(&self, _: &mut Client) -> Result<(Effects, ())> {
        Ok((Effects::default(), ()))
    }

    fn run(&self, client: &mut Client, (): (), _: &Effects) -> Result<Verified> {
        let verified = Store::of(client)?.verify(self)?;
        if !verified.problems.is_empty() {
            record_damage(client);
        }
        Ok(verified)
    }
}
