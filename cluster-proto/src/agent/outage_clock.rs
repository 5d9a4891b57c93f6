//! Measures the time that the data plane's timeouts must not count (`docs/internals/streams.md`).
//!
//! That is the node's [outages](crate::node::Node::is_in_outage), and any time in which the board's lease is not being
//! renewed. The node needs up to a whole lease to notice an outage, and a lease can be longer than those timeouts.

use crate::ids::{Micros, Span};
use crate::limits::DETECT_MIN;

/// A clock that runs only during outages.
pub(super) struct OutageClock {
    total: Span,
    /// When `total` last grew.
    ran_at: Micros,
    updated_at: Micros,
    /// The node's outage time and the end of the lease, at the last update.
    node_total: Span,
    lease_until: Micros,
    renewed_at: Micros,
}

impl OutageClock {
    pub const fn new(now: Micros) -> Self {
        Self {
            total: Span(0),
            ran_at: now,
            updated_at: now,
            node_total: Span(0),
            lease_until: Micros(0),
            renewed_at: now,
        }
    }

    pub fn total(&self) -> Span {
        self.total
    }

    /// The latest moment of any outage.
    pub fn ran_at(&self) -> Micros {
        self.ran_at
    }

    /// Advances the clock to `now`. Call it with each heartbeat.
    pub fn update(&mut self, now: Micros, node_total: Span, lease_until: Micros) {
        let outage = match now.since(self.renewed_at) >= DETECT_MIN {
            true => now.since(self.updated_at).0,
            false => node_total.0.saturating_sub(self.node_total.0),
        };
        if outage > 0 {
            (self.total, self.ran_at) = (Span(self.total.0 + outage), now);
        }
        if lease_until > self.lease_until {
            self.renewed_at = now;
        }
        (self.updated_at, self.node_total, self.lease_until) = (now, node_total, lease_until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The clock after 8 s of heartbeats. The functions give the node's outage time and its last renewal, in ms.
    fn total_ms(node_total: fn(u64) -> u64, renewal: fn(u64) -> u64) -> u64 {
        let mut clock = OutageClock::new(Micros(0));
        for ms in (0..=8_000).step_by(50) {
            let lease_until = Micros(0).after(Span::millis(renewal(ms) + 10_000));
            clock.update(
                Micros(ms * 1_000),
                Span::millis(node_total(ms)),
                lease_until,
            );
        }
        clock.total().0 / 1_000
    }

    #[test]
    fn it_counts_outages_once_even_if_they_are_shorter_than_the_lease() {
        let cut = |ms| {
            if (1_000..6_000).contains(&ms) {
                1_000
            } else {
                ms
            }
        };
        assert_eq!(total_ms(|_| 0, |ms| ms), 0);
        assert_eq!(total_ms(|_| 0, cut), 4_850);
        assert_eq!(total_ms(|ms| ms.clamp(2_000, 7_000) - 2_000, cut), 5_850);
    }
}
