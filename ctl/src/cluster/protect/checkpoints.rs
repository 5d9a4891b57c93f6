//! What boards measure of their guests' checkpoints.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::checkpoints::{BoardCheckpoints, Checkpoints};
use cluster_proto::wire::codec::whole;
use hearth_common::report::Failure;
use serde::Serialize;

use crate::cluster::session::{ClusterView, Session};
use crate::cluster::silent::ask_owners;

/// A guest writes too fast if it waits for the line so much of the time.
const THROTTLED_PERCENT: f64 = 10.0;
/// Or if its answers wait so long.
const LONG_DELAY_MS: f64 = 100.0;
/// That there was no checkpoint yet is worth telling after so long.
const LONG_WINDOW_MS: u32 = 3_000;

/// What a guest's board tells.
#[derive(Debug, Default, Serialize)]
pub struct CheckpointStats {
    /// What is left to send of the first copy, at most, while that is made.
    pub first_copy_left_bytes: Option<u64>,
    /// The checkpoints that follow it, once some time was counted.
    pub checkpoints: Option<CheckpointRates>,
}

/// A guest's checkpoints of late.
#[derive(Debug, Serialize)]
pub struct CheckpointRates {
    /// The age of the newest one that is safe.
    pub lag_ms: f64,
    /// How many become safe.
    pub per_second: f64,
    /// How long output waits for one.
    pub delay_ms: f64,
    /// What they take of one core of the guest's board.
    pub cpu_percent: f64,
    /// What goes to the standby.
    pub bytes_per_second: f64,
    /// Pages that the guest writes, each once for a checkpoint.
    pub pages_per_second: f64,
    /// How much of the time the guest stands still.
    pub still_percent: f64,
    /// How much of the time it waits for the line.
    pub throttled_percent: f64,
}

/// What is measured of guests that have a standby: by the boards that answer, or by `only` one.
///
/// # Errors
/// The way there is broken.
pub fn ask(
    client: &mut Session,
    view: &ClusterView,
    only: Option<BoardId>,
) -> Result<Vec<(GuestId, CheckpointStats)>, Failure> {
    let has_standby = |id| view.state.protection_state(id).backup.is_some();
    if !view.state.guests().any(|it| has_standby(it.0)) {
        return Ok(Vec::new());
    }
    ask_owners(
        client,
        view,
        only,
        &ServiceMessage::AskCheckpoints {},
        |message| {
            let ServiceMessage::Checkpoints { guests } = message else {
                return None;
            };
            let guests: BoardCheckpoints = whole(guests).ok()?;
            let backed = guests.iter().filter(|it| has_standby(it.guest));
            Some(
                backed
                    .map(|it| (it.guest, CheckpointStats::of(it)))
                    .collect(),
            )
        },
    )
}

impl CheckpointStats {
    fn of(reported: &Checkpoints) -> Self {
        let window_ms = f64::from(reported.window_ms);
        let per_second = |sum: f64| sum * 1e3 / window_ms;
        let percent = |us: u32| f64::from(us) / 10.0 / window_ms;
        Self {
            first_copy_left_bytes: Some(reported.first_left).filter(|left| *left > 0),
            checkpoints: (reported.first_left == 0
                && reported.window_ms > 0
                && (reported.count > 0 || reported.window_ms >= LONG_WINDOW_MS))
                .then(|| CheckpointRates {
                    lag_ms: f64::from(reported.lag_us) / 1e3,
                    per_second: per_second(reported.count.into()),
                    delay_ms: f64::from(reported.delay_us) / 1e3,
                    cpu_percent: percent(reported.work_us),
                    bytes_per_second: per_second(reported.bytes as f64),
                    pages_per_second: per_second(reported.pages.into()),
                    still_percent: percent(reported.still_us),
                    throttled_percent: percent(reported.throttled_us),
                }),
        }
    }
}

impl CheckpointRates {
    /// Whether the guest writes more than the line to its standby carries in good time.
    pub fn is_too_fast(&self) -> bool {
        self.throttled_percent >= THROTTLED_PERCENT || self.delay_ms >= LONG_DELAY_MS
    }

    /// Lag, rate, delay and cost, with their units.
    pub fn cells(&self) -> [String; 4] {
        let megabytes = self.bytes_per_second / 1e6;
        [
            format!("{:.0} ms", self.lag_ms),
            format!("{:.1}/s", self.per_second),
            format!("{:.1} ms", self.delay_ms),
            format!("{:.1} % of a core, {megabytes:.1} MB/s", self.cpu_percent),
        ]
    }
}
