//! What can be done to a guest that exists.

use hearth_client::guests::lifecycle::{self, PowerRequest};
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
use crate::access::Role::{Operator, Viewer};
use crate::error::ApiResult;
use crate::http::Route;
use crate::images::ImageDigest;
use crate::tasks::Job;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct OneGuest {
    guest: String,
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
        let route = Route::task(id, address, Guest(Operator), power);
        route.fixing("action", action).waiting(SHORT_WAIT)
    };
    let button = |id, address, reboot: bool| {
        let route = Route::task(id, address, Guest(Operator), press_button);
        route.fixing("reboot", reboot).waiting(SHORT_WAIT)
    };
    vec![
        switch("start_guest", "POST /guests/{guest}/start", "start").summary("Start {guest}"),
        switch("stop_guest", "POST /guests/{guest}/stop", "stop").summary("Stop {guest} at once"),
        switch("restart_guest", "POST /guests/{guest}/restart", "restart")
            .summary("Restart {guest} at once"),
        button("shut_down_guest", "POST /guests/{guest}/shutdown", false)
            .summary("Shut {guest} down"),
        button("reboot_guest", "POST /guests/{guest}/reboot", true).summary("Reboot {guest}"),
        Route::task(
            "wake_guest",
            "POST /guests/{guest}/wake",
            Guest(Operator),
            |job, OneGuest { guest }| {
                job.approve_step(format!("wake {guest}"))?;
                Ok(lifecycle::wake(&mut job.client, &guest)?)
            },
        )
        .summary("Wake {guest}"),
        Route::task(
            "delete_guest",
            "DELETE /guests/{guest}",
            Cluster(Operator),
            delete,
        )
        .summary("Delete guest {guest}")
        .description("It must be stopped. Its volumes stay."),
    ]
}

fn placement_routes() -> Vec<Route> {
    vec![
        Route::task(
            "migrate_guest",
            "POST /guests/{guest}/migration",
            Guest(Operator),
            migrate,
        )
        .summary("Migrate {guest}")
        .waiting(LONG_WAIT),
        Route::task(
            "cancel_migration",
            "DELETE /guests/{guest}/migration",
            Guest(Operator),
            |job, OneGuest { guest }| {
                job.approve_step(format!("cancel the migration of {guest}"))?;
                Ok(migrate::cancel(&mut job.client, &guest)?)
            },
        )
        .summary("Cancel the migration of {guest}"),
        Route::asking(
            "get_protection",
            "GET /guests/{guest}/protection",
            Guest(Viewer),
            |call, client| Ok(protection::query(client, call.name("guest"))?),
        )
        .summary("Get a guest's protection"),
        Route::task(
            "protect_guest",
            "PUT /guests/{guest}/protection",
            Guest(Operator),
            |job, request| {
                let plan = protection::plan_protect(&mut job.client, &request)?;
                job.run(plan)
            },
        )
        .summary("Set the protection of {guest} to {kind}")
        .waiting(LONG_WAIT),
        // A member's policy is that of its whole group.
        Route::task(
            "set_guest_policy",
            "POST /guests/{guest}/policy",
            Cluster(Operator),
            |job, request| {
                let plan = policy::plan_set_policy(&mut job.client, &request)?;
                job.run(plan)
            },
        )
        .summary("Change the failover delay or check of {guest}"),
        // A share is taken from the board's other guests.
        Route::task(
            "scale_guest",
            "POST /guests/{guest}/scale",
            Cluster(Operator),
            scale,
        )
        .summary("Change the CPU share of {guest}")
        .waiting(LONG_WAIT),
    ]
}

fn data_routes() -> Vec<Route> {
    vec![
        Route::asking(
            "list_snapshots",
            "GET /guests/{guest}/snapshots",
            Guest(Viewer),
            |call, client| Ok(snapshots::list(client, call.name("guest"))?),
        )
        .summary("List a guest's snapshots"),
        Route::task(
            "take_snapshot",
            "POST /guests/{guest}/snapshots",
            Guest(Operator),
            |job, request| {
                let plan = snapshots::plan_take(&mut job.client, &request)?;
                job.run(plan)
            },
        )
        .summary("Take snapshot {snapshot} of {guest}"),
        Route::task(
            "delete_snapshot",
            "DELETE /guests/{guest}/snapshots/{snapshot}",
            Guest(Operator),
            |job, request| {
                let plan = snapshots::plan_delete(&mut job.client, &request)?;
                job.run(plan)
            },
        )
        .summary("Delete snapshot {snapshot} of {guest}"),
        Route::task(
            "roll_back",
            "POST /guests/{guest}/snapshots/{snapshot}/rollback",
            Guest(Operator),
            |job, request| {
                let plan = snapshots::plan_rollback(&mut job.client, &request)?;
                job.run(plan)
            },
        )
        .summary("Roll {guest} back to {snapshot}"),
        Route::task(
            "save_guest",
            "POST /guests/{guest}/save",
            Guest(Operator),
            save,
        )
        .summary("Save {guest} to an image"),
        // A saved guest brings its own Ethernet addresses.
        Route::task(
            "restore_guest",
            "POST /guests/{guest}/restore",
            Cluster(Operator),
            restore,
        )
        .summary("Restore {guest} from an image"),
    ]
}

fn power(job: &mut Job, request: PowerRequest) -> ApiResult<Done> {
    let plan = lifecycle::plan_power(&mut job.client, &request)?;
    job.run(plan)
}

fn press_button(job: &mut Job, request: ShutdownRequest) -> ApiResult<Done> {
    let plan = plan_shutdown(&mut job.client, &request)?;
    job.run(plan)
}

fn delete(job: &mut Job, OneGuest { guest }: OneGuest) -> ApiResult<Done> {
    let plan = lifecycle::plan_delete(&mut job.client, &guest)?;
    // The cluster would refuse too, but only after the confirmation.
    let view = job.client.view()?;
    if view.is_owned(view.guest_named(&guest)?) {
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
        job.app.images.hide_paths(&report.done),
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
        restored.done = job.app.images.hide_paths(&restored.done);
    }
    Ok(answer)
}
