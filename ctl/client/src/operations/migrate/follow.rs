//! Starts a migration, and tracks it to its end.

use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{Guest, Operation, Outcome, Phase};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::progress::{Downtime, MigrationProgress, with_progress};
use super::stage::{self, MigrationWatch, Stage};
use crate::base::clock::Stopwatch;
use crate::base::ids::ReasonId;
use crate::cluster::submit::refusal_code;
use crate::cluster::wait::wait_until;
use crate::cluster::words;
use crate::{Client, ClusterView, Code, Result, Text, Waited};

/// How often the progress within one pre-copy round is reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A migration to start. The guest's volumes must already be at the destination.
#[derive(Clone, Copy)]
pub struct Migration {
    pub guest: GuestId,
    pub to: Option<BoardId>,
    /// The longest acceptable pause in milliseconds.
    pub downtime: Option<u16>,
}

/// What has become of a migration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MigrationReport {
    /// A summary sentence.
    pub done: Text,
    /// The guest's name.
    pub guest: String,
    /// The source board.
    pub from: String,
    /// The destination, once it is known.
    pub to: Option<String>,
    /// How the migration has ended, or that it has not.
    pub outcome: MigrationOutcome,
    /// The ownership epoch in which the guest was handed over, if it was.
    pub epoch: Option<u64>,
    /// Why the guest did not arrive.
    pub reason: Option<String>,
    /// The identifier of `reason`.
    pub reason_id: Option<ReasonId>,
    /// The time from the request to the hand-over or the abort, as this client saw it.
    pub seconds: Option<f64>,
    /// The source's figures while the guest is copied.
    pub progress: Option<MigrationProgress>,
    /// How long the guest was paused, if it has arrived and both boards report it.
    pub downtime: Option<Downtime>,
    /// Whether the guest has arrived; null if that is still open and was not waited for.
    pub complete: Option<bool>,
    /// `timeout` or `cancelled`, if that is what ended the wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<Code>,
}

/// How a migration has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationOutcome {
    /// It is still in flight.
    Moving,
    /// The guest runs at the destination.
    Moved,
    /// It was aborted, and the guest keeps running at the source.
    Stays,
    /// The guest stopped running for another reason, before or after the hand-over.
    Lost,
}

impl MigrationReport {
    /// True if the guest will not arrive, or has not within the timeout.
    pub fn has_failed(&self) -> bool {
        self.code == Some(Code::Timeout)
            || matches!(
                self.outcome,
                MigrationOutcome::Stays | MigrationOutcome::Lost
            )
    }
}

/// Starts a migration without waiting for it.
pub fn start(
    client: &mut Client,
    view: &ClusterView,
    migration: Migration,
) -> Result<MigrationReport> {
    let (mut tracker, started) = begin(client, view, migration)?;
    // The cluster has accepted the migration, so it is no error if no board answers now.
    if let Ok(view) = client.view() {
        tracker.update(&view, started.elapsed());
    }
    Ok(tracker.report)
}

/// Starts a migration, and reports its progress until it ends, the timeout passes or the wait is cancelled.
pub fn follow(
    client: &mut Client,
    view: &ClusterView,
    migration: Migration,
    timeout: Option<Duration>,
) -> Result<MigrationReport> {
    let (mut tracker, started) = begin(client, view, migration)?;
    let waited = wait_until(client, timeout, &mut |view| {
        tracker.update(view, started.elapsed());
        Vec::from_iter((!tracker.ended()).then(|| tracker.line(started.elapsed())))
    })?;
    if waited != Waited::Complete {
        return Ok(MigrationReport {
            code: waited.code(),
            ..tracker.unfinished()
        });
    }
    let mut report = tracker.report;
    if tracker.stage == Stage::Moved
        && let Some(downtime) = Downtime::ask(client, &tracker.watched)?
    {
        report.done += &format!("; {downtime}");
        report.downtime = Some(downtime);
    }
    Ok(report)
}

fn begin(
    client: &mut Client,
    view: &ClusterView,
    migration: Migration,
) -> Result<(Tracker, Stopwatch)> {
    let Migration {
        guest,
        to,
        downtime,
    } = migration;
    let mut watched = MigrationWatch::before_order(view, guest, to);
    let started = client.stopwatch();
    let operation = Operation::Migrate {
        guest,
        to,
        downtime,
    };
    if let Err(error) = propose(client, guest, to, operation) {
        // A drain or the balancer may move the guest as soon as another board has its volumes.
        let heading = |it: &Guest| it.moving.as_ref().map_or(it.owner, |order| order.to);
        let has_left = |to| {
            to != watched.from
                && client
                    .view()
                    .is_ok_and(|now| now.state.guest(guest).map(heading) == Some(to))
        };
        let was_staying = view
            .state
            .guest(guest)
            .is_some_and(|it| it.phase == Phase::Running && it.moving.is_none());
        let is_drained = view.state.board(watched.from).is_some_and(|it| it.drained);
        if !((was_staying || is_drained) && to.is_some_and(has_left)) {
            return Err(error);
        }
        watched.has_left_by_itself = true;
    }
    Ok((Tracker::new(watched, view), started))
}

/// Submits an operation that starts or cancels a migration, and explains a refusal.
pub fn propose(
    client: &mut Client,
    guest: GuestId,
    to: Option<BoardId>,
    operation: Operation,
) -> Result<()> {
    let outcome = client.propose(operation)?;
    let Outcome::Refused { why } = outcome else {
        return Ok(());
    };
    let text = stage::refusal(&client.view()?, guest, to, why);
    Err(refusal_code(why).error(text!("the cluster refuses: {text}")))
}

/// A migration as this client has seen it so far. All times count from the request.
struct Tracker {
    watched: MigrationWatch,
    stage: Stage,
    /// When the guest was first seen handed over, or the migration ended.
    after: Option<Duration>,
    report: MigrationReport,
    last_line: Option<ProgressLine>,
}

struct ProgressLine {
    stage: Stage,
    progress: Option<MigrationProgress>,
    at: Duration,
    text: Text,
}

impl Tracker {
    fn new(watched: MigrationWatch, view: &ClusterView) -> Self {
        let stage = Stage::Ordered;
        Self {
            report: report(view, &watched, stage, None),
            watched,
            stage,
            after: None,
            last_line: None,
        }
    }

    fn update(&mut self, view: &ClusterView, elapsed: Duration) {
        self.stage = self.watched.stage(view);
        if !matches!(self.stage, Stage::Ordered | Stage::Copying) {
            self.after.get_or_insert(elapsed);
        }
        self.report = report(view, &self.watched, self.stage, self.after);
    }

    fn ended(&self) -> bool {
        !matches!(
            self.stage,
            Stage::Ordered | Stage::Copying | Stage::HandedOver
        )
    }

    /// The progress as a sentence. It changes with each stage, round and step, and otherwise once per interval.
    fn line(&mut self, now: Duration) -> Text {
        let progress = &self.report.progress;
        let position = |it: &Option<MigrationProgress>| it.clone().map(|it| (it.rounds, it.step));
        self.last_line.take_if(|last| {
            now >= last.at + REPORT_INTERVAL
                || last.stage != self.stage
                || position(&last.progress) != position(progress)
        });
        let line = self.last_line.get_or_insert_with(|| ProgressLine {
            stage: self.stage,
            progress: progress.clone(),
            at: now,
            text: with_progress(self.report.done.clone(), progress),
        });
        line.text.clone()
    }

    /// The report for a caller that has stopped waiting.
    fn unfinished(&self) -> MigrationReport {
        let guest = &self.report.guest;
        let done = match self.stage {
            Stage::HandedOver => text!("{}, and does not run there yet", self.report.done),
            _ => text!(
                "{}, and keeps migrating; `hearth migrate {guest} --cancel` cancels that",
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

/// Describes a migration at `stage`.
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
    let took = seconds.map_or_else(Text::default, |seconds| text!(", after {seconds:.1} s"));
    let where_is = text!("`hearth why {guest}` says where it is");
    let (outcome, reason, done) = match stage {
        Stage::Ordered | Stage::Copying => (
            MigrationOutcome::Moving,
            None,
            text!("{guest} moves from {from} to {there} while it runs"),
        ),
        Stage::HandedOver => (
            MigrationOutcome::Moving,
            None,
            text!("{guest} was handed over to {there}{took}"),
        ),
        Stage::Moved => (
            MigrationOutcome::Moved,
            None,
            text!("{guest} has moved from {from} to {there}{took}"),
        ),
        Stage::Aborted(why) => {
            let why = words::abort_reason(why);
            let done = text!("{guest} stays on {from}{took}: {why}");
            (MigrationOutcome::Stays, Some(why), done)
        }
        Stage::Ended { handed, reason } => {
            let why = words::reason(reason);
            let what = if handed {
                text!("was handed over to {there}, and did not resume there")
            } else {
                text!("did not move, and left {from} otherwise{took}")
            };
            let done = text!("{guest} {what}: {why} ({where_is})");
            (MigrationOutcome::Lost, Some(why), done)
        }
        Stage::Gone => (
            MigrationOutcome::Lost,
            None,
            text!("{guest} has been deleted"),
        ),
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
        reason: reason.map(String::from),
        reason_id: match stage {
            Stage::Aborted(reason) | Stage::Ended { reason, .. } => Some(reason.into()),
            _ => None,
        },
        code: None,
        seconds,
        progress: MigrationProgress::of(view, watched.guest).filter(|_| stage == Stage::Copying),
        downtime: None,
        complete: match outcome {
            MigrationOutcome::Moving => None,
            outcome => Some(outcome == MigrationOutcome::Moved),
        },
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::{Observation, Operation, Reason, Wanted};

    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// A cluster in which `web` migrates to gamma.
    fn moving() -> (Scene, Tracker) {
        let mut scene = Scene::new();
        let watched = MigrationWatch::before_order(&scene.0, WEB, Some(GAMMA));
        let tracker = Tracker::new(watched, &scene.0);
        scene.migrate(GAMMA);
        (scene, tracker)
    }

    fn seen(tracker: &mut Tracker, scene: &Scene, millis: u64) -> Text {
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
            format!("{text}, and keeps migrating; `hearth migrate web --cancel` cancels that")
        );
        scene.hand_over(true, Reason::None);
        let text = seen(&mut tracker, &scene, 1_320);
        assert_eq!(text, "web was handed over to gamma, after 1.3 s");
        assert!(!tracker.ended());
        assert_eq!(
            tracker.unfinished().done,
            format!("{text}, and does not run there yet")
        );
        scene.observe(WEB, Observation::Running {});
        let text = seen(&mut tracker, &scene, 1_650);
        assert_eq!(text, "web has moved from alpha to gamma, after 1.3 s");
        let reported = &tracker.report;
        assert_eq!(
            (reported.outcome, reported.complete),
            (MigrationOutcome::Moved, Some(true))
        );
        assert_eq!((reported.epoch, reported.seconds), (Some(2), Some(1.3)));
        assert!(!tracker.report.has_failed());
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
        assert_eq!(tracker.report.outcome, MigrationOutcome::Stays);
        assert!(tracker.report.has_failed());
    }

    #[test]
    fn an_end_between_order_and_first_look_is_seen_too() {
        let (mut scene, mut tracker) = moving();
        scene.abort_migration(Reason::CannotMove);
        // Further attempts follow before the tracker sees the first.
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
            "web did not move, and left alpha otherwise, after 0.7 s: too few voters \
             heard the board (`hearth why web` says where it is)"
        );
        assert_eq!(tracker.report.outcome, MigrationOutcome::Lost);

        let (mut scene, mut tracker) = moving();
        scene.hand_over(true, Reason::None);
        let reason = Reason::StartFailed;
        scene.observe(WEB, Observation::Gone { reason });
        assert_eq!(
            seen(&mut tracker, &scene, 700),
            "web was handed over to gamma, and did not resume there: the board could not start it (`hearth why web` \
             says where it is)"
        );

        // The guest resumed at the destination, and was then stopped.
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
