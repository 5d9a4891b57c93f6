//! Boards: their logs, drains and failover, and a lab's plugs and cables.

use hearth_client::boards::drain::{plan_drain, undrain};
use hearth_client::boards::failover::{ArmRequest, set_armed};
use hearth_client::boards::log;
use hearth_client::scheduling::balance::{self, Rebalanced};
use hearth_client::{Code, Done, Preview, Wait};
use schemars::JsonSchema;
use serde::Deserialize;

use super::LONG_WAIT;
use crate::access::Access::Cluster;
use crate::access::Role::{Operator, Viewer};
use crate::error::ApiResult;
use crate::host::LabAction;
use crate::http::{Route, route};
use crate::tasks::Job;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct OneBoard {
    board: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LabRequest {
    board: String,
    action: LabAction,
}

/// Turns automatic balancing on or off.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Balancing {
    /// Whether guests migrate away from busy boards by themselves.
    on: bool,
}

/// Asks for the migration that would help most.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Rebalance {
    /// How long to follow the migration.
    #[serde(default)]
    wait: Wait,
}

pub fn routes() -> Vec<Route> {
    let arming = |id, address, armed: bool| {
        route(id, address)
            .task(Cluster(Operator), arm)
            .fixing("armed", armed)
    };
    let lab = |id, address, action: &str| {
        route(id, address)
            .task(Cluster(Operator), act_in_lab)
            .fixing("action", action)
            .without_lock()
    };
    vec![
        // A board's log has its own messages, and nothing that its guests print.
        route("board_log", "GET /boards/{board}/log")
            .asking(Cluster(Viewer), |call, client| {
                Ok(log::read(client, call.name("board"))?)
            })
            .summary("Get what a board has logged since it booted"),
        route("previous_board_log", "GET /boards/{board}/log/previous")
            .asking(Cluster(Viewer), |call, client| {
                Ok(log::read_previous(client, call.name("board"))?)
            })
            .summary("Get why a board restarted, and the end of its log from before"),
        route("drain_board", "POST /boards/{board}/drain")
            .planned(Cluster(Operator), plan_drain)
            .summary("Drain {board}")
            .waiting(LONG_WAIT),
        route("undrain_board", "POST /boards/{board}/undrain")
            .task(Cluster(Operator), |job, OneBoard { board }| {
                job.approve_step(format!("let guests run on {board} again"))?;
                Ok(undrain(&mut job.client, &board)?)
            })
            .summary("Undrain {board}"),
        arming("arm", "POST /cluster/arm", true).summary("Turn failover on"),
        arming("disarm", "POST /cluster/disarm", false).summary("Turn failover off"),
        route("get_balance", "GET /cluster/balance")
            .asking(Cluster(Viewer), |_, client| Ok(balance::query(client)?))
            .summary("Show automatic balancing, and the migration that would help most"),
        route("set_balance", "PUT /cluster/balance")
            .task(Cluster(Operator), |job, Balancing { on }| {
                job.approve_step(format!("turn balancing {}", if on { "on" } else { "off" }))?;
                Ok(balance::set_enabled(&mut job.client, on)?)
            })
            .summary("Turn automatic balancing on or off"),
        route("rebalance", "POST /cluster/balance")
            .task(Cluster(Operator), rebalance)
            .summary("Balance the load now")
            .waiting(LONG_WAIT),
        lab("lab_kill", "POST /lab/{board}/kill", "kill").summary("Pull the plug of {board}"),
        lab("lab_restart", "POST /lab/{board}/restart", "restart").summary("Start {board} again"),
        lab("lab_cut", "POST /lab/{board}/cut", "cut").summary("Cut the cable of {board}"),
        lab("lab_heal", "POST /lab/{board}/heal", "heal").summary("Reconnect the cable of {board}"),
    ]
}

fn arm(job: &mut Job, request: ArmRequest) -> ApiResult<Done> {
    let state = if request.armed { "on" } else { "off" };
    let subject = request.board.as_deref().unwrap_or("the whole cluster");
    job.approve_step(format!("turn failover {state} for {subject}"))?;
    Ok(set_armed(&mut job.client, &request)?)
}

fn rebalance(job: &mut Job, Rebalance { wait }: Rebalance) -> ApiResult<Rebalanced> {
    let plan = balance::plan_rebalance(&mut job.client, wait)?;
    let answer = job.run(plan)?;
    job.incomplete_if(matches!(&answer, Rebalanced::Migration(it) if it.has_failed()));
    Ok(answer)
}

fn act_in_lab(job: &mut Job, LabRequest { board, action }: LabRequest) -> ApiResult<Done> {
    let app = job.app.clone();
    let lab = app.host.lab().ok_or_else(|| {
        Code::Unsupported
            .error("these boards are not in a lab, so only a hand can reach their plugs and cables")
    })?;
    job.client.board(&board)?;
    let is_powered = lab
        .boards()?
        .iter()
        .any(|it| it.name == board && it.powered);
    let (step, done) = match action {
        LabAction::Kill => ("pull the plug of", "has no power"),
        LabAction::Restart => ("start", "is starting"),
        LabAction::Cut => ("cut the cable of", "is cut off"),
        LabAction::Heal => ("reconnect the cable of", "is connected"),
    };
    let loses_power = is_powered && matches!(action, LabAction::Kill | LabAction::Restart);
    let loss = format!("the guests on {board} lose their memory, unless they are protected");
    job.approve(Preview {
        destroys: Vec::from_iter(loses_power.then(|| loss.into())),
        ..Preview::step(format!("{step} {board}"))
    })?;
    lab.act(&board, action)?;
    Ok(Done::new(format!("{board} {done}")))
}
