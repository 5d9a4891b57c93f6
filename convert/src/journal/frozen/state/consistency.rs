//! What `apply` takes for granted, and the reader of pages does not check.

use cluster_proto::ids::GuestId;

use super::ClusterState;
use super::apply_operation::GUEST_VCPUS_MAX;
use crate::journal::frozen::limits::GUESTS;

/// No cluster gets this far with an index or an epoch, and no journal is long enough to overflow one from here.
const COUNTER_MAX: u64 = 1 << 62;

impl ClusterState {
    /// True if no entry can make `apply` overflow a counter, index beyond a table, or loop for long.
    pub fn is_consistent(&self) -> bool {
        let has_valid_successor = |id: GuestId| {
            self.successor(id)
                .is_none_or(|by| by != id && self.guest(by).is_some())
        };
        self.index.0 <= COUNTER_MAX
            && self.guests.iter().all(|it| it.epoch.0 <= COUNTER_MAX)
            && self.guests().all(|it| it.2.spec.vcpus <= GUEST_VCPUS_MAX)
            && (0..).map(GuestId).take(GUESTS).all(has_valid_successor)
            && self.volumes.all().all(|it| it.guest.at() < GUESTS)
    }
}
