//! Whether a peer's heartbeats arrive as they should, by a timeout that follows what is measured: how much they are
//! late, and how many are lost.
//!
//! Loss is no jitter: of gaps between heartbeats of which one in twenty is lost mean and deviation hardly tell a run of
//! three from one of two, but a run of three comes every few minutes. So the share of what is lost is kept, and such a
//! run is waited for as comes once in 2^[`FALSE_ALARM_BITS`] heartbeats.
//!
//! Suspicion is never safety: it makes a follower stand for election and a leader propose. So a wrong one costs a
//! little, and a late one delays a failover.

use crate::ids::{Micros, Span};
use crate::limits::{DETECT_MAX, DETECT_MIN, FALSE_ALARM_BITS, HEARTBEAT};
use crate::timing::Timing;

/// The moving average of what is lost takes in a heartbeat with this weight, as a shift: 1/64.
const WEIGHT: u32 = 6;

/// What is known of one peer's rhythm.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Detector {
    last: Option<Micros>,
    /// Eight times the moving average of the gaps.
    mean8: u64,
    /// Four times the moving average of their deviation from it.
    deviation4: u64,
    /// The moving average of the share of heartbeats that are lost, in parts of 2^32.
    loss_rate: u32,
    /// The shortest silence that it tolerates.
    min_timeout: Span,
    /// The longest one.
    max_timeout: Span,
}

impl Detector {
    /// Of a peer that was never heard.
    pub const NEW: Self = Self {
        last: None,
        mean8: HEARTBEAT.0 * 8,
        deviation4: 0,
        loss_rate: 0,
        min_timeout: DETECT_MIN,
        max_timeout: DETECT_MAX,
    };

    /// Of a peer that was never heard, in a cluster of that pace.
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        let mut detector = Self::NEW;
        detector.set_timing(timing);
        detector
    }

    /// Goes on at another pace.
    pub fn set_timing(&mut self, timing: Timing) {
        (self.min_timeout, self.max_timeout) = timing.detection();
    }

    /// A heartbeat arrived.
    pub fn on_heartbeat(&mut self, now: Micros) {
        if let Some(last) = self.last {
            if self.is_alive(now) {
                self.record_loss(now.since(last));
            }
            // A long silence is a fault, not a rhythm: it counts as the longest gap that may be tolerated, halved.
            let gap = now.since(last).0.min(self.max_timeout.0 / 2);
            let mean = self.mean8 / 8;
            self.deviation4 = self.deviation4 - self.deviation4 / 4 + gap.abs_diff(mean);
            self.mean8 = self.mean8 - mean + gap;
        }
        self.last = Some(now);
    }

    /// Takes in what was lost in a gap, and that its end was not. A silence that was too long was no loss.
    fn record_loss(&mut self, gap: Span) {
        let lost = ((gap.0 + HEARTBEAT.0 / 2) / HEARTBEAT.0).saturating_sub(1);
        for _ in 0..lost {
            self.loss_rate += (u32::MAX - self.loss_rate) >> WEIGHT;
        }
        self.loss_rate -= self.loss_rate >> WEIGHT;
    }

    /// How long a silence is tolerated.
    #[must_use]
    pub fn timeout(&self) -> Span {
        let jitter = self.mean8 / 8 + self.deviation4 + 2 * HEARTBEAT.0;
        // A share of at most 2^-n: so many in a row are lost once in 2^FALSE_ALARM_BITS.
        let run = FALSE_ALARM_BITS.div_ceil(self.loss_rate.leading_zeros().max(1));
        let loss = u64::from(run + 1) * HEARTBEAT.0 + HEARTBEAT.0 / 2;
        Span(jitter.max(loss)).clamp(self.min_timeout, self.max_timeout)
    }

    /// Whether the peer is heard.
    #[must_use]
    pub fn is_alive(&self, now: Micros) -> bool {
        self.last
            .is_some_and(|last| now.since(last) <= self.timeout())
    }

    /// When the silence will be too long; never for a peer that was not heard.
    #[must_use]
    pub fn deadline(&self) -> Option<Micros> {
        self.last.map(|last| last.after(self.timeout()))
    }

    /// When it was last heard.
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
