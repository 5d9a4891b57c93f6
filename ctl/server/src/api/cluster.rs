//! What concerns the whole cluster, and so needs an admin: its configuration, release, key and membership.

use hearth_client::apply::{Applied, ApplyRequest, plan_apply, plan_replace_board};
use hearth_client::boards::failover::plan_reform;
use hearth_client::boards::key;
use hearth_client::upgrade::{UpgradeRequest, Upgraded, plan_upgrade};
use hearth_client::volumes::convert::{ConvertRequest, Converted, confirm_pools};
use hearth_client::{Code, Done, lock, server_guest};
use schemars::JsonSchema;
use serde::Deserialize;

use super::Nothing;
use crate::access::Access::Cluster;
use crate::access::Role::Admin;
use crate::error::ApiResult;
use crate::http::{Route, route};
use crate::images::ImageDigest;
use crate::tasks::Job;

const REVIEWED: &str = "Unless there is nothing to do, its plan always awaits confirmation.";
const KEY_IS_OUTSIDE: &str = "must not be the only one to have its key";

/// Asks to give the boards a new image and configuration, one after another.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Upgrade {
    /// The boards' image. The default is that of the server's own release.
    image: Option<ImageDigest>,
    /// Upgrade only this board.
    board: Option<String>,
    /// Also restart boards that are up to date.
    #[serde(default)]
    all: bool,
    /// How many seconds a board may take to rejoin after its restart, before it goes back to its old image.
    trial_timeout_s: Option<u64>,
}

/// Asks to end a key rotation.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct FinishRotation {
    /// Remove the former key even if some boards do not answer under the new one, which locks them out.
    #[serde(default)]
    force: bool,
}

pub fn routes() -> Vec<Route> {
    let routes = [
        route("apply", "POST /cluster/apply")
            .task(Cluster(Admin), apply)
            .summary("Apply the server's cluster.toml")
            .without_lock(),
        route("upgrade", "POST /cluster/upgrade")
            .task(Cluster(Admin), upgrade)
            .summary("Upgrade the boards"),
        route("convert_disks", "POST /cluster/convert")
            .task(Cluster(Admin), convert)
            .summary("Confirm that the boards' disks have pools"),
        route("reform", "POST /cluster/reform")
            .task(Cluster(Admin), |job, request| {
                let plan = plan_reform(&mut job.client, &request)?;
                job.require_review();
                job.run(plan)
            })
            .summary("Re-form the cluster around {board}"),
        route("replace_board", "POST /boards/{board}/replace")
            .task(Cluster(Admin), |job, request| {
                prepare_lock(job)?;
                let plan = plan_replace_board(&mut job.client, &request)?;
                job.require_review();
                job.run(plan)
            })
            .summary("Give the name {board} to new hardware")
            .without_lock(),
        route("renew_key", "POST /cluster/key/renew")
            .task(Cluster(Admin), renew_key)
            .summary("Make a new cluster key"),
        route("finish_key", "POST /cluster/key/done")
            .task(Cluster(Admin), |job, FinishRotation { force }| {
                refuse_inside(job, KEY_IS_OUTSIDE, "`hearth key done`")?;
                let plan = server_guest::plan_rotation_end(&mut job.client, force)?;
                job.run(plan)
            })
            .summary("Remove the former cluster key"),
    ];
    routes.map(|it| it.description(REVIEWED)).into()
}

/// Refuses what the server guest has to leave to the operator's machine.
fn refuse_inside(job: &Job, why: &str, command: &str) -> ApiResult<()> {
    if !job.client.is_inside_cluster() {
        return Ok(());
    }
    let text = format!(
        "this server is a guest of the cluster, and {why}: run {command} on your own machine"
    );
    Err(Code::Refused.error(text).into())
}

/// Rebuilds a lost `cluster.lock`, as the command does, and then checks the boards' numbers like any other task.
fn prepare_lock(job: &mut Job) -> ApiResult<()> {
    lock::rebuild_if_missing(&mut job.client)?;
    Ok(job.client.check_board_numbers()?)
}

fn apply(job: &mut Job, request: ApplyRequest) -> ApiResult<Applied> {
    prepare_lock(job)?;
    let plan = plan_apply(&mut job.client, &request)?;
    if !plan.report.changes.is_empty() {
        job.require_review();
    }
    let digest = plan.configuration.clone();
    let applied = job.run(plan)?;
    if let Some(lab) = job.app.host.lab() {
        lab.record_applied(&job.client, &digest);
    }
    job.incomplete_if(!applied.lost_volumes.is_empty());
    Ok(applied)
}

fn upgrade(job: &mut Job, upgrade: Upgrade) -> ApiResult<Upgraded> {
    refuse_inside(
        job,
        "cannot upgrade the boards that it runs on",
        "`hearth upgrade`",
    )?;
    let image = job.optional_image(upgrade.image.as_ref())?;
    let host = job.app.host.upgrade_host(image.as_deref())?;
    let request = UpgradeRequest {
        board: upgrade.board,
        all: upgrade.all,
        trial_timeout_s: upgrade
            .trial_timeout_s
            .unwrap_or(UpgradeRequest::DEFAULT_TRIAL_TIMEOUT_S),
        force_after_s: None,
    };
    let plan = plan_upgrade(&mut job.client, &request, &*host)?;
    if plan.report.complete {
        return Ok(plan.report);
    }
    job.require_review();
    job.approve(plan.preview())?;
    Ok(plan.execute(&mut job.client, &*host)?)
}

fn convert(job: &mut Job, request: ConvertRequest) -> ApiResult<Converted> {
    Ok(confirm_pools(&mut job.client, &request)?)
}

fn renew_key(job: &mut Job, Nothing {}: Nothing) -> ApiResult<Done> {
    refuse_inside(job, KEY_IS_OUTSIDE, "`hearth key renew`")?;
    job.require_review();
    job.approve_step("write a new key on the server, and keep the former one; other machines need a copy of both")?;
    let mut done = key::renew(job.client.config())?;
    let remark = server_guest::refresh(&mut job.client);
    done.done.extend(remark.map(|it| format!("\n{it}")));
    Ok(done)
}
