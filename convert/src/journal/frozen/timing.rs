//! The length of a lease (the operator's failover timeout).

/// The shortest lease that can be configured, in milliseconds.
pub const LEASE_MS_MIN: u16 = 250;
/// The longest lease that can be configured, in milliseconds.
pub const LEASE_MS_MAX: u16 = 10_000;

/// The length of a lease. The heartbeat interval does not scale with it: a longer lease tolerates more late heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timing {
    lease_ms: u16,
}

impl Timing {
    /// The timing of a cluster that configures none.
    pub const DEFAULT: Self = Self {
        lease_ms: LEASE_MS_MIN,
    };

    /// The timing for a lease of `lease_ms`; `None` outside `LEASE_MS_MIN` to `LEASE_MS_MAX`.
    pub fn new(lease_ms: u16) -> Option<Self> {
        let is_one = (LEASE_MS_MIN..=LEASE_MS_MAX).contains(&lease_ms);
        is_one.then_some(Self { lease_ms })
    }

    /// The lease, milliseconds.
    pub const fn milliseconds(self) -> u16 {
        self.lease_ms
    }
}
