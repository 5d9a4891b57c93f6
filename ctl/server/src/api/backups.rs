//! Backups. The repositories are those of the server's configuration, and no request here can name another.

use std::net::Ipv4Addr;

use axum::body::Body;
use axum::response::Response;
use hearth_backup::{
    AdoptRequest, BackedUp, BackupList, BackupRequest, ClusterIdentity, PruneRequest, Pruned,
    RestoreRequest, Restored, Selection, Store, TrialRequest, Tried, check_may_prune, plan_adopt,
    plan_backup, plan_prune, plan_restore, plan_scheduled_backups, plan_scheduled_trial,
};
use hearth_client::{CancelToken, Code, Done, Environment, LossKind, Planned};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::timeout;

use super::Nothing;
use crate::access::Access::{Cluster, Guest};
use crate::access::Role::{Admin, Operator, Viewer};
use crate::error::ApiResult;
use crate::http::{
    Call, Content, NoQuery, Route, blocking, json_response, route, schema_of, wait_for_slot,
};
use crate::limits::LISTING_TIMEOUT;
use crate::tasks::Job;

/// Asks for a backup of one guest.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackUp {
    pub guest: String,
    /// Read everything from the boards, and not only what has changed.
    #[serde(default)]
    pub full: bool,
}

/// Asks to remove all backups of one guest.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Forget {
    guest: String,
}

/// Asks to return a guest to a backup.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RestoreInPlace {
    guest: String,
    /// The backup's number; by default the newest.
    number: Option<u32>,
    /// Do not start it.
    #[serde(default)]
    stopped: bool,
}

/// Asks to make a new guest from a backup.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RestoreBeside {
    guest: String,
    /// The new guest's name.
    name: String,
    /// The backup's number; by default the newest.
    number: Option<u32>,
    /// What replaces the original's IPv4 addresses; by default the next free ones.
    #[serde(default)]
    addresses: Vec<Ipv4Addr>,
    /// Start it, although it has the original's secrets and shares. By default it stays stopped.
    #[serde(default)]
    start: bool,
    /// Do not start it, whatever `start` says.
    #[serde(default)]
    stopped: bool,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("list_all_backups", "GET /backups").custom(Cluster(Viewer), list)
            .summary("List all backups, also those of deleted guests")
            .description("The list is empty if no repository is configured.")
            .returning(Content::Json(schema_of::<BackupList>)),
        route("prune_backups", "POST /backups/prune").task(Cluster(Admin), |job, Nothing {}| prune(job, Vec::new()))
            .summary("Prune the backups"),
        route("adopt_backups", "POST /backups/adopt").task(Cluster(Admin), adopt)
            .summary("Take over the backups of a lost cluster"),
        route("forget_backups", "DELETE /guests/{guest}/backups")
            .task(Cluster(Admin), |job, Forget { guest }| prune(job, vec![guest]))
            .summary("Remove the backups of {guest}")
            .description("If a deleted guest had the name, only its backups go. It also prunes, so its plan lists \
                other guests' backups that the retention does not keep."),
        route("list_backups", "GET /guests/{guest}/backups").custom(Guest(Viewer), list)
            .summary("List a guest's backups")
            .description("It reads the repositories, so it also works for a deleted guest, and without the boards.")
            .returning(Content::Json(schema_of::<BackupList>)),
        route("back_up_guest", "POST /guests/{guest}/backups").task(Guest(Operator), back_up)
            .summary("Back up {guest}"),
        route("try_restore", "POST /guests/{guest}/backups/trial").task(Guest(Operator), try_restore)
            .summary("Try a restore of {guest}")
            .description("The task is `incomplete` if the backup does not boot, or the trial is skipped."),
        route("restore_backup", "POST /guests/{guest}/backups/restore").task(Guest(Operator), restore_in_place)
            .summary("Restore {guest} from a backup")
            .description("It takes an admin if the guest has to be created again, as after it was deleted."),
        route("restore_backup_as", "POST /guests/{guest}/backups/restore-as").task(Cluster(Admin), restore_beside)
            .summary("Restore a backup of {guest} as {name}"),
    ]
}

/// A repository that hangs takes none of the slots of requests that ask the boards.
async fn list(call: Call, _: Body) -> ApiResult<Response> {
    call.query::<NoQuery>()?;
    let slot = wait_for_slot(&call.app.listing_slots, "the repository").await?;
    let ending = CancelOnDrop::default();
    let store = store_of(&call, &ending);
    let listing = blocking(move || {
        let _slot = slot;
        let guest = call.names.get("guest").map(String::as_str);
        if guest.is_none() && store.config.repositories().is_empty() {
            return Ok(BackupList::default());
        }
        Ok(store.list(guest)?)
    });
    let list = timeout(LISTING_TIMEOUT, listing).await.map_err(|_| {
        Code::Timeout.error(
            "the repository has not answered in time: try `hearth backup list` on the server",
        )
    })??;
    Ok(json_response(&list))
}

/// The repositories, with what the server has last heard from the cluster.
pub(super) fn store_of(call: &Call, ending: &CancelOnDrop) -> Store {
    let connector = &call.app.connector;
    let cluster = ClusterIdentity::new(&connector.cluster_name(), Some(connector.key_tag()));
    Store {
        config: connector.outline(|it| it.backup.clone()),
        cluster: Some(match call.app.monitor.view() {
            Some(view) => cluster.with_state(&view.state),
            None => cluster,
        }),
        from_cluster: None,
        environment: Environment {
            cancel: ending.0.clone(),
            ..connector.environment().clone()
        },
    }
}

/// Ends restic when its request has timed out or was broken off.
#[derive(Default)]
pub(super) struct CancelOnDrop(CancelToken);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// The task fails with the guest's backup. It is only incomplete if that of the site's configuration fails.
pub fn back_up(job: &mut Job, BackUp { guest, full }: BackUp) -> ApiResult<BackedUp> {
    let request = BackupRequest {
        guests: vec![guest.clone()],
        full,
    };
    let plan = plan_backup(&mut job.client, &request)?;
    let answer = job.run(plan)?;
    judge_backup(job, &guest, answer)
}

/// The same for the schedule, which never begins a series that would hide another.
pub fn back_up_on_schedule(job: &mut Job, guest: &str) -> ApiResult<BackedUp> {
    let plan = plan_scheduled_backups(&mut job.client, vec![guest.into()])?;
    let answer = job.run(plan)?;
    judge_backup(job, guest, answer)
}

fn judge_backup(job: &mut Job, guest: &str, mut answer: BackedUp) -> ApiResult<BackedUp> {
    if let Some(error) = answer.failed.remove(guest) {
        return Err(error.into());
    }
    job.incomplete_if(!answer.failed.is_empty());
    Ok(answer)
}

/// Prunes, and removes all backups of the guests in `forget`.
pub fn prune(job: &mut Job, forget: Vec<String>) -> ApiResult<Pruned> {
    // The execution checks this too, but only after somebody has confirmed the plan.
    check_may_prune(&mut job.client)?;
    let plan = plan_prune(&mut job.client, &PruneRequest { forget })?;
    job.run(plan)
}

fn adopt(job: &mut Job, request: AdoptRequest) -> ApiResult<Done> {
    let plan = plan_adopt(&mut job.client, &request)?;
    job.run(plan)
}

fn try_restore(job: &mut Job, request: TrialRequest) -> ApiResult<Tried> {
    let tried = job.run(Planned::lossless(request))?;
    judge_trial(job, tried)
}

/// The same for the schedule, which keeps to `verify_budget`.
pub fn try_on_schedule(job: &mut Job, guest: String) -> ApiResult<Tried> {
    let plan = plan_scheduled_trial(&mut job.client, guest)?;
    let tried = job.run(plan)?;
    judge_trial(job, tried)
}

fn judge_trial(job: &mut Job, tried: Tried) -> ApiResult<Tried> {
    job.incomplete_if(!tried.result.has_booted());
    Ok(tried)
}

fn restore_in_place(job: &mut Job, request: RestoreInPlace) -> ApiResult<Restored> {
    let request = RestoreRequest {
        guest: request.guest,
        backup: numbered(request.number),
        stopped: request.stopped,
        ..RestoreRequest::default()
    };
    restore(job, &request)
}

fn restore_beside(job: &mut Job, request: RestoreBeside) -> ApiResult<Restored> {
    let request = RestoreRequest {
        guest: request.guest,
        backup: numbered(request.number),
        name: Some(request.name),
        addresses: request.addresses,
        stopped: request.stopped,
        start: request.start,
        from_cluster: None,
    };
    restore(job, &request)
}

fn numbered(number: Option<u32>) -> Selection {
    Selection {
        number,
        before: None,
    }
}

fn restore(job: &mut Job, request: &RestoreRequest) -> ApiResult<Restored> {
    let plan = plan_restore(&mut job.client, request)?;
    // Anything but a rollback creates a guest, with whatever trunks and volumes the backup describes.
    if plan.destroys.iter().all(|it| it.kind != LossKind::Rollback) {
        job.who
            .require(Admin, "a restore that creates the guest again")?;
    }
    let restored = job.run(plan)?;
    job.incomplete_if(restored.guests.iter().any(|it| it.pending));
    Ok(restored)
}
