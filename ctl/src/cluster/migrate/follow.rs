//! A move as the tool sees it pass, from the order to its end, and what there is to say of it.

use std::fmt;
use std::time::Duration;

use hearth_common::report::{Answer, Failure};
use serde::Serialize;

use super::super::session::{ClusterView, Session};
use super::super::words;
use super::progress::{self, Downtime, MigrationProgress};
use super::stage::{MigrationWatch, Stage};

/// What became of a move.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct MigrationReport {
    /// In words.
    done: String,
    guest: String,
    from: String,
    to: Option<String>,
    /// `moving`, `moved` or `stays`; `lost` if the guest left its board otherwise, before it was handed over or after.
    outcome: &'static str,
    /// The ownership epoch in which it was handed over, if it was.
    epoch: Option<u64>,
    /// Why it did not move.
    reason: Option<&'static str>,
    /// From the order to the hand-over, or to the end of a move that came to none, as this tool saw it.
    seconds: Option<f64>,
    /// How it goes while the guest is copied, if its board tells.
    progress: Option<MigrationProgress>,
    /// How long the guest was still for it, if it has moved and both boards tell.
    downtime: Option<Downtime>,
    /// Whether the guest has moved; nothing while nobody knows and nobody waits.
    complete: Option<bool>,
}

impl fmt::Display for MigrationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}

/// A move, as this tool sees it pass.
pub struct Tracker {
    watched: MigrationWatch,
    stage: Stage,
    /// When it was first seen as handed over, or as ended, counted from the order.
    after: Option<Duration>,
    report: MigrationReport,
    /// What was said last: of which stage, round and step, when, counted from the order, and in words.
    said: (Option<Said>, Duration, String),
}

/// A stage; the rounds that were over in it, and the step.
type Said = (Stage, Option<(u32, &'static str)>);

/// How often it is said how a round goes.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

impl Tracker {
    /// Of a move that was just ordered.
    pub fn new(watched: MigrationWatch, view: &ClusterView) -> Self {
        let stage = Stage::Ordered;
        Self {
            report: report(view, &watched, stage, None),
            watched,
            stage,
            after: None,
            said: (None, Duration::ZERO, String::new()),
        }
    }

    /// Takes in what is seen of it.
    pub fn update(&mut self, view: &ClusterView, since_order: Duration) {
        self.stage = self.watched.stage(view);
        if !matches!(self.stage, Stage::Ordered | Stage::Copying) {
            self.after.get_or_insert(since_order);
        }
        self.report = report(view, &self.watched, self.stage, self.after);
    }

    pub fn ended(&self) -> bool {
        !matches!(
            self.stage,
            Stage::Ordered | Stage::Copying | Stage::HandedOver
        )
    }

    /// What is said while it lasts: how it goes is said anew with each round and step, and otherwise now and then.
    pub fn line(&mut self, since_order: Duration) -> String {
        let now = self.report.progress.as_ref().map(|it| (it.rounds, it.step));
        let is_due = since_order.saturating_sub(self.said.1) >= REPORT_INTERVAL;
        if is_due || self.said.0 != Some((self.stage, now)) {
            let line = progress::with_progress(self.report.done.clone(), &self.report.progress);
            self.said = (Some((self.stage, now)), since_order, line);
        }
        self.said.2.clone()
    }

    /// Asks both boards for how long the guest was still, if it has moved.
    ///
    /// # Errors
    /// The way to them is broken.
    pub fn ask_downtime(&mut self, client: &mut Session) -> Result<(), Failure> {
        if self.stage == Stage::Moved
            && let Some(downtime) = Downtime::ask(client, &self.watched)?
        {
            self.report.done = format!("{}; {downtime}", self.report.done);
            self.report.downtime = Some(downtime);
        }
        Ok(())
    }

    /// How the command ends: well if the guest has moved, or if its end was not waited for.
    pub fn answer(self) -> Result<Answer, Failure> {
        let moved = self.stage == Stage::Moved || !self.ended();
        let answer = Answer::from(self.report);
        if moved {
            Ok(answer)
        } else {
            Err(Failure::Found(answer))
        }
    }

    /// What is told if nobody waits for the end any longer.
    pub fn unfinished(&self) -> MigrationReport {
        let guest = &self.report.guest;
        let done = match self.stage {
            Stage::HandedOver => format!("{}, and does not run there yet", self.report.done),
            _ => format!(
                "{}, and goes on moving; `hearth migrate {guest} --cancel` calls that off",
                self.report.done
            ),
        };
        MigrationReport {
            done,
            complete: Some(false),
            ..self.report.clone()
        }
    }
}

/// What there is to say of a move in that stage.
fn report(
    view: &ClusterView,
    watched: &MigrationWatch,
    stage: Stage,
    after: Option<Duration>,
) -> MigrationReport {
    let guest = view.guest_name(watched.guest);
    let from = view.board_name(watched.from);
    let to = watched.to.map(|to| view.board_name(to));
    let epoch = watched.next_epoch();
    let there = to.as_deref().unwrap_or("another board");
    let seconds = after.map(|after| (after.as_secs_f64() * 10.0).round() / 10.0);
    let took = seconds.map_or_else(String::new, |seconds| format!(", after {seconds:.1} s"));
    let where_is = format!("`hearth why {guest}` says where it is");
    let (outcome, reason, done) = match stage {
        Stage::Ordered | Stage::Copying => (
            "moving",
            None,
            format!("{guest} moves from {from} to {there} while it runs"),
        ),
        Stage::HandedOver => (
            "moving",
            None,
            format!("{guest} was handed over to {there} in epoch {epoch}{took}"),
        ),
        Stage::Moved => (
            "moved",
            None,
            format!("{guest} has moved from {from} to {there}: handed over in epoch {epoch}{took}"),
        ),
        Stage::Aborted(why) => {
            let why = words::abort_reason(why);
            let done = format!("{guest} stays on {from}{took}: {why}");
            ("stays", Some(why), done)
        }
        Stage::Ended { handed, reason } => {
            let why = words::reason(reason);
            let what = if handed {
                format!("was handed over to {there} in epoch {epoch}, and did not go on there")
            } else {
                format!("did not move, and left {from} otherwise{took}")
            };
            let done = format!("{guest} {what}: {why} ({where_is})");
            ("lost", Some(why), done)
        }
        Stage::Gone => ("lost", None, format!("{guest} is no more")),
    };
    let handed = matches!(
        stage,
        Stage::HandedOver | Stage::Moved | Stage::Ended { handed: true, .. }
    );
    MigrationReport {
        done,
        guest,
        from,
        to,
        outcome,
        epoch: handed.then_some(epoch.0),
        reason,
        seconds,
        progress: MigrationProgress::of(view, watched.guest).filter(|_| stage == Stage::Copying),
        downtime: None,
        complete: match outcome {
            "moving" => None,
            outcome => Some(outcome == "moved"),
        },
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::{Observation, Operation, Reason, Wanted};

    use super::*;
    use crate::cluster::scene::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// A cluster in which `web` was told to move to gamma, and what is seen of it.
    fn moving() -> (Scene, Tracker) {
        let mut scene = Scene::new();
        let watched = MigrationWatch::before_order(&scene.0, WEB, Some(GAMMA));
        let tracker = Tracker::new(watched, &scene.0);
        scene.migrate(GAMMA);
        (scene, tracker)
    }

    fn seen(tracker: &mut Tracker, scene: &Scene, millis: u64) -> String {
        tracker.update(&scene.0, Duration::from_millis(millis));
        tracker.report.done.clone()
    }

    #[test]
    fn a_move_is_followed_to_its_destination() {
        let (mut scene, mut tracker) = moving();
        let text = seen(&mut tracker, &scene, 10);
        assert_eq!(text, "web moves from alpha to gamma while it runs");
        assert_eq!(tracker.unfinished().complete, Some(false));
        assert_eq!(
            tracker.unfinished().done,
            format!("{text}, and goes on moving; `hearth migrate web --cancel` calls that off")
        );
        scene.hand_over(true, Reason::None);
        let text = seen(&mut tracker, &scene, 1_320);
        assert_eq!(text, "web was handed over to gamma in epoch 2, after 1.3 s");
        assert!(!tracker.ended());
        assert_eq!(
            tracker.unfinished().done,
            format!("{text}, and does not run there yet")
        );
        scene.observe(WEB, Observation::Running {});
        let text = seen(&mut tracker, &scene, 1_650);
        assert_eq!(
            text,
            "web has moved from alpha to gamma: handed over in epoch 2, after 1.3 s"
        );
        let reported = &tracker.report;
        assert_eq!((reported.outcome, reported.complete), ("moved", Some(true)));
        assert_eq!((reported.epoch, reported.seconds), (Some(2), Some(1.3)));
        assert!(tracker.answer().is_ok());
    }

    #[test]
    fn a_guest_that_stays_is_an_answer_that_is_not_well() {
        let (mut scene, mut tracker) = moving();
        seen(&mut tracker, &scene, 10);
        scene.abort_migration(Reason::NotConverged);
        assert_eq!(
            seen(&mut tracker, &scene, 2_000),
            "web stays on alpha, after 2.0 s: it wrote to its memory faster than that could be copied"
        );
        assert_eq!(tracker.report.outcome, "stays");
        assert!(matches!(tracker.answer(), Err(Failure::Found(_))));
    }

    #[test]
    fn an_end_between_order_and_first_look_is_seen_too() {
        let (mut scene, mut tracker) = moving();
        scene.abort_migration(Reason::CannotMove);
        // The next try is not the one that was ordered.
        scene.migrate(BETA);
        scene.abort_migration(Reason::Operator);
        scene.migrate(GAMMA);
        scene.hand_over(false, Reason::DestinationLost);
        assert_eq!(
            seen(&mut tracker, &scene, 100),
            "web stays on alpha, after 0.1 s: the other board left the cluster or no longer answered"
        );
    }

    #[test]
    fn a_look_that_does_not_know_of_the_order_says_nothing_of_its_end() {
        let mut scene = Scene::new();
        scene.migrate(BETA);
        scene.abort_migration(Reason::NotConverged);
        let mut tracker = Tracker::new(MigrationWatch::before_order(&scene.0, WEB, None), &scene.0);
        let text = seen(&mut tracker, &scene, 10);
        assert_eq!(text, "web moves from alpha to another board while it runs");
        assert_eq!(tracker.stage, Stage::Ordered);
    }

    #[test]
    fn what_else_ends_a_move_is_named() {
        let (mut scene, mut tracker) = moving();
        seen(&mut tracker, &scene, 10);
        scene.fence(ALPHA);
        scene.place(WEB, BETA);
        assert_eq!(
            seen(&mut tracker, &scene, 700),
            "web did not move, and left alpha otherwise, after 0.7 s: too few voters heard the board (`hearth why web` says where it is)"
        );
        assert_eq!(tracker.report.outcome, "lost");

        let (mut scene, mut tracker) = moving();
        scene.hand_over(true, Reason::None);
        let reason = Reason::StartFailed;
        scene.observe(WEB, Observation::Gone { reason });
        assert_eq!(
            seen(&mut tracker, &scene, 700),
            "web was handed over to gamma in epoch 2, and did not go on there: the board could not start it (`hearth why web` says where it is)"
        );

        // It went on there, and was stopped then.
        let (mut scene, mut tracker) = moving();
        scene.hand_over(true, Reason::None);
        scene.observe(WEB, Observation::Running {});
        let wanted = Wanted::Stopped;
        scene.submit(Operation::Want { guest: WEB, wanted });
        seen(&mut tracker, &scene, 700);
        assert_eq!(tracker.stage, Stage::Moved);

        let (mut scene, mut tracker) = moving();
        scene.0.state.guests[WEB.at()].guest = None;
        seen(&mut tracker, &scene, 700);
        assert_eq!(tracker.stage, Stage::Gone);
    }
}
