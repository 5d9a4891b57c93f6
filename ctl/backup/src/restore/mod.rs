//! Brings a guest back from a backup.
//!
//! `in_place` replaces only the volumes' contents, by `patching` in their `difference`. Where that is not possible, or
//! under another name, `new_guest` creates the guest from a `blueprint`, on the boards that `placement` chooses, and
//! `sharing` finds what its volumes can be clones of. It sends the volumes by a `transfer`, and returns the guest to
//! its `services`. `site` does either for every guest, after its `templates`, and `files` needs no cluster. `leftovers`
//! removes what a killed restore has left and cannot use.
//! `arrival` is for a guest that Kubernetes moves between clusters.

mod arrival;
pub(super) mod blueprint;
pub(super) mod difference;
mod files;
mod in_place;
mod leftovers;
pub(super) mod new_guest;
mod patching;
pub(super) mod placement;
mod services;
mod sharing;
mod site;
mod templates;
pub(super) mod transfer;

use std::net::Ipv4Addr;
use std::rc::Rc;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::backup_lock::{Contender, exclude_others_as};
use hearth_client::backup_schedule::{is_backed_up, location_digest};
use hearth_client::clone::stays_stopped;
use hearth_client::executor::{self, Effects, Executable, Request};
use hearth_client::guests::lifecycle::{RUN_TIMEOUT, wait_running};
use hearth_client::key_guard::Use;
use hearth_client::submit::submit;
use hearth_client::toolkit::guests::stop_guest;
use hearth_client::volumes::volume_name;
use hearth_client::{Client, ClusterView, Code, Loss, Planned, Result, Text, Waited};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::ownership::parse_id;
use super::catalog::{Selection, record_time};
use super::record;
use super::store::Store;
use super::stored::Stored;
use crate::Scope;
use blueprint::Blueprint;
use in_place::InPlace;
use leftovers::Leftovers;
use new_guest::NewGuest;
use placement::Capacity;

pub use arrival::Arrival;
pub use files::{FileFormat, RestoreToFilesRequest, WrittenFiles};
pub use site::{RestoreSiteRequest, plan_restore_site};

/// Asks to restore a guest, in its place or beside it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// The name under which it was backed up.
    pub guest: String,
    /// Which backup.
    #[serde(default)]
    pub backup: Selection,
    /// The name or ID of the cluster that made the backup, if that was another.
    pub from_cluster: Option<String>,
    /// Makes it a new guest of this name, with addresses of its own.
    pub name: Option<String>,
    /// What replaces the original's IPv4 addresses in a new guest. The default is the next free ones.
    #[serde(default)]
    pub addresses: Vec<Ipv4Addr>,
    /// Do not start it.
    #[serde(default)]
    pub stopped: bool,
    /// Start a guest that has another `name`. It stays stopped otherwise, since it has the original's secrets and
    /// shares.
    #[serde(default)]
    pub start: bool,
}

impl RestoreRequest {
    fn may_start(&self) -> bool {
        !self.stopped && (self.start || self.name.is_none())
    }
}

/// What was restored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RestoredBackup")]
pub struct Restored {
    /// The guests.
    pub guests: Vec<RestoredGuest>,
    /// The templates, groups and services of a site, as in "service www".
    pub others: Vec<String>,
    /// What could not be restored of a site, and why.
    pub failed: Vec<Text>,
}

/// A guest that was restored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RestoredGuest {
    /// Its name.
    pub guest: String,
    /// The backup's number.
    pub number: u32,
    /// The moment that it has returned to, in seconds since 1970.
    pub time: u64,
    /// What keeps its former state, as in "snapshot before-restore-1".
    pub kept: Vec<String>,
    /// True if it runs.
    pub running: bool,
    /// True if it should run, and does not yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
}

/// Plans a restore. This changes nothing, with one exception: if the backup is too damaged to be opened, that is
/// [recorded](record::record_damage) in the cluster. Executing the plan does the same.
///
/// # Errors
/// There is no such backup, a name or address is taken, or the boards have no space.
pub fn plan_restore(
    client: &mut Client,
    request: &RestoreRequest,
) -> Result<Planned<RestoreRequest>> {
    let opened = OpenedBackup::open(client, request)?;
    Ok(executor::plan(client, opened)?.map_request(|it| it.request))
}

impl Executable for RestoreRequest {
    type Output = Restored;

    fn execute(plan: Planned<Self>, client: &mut Client) -> Result<Restored> {
        let _exclusive = exclude_others_as(client, Some(Contender::Restore))?;
        let opened = OpenedBackup::open(client, &plan.request)?;
        executor::execute(client, plan.map_request(|_| opened))
    }
}

/// A request, and the backup that it means.
struct OpenedBackup {
    request: RestoreRequest,
    stored: Rc<Stored>,
    warnings: Vec<String>,
}

impl OpenedBackup {
    /// This is no part of the check, since it may record damage.
    fn open(client: &mut Client, request: &RestoreRequest) -> Result<Self> {
        let store = Store::of(client)?.made_by(request.from_cluster.as_deref());
        let (stored, warnings) = store.find_for(client, &request.guest, &request.backup)?;
        Ok(Self {
            request: request.clone(),
            stored: stored.into(),
            warnings,
        })
    }
}

impl Request<Scope> for OpenedBackup {
    type Found = GuestRestore;
    type Output = Restored;

    fn check(&self, client: &mut Client) -> Result<(Effects, GuestRestore)> {
        let capacity = &mut Capacity::query(client)?;
        // The checks rehearse their changes on `capacity.view`, so this is a copy.
        let view = capacity.view.clone();
        arrival::refuse_earlier_stay(&view, &self.request, &self.stored)?;
        let (stored, addresses) = (self.stored.clone(), &self.request.addresses);
        let restore = match &self.request.name {
            None if !addresses.is_empty() => {
                let why = "only a guest with another name gets other addresses";
                return Err(Code::InvalidRequest.error(why));
            }
            None => GuestRestore::in_its_place(client, stored, capacity)?,
            Some(name) => {
                let mut blueprint = Blueprint::of(&stored, stored.position()?, &view)?;
                blueprint.rename(client, &view, &volume_name(name)?, addresses)?;
                let guest = NewGuest::check(client, blueprint, None, capacity)?;
                GuestRestore {
                    leftovers: Leftovers::default(),
                    how: How::Beside(Box::new(guest)),
                    stored,
                }
            }
        };
        let mut steps = restore.steps(self.request.may_start());
        if let Some(name) = self
            .request
            .name
            .as_ref()
            .filter(|_| !self.request.may_start())
        {
            steps.push(stays_stopped(
                name,
                "the secrets and shares",
                &self.request.guest,
            ));
        }
        let effects = Effects::steps(
            steps
                .into_iter()
                .chain(self.warnings.iter().map(Text::from)),
        );
        Ok((effects.losing_in(&view, restore.losses()), restore))
    }

    /// A backup that is made meanwhile is not the one that was shown.
    fn pin(&mut self, _: &Client, _: &GuestRestore) {
        let backup = &self.stored.backup;
        self.request.backup = Selection {
            number: Some(backup.number),
            before: Some(backup.time + 1),
        };
    }

    fn run(&self, client: &mut Client, restore: GuestRestore, _: &Effects) -> Result<Restored> {
        let mut guest = restore.run(client, self.request.may_start())?;
        guest.wait(client)?;
        Ok(Restored {
            guests: vec![guest],
            ..Restored::default()
        })
    }
}

/// A restore of one guest that has passed all checks.
struct GuestRestore {
    stored: Rc<Stored>,
    how: How,
    leftovers: Leftovers,
}

enum How {
    InPlace(Box<InPlace>),
    /// It is created under its own name. A guest that has that name is deleted.
    Anew(Box<NewGuest>),
    Beside(Box<NewGuest>),
}

impl GuestRestore {
    fn in_its_place(
        client: &mut Client,
        stored: Rc<Stored>,
        capacity: &mut Capacity,
    ) -> Result<Self> {
        let blueprint = Blueprint::of(&stored, stored.position()?, &capacity.view)?;
        let present = capacity.view.guest_named(blueprint.name()).ok();
        present.map_or(Ok(()), |it| client.permit(&capacity.view, it, Use::Copy))?;
        if present.is_some_and(|it| !is_backed_up(&capacity.view.state, it)) {
            return Err(Code::Conflict.error(format!(
                "{} is now a group's member or a trial: restore the backup under another name, with --as",
                blueprint.name()
            )));
        }
        let mut leftovers = Leftovers::find(&blueprint, capacity);
        let in_place = present.map(|_| InPlace::check(client, &stored, &blueprint, capacity));
        let how = match in_place.transpose()?.flatten() {
            Some(in_place) => How::InPlace(Box::new(in_place)),
            None => {
                let guest = NewGuest::check(client, blueprint, present, capacity)?;
                leftovers.keep_for(&guest);
                How::Anew(guest.into())
            }
        };
        Ok(Self {
            stored,
            how,
            leftovers,
        })
    }

    fn steps(&self, may_start: bool) -> Vec<Text> {
        let backup = self.stored.describe();
        match &self.how {
            How::InPlace(it) => it.steps(&backup, may_start),
            How::Anew(it) | How::Beside(it) => it.steps(&backup),
        }
    }

    fn losses(&self) -> Vec<Loss> {
        let own = match &self.how {
            How::InPlace(it) => it.losses(),
            How::Anew(it) | How::Beside(it) => it.losses(),
        };
        [self.leftovers.losses(), own].concat()
    }

    /// Restores the guest. With `may_start` it is then started, unless it is or was meant to be stopped.
    fn run(&self, client: &mut Client, may_start: bool) -> Result<RestoredGuest> {
        let backup = &self.stored.backup;
        client.step(format!("restoring {}", self.stored.describe()));
        self.leftovers.remove(client)?;
        let (name, starts) = match &self.how {
            How::InPlace(it) => (it.name(), it.starts()),
            How::Anew(it) => (it.name(), it.starts()),
            How::Beside(it) => (it.name(), true),
        };
        let pending = starts && may_start;
        // From then on it is the guest of this series, also to its next backup.
        let record = |client: &mut Client| {
            record::update(client, name, |record| {
                record.awaits_start = pending;
                if !self.stored.is_continued_by(record.succeeded_at) {
                    record.forget_backups();
                    record.succeeded_at = record_time(backup.time);
                    record.guest_id = parse_id(&backup.guest_id);
                    record.location = location_digest(&backup.repository);
                }
            })
        };
        let kept = match &self.how {
            How::InPlace(it) => it
                .run(client)
                .and_then(|kept| record(client).map(|()| kept)),
            How::Anew(it) => it.run(client, &self.stored, &record),
            How::Beside(it) => it.run(client, &self.stored, &|_| Ok(())),
        };
        self.stored.record_seen_damage(client);
        let kept = kept?;
        if pending {
            want(client, name, Wanted::Running)?;
        }
        Ok(RestoredGuest {
            guest: name.into(),
            number: backup.number,
            time: backup.time,
            kept,
            running: false,
            pending,
        })
    }
}

impl RestoredGuest {
    /// Waits for it to run, if it should.
    fn wait(&mut self, client: &mut Client) -> Result<()> {
        if self.pending {
            let id = client.view()?.guest_named(&self.guest)?;
            self.running = wait_running(client, id, Some(RUN_TIMEOUT))?;
            self.pending = !self.running;
        }
        Ok(())
    }
}

/// Sets a guest's desired state, even if the operation was cancelled.
pub(super) fn want(client: &mut Client, name: &str, wanted: Wanted) -> Result<()> {
    client.uncancellable(|client| {
        let guest = client.view()?.guest_named(name)?;
        submit(client, Operation::Want { guest, wanted }).map(drop)
    })
}

/// True if a guest is meant to run, or was until a restore stopped it.
fn is_meant_to_run(view: &ClusterView, guest: GuestId) -> bool {
    view.state
        .guest(guest)
        .is_some_and(|it| it.wanted == Wanted::Running || it.backup.awaits_start)
}

/// Stops a guest for a restore. The cluster remembers if it ran, for the case that the restore is repeated.
fn stop_for_restore(client: &mut Client, name: &str) -> Result<()> {
    let view = client.view()?;
    if is_meant_to_run(&view, view.guest_named(name)?) {
        client.step(format!("stopping {name}"));
        record::update(client, name, |it| it.awaits_start = true)?;
    }
    stop(client, name)
}

/// Stops a guest, and waits for that.
pub(super) fn stop(client: &mut Client, name: &str) -> Result<()> {
    let guest = client.view()?.guest_named(name)?;
    match stop_guest(client, guest)? {
        _ if client.is_cancelled() => {
            Err(Code::Cancelled.error(format!("cancelled: {name} is not restored")))
        }
        Waited::Complete => Ok(()),
        _ => Err(Code::Timeout.error(text!("{name} does not stop: see `hearth why {name}`"))),
    }
}

/// Starts a guest again that was stopped for a restore which has changed nothing.
fn resume(client: &mut Client, name: &str) {
    if let Err(why) = want(client, name, Wanted::Running) {
        client.note(text!("{why}; `hearth guest start {name}` starts it again"));
    }
}
