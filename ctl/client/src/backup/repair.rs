//! Repairs damaged repositories, and backs up again.
//!
//! The order matters. Once the damaged files are out of the index, a full backup stores again what the guests still
//! have, which also mends the earlier backups that share it. Only what lacks data even then is removed.

use cluster_proto::state::types::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::Backup;
use super::damage::{Damage, is_damaged, lacks_data};
use super::prune::forget;
use super::record::{self, record_damage, record_removal};
use super::repository::GuestBackup;
use super::run::{BackedUp, BackupRequest, back_up, targets};
use super::scratch::exclude_others;
use super::store::Store;
use crate::planned::authorize;
use crate::submit::submit;
use crate::{Client, Loss, Plan, Preview, Result};

/// What is damaged, and what a repair may cost.
pub struct RepairPlan {
    damage: Vec<Damage>,
    steps: Vec<String>,
    destroys: Vec<Loss>,
}

/// What a repair has done.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Repaired {
    /// The new backups. Each has been read back.
    pub guests: Vec<GuestBackup>,
    /// The backups that could not be mended, and are removed.
    pub removed: Vec<Backup>,
    /// What is still wrong, a sentence each. The cluster calls its backups good again only if this is empty.
    pub problems: Vec<String>,
}

/// Reads all repositories whole, and plans their repair.
///
/// # Errors
/// A repository cannot be reached, or has damaged files that only the operator can delete.
pub fn plan_repair(client: &mut Client) -> Result<RepairPlan> {
    targets(client, &BackupRequest::default())?;
    let store = Store::of(client);
    let mut plan = RepairPlan {
        damage: Vec::new(),
        steps: Vec::new(),
        destroys: Vec::new(),
    };
    for config in store.repositories()? {
        client.step(format!("reading all of {}", config.location));
        let Some(damage) = Damage::find(&store.restic(&config.location)?)? else {
            plan.steps.push(format!("{} is sound", config.location));
            continue;
        };
        plan.steps.push(damage.describe()?);
        plan.destroys.extend(damage.backups.iter().map(|it| {
            let condition = match Some(&it.cluster) == store.cluster.as_ref() {
                true => ", unless the new backups bring back all that it lacks".into(),
                false => format!(" from those of cluster {}, since it is damaged", it.cluster),
            };
            store.loss(it, &condition)
        }));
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
            destroys: self.destroys.iter().map(Loss::to_string).collect(),
        }
    }

    /// It removes no backup that the plan has not named, so nothing has to be read again first.
    fn execute(self, client: &mut Client) -> Result<Repaired> {
        authorize(client, &self.destroys, &[])?;
        let _exclusive = exclude_others(client)?;
        if !self.damage.is_empty() {
            // That stays if the repair is interrupted, and has each new backup read back.
            record_damage(client);
        }
        for damage in &self.damage {
            client.step(format!("repairing {}", damage.restic.config.location));
            damage.remove()?;
        }
        let BackedUp { guests, failed } = self.back_up_again(client)?;
        let problems = failed
            .iter()
            .map(|(name, why)| format!("the new backup of {name}: {why}"));
        let mut answer = Repaired {
            guests,
            removed: Vec::new(),
            problems: problems.collect(),
        };
        for damage in &self.damage {
            // A damaged backup is better than none, since restic can still restore most of it.
            let has_successor =
                |it: &Backup| it.guest.as_ref().is_none_or(|it| !failed.contains_key(it));
            answer
                .removed
                .extend(remove_unmended(damage, &has_successor)?);
            answer.problems.extend(remaining_damage(damage)?);
        }
        record_removal(client, &answer.removed)?;
        if answer.problems.is_empty() && client.view()?.state.backup_damage_at != 0 {
            submit(client, Operation::RecordBackupDamage { found_at: 0 })?;
        }
        Ok(answer)
    }
}

impl RepairPlan {
    /// Backs up the guests that have a backup. The empty guests of a new site must not hide what it is restored from.
    fn back_up_again(&self, client: &mut Client) -> Result<BackedUp> {
        let (view, mut targets) = (client.view()?, targets(client, &BackupRequest::default())?);
        targets.retain(|it| record::succeeded_at(&view, &it.0) != 0);
        if targets.is_empty() {
            return Ok(BackedUp {
                guests: Vec::new(),
                failed: Default::default(),
            });
        }
        let is_full = |guest: Option<&str>| {
            let has_it = |it: &Damage| it.backups.iter().any(|it| it.guest.as_deref() == guest);
            self.damage.iter().any(|it| it.is_unread || has_it(it))
        };
        back_up(client, targets, &is_full)
    }
}

/// Removes the damaged snapshots that still lack data, and returns the backups among them.
fn remove_unmended(damage: &Damage, may_go: &dyn Fn(&Backup) -> bool) -> Result<Vec<Backup>> {
    let mut removed = Vec::new();
    for backup in damage.backups.iter().filter(|it| may_go(it)) {
        if lacks_data(&damage.restic, backup)? {
            removed.push(backup.clone());
        }
    }
    let ids = removed
        .iter()
        .chain(&damage.passes)
        .map(|it| it.id.as_str());
    forget(&damage.restic, &Vec::from_iter(ids)).map(|()| removed)
}

fn remaining_damage(damage: &Damage) -> Result<Option<String>> {
    let arguments: &[&str] = match damage.is_unread {
        true => &["check", "--read-data"],
        false => &["check"],
    };
    Ok(is_damaged(damage.restic.run(arguments))?.then(|| {
        format!(
            "{} still has errors: repeat `hearth backup repair`. If they stay, `restic check` names the snapshots of \
             other programs that have them",
            damage.restic.config.location
        )
    }))
}
