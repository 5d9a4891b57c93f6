//! Limits how often the firmware is asked for the board's temperature and throttling.

use cluster_proto::service::health::BoardHealth;

use crate::time::{self, AT_ONCE, Ticks};

/// How long an answer is reused. The firmware answers within a fraction of a millisecond.
const MAX_AGE_US: u64 = 1_000_000;
/// The pause after a query without an answer. Such a query blocks long enough to delay heartbeats.
const RETRY_US: u64 = 600_000_000;

/// The firmware's last answer.
pub struct HealthCache {
    health: Option<BoardHealth>,
    expires_at: Ticks,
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
        }
    }

    /// Returns the last answer, after calling `query` if that has expired.
    pub fn get(&mut self, query: impl FnOnce() -> Option<BoardHealth>) -> Option<BoardHealth> {
        if self.expires_at <= time::now() {
            self.health = query();
            self.expires_at = time::after_us(self.health.map_or(RETRY_US, |_| MAX_AGE_US));
        }
        self.health
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::advance_us;

    #[test]
    fn silent_firmware_is_left_alone_for_minutes() {
        let (mut cache, mut queries) = (HealthCache::new(), 0);
        for (pause_us, expected) in [(0, 1), (2 * MAX_AGE_US, 1), (RETRY_US, 2)] {
            advance_us(pause_us);
            cache.get(|| {
                queries += 1;
                None
            });
            assert_eq!(queries, expected);
        }
    }
}
