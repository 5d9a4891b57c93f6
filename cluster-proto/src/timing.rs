//! The length of a lease (the operator's failover timeout), and the timeouts that scale with it.

use crate::ids::Span;
use crate::limits::{DETECT_MAX, DETECT_MIN, ERA_TIMEOUT, LEASE};

/// The shortest lease that can be configured, in milliseconds.
pub const LEASE_MS_MIN: u16 = 250;
/// The longest lease that can be configured, in milliseconds.
pub const LEASE_MS_MAX: u16 = 10_000;

/// The length of a lease. The heartbeat interval does not scale with it: a longer lease tolerates more late heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timing {
    lease_ms: u16,
}

impl Default for Timing {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Timing {
    /// The timing of a cluster that configures none.
    pub const DEFAULT: Self = Self {
        lease_ms: LEASE_MS_MIN,
    };

    /// The timing for a lease of `lease_ms`; `None` outside [`LEASE_MS_MIN`] to [`LEASE_MS_MAX`].
    #[must_use]
    pub fn new(lease_ms: u16) -> Option<Self> {
        let is_one = (LEASE_MS_MIN..=LEASE_MS_MAX).contains(&lease_ms);
        is_one.then_some(Self { lease_ms })
    }

    /// The lease, milliseconds.
    #[must_use]
    pub const fn milliseconds(self) -> u16 {
        self.lease_ms
    }

    /// The lease.
    #[must_use]
    pub const fn lease(self) -> Span {
        Span::millis(self.lease_ms as u64)
    }

    /// Scales a timeout that was chosen for the default lease, [`LEASE`].
    #[must_use]
    pub const fn scaled(self, usual: Span) -> Span {
        Span(usual.0 * self.lease().0 / LEASE.0)
    }

    /// The lower and the upper bound of the failure detector's timeout.
    #[must_use]
    pub fn detection(self) -> (Span, Span) {
        let least = self.scaled(DETECT_MIN);
        (least, DETECT_MAX.max(Span(2 * least.0)))
    }

    /// How long an era must be without a leader before a board may leave it for another.
    #[must_use]
    pub fn era_timeout(self) -> Span {
        ERA_TIMEOUT.max(Span(2 * self.lease().0))
    }
}

const _: () = assert!(
    Timing::DEFAULT.lease().0 == LEASE.0,
    "what is in proportion to the usual lease is as it is"
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_is_in_proportion_and_the_usual_pace_changes_nothing() {
        let usual = Timing::DEFAULT;
        assert_eq!(usual.scaled(DETECT_MIN), DETECT_MIN);
        assert_eq!(usual.detection(), (DETECT_MIN, DETECT_MAX));
        assert_eq!(usual.era_timeout(), ERA_TIMEOUT);
        let slow = Timing::new(LEASE_MS_MAX).unwrap();
        assert_eq!(slow.lease(), Span::millis(10_000));
        assert_eq!(
            slow.detection(),
            (Span::millis(6_800), Span::millis(13_600))
        );
        assert_eq!(slow.era_timeout(), Span::millis(20_000));
        assert_eq!(Timing::new(LEASE_MS_MIN - 1), None);
        assert_eq!(Timing::new(LEASE_MS_MAX + 1), None);
    }
}
