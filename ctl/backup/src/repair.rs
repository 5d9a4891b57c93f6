//! Repairs damaged repositories, and backs up again.
//!
//! The order matters. Once the damaged files are out of the index, a full backup stores again what the guests still
//! have, which also mends the earlier backups that share it. Only what lacks data even then is removed, and
//! only if a new backup has taken its place: restic can still restore most of a damaged one.

use hearth_client::backup_lock::{Exclusive, exclude_others};
use hearth_client::executor::{self, Effects, Request};
use hearth_client::{Client, Plan, Planned, Preview, Result, Text};
use hearth_pack::backup::RepositoryConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::ownership::ClusterIdentity;
use super::catalog::{Backup, Catalog};
use super::damage::{Damage, lacks_data};
use super::prune::forget;
use super::record::{self, record_damage, record_removal};
use super::repository::GuestBackup;
use super::restic::is_damaged;
use super::run::{BackedUp, BackupRequest, SITE, back_up, targets};
use super::store::Store;
use crate::Scope;

/// What is damaged, and what a repair may cost.
pub struct RepairPlan {
    damage: Vec<Damage>,
    /// The IDs of the damaged backups that a new one takes the place of.
    replaced: Vec<String>,
    steps: Vec<Text>,
    destroys: Vec<Text>,
}

/// What a repair has done.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Repaired {
    /// The new backups. If there was damage, each has been read back.
    pub guests: Vec<GuestBackup>,
    /// The backups that could not be mended, and are removed.
    pub removed: Vec<Backup>,
    /// What is still wrong, a sentence each. The cluster calls its backups good again only if this is empty.
    pub problems: Vec<Text>,
}

/// Reads all repositories whole, and plans their repair.
///
/// # Errors
/// A repository cannot be reached, or has damaged files that only the operator can delete.
pub fn plan_repair(client: &mut Client) -> Result<RepairPlan> {
    let renewed = renewed_guests(client)?;
    let store = Store::of(client)?;
    let catalog = store.catalog()?;
    // An earlier guest of the same name, or an earlier site, gets no new backup.
    let is_continued = |backup: &Backup| {
        let own = catalog
            .complete
            .iter()
            .find(|it| it.id == backup.id && it.is_own());
        own.is_some_and(|own| match own.guest.as_deref() {
            None => {
                !renewed.is_empty()
                    && catalog
                        .of(None)
                        .rfind(|it| it.is_own())
                        .is_some_and(|it| it.is_in_series_of(own))
            }
            Some(name) => renewed.iter().any(|it| it.0 == name) && catalog.is_of_present_guest(own),
        })
    };
    let mut plan = RepairPlan {
        damage: Vec::new(),
        replaced: Vec::new(),
        steps: Vec::new(),
        destroys: Vec::new(),
    };
    for config in store.repositories()? {
        client.step(text!("reading all of {}", config.location));
        let Some(damage) = Damage::find(&store.restic(&config.location)?)? else {
            plan.steps.push(text!("{} is sound", config.location));
            continue;
        };
        plan.steps.push(damage.describe()?.into());
        for backup in &damage.backups {
            if is_continued(backup) {
                plan.replaced.push(backup.id.clone());
                let condition = ", unless the new backups bring back all that it lacks";
                plan.destroys.push(store.loss(backup, condition).text);
            } else {
                plan.destroys.push(text!(
                    "{backup} in cluster {} is damaged, and no new backup takes its place. It stays, but restic \
                     restores what is left of it only before the repair: `{} restore {} --target FOLDER`",
                    backup.origin(),
                    damage.restic.command_line(),
                    backup.id
                ));
            }
        }
        plan.damage.push(damage);
    }
    plan.steps
        .push("the guests that have backups get new ones".into());
    Ok(plan)
}

impl Plan for RepairPlan {
    type Output = Repaired;

    fn preview(&self) -> Preview {
        Preview {
            steps: self.steps.clone(),
            destroys: self.destroys.clone(),
        }
    }

    fn execute(self, client: &mut Client) -> Result<Repaired> {
        executor::execute(client, Planned::lossless(self))
    }
}

impl Request<Scope> for RepairPlan {
    type Found = ();
    type Output = Repaired;

    /// A repair removes no backup that the plan has not named, so nothing has to be read again.
    fn check(&self, _: &mut Client) -> Result<(Effects, ())> {
        Ok((Effects::default(), ()))
    }

    fn run(&self, client: &mut Client, (): (), _: &Effects) -> Result<Repaired> {
        let exclusive = exclude_others(client)?;
        let own_id = ClusterIdentity::of(client)?.id()?;
        if !self.damage.is_empty() {
            // That stays if the repair is interrupted, and has each new backup read back.
            record_damage(client);
        }
        for damage in &self.damage {
            client.step(format!("repairing {}", damage.restic.config.location));
            damage.remove()?;
        }
        let (BackedUp { guests, failed, .. }, _exclusive) =
            self.back_up_again(client, exclusive)?;
        let problems = failed
            .iter()
            .map(|(name, why)| text!("the new backup of {name}: {why}"));
        let mut answer = Repaired {
            guests,
            removed: Vec::new(),
            problems: problems.collect(),
        };
        for damage in &self.damage {
            let is_renewed = |name: &str| answer.guests.iter().any(|it| it.guest == name);
            let has_site = !answer.guests.is_empty() && !failed.contains_key(SITE);
            // The new backups' run may have marked these, which gives them other IDs.
            let mut catalog = Catalog::default();
            catalog.read(&damage.restic)?;
            let (mut removed, mut kept) = (Vec::new(), Vec::new());
            for planned in &damage.backups {
                let identity =
                    |it: &Backup| (it.guest.clone(), it.number, it.time, it.source, it.key_tag);
                let backup = catalog
                    .complete
                    .iter()
                    .find(|it| identity(it) == identity(planned))
                    .unwrap_or(planned);
                let is_replaced = self.replaced.contains(&planned.id)
                    && backup.guest.as_deref().map_or(has_site, is_renewed);
                if lacks_data(&damage.restic, backup)? {
                    if is_replaced { &mut removed } else { &mut kept }.push(backup.clone());
                }
            }
            let ids = removed
                .iter()
                .chain(&damage.passes)
                .map(|it| it.id.as_str());
            forget(&damage.restic, &Vec::from_iter(ids))?;
            answer.removed.extend(removed);
            if kept.is_empty() {
                answer.problems.extend(remaining_damage(damage)?);
            }
            let kept = kept.iter().map(|it| kept_text(&own_id, damage, it));
            answer.problems.extend(kept);
        }
        record_removal(client, &answer.removed)?;
        if answer.problems.is_empty() {
            record::clear_damage(client)?;
        }
        Ok(answer)
    }
}

impl RepairPlan {
    fn back_up_again(
        &self,
        client: &mut Client,
        exclusive: Exclusive,
    ) -> Result<(BackedUp, Exclusive)> {
        let targets = renewed_guests(client)?;
        if targets.is_empty() {
            let (guests, failed, left_out) = Default::default();
            return Ok((
                BackedUp {
                    guests,
                    failed,
                    left_out,
                },
                exclusive,
            ));
        }
        // What restic does not find is a wrong file in a snapshot, which later ones would inherit.
        let is_unexplained = self.damage.is_empty() && record::knows_of_damage(&client.view()?);
        let is_full = |guest: Option<&str>| {
            let has_it = |it: &Damage| it.backups.iter().any(|it| it.guest.as_deref() == guest);
            is_unexplained || self.damage.iter().any(|it| it.is_unread || has_it(it))
        };
        back_up(
            client,
            exclusive,
            targets,
            &is_full,
            super::run::Occasion::Requested,
        )
    }
}

/// The guests that have a backup, and their repositories. The empty guests of a new site must not hide what it is
/// restored from.
fn renewed_guests(client: &mut Client) -> Result<Vec<(String, RepositoryConfig)>> {
    let (view, mut targets) = (client.view()?, targets(client, &BackupRequest::default())?);
    targets.retain(|it| record::succeeded_at(&view, &it.0) != 0);
    Ok(targets)
}

fn kept_text(own_id: &str, damage: &Damage, backup: &Backup) -> Text {
    let cluster = backup.origin();
    let forget = format!("`{} forget {}`", damage.restic.command_line(), backup.id);
    match backup.cluster_id == own_id || !backup.is_marked {
        true => text!(
            "{backup} is damaged, and has no successor. If you do not need what is left of it, remove it with \
             {forget}, and repeat `hearth backup repair`"
        ),
        false => text!(
            "{backup} in cluster {cluster} is damaged. Remove it with {forget}, or run `hearth backup repair` there if \
             that cluster still exists. Then repeat this"
        ),
    }
}

fn remaining_damage(damage: &Damage) -> Result<Option<Text>> {
    let arguments: &[&str] = match damage.is_unread {
        true => &["check", "--read-data"],
        false => &["check"],
    };
    Ok(is_damaged(damage.restic.run(arguments))?.then(|| {
        let (location, restic) = (&damage.restic.config.location, damage.restic.command_line());
        match damage.is_unread {
            true => text!(
                "{location} has more damage, which its damaged index had hidden: repeat `hearth backup repair`"
            ),
            false => text!(
                "{location} still has errors: repeat `hearth backup repair`. If they stay, `{restic} check` names the \
                 snapshots of other programs that have them"
            ),
        }
    }))
}
