//! The progress and the downtime of a live migration, as its source and destination report them.

use std::fmt;

use cluster_proto::ids::GuestId;
use cluster_proto::service::progress::{Progress, Step};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::stage::MigrationWatch;
use crate::{Client, ClusterView, Result, Text};

/// Bytes of a megabyte.
const MB: f64 = 1e6;

/// The progress of a migration in flight.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MigrationProgress {
    /// `waiting` for the destination, `copying`, `stopped` for the rest, or `handing over`.
    pub step: String,
    /// The number of completed pre-copy rounds.
    pub rounds: u32,
    /// The total sent so far.
    pub sent_bytes: u64,
    /// An upper bound on what remains of this round.
    pub left_bytes: u64,
    /// The transfer rate in this round.
    pub mb_per_second: f64,
    /// The estimated time to the end of this round, if there is an estimate.
    pub seconds_left: Option<f64>,
    /// The guest's speed in percent; below 100 while it is throttled.
    pub guest_speed: u8,
}

impl MigrationProgress {
    /// The progress of a guest's migration, if its source reports one.
    pub fn of(view: &ClusterView, guest: GuestId) -> Option<Self> {
        let (_, reported) = view.migrations.iter().find(|(of, _)| *of == guest)?;
        let step = match reported.step {
            Step::Knocks => "waiting",
            Step::Copies => "copying",
            Step::Stopped => "stopped",
            Step::Asks => "handing over",
            // The other steps belong to a destination, or to a migration that has ended.
            _ => return None,
        };
        let known = reported.left_ms != Progress::UNKNOWN;
        Some(Self {
            step: step.into(),
            rounds: reported.rounds,
            sent_bytes: reported.sent,
            left_bytes: reported.left,
            mb_per_second: tenths(reported.rate as f64 / MB),
            seconds_left: known.then(|| tenths(f64::from(reported.left_ms) / 1e3)),
            guest_speed: reported.speed,
        })
    }
}

impl fmt::Display for MigrationProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.step.as_str() {
            "waiting" => return f.write_str("waits for the destination"),
            "stopped" => return f.write_str("paused for the final copy"),
            "handing over" => return f.write_str("paused for the handover"),
            _ => {}
        }
        write!(
            f,
            "round {}: {:.1} MB left, at {:.1} MB/s",
            self.rounds + 1,
            self.left_bytes as f64 / MB,
            self.mb_per_second
        )?;
        if let Some(seconds) = self.seconds_left {
            write!(f, ", about {seconds:.1} s")?;
        }
        match self.guest_speed {
            100.. => Ok(()),
            slowed => write!(f, "; slowed to {slowed} %"),
        }
    }
}

/// Appends the progress to a sentence about a migration.
pub fn with_progress(text: Text, progress: &Option<MigrationProgress>) -> Text {
    match progress {
        Some(progress) => text!("{text} ({progress})"),
        None => text,
    }
}

/// How long a migration paused the guest, as both boards have measured it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Downtime {
    /// The sum of the three parts.
    pub ms: f64,
    /// Until its vCPUs had left their cores, by the source's clock.
    pub stop_ms: f64,
    /// From then until the destination acknowledged the remaining state, by the source's clock.
    pub rest_ms: f64,
    /// From then until the guest resumed, by the destination's clock.
    pub hand_over_ms: f64,
}

impl Downtime {
    /// Combines both boards' reports, if they are of the same completed migration.
    fn of(source: &Progress, destination: &Progress) -> Option<Self> {
        let reported = (source.step, destination.step, source.id, source.epoch);
        if reported != (Step::Left, Step::GoesOn, destination.id, destination.epoch) {
            return None;
        }
        let ms = |us: u32| (f64::from(us) / 10.0).round() / 100.0;
        let us = [source.stop_us, source.rest_us, destination.hand_over_us];
        Some(Self {
            ms: ms(us.iter().fold(0, |sum, us| sum.saturating_add(*us))),
            stop_ms: ms(us[0]),
            rest_ms: ms(us[1]),
            hand_over_ms: ms(us[2]),
        })
    }

    /// Asks both boards about a completed migration.
    pub fn ask(client: &mut Client, watched: &MigrationWatch) -> Result<Option<Self>> {
        let Some(to) = watched.to else {
            return Ok(None);
        };
        let source = client.migration_progress(watched.from, watched.guest)?;
        let destination = client.migration_progress(to, watched.guest)?;
        let both = source.zip(destination);
        let both = both.filter(|(source, _)| watched.is(source.id));
        Ok(both.and_then(|(source, destination)| Self::of(&source, &destination)))
    }
}

impl fmt::Display for Downtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "paused for {:.1} ms: {:.1} to stop, {:.1} for the final copy, {:.1} to hand over",
            self.ms, self.stop_ms, self.rest_ms, self.hand_over_ms
        )
    }
}

fn tenths(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::{Epoch, MigrationId};

    use super::*;
    use crate::testing::{GAMMA, Scene, WEB};

    fn reported(step: Step) -> Progress {
        Progress {
            rounds: 1,
            sent: 51_600_000,
            left: 12_340_000,
            rate: 45_670_000,
            left_ms: 270,
            speed: 80,
            stop_us: 40,
            rest_us: 5_290,
            hand_over_us: 1_730,
            ..Progress::new(MigrationId(7), Epoch(1), step)
        }
    }

    #[test]
    fn a_move_under_way_is_told_in_numbers() {
        let mut scene = Scene::new();
        scene.migrate(GAMMA);
        assert_eq!(MigrationProgress::of(&scene.0, WEB), None);
        scene.0.migrations = vec![(WEB, reported(Step::Copies))];
        let progress = MigrationProgress::of(&scene.0, WEB);
        assert_eq!(
            with_progress("web moves".into(), &progress),
            "web moves (round 2: 12.3 MB left, at 45.7 MB/s, about 0.3 s; slowed to 80 %)"
        );
        scene.0.migrations[0].1.left_ms = Progress::UNKNOWN;
        let progress = MigrationProgress::of(&scene.0, WEB).expect("told");
        assert_eq!((progress.seconds_left, progress.guest_speed), (None, 80));
        scene.0.migrations[0].1.step = Step::Left;
        assert_eq!(MigrationProgress::of(&scene.0, WEB), None);
    }

    #[test]
    fn a_stop_has_its_parts_if_both_ends_tell_of_the_same_move() {
        let (source, destination) = (reported(Step::Left), reported(Step::GoesOn));
        let downtime = Downtime::of(&source, &destination).expect("both tell");
        assert_eq!(
            downtime.to_string(),
            "paused for 7.1 ms: 0.0 to stop, 5.3 for the final copy, 1.7 to hand over"
        );
        assert_eq!(downtime.ms, 7.06);
        assert_eq!(Downtime::of(&source, &reported(Step::Whole)), None);
        let other = Progress {
            id: MigrationId(8),
            ..destination
        };
        assert_eq!(Downtime::of(&source, &other), None);
    }
}
