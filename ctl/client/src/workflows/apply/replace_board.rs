//! Gives the name of a board that is gone to new hardware.

use cluster_proto::ids::{BoardId, BoardSet, GuestSet};
use hearth_pack::Lock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::checks::check_removed_boards;
use super::prepare::Prepared;
use super::step::Step;
use super::types::{Applied, ApplyRequest};
use crate::cluster::key_guard::server_guest;
use crate::operations::lock;
use crate::operations::volumes::reclaimable::left_on;
use crate::plan::executor::{self, Effects, Request, authorize, impl_plan};
use crate::plan::loss::LossKind;
use crate::plan::planned::Planned;
use crate::workflows::kept_config;
use crate::{Client, ClusterView, Code, Loss, Result, WithCode as _};

/// Asks to replace a board. Other differences between the configuration and the cluster are left alone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceBoardRequest {
    /// The board's name. The old hardware must be off.
    pub board: String,
}

/// Plans to replace a board.
///
/// # Errors
/// The board is unknown, still answers, or holds a guest's volume.
pub fn plan_replace_board(
    client: &mut Client,
    request: &ReplaceBoardRequest,
) -> Result<Planned<ReplaceBoardRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<ReplaceBoardRequest> => Applied);

impl Request for ReplaceBoardRequest {
    type Found = (ClusterView, BoardId);
    type Output = Applied;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let (board, view) = (check_off(client, &self.board)?, client.view()?);
        let step = format!(
            "{} gets a new number, and its old hardware is removed from the cluster",
            self.board
        );
        let removal = Step::Dismiss { board }.on(&self.board, step.clone());
        check_removed_boards(&view, &[removal])?;
        let mut effects = Effects::step(step).losing_in(&view, Loss::paused_on(&view, board));
        // The old hardware is gone, and its disk with it, so there is nothing left to ask about.
        let gone = left_on(client, &view, BoardSet::of(board), GuestSet::EMPTY)?.into_iter();
        let gone = gone.filter(|it| it.kind == LossKind::Volume);
        effects.steps.extend(
            gone.map(|it| text!("the kept volume {} goes with the old hardware", it.subject)),
        );
        Ok((effects, (view, board)))
    }

    fn run(
        &self,
        client: &mut Client,
        (view, board): Self::Found,
        approved: &Effects,
    ) -> Result<Applied> {
        let (name, path) = (&self.board, client.config().path.clone());
        let before = lock::read_or_rebuild(client, &view)?;
        let mut lock = before.clone();
        lock.renumber(name).code(Code::Conflict)?;
        lock.write(&path)?;
        let applied = client.reconnect().and_then(|()| {
            let request = ApplyRequest::default();
            let prepared = Prepared::new(client, &request, Some(board), &[], &[])?;
            let approved = [
                &approved.losses[..],
                &left_on(client, &view, BoardSet::of(board), GuestSet::EMPTY)?,
            ]
            .concat();
            authorize(client, &approved, &prepared.losses())?;
            for change in &prepared.report.changes {
                client.step(format!("  {change}"));
            }
            prepared.run(client)
        });
        // The lock is written again before the first change, so an untouched lock means that nothing has changed.
        if applied.is_err() && Lock::read(&path)? == Some(lock) {
            before.write(&path)?;
            client.reconnect()?;
        }
        // The server guest needs the new number.
        if applied.is_ok() && server_guest(&view.state).is_some() {
            kept_config::keep(client);
        }
        applied
    }
}

fn check_off(client: &mut Client, name: &str) -> Result<BoardId> {
    let board = client.board(name)?;
    match client.peers(board)? {
        None => Ok(board),
        Some(_) => Err(Code::Conflict.error(text!(
            "{name} answers: switch it off first. Its guests then fail over; `hearth \
             drain {name} --wait` migrates them without a restart"
        ))),
    }
}
