//! Drains a board, so that it can be switched off.

use std::net::Ipv4Addr;

use cluster_proto::ids::{BoardId, StorageId};
use cluster_proto::placement;
use cluster_proto::state::types::{Guest, Membership, Operation, Phase};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::submit::submit;
use crate::cluster::wait::wait_until;
use crate::cluster::words;
use crate::operations::guests::stopping;
use crate::operations::migrate::progress::{self, MigrationProgress};
use crate::operations::protection::obstacles;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::{Client, ClusterView, Code, Done, Loss, LossKind, Planned, Result, Text, Wait, Waited};

/// Moves all guests off a board, and keeps others away.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// The board's name.
    pub board: String,
    /// The longest pause of each guest during its live migration, from 2 to 10,000 milliseconds.
    pub downtime_ms: Option<u16>,
    /// Whether to wait until guests, standbys and service addresses have left.
    #[serde(default)]
    pub wait: Wait,
}

/// A checked [`DrainRequest`].
#[derive(Debug)]
pub struct DrainPlan(Planned<Drain>);

#[derive(Debug)]
struct Drain {
    request: DrainRequest,
    /// Once it is planned: whether the plan has announced to end the board's rejoin grace.
    ends_grace: Option<bool>,
}

/// Plans a drain.
///
/// # Errors
/// There is no such board, or no board answers.
pub fn plan_drain(client: &mut Client, request: &DrainRequest) -> Result<DrainPlan> {
    let drain = Drain {
        request: request.clone(),
        ends_grace: None,
    };
    executor::plan(client, drain).map(DrainPlan)
}

/// Says what becomes of the guests of a silent board when its rejoin grace is ended.
fn add_failovers(steps: &mut Vec<Text>, view: &ClusterView, board: BoardId) -> Vec<Loss> {
    let mut losses = Vec::new();
    steps.push(text!(
        "stop waiting for {} (`rejoin_grace`)",
        view.board_name(board)
    ));
    for (id, _, guest) in view.state.owned_by(board) {
        let name = &guest.name;
        if view.has_ready_standby(id) {
            steps.push(text!("{name} resumes on its standby"));
        } else if view.has_nowhere_to_go(id) && view.state.is_live(id) {
            steps.push(text!(
                "{name} goes on waiting, since no other board can run it"
            ));
        } else if view.waits_beyond_grace(id) {
            steps.push(text!("{name} goes on waiting (`failover_delay`)"));
        } else {
            let then = match view.has_nowhere_to_go(id) {
                true => "no other board can run it",
                false => "reboots on another board",
            };
            let text = text!("{name} loses its memory, and {then}");
            losses.push(Loss::new(LossKind::Memory, name, text));
        }
    }
    losses
}

impl_plan!(DrainPlan => Done);

impl Request for Drain {
    type Found = (BoardId, bool);
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, (BoardId, bool))> {
        client.check_board_numbers()?;
        let (board, view) = (client.board(&self.request.board)?, client.view()?);
        let ends_grace = self.ends_grace != Some(false)
            && view.grace_left_s(board).is_some()
            && !view.is_heard(board)
            && !view.is_disarmed(board);
        if self.ends_grace == Some(true) && view.leader.is_none() {
            return Err(
                Code::NoLeader.error("the cluster has no leader just now: repeat the command")
            );
        }
        let (mut steps, mut losses) = (vec![text!("drain {}", self.request.board)], Vec::new());
        match ends_grace {
            true => losses = add_failovers(&mut steps, &view, board),
            false => steps.extend(remaining_guests(&view, board)),
        }
        Ok((
            Effects::steps(steps).losing_in(&view, losses),
            (board, ends_grace),
        ))
    }

    fn pin(&mut self, _: &Client, (_, ends_grace): &Self::Found) {
        self.ends_grace = Some(*ends_grace);
    }

    fn run(
        &self,
        client: &mut Client,
        (board, ends_grace): (BoardId, bool),
        _: &Effects,
    ) -> Result<Done> {
        let (name, wait) = (&self.request.board, self.request.wait);
        start_drain(client, board, self.request.downtime_ms)?;
        if ends_grace {
            client.end_grace(board)?;
        }
        if !wait.waits() {
            return Ok(Done::new(text!(
                "guests leave {name}; `hearth drain {name} --wait` waits for them"
            )));
        }
        let (mut has_begun, mut is_undrained) = (false, false);
        let waited = wait_until(client, wait.timeout(), &mut |view| {
            // The first view may be from before the drain.
            let is_drained = view.state.board(board).is_some_and(|it| it.drained);
            has_begun |= is_drained;
            is_undrained = has_begun && !is_drained;
            if is_undrained {
                return Vec::new();
            }
            let mut pending = shutdown_blockers(view, board);
            if pending.is_empty() {
                pending.extend(obstacles::after_drain(view, board));
            }
            pending
        })?;
        if is_undrained {
            let done = text!("{name} was undrained before it was empty: guests may run on it");
            return Ok(Done {
                complete: Some(false),
                ..Done::new(done)
            });
        }
        let incomplete = match waited {
            Waited::Cancelled(_) => text!(
                "{name} is still being drained; `hearth undrain {name}` takes it back. Still there:"
            ),
            _ => text!("{name} is not empty yet, and is still being drained:"),
        };
        Ok(Done::after(
            waited,
            text!("{name} is drained: no guest is on it"),
            incomplete,
        ))
    }
}

/// Lets guests run on a drained board again.
///
/// # Errors
/// There is no such board, or the cluster refuses or does not answer.
pub fn undrain(client: &mut Client, name: &str) -> Result<Done> {
    client.check_board_numbers()?;
    end_drain(client, client.board(name)?)?;
    Ok(Done::new(format!("guests may run on {name} again")))
}

/// Marks `board` as drained. `downtime` limits each guest's pause during its migration, in milliseconds.
pub(crate) fn start_drain(
    client: &mut Client,
    board: BoardId,
    downtime: Option<u16>,
) -> Result<()> {
    let state = client.view()?.state;
    let leaving =
        stopping::containers(&state).filter(|it| state.owned_by(board).any(|owned| owned.0 == it));
    stopping::record_timeouts(client, leaving);
    let drain = Operation::Drain {
        board,
        on: true,
        downtime,
    };
    submit(client, drain).map(drop)
}

/// Clears the drain mark of `board`.
pub(crate) fn end_drain(client: &mut Client, board: BoardId) -> Result<()> {
    let drain = Operation::Drain {
        board,
        on: false,
        downtime: None,
    };
    submit(client, drain).map(drop)
}

/// What keeps `board` from being switched off: guests, service addresses, and voters that are about to return.
pub(crate) fn shutdown_blockers(view: &ClusterView, board: BoardId) -> Vec<Text> {
    [remaining_guests(view, board), remaining_duties(view, board)].concat()
}

/// What keeps `board` from being removed. The guests of a fenced board do not, since its removal ends their wait.
pub(crate) fn removal_blockers(view: &ClusterView, board: BoardId) -> Vec<Text> {
    match view.state.tenure(board).0 {
        0 => remaining_duties(view, board),
        _ => shutdown_blockers(view, board),
    }
}

/// The service addresses that `board` is handing over, and the voters that it has to wait for.
fn remaining_duties(view: &ClusterView, board: BoardId) -> Vec<Text> {
    // The drain itself revokes the board's addresses, unless no other board could take them.
    let revoked = view
        .state
        .announcements
        .iter()
        .filter(|it| it.board == board && it.revoked.is_some());
    let mut left = Vec::from_iter(revoked.map(|it| {
        text!(
            "the service address {} is leaving",
            Ipv4Addr::from(it.address)
        )
    }));
    left.extend(returning_voters(view, board));
    left
}

/// Which guests are still on `board`, and what each waits for.
pub(crate) fn remaining_guests(view: &ClusterView, board: BoardId) -> Vec<Text> {
    let leaving = |phase: Phase| phase == Phase::Leaving;
    let goes = |guest: &Guest| leaving(guest.phase) || guest.moving.is_some();
    let one_leaves = view
        .state
        .guests()
        .any(|it| goes(it.2) || view.state.forced_shutdown(it.0).is_some());
    let why = |(id, _, guest): (_, _, &Guest)| {
        let name = &guest.name;
        if let Some(advice) = view.arm_advice(board) {
            return text!("{name} stays. {advice}");
        }
        if let Some(wait) = view.failover_wait(id) {
            return text!("{name} is {wait}");
        }
        if leaving(guest.phase) {
            return text!("{name} is leaving");
        }
        if let Some(order) = &guest.moving {
            let to = view.board_name(order.to);
            let moves = text!("{name} is migrating to {to}");
            return progress::with_progress(moves, &MigrationProgress::of(view, id));
        }
        if let Some(progress) = stopping::progress(view, id) {
            return progress;
        }
        if guest.phase == Phase::Starting {
            return text!("{name} is starting, and leaves then");
        }
        if let Some(holder) = placement::pinned_by_volume(&view.state, id) {
            let holder = view.board_name(holder);
            return text!(
                "{name} stays: its local volume is on {holder} (`hearth migrate {name}` takes it along)"
            );
        }
        if placement::awaits_first_use(&view.state, id) {
            return text!(
                "{name} stays: it has not used its volumes yet, so no other board has a copy that is in sync. It \
                 leaves once it has"
            );
        }
        if !placement::fits_elsewhere(&view.state, id, board) {
            return text!("{name} stays: no other board can run it (`hearth why {name}`)");
        }
        if one_leaves {
            text!("{name} waits for its turn")
        } else if guest.stays > 0 {
            let why = words::abort_reason(guest.stay);
            text!("{name} waits for another attempt: the last migration was aborted, because {why}")
        } else {
            text!("{name} is about to leave")
        }
    };
    view.state.owned_by(board).map(why).collect()
}

/// Lists the voters that have rebooted and are about to regain their vote. Switching off another board before that
/// could cost the quorum.
fn returning_voters(view: &ClusterView, board: BoardId) -> Vec<Text> {
    let storage_of = |voter: BoardId| Some(view.report(voter)?.status.memory);
    let waits = waiting_for_votes(&view.state.membership, board, storage_of);
    waits
        .map(|voter| text!("{} gets its vote back first", view.board_name(voter)))
        .collect()
}

/// The voters other than `board` that report a different storage ID than the membership has for them. A board without a
/// source of random numbers reports zero, and never gets a vote.
fn waiting_for_votes(
    membership: &Membership,
    board: BoardId,
    storage_of: impl Fn(BoardId) -> Option<StorageId>,
) -> impl Iterator<Item = BoardId> {
    let others = membership
        .iter()
        .filter(move |voter_slot| voter_slot.1 != board);
    let waits = others.filter(move |(_, voter, memory)| {
        storage_of(*voter).is_some_and(|it| it != *memory && it != StorageId(0))
    });
    waits.map(|voter_slot| voter_slot.1)
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::Reason;

    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene};

    #[test]
    fn each_guest_on_a_drained_board_says_what_it_waits_for() {
        let mut scene = Scene::new();
        scene.board(ALPHA).drained = true;
        let db = scene.create("db", 500);
        scene.place(db, ALPHA);
        scene.migrate(GAMMA);
        assert_eq!(
            remaining_guests(&scene.0, ALPHA),
            ["web is migrating to gamma", "db waits for its turn"]
        );
        scene.abort_migration(Reason::NotConverged);
        assert_eq!(
            remaining_guests(&scene.0, ALPHA),
            [
                "web waits for another attempt: the last migration was aborted, because it wrote to its memory \
                 faster than that could be copied",
                "db is about to leave"
            ]
        );
        scene.migrate(GAMMA);
        scene.hand_over(true, Reason::None);
        assert_eq!(remaining_guests(&scene.0, ALPHA), ["db is about to leave"]);
    }

    #[test]
    fn a_board_waits_for_others_to_get_their_votes_back() {
        let mut membership = Membership::NONE;
        for board in [ALPHA, BETA, GAMMA] {
            assert!(membership.add(board));
            membership = membership.with(board, StorageId(1));
        }
        // Beta is back with another storage ID, and gamma is off.
        let storage_of =
            |board| (board != GAMMA).then_some(StorageId(1 + u64::from(board == BETA)));
        let waits = |board| waiting_for_votes(&membership, board, storage_of).collect::<Vec<_>>();
        assert_eq!((waits(ALPHA), waits(BETA)), (vec![BETA], vec![]));
    }
}
