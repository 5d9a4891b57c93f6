//! Turns failover on and off, and re-forms a cluster that has lost its quorum for good.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::submit::{accepted, submit};
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::{Client, Code, Done, Loss, LossKind, Planned, Result};

/// Turns failover on or off.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ArmRequest {
    /// The board whose guests are concerned. The default is the whole cluster.
    pub board: Option<String>,
    /// Whether guests fail over when their board is lost.
    pub armed: bool,
}

/// Turns failover on or off, with immediate effect.
///
/// # Errors
/// There is no such board, or the cluster refuses or does not answer.
pub fn set_armed(client: &mut Client, request: &ArmRequest) -> Result<Done> {
    client.check_board_numbers()?;
    let on = !request.armed;
    let (operation, scope) = match &request.board {
        Some(name) => (
            Operation::Disarm {
                board: client.board(name)?,
                on,
            },
            format!("from {name}"),
        ),
        None => (Operation::DisarmAll { on }, "everywhere".into()),
    };
    submit(client, operation)?;
    let state = if request.armed { "on" } else { "off" };
    Ok(Done::new(format!("failover {scope} is {state}")))
}

/// Re-forms the cluster after a majority of its voters have lost their persistent state.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReformRequest {
    /// The board with the newest cluster state.
    pub board: String,
    /// Voters that are off and will never return with their state. If one does, there can be two clusters.
    #[serde(default)]
    pub lost: Vec<String>,
}

/// A checked [`ReformRequest`]. Whether a reform is needed and safe is decided by the board, on execution.
#[derive(Debug)]
pub struct ReformPlan(Planned<ReformRequest>);

/// Plans a reform.
///
/// # Errors
/// A board is unknown, or the surviving board is among the lost ones.
pub fn plan_reform(client: &mut Client, request: &ReformRequest) -> Result<ReformPlan> {
    executor::plan(client, request.clone()).map(ReformPlan)
}

impl_plan!(ReformPlan => Done);

impl Request for ReformRequest {
    type Found = (BoardId, BoardSet);
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        client.check_board_numbers()?;
        let board = client.board(&self.board)?;
        let lost = self.lost.iter().map(|name| client.board(name));
        let lost = lost.collect::<Result<BoardSet>>()?;
        if lost.has(board) {
            return Err(Code::InvalidRequest.error(format!(
                "{} cannot be both lost and the board to re-form the cluster around",
                self.board
            )));
        }
        let losses = self.lost.iter().map(|it| {
            let text = format!(
                "decisions that {it} knew and {} does not are lost",
                self.board
            );
            Loss::new(LossKind::Rollback, it, text)
        });
        let step = format!("re-form the cluster from the state on {}", self.board);
        Ok((Effects::step(step).losing(losses), (board, lost)))
    }

    fn run(&self, client: &mut Client, (board, lost): Self::Found, _: &Effects) -> Result<Done> {
        accepted(client.reform(board, lost)?)?;
        Ok(Done::new(format!(
            "the cluster was re-formed around {}; the others join as new members",
            self.board
        )))
    }
}
