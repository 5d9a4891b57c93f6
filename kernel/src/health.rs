//! Paces the queries for the board's temperature and throttling, and keeps the last answer.

use cluster_proto::service::health::BoardHealth;

use crate::time::{self, AT_ONCE, Ticks};

/// The interval between queries.
const INTERVAL_US: u64 = 1_000_000;
/// How long an answer is shown if no other follows.
const MAX_AGE_US: u64 = 5 * INTERVAL_US;

/// The firmware's last answer.
pub struct HealthCache {
    health: Option<BoardHealth>,
    expires_at: Ticks,
    query_at: Ticks,
}

impl Default for HealthCache {
    fn default() -> Self {
        Self::new()
    }
}

impl HealthCache {
    /// Creates an empty cache.
    pub const fn new() -> Self {
        Self {
            health: None,
            expires_at: AT_ONCE,
            query_at: AT_ONCE,
        }
    }

    /// When [`get`](Self::get) queries next.
    pub fn next_due(&self) -> Ticks {
        self.query_at
    }

    /// Returns the last answer unless it is too old, after calling `query` if that is due. Heartbeats wait for `query`,
    /// so it returns `None` instead of waiting for the firmware.
    pub fn get(&mut self, query: impl FnOnce() -> Option<BoardHealth>) -> Option<BoardHealth> {
        if self.query_at <= time::now() {
            self.query_at = time::after_us(INTERVAL_US);
            if let Some(health) = query() {
                (self.health, self.expires_at) = (Some(health), time::after_us(MAX_AGE_US));
            }
        }
        self.health.filter(|_| time::now() < self.expires_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::advance_us;

    #[test]
    fn an_answer_outlasts_a_late_one_but_not_a_silent_firmware() {
        let warm = Some(BoardHealth {
            temperature: 60_000,
            slowed: 0,
            slowed_earlier: 0,
        });
        let mut cache = HealthCache::new();
        assert_eq!(cache.get(|| warm), warm);
        assert_eq!(cache.get(|| panic!("queried within the interval")), warm);
        advance_us(INTERVAL_US);
        assert!(cache.next_due() <= time::now());
        assert_eq!(cache.get(|| None), warm);
        advance_us(MAX_AGE_US);
        assert_eq!(cache.get(|| None), None);
        advance_us(INTERVAL_US);
        assert_eq!(cache.get(|| warm), warm);
    }
}
