//! The settings of the whole cluster.

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, NO_NUMBER};
use crate::timing::Timing;
use crate::wire::codec::record;

record! {
    /// The settings of the whole cluster.
    ClusterSettings {
        /// The newest edition of the description that was carried out; zero: none that was counted.
        edition: u32,
        /// How long a lease is, milliseconds.
        lease_ms: u16,
        /// The length of lease that promises cover, in milliseconds. It exceeds `lease_ms` while longer leases may
        /// still run.
        promise_ms: u16,
        /// True if automatic balancing is on.
        balances: bool,
    }
}

impl ClusterSettings {
    /// The defaults.
    pub const FIRST: Self = Self {
        edition: 0,
        lease_ms: Timing::DEFAULT.milliseconds(),
        promise_ms: Timing::DEFAULT.milliseconds(),
        balances: false,
    };

    /// The settings of a new cluster with this timing.
    #[must_use]
    pub fn first(pace: Timing) -> Self {
        let ms = pace.milliseconds();
        Self {
            lease_ms: ms,
            promise_ms: ms,
            ..Self::FIRST
        }
    }

    /// The cluster's timing.
    #[must_use]
    pub fn timing(&self) -> Timing {
        Timing::new(self.lease_ms).unwrap_or(Timing::DEFAULT)
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Has boards take leases of so many milliseconds, and voters promise for as long or longer. What is out of range
    /// changes nothing.
    pub(super) fn set_timing(&mut self, lease_ms: u16, promise_ms: u16) {
        let are_paces = Timing::new(lease_ms).is_some() && Timing::new(promise_ms).is_some();
        if are_paces && lease_ms <= promise_ms {
            (self.settings.lease_ms, self.settings.promise_ms) = (lease_ms, promise_ms);
        }
    }

    /// Takes note of the edition of the description that is carried out from here on.
    pub(super) fn set_edition(&mut self, edition: u32) -> Result<u16, Denied> {
        if edition < self.settings.edition {
            return Err(Denied::Outdated);
        }
        if edition > self.settings.edition {
            self.settings.edition = edition;
            self.record_operator_event(EventKind::Described, None, None);
        }
        Ok(NO_NUMBER)
    }
}
