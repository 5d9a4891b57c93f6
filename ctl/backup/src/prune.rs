//! Removes the backups that the retention does not keep, and frees their space.
//!
//! restic does both under its exclusive lock, which excludes every pass of a backup. Between two passes nothing that a
//! backup relies on is removed: its parent is the newest of its series, or a pass that can be continued.

use std::collections::BTreeMap;

use hearth_client::backup_schedule::REPAIR_ADVICE;
use hearth_client::executor::{Effects, Request, authorize};
use hearth_client::words::listed;
use hearth_client::{Client, Code, Loss, LossKind, Planned, Result, SnapshotName, impl_plan, lock};
use jiff::tz::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::{Backup, Catalog};
use super::damage::lacks_data;
use super::record::{awaits_repair, noting_damage, record_removal};
use super::reserve;
use super::restic::{ID_BATCH, NO_SPACE_ADVICE, Restic};
use super::retention::kept;
use super::store::Store;
use crate::Scope;

/// The passes of a backup are abandoned when its last attempt began this many seconds ago.
const ABANDONED_AFTER_S: u64 = 60 * 86_400;
/// The advice for a repository that is too full to be pruned.
const LAST_RESORT: &str = ": restic has to write a lock and a new index before it can free anything. Free about 100 MB \
                           there, or raise the quota, and repeat this";

/// Asks to prune the repositories.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PruneRequest {
    /// Guests whose backups are all removed. Otherwise those of a deleted guest stay for ever. If a deleted guest and a
    /// present one have had the name, it means the deleted one.
    #[serde(default)]
    pub forget: Vec<String>,
}

/// What was pruned.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Pruned {
    /// The backups that were removed.
    pub removed: Vec<Backup>,
    /// The number of the guests' backups that stay.
    pub kept: usize,
}

/// Plans to prune a client's repositories.
///
/// # Errors
/// Those of [`Store::plan_prune`].
pub fn plan_prune(client: &mut Client, request: &PruneRequest) -> Result<Planned<PruneRequest>> {
    let mut plan = Store::of(client)?.plan_prune(request)?;
    // A rename by `was` leaves a guest's backups under its former name.
    let renamed = lock::read(&client.config().path)
        .ok()
        .flatten()
        .unwrap_or_default()
        .names;
    for (name, former) in renamed.iter().filter(|it| request.forget.contains(it.1)) {
        plan.steps.push(text!(
            "guest {name} was called {former}, so these may be its earlier backups"
        ));
    }
    Ok(plan)
}

/// Refuses to prune while the cluster knows of damage: the retention would keep the newest backups, and those may be
/// the damaged ones. Executing a plan checks this, and [`Store::prune`] cannot.
///
/// # Errors
/// [`Code::Damaged`] if so, or the cluster does not answer.
pub fn check_may_prune(client: &mut Client) -> Result<()> {
    match awaits_repair(&client.view()?) {
        false => Ok(()),
        true => Err(Code::Damaged.error(text!(
            "nothing is pruned while a repository is damaged, since the older backups may be the only sound ones. \
             {REPAIR_ADVICE}. If it has no space for that, `hearth backup prune --force` prunes all the same"
        ))),
    }
}

/// What the repositories hold, and the backups among it that go.
pub(crate) struct Pruning {
    catalog: Catalog,
    removed: Vec<Backup>,
    /// The guests whose unfinished backups go too.
    forgotten: Vec<String>,
}

impl_plan!(Planned<PruneRequest> => Pruned);

impl Request<Scope> for PruneRequest {
    type Found = Pruning;
    type Output = Pruned;

    fn check(&self, client: &mut Client) -> Result<(Effects, Pruning)> {
        check_may_prune(client)?;
        Store::of(client)?.check_prune(self)
    }

    fn run(&self, client: &mut Client, pruning: Pruning, _: &Effects) -> Result<Pruned> {
        let pruned = Store::of(client)?.remove(pruning);
        let pruned = noting_damage(client, pruned)?;
        record_removal(client, &pruned.removed).map(|()| pruned)
    }
}

impl Store {
    /// Lists the backups that pruning removes. Days begin at midnight in this machine's time zone.
    ///
    /// # Errors
    /// A repository cannot be read, or a guest that is to be forgotten has no backup.
    pub fn plan_prune(&self, request: &PruneRequest) -> Result<Planned<PruneRequest>> {
        Ok(self.check_prune(request)?.0.into_plan(request.clone()))
    }

    /// Carries a plan out.
    ///
    /// # Errors
    /// It would remove a backup that the plan does not list, or restic fails.
    pub fn prune(&self, plan: &Planned<PruneRequest>) -> Result<Pruned> {
        let (effects, pruning) = self.check_prune(&plan.request)?;
        authorize(&self.environment, &plan.destroys, &effects.losses)?;
        self.remove(pruning)
    }

    fn check_prune(&self, request: &PruneRequest) -> Result<(Effects, Pruning)> {
        let catalog = self.catalog()?;
        let removed = self.expired(&catalog, request)?;
        let of_guests = catalog.complete.len() - catalog.of(None).count();
        let step = format!("{} of {of_guests} backups stay", of_guests - removed.len());
        let is_doubtful =
            |it: &&Backup| it.guest.is_some() && !it.is_own() && !removed.contains(it);
        let doubtful = catalog.complete.iter().filter(is_doubtful).count();
        let doubt = (doubtful > 0).then(|| {
            text!("{doubtful} of those are not known to be this cluster's, and stay until `hearth backup adopt`")
        });
        let effects = Effects::steps([step.into()].into_iter().chain(doubt))
            .losing(removed.iter().map(|it| self.loss(it, "")));
        let forgotten = request.forget.clone();
        Ok((
            effects,
            Pruning {
                catalog,
                removed,
                forgotten,
            },
        ))
    }

    fn remove(
        &self,
        Pruning {
            catalog,
            removed,
            forgotten,
        }: Pruning,
    ) -> Result<Pruned> {
        let now = self.environment.unix_ms() / 1000;
        let is_abandoned = |pass: &&Backup| {
            let is_unwanted =
                |name: &String| forgotten.contains(name) || self.config.policy(name).is_none();
            pass.time + ABANDONED_AFTER_S < now
                || pass.guest.as_ref().is_some_and(is_unwanted)
                || catalog.is_overtaken(pass)
        };
        let abandoned = catalog.partial.iter().filter(is_abandoned);
        let unwanted = removed.iter().chain(abandoned);
        for config in self.repositories()? {
            let restic = self.restic(&config.location)?;
            let here = unwanted
                .clone()
                .filter(|it| it.repository == config.location);
            let ids: Vec<_> = here.map(|it| it.id.as_str()).collect();
            self.environment
                .step(format!("pruning {}", config.location));
            reserve::release(&restic);
            let pruned = forget(&restic, &ids).and_then(|()| free_space(&restic));
            reserve::fill(&restic);
            pruned.map_err(|error| {
                error.map_message(|why| why.replace(&NO_SPACE_ADVICE, LAST_RESORT))
            })?;
        }
        Ok(Pruned {
            kept: catalog.complete.len() - catalog.of(None).count() - removed.len(),
            removed,
        })
    }

    /// Each series is thinned out by itself, so a new guest never pushes out an earlier one of its name.
    fn expired(&self, catalog: &Catalog, request: &PruneRequest) -> Result<Vec<Backup>> {
        // restic cannot tell which data such a snapshot needs.
        if let Some(warning) = catalog.unreadable_warning() {
            return Err(Code::Damaged.error(text!(
                "{warning}. {REPAIR_ADVICE}. If it has no space for that, move those files out of the repository's \
                 folder `snapshots`, and repeat this"
            )));
        }
        let is_unfinished = |name: &String| {
            catalog
                .partial
                .iter()
                .any(|it| it.guest.as_ref() == Some(name))
        };
        for guest in request.forget.iter().filter(|it| !is_unfinished(it)) {
            let newest = catalog.select(Some(guest), &Default::default())?;
            if catalog.of(Some(guest)).all(|it| it.inherited) {
                return Err(Code::Conflict.error(text!(
                    "the backups of {guest} belong to cluster {}. If that is lost for good, `hearth backup adopt` \
                     takes them over",
                    newest.origin()
                )));
            }
        }
        let mut series = BTreeMap::<_, Vec<&Backup>>::new();
        let is_forgotten = |backup: &Backup| {
            let Some(name) = backup
                .guest
                .as_ref()
                .filter(|it| request.forget.contains(it))
            else {
                return false;
            };
            // A name that a deleted guest has had means that one, so that its successor keeps its backups.
            let is_deleted = |it: &Backup| !it.inherited && !catalog.is_of_present_guest(it);
            !backup.inherited && (is_deleted(backup) || !catalog.of(Some(name)).any(is_deleted))
        };
        for backup in catalog
            .complete
            .iter()
            .rev()
            .filter(|it| it.is_own() || is_forgotten(it))
        {
            let key = (&backup.guest, &backup.repository, &backup.guest_id);
            series.entry(key).or_default().push(backup);
        }
        let (now, zone) = (self.environment.unix_ms() / 1000, TimeZone::system());
        let mut expired = Vec::new();
        for ((guest, ..), backups) in series {
            let Some(guest) = guest else {
                // The site is backed up only when it changes, and a guest's backup of any age may need it.
                continue;
            };
            let times: Vec<_> = backups.iter().map(|it| it.time).collect();
            let stays = match self.config.policy(guest) {
                _ if is_forgotten(backups[0]) => vec![false; times.len()],
                Some(policy) if self.config.guests.contains_key(guest) => {
                    kept(&times, policy.keep, now, &zone)
                }
                Some(policy) => kept(&times, backups[0].keep.unwrap_or(policy.keep), now, &zone),
                None => continue,
            };
            let going = backups.into_iter().zip(stays).rev().filter(|it| !it.1);
            expired.extend(going.map(|it| it.0.clone()));
        }
        Ok(expired)
    }

    /// `condition` completes the sentence.
    pub(super) fn loss(&self, backup: &Backup, condition: &str) -> Loss {
        let time = self.environment.clock.format(backup.time * 1000);
        let text = format!("{backup} ({time}) is removed{condition}");
        let guest = backup.guest.as_deref().unwrap_or_default();
        Loss {
            snapshots: vec![SnapshotName {
                name: backup.id.clone(),
                id: backup.source,
            }],
            ..Loss::new(LossKind::Backup, guest, text)
        }
    }
}

/// Deletes the data that no snapshot needs. A repair may be waiting for that space, so it cannot be the only advice if
/// damage is in the way.
fn free_space(restic: &Restic) -> Result<()> {
    let pruned = match restic.run(&["prune"]) {
        // Deleting the packs that are wholly unused needs no space, and makes some for rewriting the others.
        Err(error) if error.code == Code::NoSpace => restic
            .run(&["prune", "--max-repack-size", "0"])
            .and_then(|_| restic.run(&["prune"])),
        pruned => pruned,
    };
    let error = match pruned {
        Err(error) if error.code == Code::Damaged => error,
        ended => return ended.map(drop),
    };
    let (mut catalog, mut unreadable) = (Catalog::default(), Vec::new());
    catalog.read(restic)?;
    for backup in catalog.complete.iter().chain(&catalog.partial) {
        if lacks_data(restic, backup)? {
            unreadable.push(backup);
        }
    }
    let command = restic.command_line();
    let way_out = if unreadable.is_empty() {
        text!("`{command} prune --max-repack-size 0` frees what it can without reading the data")
    } else {
        let describe = |it: &&Backup| format!("{it} in cluster {}", it.origin());
        let ids = Vec::from_iter(unreadable.iter().map(|it| it.id.as_str()));
        text!(
            "give up what restic cannot read ({}) with `{command} forget {}`, and run `hearth backup prune --force`",
            listed(&Vec::from_iter(unreadable.iter().map(describe)), "and"),
            ids.join(" ")
        )
    };
    Err(error.map_message(|why| text!("{why}. If it has no space for that, {way_out}")))
}

/// Removes snapshots, and leaves their data to the next pruning.
pub fn forget(restic: &Restic, ids: &[&str]) -> Result<()> {
    let mut batches = ids.chunks(ID_BATCH);
    batches.try_for_each(|batch| restic.run(&[&["forget"], batch].concat()).map(drop))
}
