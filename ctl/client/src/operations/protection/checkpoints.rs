//! The boards' measurements of their guests' checkpoints.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::checkpoints::{BoardCheckpoints, Checkpoints};
use cluster_proto::wire::codec::whole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operations::guests::silent::ask_owners;
use crate::{Client, ClusterView, Result};

/// A guest dirties memory too fast if it is throttled for this share of the time.
const THROTTLED_PERCENT: f64 = 10.0;

/// It also does if its output is delayed for this long.
const LONG_DELAY_MS: f64 = 100.0;

/// A measuring window without any checkpoint is reported once it is this long.
const LONG_WINDOW_MS: u32 = 3_000;

/// The measurements of the guest's board.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointStats {
    /// An upper bound of the bytes left to send, during the initial copy to the standby.
    pub first_copy_left_bytes: Option<u64>,
    /// The checkpoint rates, once the initial copy is complete and they have been measured.
    pub checkpoints: Option<CheckpointRates>,
}

/// Averages over a guest's recent checkpoints.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointRates {
    /// The age of the newest checkpoint that the standby has acknowledged.
    pub lag_ms: f64,
    /// Acknowledged checkpoints per second.
    pub per_second: f64,
    /// How long the guest's output waits for its checkpoint.
    pub delay_ms: f64,
    /// The CPU time spent on checkpoints, in percent of one core.
    pub cpu_percent: f64,
    /// The traffic to the standby.
    pub bytes_per_second: f64,
    /// Dirtied pages per second, each counted once per checkpoint.
    pub pages_per_second: f64,
    /// The share of the time for which the guest is paused.
    pub still_percent: f64,
    /// The share of the time for which it waits for the link to the standby.
    pub throttled_percent: f64,
}

/// Queries the measurements of guests that have a standby, on all boards or on `only` one.
pub(crate) fn ask(
    client: &mut Client,
    view: &ClusterView,
    only: Option<BoardId>,
) -> Result<Vec<(GuestId, CheckpointStats)>> {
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
            let protected = guests.iter().filter(|it| has_standby(it.guest));
            Some(
                protected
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
    /// Whether the guest dirties memory faster than the link to its standby carries it.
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
