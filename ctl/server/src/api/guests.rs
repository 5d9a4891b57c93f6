//! What can be done to a guest that exists.

use hearth_client::guests::lifecycle::{self, PowerAction, PowerRequest};
use hearth_client::guests::shutdown::{ShutdownRequest, plan_shutdown};
use hearth_client::migrate::{self, MigrateRequest, MigrationOutcome, MigrationReport};
use hearth_client::restore::{RestoreRequest, Restored, plan_restore};
use hearth_client::save::{SaveReport, SaveRequest, plan_save};
use hearth_client::scheduling::scale::{ScaleRequest, Scaled, plan_scale};
use hearth_client::{Cancellable, Code, Done, policy, protection, snapshots};
use schemars::JsonSchema;
use serde::Deserialize;

use super::images::Produced;
use super::{LONG_WAIT, SHORT_WAIT};
use crate::access::Access::{Cluster, Guest};
use crate::access::Role::{Admin, Operator, Viewer};
use crate::error::ApiResult;
use crate::http::{Route, route};
use crate::images::ImageDigest;
use crate::tasks::Job;

const STOPPING: &str = "It is asked to shut down before its plug is pulled, unless the request says `force`. \
    The default wait grows to the guest's time plus a minute.";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct OneGuest {
    guest: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct DeleteGuest {
    guest: String,
    /// Delete its volumes and their snapshots too, which needs an admin.
    #[serde(default)]
    volumes: bool,
}

/// Asks to resume a guest from a saved one.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Restore {
    guest: String,
    /// The saved guest.
    image: ImageDigest,
    /// The board on which it resumes. The default is the one that suits it best.
    to: Option<String>,
    /// Stop the guest first if it runs.
    #[serde(default)]
    force: bool,
}

pub fn routes() -> Vec<Route> {
    [power_routes(), placement_routes(), data_routes()]
        .into_iter()
        .flatten()
        .collect()
}

fn power_routes() -> Vec<Route> {
    let switch = |id, address, action: &str| {
        route(id, address)
            .task(Guest(Operator), power)
            .fixing("action", action)
            .waiting(SHORT_WAIT)
    };
    let button = |id, address, reboot: bool| {
        route(id, address)
            .task(Guest(Operator), press_button)
            .fixing("reboot", reboot)
            .waiting(SHORT_WAIT)
    };
    vec![
        switch("start_guest", "POST /guests/{guest}/start", "start")
            .fixing("force", false)
            .summary("Start {guest}"),
        switch("stop_guest", "POST /guests/{guest}/stop", "stop")
            .summary("Stop {guest}")
            .description(STOPPING),
        switch("restart_guest", "POST /guests/{guest}/restart", "restart")
            .summary("Restart {guest}")
            .description(STOPPING),
        button("shut_down_guest", "POST /guests/{guest}/shutdown", false)
            .summary("Shut {guest} down"),
        button("reboot_guest", "POST /guests/{guest}/reboot", true).summary("Reboot {guest}"),
        route("wake_guest", "POST /guests/{guest}/wake")
            .task(Guest(Operator), |job, OneGuest { guest }| {
                job.approve_step(format!("wake {guest}"))?;
                Ok(lifecycle::wake(&mut job.client, &guest)?)
            })
            .summary("Wake {guest}"),
        route("delete_guest", "DELETE /guests/{guest}")
            .task(Cluster(Operator), delete)
            .summary("Delete guest {guest}")
            .description(
                "It must be stopped. Its volumes stay, unless the request says `volumes`.",
            ),
    ]
}

fn placement_routes() -> Vec<Route> {
    vec![
        route("migrate_guest", "POST /guests/{guest}/migration")
            .task(Guest(Operator), migrate)
            .summary("Migrate {guest}")
            .waiting(LONG_WAIT),
        route("cancel_migration", "DELETE /guests/{guest}/migration")
            .task(Guest(Operator), |job, OneGuest { guest }| {
                job.approve_step(format!("cancel the migration of {guest}"))?;
                Ok(migrate::cancel(&mut job.client, &guest)?)
            })
            .summary("Cancel the migration of {guest}"),
        route("get_protection", "GET /guests/{guest}/protection")
            .asking(Guest(Viewer), |call, client| {
                Ok(protection::query(client, call.name("guest"))?)
            })
            .summary("Get a guest's protection"),
        route("protect_guest", "PUT /guests/{guest}/protection")
            .planned(Guest(Operator), protection::plan_protect)
            .summary("Set the protection of {guest} to {kind}")
            .waiting(LONG_WAIT),
        // A member's policy is that of its whole group.
        route("set_guest_policy", "POST /guests/{guest}/policy")
            .planned(Cluster(Operator), policy::plan_set_policy)
            .summary("Change the failover delay or check of {guest}"),
        // A share is taken from the board's other guests.
        route("scale_guest", "POST /guests/{guest}/scale")
            .task(Cluster(Operator), scale)
            .summary("Change the CPU share of {guest}")
            .waiting(LONG_WAIT),
    ]
}

fn data_routes() -> Vec<Route> {
    vec![
        route("list_snapshots", "GET /guests/{guest}/snapshots")
            .asking(Guest(Viewer), |call, client| {
                Ok(snapshots::list(client, call.name("guest"))?)
            })
            .summary("List a guest's snapshots"),
        route("take_snapshot", "POST /guests/{guest}/snapshots")
            .planned(Guest(Operator), snapshots::plan_take)
            .summary("Take snapshot {snapshot} of {guest}"),
        route(
            "delete_snapshot",
            "DELETE /guests/{guest}/snapshots/{snapshot}",
        )
        .planned(Guest(Operator), snapshots::plan_delete)
        .summary("Delete snapshot {snapshot} of {guest}"),
        route(
            "roll_back",
            "POST /guests/{guest}/snapshots/{snapshot}/rollback",
        )
        .planned(Guest(Operator), snapshots::plan_rollback)
        .summary("Roll {guest} back to {snapshot}"),
        route("save_guest", "POST /guests/{guest}/save")
            .task(Guest(Operator), save)
            .summary("Save {guest} to an image"),
        // A saved guest brings its own Ethernet addresses.
        route("restore_guest", "POST /guests/{guest}/restore")
            .task(Cluster(Operator), restore)
            .summary("Restore {guest} from an image"),
    ]
}

fn power(job: &mut Job, mut request: PowerRequest) -> ApiResult<Done> {
    if request.action != PowerAction::Start && !request.force && request.wait == SHORT_WAIT {
        request.wait = lifecycle::wait_for_stop(&mut job.client, &request.guest)?;
    }
    let plan = lifecycle::plan_power(&mut job.client, &request)?;
    job.run(plan)
}

fn press_button(job: &mut Job, request: ShutdownRequest) -> ApiResult<Done> {
    let plan = plan_shutdown(&mut job.client, &request)?;
    job.run(plan)
}

fn delete(job: &mut Job, DeleteGuest { guest, volumes }: DeleteGuest) -> ApiResult<Done> {
    if volumes {
        job.who.require(Admin, "deleting volumes")?;
        let plan = lifecycle::plan_delete_with_volumes(&mut job.client, &guest)?;
        return job.run(plan);
    }
    let plan = lifecycle::plan_delete(&mut job.client, &guest)?;
    // The cluster would refuse too, but only after the confirmation.
    let view = job.client.view()?;
    if view.is_active(view.guest_named(&guest)?) {
        let why = format!("{guest} runs: shut it down before you delete it");
        return Err(Code::Conflict.error(why).into());
    }
    job.run(plan)
}

fn migrate(job: &mut Job, request: MigrateRequest) -> ApiResult<MigrationReport> {
    let plan = migrate::plan_migrate(&mut job.client, &request)?;
    let report = job.run_sparing_strangers(plan)?;
    // Whoever cancels the task means the migration. The server's own end leaves it to the cluster.
    let is_withdrawn = job.client.is_cancelled() && !job.app.tasks.is_shutting_down();
    if is_withdrawn && report.outcome == MigrationOutcome::Moving {
        let mut client = job.app.connector.client_for_change()?;
        let done = migrate::cancel(&mut client, &report.guest)?.done;
        return Err(Code::Cancelled.error(done).into());
    }
    job.incomplete_if(report.has_failed());
    Ok(report)
}

fn scale(job: &mut Job, request: ScaleRequest) -> ApiResult<Scaled> {
    let plan = plan_scale(&mut job.client, &request)?;
    let scaled = job.run(plan)?;
    job.incomplete_if(matches!(scaled, Scaled::NotMigrated(_)));
    Ok(scaled)
}

fn save(job: &mut Job, OneGuest { guest }: OneGuest) -> ApiResult<Produced<SaveReport>> {
    let staged = job.stage(&format!("{guest}.hearth"))?;
    let request = SaveRequest {
        guest,
        file: staged.path.clone(),
        overwrite: false,
    };
    let plan = plan_save(&mut job.client, &request)?;
    let mut report = match job.run(plan)? {
        Cancellable::Complete(report) => report,
        Cancellable::Cancelled(done) => return Err(Code::Cancelled.error(done.done).into()),
    };
    let image = job.keep(staged)?;
    (report.done, report.file) = (
        job.app.images.without_paths(&report.done),
        image.name.clone().into(),
    );
    Ok(Produced { image, report })
}

fn restore(job: &mut Job, request: Restore) -> ApiResult<Cancellable<Restored>> {
    let request = RestoreRequest {
        file: job.image_path(&request.image)?,
        guest: request.guest,
        to: request.to,
        force: request.force,
    };
    let plan = plan_restore(&mut job.client, &request)?;
    let mut answer = job.run(plan)?;
    if let Cancellable::Complete(restored) = &mut answer {
        restored.done = job.app.images.without_paths(&restored.done);
    }
    Ok(answer)
}
