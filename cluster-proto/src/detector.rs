//! The failure detector: decides whether a peer is alive, with a timeout that adapts to the jitter and the loss of its
//! heartbeats.
//!
//! Loss is tracked separately from jitter. If one heartbeat in twenty is lost, three in a row are lost every few
//! minutes, yet the mean and the deviation of the gaps hardly show it. So the detector estimates the loss rate, and
//! tolerates any run of losses that is expected more than once in 2^[`FALSE_ALARM_BITS`] heartbeats.
//!
//! Safety never depends on the detector; that is the job of [leases](crate::lease). A suspicion only makes a follower
//! start an election, or a leader propose a fence. A false one costs little, and a late one delays a failover.

use crate::ids::{Micros, Span};
use crate::limits::{DETECT_MAX, DETECT_MIN, FALSE_ALARM_BITS, HEARTBEAT};
use crate::timing::Timing;

/// The weight of one heartbeat in the moving average of the loss rate, as a shift: 1/64.
const WEIGHT: u32 = 6;

/// The heartbeat statistics of one peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Detector {
    last: Option<Micros>,
    /// Eight times the moving average of the gaps between heartbeats, in microseconds.
    mean8: u64,
    /// Four times the moving average of the gaps' deviation from that mean, in microseconds.
    deviation4: u64,
    /// The moving average of the fraction of heartbeats that are lost, in units of 2^-32.
    loss_rate: u32,
    /// The lower bound of [`Self::timeout`].
    min_timeout: Span,
    /// The upper bound of [`Self::timeout`].
    max_timeout: Span,
}

impl Detector {
    /// A detector that has seen no heartbeat, with the default timing.
    pub const NEW: Self = Self {
        last: None,
        mean8: HEARTBEAT.0 * 8,
        deviation4: 0,
        loss_rate: 0,
        min_timeout: DETECT_MIN,
        max_timeout: DETECT_MAX,
    };

    /// A detector that has seen no heartbeat, with the cluster's timing.
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        let mut detector = Self::NEW;
        detector.set_timing(timing);
        detector
    }

    /// Changes the bounds of the timeout, and keeps the statistics.
    pub fn set_timing(&mut self, timing: Timing) {
        (self.min_timeout, self.max_timeout) = timing.detection();
    }

    /// Records the arrival of a heartbeat.
    pub fn on_heartbeat(&mut self, now: Micros) {
        if let Some(last) = self.last {
            if self.is_alive(now) {
                self.record_loss(now.since(last));
            }
            // A long gap is an outage rather than jitter, so it counts as half the maximum timeout at most.
            let gap = now.since(last).0.min(self.max_timeout.0 / 2);
            let mean = self.mean8 / 8;
            self.deviation4 = self.deviation4 - self.deviation4 / 4 + gap.abs_diff(mean);
            self.mean8 = self.mean8 - mean + gap;
        }
        self.last = Some(now);
    }

    /// Updates the loss rate with the heartbeats that are missing in `gap`, and with the one that ended it. A gap
    /// longer than the timeout is an outage, and is not passed here.
    fn record_loss(&mut self, gap: Span) {
        let lost = ((gap.0 + HEARTBEAT.0 / 2) / HEARTBEAT.0).saturating_sub(1);
        for _ in 0..lost {
            self.loss_rate += (u32::MAX - self.loss_rate) >> WEIGHT;
        }
        self.loss_rate -= self.loss_rate >> WEIGHT;
    }

    /// How long the peer may be silent before it is suspected.
    #[must_use]
    pub fn timeout(&self) -> Span {
        let jitter = self.mean8 / 8 + self.deviation4 + 2 * HEARTBEAT.0;
        // With a loss rate of at most 2^-n, `run` losses in a row happen once in 2^FALSE_ALARM_BITS heartbeats.
        let run = FALSE_ALARM_BITS.div_ceil(self.loss_rate.leading_zeros().max(1));
        let loss = u64::from(run + 1) * HEARTBEAT.0 + HEARTBEAT.0 / 2;
        Span(jitter.max(loss)).clamp(self.min_timeout, self.max_timeout)
    }

    /// True if a heartbeat has arrived within the timeout.
    #[must_use]
    pub fn is_alive(&self, now: Micros) -> bool {
        self.last
            .is_some_and(|last| now.since(last) <= self.timeout())
    }

    /// When the timeout expires; `None` before the first heartbeat.
    #[must_use]
    pub fn deadline(&self) -> Option<Micros> {
        self.last.map(|last| last.after(self.timeout()))
    }

    /// When the last heartbeat arrived.
    #[must_use]
    pub fn last(&self) -> Option<Micros> {
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hears of `of` heartbeats all but those whose number `is_lost`.
    fn heard(of: u64, is_lost: impl Fn(u64) -> bool) -> Detector {
        let mut detector = Detector::NEW;
        for n in (0..of).filter(|n| !is_lost(*n)) {
            detector.on_heartbeat(Micros(n * HEARTBEAT.0));
        }
        detector
    }

    #[test]
    fn a_sound_network_is_waited_for_as_short_as_can_be() {
        assert_eq!(heard(1_000, |_| false).timeout(), DETECT_MIN);
        // What was lost long ago is forgotten.
        assert_eq!(heard(1_000, |n| n == 100).timeout().0, 175_000);
    }

    #[test]
    fn the_more_is_lost_the_longer_runs_are_waited_for() {
        for (one_in, runs) in [(64, 5..=6), (20, 6..=9), (10, 9..=13), (5, 13..=13)] {
            let timeout = heard(2_000, |n| n % one_in == 0).timeout().0;
            let heartbeats = timeout / HEARTBEAT.0 - 1;
            assert!(runs.contains(&heartbeats), "1 in {one_in}: {heartbeats}");
        }
    }

    #[test]
    fn a_silence_is_no_loss() {
        let mut detector = heard(1_000, |_| false);
        let before = detector.loss_rate;
        detector.on_heartbeat(Micros(1_000 * HEARTBEAT.0 + 5_000_000));
        assert_eq!(detector.loss_rate, before);
        assert!(detector.timeout() <= DETECT_MAX);
    }

    #[test]
    fn even_when_nearly_all_is_lost_there_is_an_end() {
        let detector = heard(10_000, |n| n % 8 != 0);
        assert!(detector.timeout() <= DETECT_MAX);
    }
}
