//! The part of a conversion that can be undone: the boards write the image, stop their guests and try it.

use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::service::sd_card::CardStep;
use cluster_proto::state::types::{Denied, Operation, Outcome, ShutdownStage};

use super::survey::Survey;
use super::{Conversion, completed, interrupted};
use crate::cluster::submit::accepted;
use crate::cluster::wait::{wait_for, wait_until};
use crate::operations::boards::alerts;
use crate::operations::power::longest_duration;
use crate::operations::power::watch::Watch;
use crate::operations::replicas::board_names;
use crate::workflows::upgrade::UpgradeHost;
use crate::workflows::upgrade::claim::{UpgradeClaim, running_image};
use crate::workflows::upgrade::outdated::OutdatedBoard;
use crate::workflows::upgrade::rollout::{ROLLBACK_TIMEOUT, pack};
use crate::workflows::upgrade::sd_card::{SdCardLoader, request_step};
use crate::{Client, ClusterView, Code, Done, Result, Text, Waited};

/// A board that is not told to try the image in time halts. It then wakes after so many seconds, with 0.3.0.
const WAKE_AFTER_S: u32 = 5;
/// How long a quorum of 0.3.0 may take to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

impl Conversion {
    /// Has the boards write their SD cards while the guests still run. Then stops the guests, and restarts the boards.
    pub(super) fn start_trials(
        &mut self,
        host: &dyn UpgradeHost,
        claim: &mut UpgradeClaim,
        notes: &mut Vec<Text>,
    ) -> Result<()> {
        let mut written = Vec::new();
        for id in self.hosts(self.survey.earlier).iter() {
            let (earlier, board) = (&mut self.earlier, OutdatedBoard::to_restart(&self.view, id));
            let silent =
                || Code::Unreachable.error(format!("{} has stopped answering", board.name));
            let mut loader = SdCardLoader::find(earlier, &board, host)?.ok_or_else(silent)?;
            let (_folder, package) = pack(earlier, &board, host)?;
            claim.extend(earlier)?;
            loader.write(earlier, &board, &package)?;
            written.push((board, loader));
        }
        if written.is_empty() {
            return Ok(());
        }
        if let Some(view) = self.await_earlier_leader()? {
            notes.extend(self.stop_guests(view)?);
        }
        // The boards halt two seconds after their last guest has ended, so nothing may come in between.
        for (board, loader) in &written {
            loader.try_written(&mut self.earlier, board)?;
        }
        Ok(())
    }

    /// Returns the cluster of 0.3.0 once it is running; `None` if it has no quorum, and so runs no guests.
    fn await_earlier_leader(&mut self) -> Result<Option<ClusterView>> {
        if !self.stops_guests() {
            return Ok(None);
        }
        let is_running =
            |view: &ClusterView| view.leader.is_some() && !view.state.is_shutting_down();
        let waited = wait_until(&mut self.earlier, Some(ELECTION_TIMEOUT), &mut |view| {
            Vec::from_iter(
                (!is_running(view)).then(|| "the cluster of 0.3.0 is not running yet".into()),
            )
        })?;
        if self.earlier.is_cancelled() || matches!(waited, Waited::Cancelled(_)) {
            return Err(interrupted());
        }
        Ok(Some(self.earlier.view()?).filter(|it| it.leader.is_some()))
    }

    /// Shuts the cluster down, and returns as soon as no guest is left. The cluster state still says which guests are
    /// wanted, and any restart ends the shutdown. Returns a sentence for each guest whose plug was pulled.
    fn stop_guests(&mut self, mut view: ClusterView) -> Result<Vec<Text>> {
        let (earlier, force_after_s) = (&mut self.earlier, self.force_after_s);
        earlier.step("all guests shut down");
        if earlier.is_cancelled() {
            return Err(interrupted());
        }
        self.view = view.clone();
        let outcome = earlier.propose(Operation::ShutDownCluster {
            force_after_s,
            wake_after_s: Some(WAKE_AFTER_S),
        })?;
        if let Outcome::Refused {
            why: Denied::Unaccounted,
        } = outcome
        {
            let why = "this cluster cannot shut down while a board is away. Switch that board on, or remove it";
            return Err(Code::Conflict.error(why));
        }
        accepted(outcome)?;
        let (mut watch, timeout) = (
            Watch::new(&view, true),
            longest_duration(&view, force_after_s),
        );
        let waited = wait_for(earlier, Some(timeout), &mut |earlier| {
            // A whole view would wait for absent boards, and miss the two seconds.
            (view.era, view.state) = earlier.read_state(view.source)?;
            let pending = watch.poll(Ok(view.clone()))?;
            match view.state.shutdown_stage() {
                Some(ShutdownStage::Boards) => Ok(Vec::new()),
                _ if pending.is_empty() => Ok(vec!["the guests are shutting down".into()]),
                _ => Ok(pending),
            }
        })?;
        if waited != Waited::Complete {
            // This is refused once the boards halt, and they then wake by themselves.
            earlier.propose(Operation::CancelClusterShutdown {})?;
        }
        completed(waited, "the guests have not shut down")?;
        let unclean = watch.report(Done::new("")).unclean.into_iter();
        Ok(unclean
            .map(|it| text!("guest {}: {}", it.guest, it.why))
            .collect())
    }

    /// Waits until all these boards run the new image, and have recognised their disks.
    pub(super) fn await_trials(
        &mut self,
        client: &mut Client,
        host: &dyn UpgradeHost,
        boards: BoardSet,
        timeout: Duration,
    ) -> Result<()> {
        let waited = wait_for(client, Some(timeout), &mut |client| {
            let survey = Survey::take(client, &mut self.earlier, boards)?;
            let mut pending = Vec::new();
            for board in boards.iter() {
                let name = self.view.board_name(board);
                if survey.on_trial.has(board) {
                    pending.extend(self.check_trial(client, host, &survey, board)?);
                } else if survey.earlier.has(board) && self.has_forgotten_image(board)? {
                    return Err(Code::Failed.error(text!("{name} came back with 0.3.0")));
                } else {
                    pending.push(text!("{name} is not back with the new image yet"));
                }
            }
            Ok(pending)
        })?;
        completed(
            waited,
            &format!("the trial has failed after {} s", timeout.as_secs()),
        )?;
        match client.is_cancelled() && !boards.is_empty() {
            true => Err(interrupted()),
            false => Ok(()),
        }
    }

    /// A board of 0.3.0 knows what it has written until it restarts.
    fn has_forgotten_image(&mut self, board: BoardId) -> Result<bool> {
        let card = request_step(&mut self.earlier, board, CardStep::Look)?;
        Ok(card.is_some_and(|it| it.checked == 0))
    }

    /// Fails if a board's trial has failed. Returns what is pending if the board has not answered.
    fn check_trial(
        &self,
        client: &mut Client,
        host: &dyn UpgradeHost,
        survey: &Survey,
        board: BoardId,
    ) -> Result<Option<Text>> {
        let name = self.view.board_name(board);
        let Some((image, alerts)) =
            running_image(client, board)?.zip(alerts::ask(client, board, &name)?)
        else {
            return Ok(Some(text!("{name} does not answer")));
        };
        let has_journal = self.with_journal.has(board);
        let is_fatal =
            |it: &&alerts::Alert| it.kind == "package" || has_journal && it.is_disk_lost();
        let why = if let Some(alert) = alerts.iter().find(is_fatal) {
            alert.sentence()
        } else if image.id != host.image_id() {
            text!("{name} came back with another image")
        } else if has_journal && !survey.standing_aside().has(board) {
            text!("the new image does not recognise the disk of {name}")
        } else {
            return Ok(None);
        };
        Err(Code::Failed.error(why))
    }

    /// Brings these boards back to 0.3.0, without the new image on their SD cards.
    pub(super) fn go_back(&mut self, client: &mut Client, boards: BoardSet) -> Result<()> {
        let names = board_names(&self.view, boards);
        client.step(text!("going back to 0.3.0 on {names}"));
        let waited = wait_for(client, Some(ROLLBACK_TIMEOUT), &mut |client| {
            let mut pending = Vec::new();
            for board in boards.iter() {
                let card = request_step(&mut self.earlier, board, CardStep::GoBack)?;
                // A board that is busy may be about to restart on trial.
                if card.is_none_or(|it| it.busy || it.checked > 0) {
                    request_step(client, board, CardStep::GoBack)?;
                    pending.push(text!(
                        "{} is not back with 0.3.0 yet",
                        self.view.board_name(board)
                    ));
                }
            }
            Ok(pending)
        })?;
        let advice =
            "Boards go back by themselves within 6 minutes, or when they are switched off and on";
        completed(waited, "some boards have yet to go back")
            .map_err(|error| error.map_message(|why| text!("{why}. {advice}")))?;
        self.await_earlier_leader().map(drop)
    }
}
