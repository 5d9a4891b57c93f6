//! Backs guests up, and the site's groups, services and configuration beside them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hearth_client::backup_lock::{Contender, Exclusive, exclude_others_as};
use hearth_client::backup_schedule::{REPAIR_ADVICE, is_backed_up, is_scheduled};
use hearth_client::executor::{self, Effects, Request};
use hearth_client::key_guard::Use;
use hearth_client::{Client, Code, Error, Planned, Result, impl_plan};
use hearth_pack::backup::RepositoryConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::ownership::own_guest_id;
use super::left_out::{self, LeftOutVolume};
use super::repository::{GuestBackup, Repository};
use super::store::{not_configured, policy_of};
use super::{record, trial};
use crate::Scope;

/// The key of the site's own backup in [`BackedUp::failed`].
pub(super) const SITE: &str = "the site";

/// Asks for backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    /// The guests. The default is all that the configuration has a repository for.
    #[serde(default)]
    pub guests: Vec<String>,
    /// Read everything from the boards, and not only what has changed.
    #[serde(default)]
    pub full: bool,
}

/// How the backups went. One guest's failure does not keep the others from theirs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackedUp {
    /// The guests that were backed up.
    pub guests: Vec<GuestBackup>,
    /// The errors of the others, by name. The site's configuration goes by "the site".
    pub failed: BTreeMap<String, Error>,
    /// The volumes that belong to none of these guests. They are listed only if no guest was named.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOutVolume>,
}

/// Plans backups.
///
/// # Errors
/// No repository is configured, or a named guest does not exist or is not to be backed up.
pub fn plan_backup(client: &mut Client, request: &BackupRequest) -> Result<Planned<BackupRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<BackupRequest> => BackedUp);

impl Request<Scope> for BackupRequest {
    type Found = Vec<(String, RepositoryConfig)>;
    type Output = BackedUp;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let targets = targets(client, self)?;
        let steps = targets
            .iter()
            .map(|(name, to)| format!("{name} is backed up to {}", to.location));
        Ok((Effects::steps(steps), targets))
    }

    fn run(&self, client: &mut Client, targets: Self::Found, _: &Effects) -> Result<BackedUp> {
        let exclusive = exclude_others_as(client, Some(Contender::RequestedBackup))?;
        let is_full = |guest: Option<&str>| guest.is_some() && self.full;
        let names = Vec::from_iter(targets.iter().map(|it| it.0.clone()));
        let left_out = match self.guests.is_empty() {
            true => left_out::find(client, &names)?,
            false => Vec::new(),
        };
        let (answer, _) = back_up(client, exclusive, targets, &is_full, Occasion::Requested)?;
        Ok(BackedUp { left_out, ..answer })
    }
}

/// Who wants a backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// An operator, who knows which cluster this is.
    Requested,
    /// A schedule, which also runs against a rehearsal or a cluster that has yet to be restored.
    Scheduled,
}

/// Asks for the backups that the schedule calls for. A guest is not backed up if that could hide the backups of another
/// guest of its name, as in a rehearsal in the cluster's folder.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ScheduledBackups(BackupRequest);

/// Plans the backups of guests that are due.
///
/// # Errors
/// Those of [`plan_backup`].
pub fn plan_scheduled_backups(
    client: &mut Client,
    guests: Vec<String>,
) -> Result<Planned<ScheduledBackups>> {
    executor::plan(
        client,
        ScheduledBackups(BackupRequest {
            guests,
            full: false,
        }),
    )
}

impl_plan!(Planned<ScheduledBackups> => BackedUp);

impl Request<Scope> for ScheduledBackups {
    type Found = Vec<(String, RepositoryConfig)>;
    type Output = BackedUp;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        self.0.check(client)
    }

    fn run(&self, client: &mut Client, targets: Self::Found, _: &Effects) -> Result<BackedUp> {
        let exclusive = exclude_others_as(client, Some(Contender::ScheduledBackup))?;
        back_up(client, exclusive, targets, &|_| false, Occasion::Scheduled).map(|it| it.0)
    }
}

/// Backs the site and these guests up. `is_full` says of each whether all is read again; `None` stands for the site.
/// It may let go of `exclusive` for a while, and returns it.
pub(super) fn back_up(
    client: &mut Client,
    mut exclusive: Exclusive,
    targets: Vec<(String, RepositoryConfig)>,
    is_full: &dyn Fn(Option<&str>) -> bool,
    occasion: Occasion,
) -> Result<(BackedUp, Exclusive)> {
    trial::remove_trials(client);
    let mut repositories = Repositories::default();
    // The site comes first, so that a run which is cut short leaves no guest out of it.
    let configured = client.outline.backup.repositories();
    let first = (*configured.first().ok_or_else(not_configured)?).clone();
    let site = repositories.with(client, &first, |client, it| {
        it.back_up_site(client, is_full(None), occasion)
    });
    let (mut guests, mut failed) = (Vec::new(), BTreeMap::<String, Error>::new());
    // Those that have given way. They give way to each other no more, so that each comes to an end.
    let (mut queue, mut unfinished) = (VecDeque::from(targets), BTreeSet::new());
    while let Some((name, config)) = queue.pop_front().filter(|_| !client.is_cancelled()) {
        let has_successors = queue.iter().any(|it| !unfinished.contains(&it.0));
        let is_full = !unfinished.remove(&name) && is_full(Some(&name));
        let not_due = unfinished
            .iter()
            .chain([&name])
            .chain(failed.keys())
            .cloned()
            .collect();
        let mut turn = exclusive.begin_turn(
            client,
            has_successors,
            (occasion == Occasion::Scheduled).then_some(not_due),
        );
        client.step(format!("backing up {name}"));
        let started = record::now(client);
        let uid = client
            .view()
            .ok()
            .and_then(|view| Some(own_guest_id(&view.state, view.guest_named(&name).ok()?)));
        let result = record::update(client, &name, |it| {
            // One with backups from before 0.4.0 gets their ID when the repository is opened.
            it.guest_id = it.guest_id.or(uid.filter(|_| it.succeeded_at == 0));
            it.since = if it.since == 0 { started } else { it.since };
        })
        .and_then(|()| {
            repositories.with(client, &config, |client, it| {
                it.back_up_guest(client, &name, is_full, occasion, &mut turn)
            })
        });
        let due = std::mem::take(&mut turn.due);
        drop(turn);
        match result {
            Ok(Some(backup)) => guests.push(backup),
            Ok(None) => {
                let due = due
                    .into_iter()
                    .filter(|name| queue.iter().all(|it| it.0 != *name));
                let repository =
                    |name: &str| Some(client.outline.backup.policy(name)?.repository.clone());
                let due = Vec::from_iter(due.filter_map(|it| Some((it.clone(), repository(&it)?))));
                queue.extend(due);
                queue
                    .make_contiguous()
                    .sort_by_key(|it| unfinished.contains(&it.0));
                queue.push_back((name.clone(), config));
                unfinished.insert(name);
                repositories = Repositories::default();
            }
            Err(_) if client.cancel.is_interrupted() => {}
            Err(error) => {
                let now = record::now(client);
                // A cancelled backup counts too, or the schedule would start it again at once.
                if let Err(why) = record::update(client, &name, |it| it.failed_at = now) {
                    client.note(text!("the failure is not recorded in the cluster: {why}"));
                }
                failed.insert(name, error);
            }
        }
        if !queue.is_empty() && exclusive.is_wanted() {
            exclusive = exclusive.let_others_pass(client)?;
            repositories = Repositories::default();
        }
    }
    if client.is_cancelled() {
        return Err(Code::Cancelled.error("cancelled: backups that were complete are kept"));
    }
    // If nothing has worked, its error would only repeat the guests'.
    if let Err(error) = site
        && (!guests.is_empty() || failed.is_empty())
    {
        failed.insert(SITE.into(), error);
    }
    Ok((
        BackedUp {
            guests,
            failed,
            left_out: Vec::new(),
        },
        exclusive,
    ))
}

/// The guests to back up, with their repositories.
pub(super) fn targets(
    client: &mut Client,
    request: &BackupRequest,
) -> Result<Vec<(String, RepositoryConfig)>> {
    if client.outline.backup.repositories().is_empty() {
        return Err(not_configured());
    }
    let view = client.view()?;
    let mut names = request.guests.clone();
    if names.is_empty() {
        let guests = view
            .state
            .guests()
            .filter(|it| is_scheduled(&view.state, it.0));
        names.extend(guests.map(|it| it.2.name.to_string()));
        names.retain(|it| client.outline.backup.policy(it).is_some());
    }
    names.sort();
    names.dedup();
    let target = |name: String| {
        let guest = view.guest_named(&name)?;
        client.permit(&view, guest, Use::Copy)?;
        if !is_backed_up(&view.state, guest) {
            return Err(Code::InvalidRequest.error(format!(
                "{name} is a group's member or a trial, and has no backups: it is made anew when it is needed"
            )));
        }
        let repository = policy_of(&client.outline.backup, &name)?.repository.clone();
        Ok((name, repository))
    };
    names.into_iter().map(target).collect()
}

/// The repositories that a run has opened, by location. One that cannot be reached is tried only once.
#[derive(Default)]
struct Repositories(BTreeMap<String, Result<Repository>>);

impl Repositories {
    /// Makes a backup in a repository, and tells the cluster if that has shown it to be damaged.
    fn with<T>(
        &mut self,
        client: &mut Client,
        config: &RepositoryConfig,
        back_up: impl FnOnce(&mut Client, &Repository) -> Result<T>,
    ) -> Result<T> {
        let open = || Repository::open(client, config);
        let opened = self.0.entry(config.location.clone()).or_insert_with(open);
        let repository = opened.as_ref().map_err(Error::clone)?;
        let started = record::now(client);
        let result = back_up(client, repository);
        // Recording it again would disqualify the backups that have been read back since.
        let is_recorded =
            |client: &mut Client| client.view().is_ok_and(|it| record::awaits_repair(&it));
        if repository.has_seen_damage() && !client.uncancellable(is_recorded) {
            client.note(text!("{} is damaged. {REPAIR_ADVICE}", config.location));
            // If this backup counts, it has been read back.
            record::damage_before(client, started);
        }
        result
    }
}
