//! Carries a conversion out. Once the `trial` has succeeded, the boards keep the image, and the cluster returns.

use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::service::sd_card::CardStep;
use cluster_proto::state::types::{Phase, Wanted};
use cluster_proto::wire::note::Note;

use super::survey::Survey;
use super::{Conversion, completed};
use crate::cluster::key_guard::server_guest;
use crate::cluster::submit::accepted;
use crate::cluster::wait::{wait_for, wait_until};
use crate::operations::boards::alerts;
use crate::operations::replicas::board_names;
use crate::workflows::upgrade::claim::UpgradeClaim;
use crate::workflows::upgrade::rollout::{SETTLE_TIMEOUT, has_rejoined};
use crate::workflows::upgrade::sd_card::request_step;
use crate::workflows::upgrade::{UpgradeHost, Upgraded};
use crate::{Client, ClusterView, Code, Result, Text, Waited};

/// How long the cluster may take to return, which includes the operator's restart of a witness.
const RETURN_TIMEOUT: Duration = Duration::from_secs(600);
/// The same if a board has extents, since it first reads all of their data.
const EXTENTS_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

const REPEAT: &str = "Repeat the command to finish the upgrade";

impl Conversion {
    /// Fills `report` in with the outcome.
    pub(super) fn run(
        mut self,
        client: &mut Client,
        host: &dyn UpgradeHost,
        trial_timeout: Duration,
        mut report: Upgraded,
    ) -> Result<Upgraded> {
        let trying = self.hosts(self.participants() - self.survey.kept);
        let mut claim = UpgradeClaim::new()?;
        // Going back would undo another client's work, so this comes first.
        claim.renew(&mut self.earlier)?;
        let tried = (self.start_trials(host, &mut claim, &mut report.next))
            .and_then(|()| self.await_trials(client, host, trying, trial_timeout));
        if let Err(error) = tried {
            client.cancel_token().reset();
            let outcome = match self.go_back(client, trying) {
                Ok(()) => text!(
                    "0.3.0 runs on {} as before",
                    board_names(&self.view, trying)
                ),
                Err(error) => error.message,
            };
            claim.release(&mut self.earlier);
            report.done = text!("{}. The upgrade stops here: {outcome}", error.message);
            let is_past_return =
                !self.hosts(self.survey.kept).is_empty() && !self.is_quorum(trying);
            if is_past_return && !self.survey.has_leader() {
                let names = board_names(&self.view, trying);
                report.next.push(text!(
                    "the other boards have this release, and no guest runs while they wait for {names}: switch \
                     {names} off, and repeat the command"
                ));
            }
            return Ok(report);
        }
        if !trying.is_empty() {
            let names = board_names(&self.view, trying);
            client.step(format!("the new image works on {names}, and is kept"));
        }
        for board in trying.iter() {
            request_step(client, board, CardStep::Keep)?;
        }
        claim.release(&mut self.earlier);
        if let Err(error) = self.await_return(client) {
            report.done = text!("{}. {REPEAT}", error.message);
            return Ok(report);
        }
        let late = self.await_guests(client)?;
        self.conclude(&mut report);
        report.next.extend(late);
        Ok(report)
    }

    /// Waits until the boards have converted their disks, and all participants are in one cluster.
    fn await_return(&mut self, client: &mut Client) -> Result<()> {
        let timeout = match self.with_extents.is_empty() {
            true => RETURN_TIMEOUT,
            false => EXTENTS_TIMEOUT,
        };
        let waited = wait_for(client, Some(timeout), &mut |client| {
            self.poll_return(client)
        })?;
        completed(waited, "the cluster has not returned yet")
    }

    fn poll_return(&mut self, client: &mut Client) -> Result<Vec<Text>> {
        let (participants, absent) = (self.participants(), self.absent());
        let survey = Survey::take(client, &mut self.earlier, participants | absent)?;
        // The first request may have been lost.
        for board in (survey.on_trial & participants).iter() {
            request_step(client, board, CardStep::Keep)?;
        }
        let returned = self.hosts(survey.earlier) | (survey.earlier & absent);
        if !returned.is_empty() && !(survey.has_leader() && absent.covers(returned)) {
            let names = board_names(&self.view, returned);
            return Err(Code::Conflict.error(text!("0.3.0 runs on {names} again")));
        }
        let mut pending = Vec::new();
        for board in participants.iter() {
            let name = self.view.board_name(board);
            if survey.earlier.has(board) {
                pending.push(text!(
                    "restart the witness {name} with this tool now: `hearth witness {name}`"
                ));
            } else if !survey.kept.has(board) || survey.standing_aside().has(board) {
                if survey.kept.has(board) {
                    fail_if_unconverted(client, board, &name)?;
                }
                pending.push(text!(
                    "{name} is restarting, and converts what it has stored"
                ));
            }
        }
        if !pending.is_empty() {
            return Ok(pending);
        }
        if !survey.has_leader() {
            return Ok(vec![reform_if_needed(client, &survey, absent)]);
        }
        let view = match client.view() {
            Ok(view) => view,
            Err(error) => return Ok(vec![error.message]),
        };
        let is_in = |board: BoardId| {
            let has_era = view
                .report(board)
                .is_some_and(|it| it.status.era == view.era);
            has_era && (!self.hosts(participants).has(board) || has_rejoined(&view, board, None))
        };
        let missing = participants.iter().filter(|it| !is_in(*it));
        Ok(missing
            .map(|it| text!("{} is not in the cluster yet", view.board_name(it)))
            .collect())
    }

    /// Waits for the guests that ran before, and for the server guest. Returns a sentence for each that does not run,
    /// and after a reform for each that should.
    fn await_guests(&self, client: &mut Client) -> Result<Vec<Text>> {
        let before = &self.view;
        let ran = before
            .state
            .owned_guests()
            .iter()
            .filter(|_| self.stops_guests());
        let names = Vec::from_iter(ran.map(|it| before.guest_name(it)));
        let late = |view: &ClusterView, lists_all: bool| {
            let server = server_guest(&view.state);
            let late = view.state.guests().filter(|(id, _, guest)| {
                let is_listed =
                    lists_all || server == Some(*id) || names.iter().any(|it| guest.name == **it);
                is_listed && guest.wanted == Wanted::Running && guest.phase != Phase::Running
            });
            Vec::from_iter(late.map(|it| {
                text!(
                    "guest {0} does not run yet: see `hearth why {0}`",
                    it.2.name
                )
            }))
        };
        Ok(
            match wait_until(client, Some(SETTLE_TIMEOUT), &mut |view| late(view, false))? {
                Waited::Cancelled(late) => late,
                _ => late(&client.view()?, !self.absent().is_empty()),
            },
        )
    }

    fn conclude(&self, report: &mut Upgraded) {
        let name = |board| self.view.board_name(board);
        report.upgraded = self.participants().iter().map(name).collect();
        report.done = text!("upgraded from 0.3.0: {}", report.upgraded.join(", "));
        let other_image = self.with_other_image & self.survey.kept;
        report.complete = (self.survey.silent | other_image).is_empty();
        for name in self.survey.silent.iter().map(name) {
            report.next.push(text!(
                "{name} is left out. When it is back, run `hearth upgrade` again"
            ));
        }
        for name in other_image.iter().map(name) {
            report.next.push(text!(
                "{name} has another image: run `hearth upgrade` again"
            ));
        }
        report.next.extend(self.operator_advice());
    }
}

/// Fails with the alert of a board that has kept the image, if it cannot convert its disk or its journal.
fn fail_if_unconverted(client: &mut Client, board: BoardId, name: &str) -> Result<()> {
    let alerts = alerts::ask(client, board, name)?.unwrap_or_default();
    let is_cause =
        |it: &&alerts::Alert| ["disk", "disk_errors", "journal"].contains(&it.kind.as_str());
    match alerts
        .iter()
        .filter(is_cause)
        .find(|it| it.cleared.is_none())
    {
        Some(alert) => Err(Code::DiskFailed.error(alert.sentence())),
        None => Ok(()),
    }
}

/// Orders a reform around the newest log, unless the cluster returns by itself. Returns what is pending.
fn reform_if_needed(client: &mut Client, survey: &Survey, absent: BoardSet) -> Text {
    // A board without a journal has a newer package than the converted state, which also holds the return up.
    let mut notes = survey.reports.iter().flat_map(|it| &it.1.notes);
    let is_blocked =
        notes.any(|it| matches!(it, Note::ReturnBlocked { newer, .. } if !newer.is_empty()));
    let newest = survey
        .statuses()
        .max_by_key(|(_, it)| (it.era, it.votes, it.last_term, it.last));
    let refusal = newest
        .filter(|_| is_blocked || !absent.is_empty())
        .and_then(|(board, _)| client.reform(board, absent).and_then(accepted).err());
    refusal.map_or_else(|| "the cluster is returning".into(), |it| it.message)
}
