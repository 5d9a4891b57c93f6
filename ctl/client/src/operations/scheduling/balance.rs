//! Automatic live migration of guests away from busy boards.

use cluster_proto::state::types::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::submit::submit;
use crate::operations::boards::load;
use crate::operations::guests::health;
use crate::operations::migrate::{self, Migration, MigrationReport};
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::{Client, Done, Planned, Result, Wait};

pub use super::advice::{BalanceStatus, HoldReason, SuggestedMigration};

/// Returns whether balancing is on, and which migration would help most now.
///
/// # Errors
/// No board answers.
pub fn query(client: &mut Client) -> Result<BalanceStatus> {
    let view = client.view()?;
    let loads = load::ask_all(client, &view)?;
    let unresponsive = health::unresponsive(&health::ask(client, &view)?);
    Ok(BalanceStatus::of(&view, &loads, unresponsive))
}

/// Turns automatic balancing on or off.
///
/// # Errors
/// The cluster refuses or does not answer.
pub fn set_enabled(client: &mut Client, on: bool) -> Result<Done> {
    submit(client, Operation::Balance { on })?;
    Ok(Done::new(match on {
        true => "automatic balancing is now on",
        false => "automatic balancing is now off",
    }))
}

/// The migration that would help most now, if there is one.
#[derive(Debug)]
pub struct RebalancePlan(Planned<Rebalance>);

/// Loads change all the time, so this keeps the migration that the plan has suggested.
#[derive(Debug)]
struct Rebalance {
    status: BalanceStatus,
    wait: Wait,
}

/// The answer of a [`RebalancePlan`].
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Rebalanced {
    /// A migration was started.
    Migration(Box<MigrationReport>),
    /// No migration would have helped.
    Nothing(Done),
}

/// Plans to balance at once, without waiting for the overload to last.
///
/// # Errors
/// No board answers.
pub fn plan_rebalance(client: &mut Client, wait: Wait) -> Result<RebalancePlan> {
    client.check_board_numbers()?;
    let status = query(client)?;
    executor::plan(client, Rebalance { status, wait }).map(RebalancePlan)
}

impl_plan!(RebalancePlan => Rebalanced);

impl Request for Rebalance {
    type Found = ();
    type Output = Rebalanced;

    fn check(&self, _: &mut Client) -> Result<(Effects, ())> {
        let steps =
            self.status
                .would_move
                .iter()
                .map(|SuggestedMigration { guest, to, why, .. }| {
                    format!("migrate {guest} to {to}: {why}")
                });
        Ok((Effects::steps(steps), ()))
    }

    fn run(&self, client: &mut Client, (): (), _: &Effects) -> Result<Rebalanced> {
        let Some(SuggestedMigration { guest, to, .. }) = &self.status.would_move else {
            let why = self
                .status
                .held_back
                .clone()
                .unwrap_or("no migration would help".into());
            return Ok(Rebalanced::Nothing(Done::new(text!(
                "no guest is migrated: {why}"
            ))));
        };
        let view = client.view()?;
        let migration = Migration {
            guest: view.guest_named(guest)?,
            to: Some(client.board(to)?),
            downtime: None,
        };
        let report = match self.wait {
            Wait::No => migrate::start(client, &view, migration)?,
            wait => migrate::follow(client, &view, migration, wait.timeout())?,
        };
        Ok(Rebalanced::Migration(Box::new(report)))
    }
}
