//! When things happened. Boards have no clock; the leader has the moments agreed that it knows, each behind what
//! happened up to then.

use cluster_proto::ids::Index;

use super::ClusterState;
use crate::journal::frozen::codec::record;

/// The first moment that is a time of day: 2026-01-01, 00:00 UTC, milliseconds since 1970. A clock that says less was
/// never set.
pub const FIRST_MS: u64 = 1_767_225_600_000;

/// The first moment behind the last one: 2101-01-01, 00:00 UTC, milliseconds since 1970.
pub const END_MS: u64 = 4_133_980_800_000;

/// Whether so many milliseconds since 1970 are a time of day: nothing before 2026 or after 2100 is.
pub fn is_time(unix_ms: u64) -> bool {
    (FIRST_MS..END_MS).contains(&unix_ms)
}

record! {
    /// A moment that is agreed.
    LogTimestamp {
        index: Index,
        at: u64,
    }
}

impl ClusterState {
    /// Agrees that it is `at`, or, by what is no time, that nobody knows. Time never goes back here, whatever a
    /// leader's clock says.
    pub(crate) fn record_timestamp(&mut self, at: u64) {
        let last = self.marks.iter().map(|mark| mark.at).max().unwrap_or(0);
        let index = self.index;
        let at = if is_time(at) { at.max(last) } else { 0 };
        self.marks.push(LogTimestamp { index, at });
    }
}
