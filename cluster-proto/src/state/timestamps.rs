//! When things happened. Boards have no clock; the leader has the moments agreed that it knows, each behind what
//! happened up to then.

use super::ClusterState;
use crate::ids::Index;
use crate::wire::codec::record;

/// The first moment that is a time of day: 2026-01-01, 00:00 UTC, milliseconds since 1970. A clock that says less was
/// never set.
pub const FIRST_MS: u64 = 1_767_225_600_000;

/// The first moment behind the last one: 2101-01-01, 00:00 UTC, milliseconds since 1970.
pub const END_MS: u64 = 4_133_980_800_000;

/// Whether so many milliseconds since 1970 are a time of day: nothing before 2026 or after 2100 is.
#[must_use]
pub fn is_time(unix_ms: u64) -> bool {
    (FIRST_MS..END_MS).contains(&unix_ms)
}

record! {
    /// A moment that is agreed.
    LogTimestamp {
        /// The log entry that says so: what stands before it had happened by then.
        index: Index,
        /// Milliseconds since 1970 (UTC); zero where nobody knew.
        at: u64,
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Agrees that it is `at`, or, by what is no time, that nobody knows. Time never goes back here, whatever a
    /// leader's clock says.
    pub(crate) fn record_timestamp(&mut self, at: u64) {
        let last = self
            .timestamps
            .iter()
            .map(|mark| mark.at)
            .max()
            .unwrap_or(0);
        let index = self.index;
        let at = if is_time(at) { at.max(last) } else { 0 };
        self.timestamps.push(LogTimestamp { index, at });
    }

    /// When the log entry `index` was carried out, milliseconds since 1970 (UTC), if that is known: no later than this,
    /// and later than what stands before the mark before.
    #[must_use]
    pub fn happened_at(&self, index: Index) -> Option<u64> {
        let mut timestamps = self.timestamps.iter();
        let mark = timestamps.find(|mark| mark.index >= index)?;
        is_time(mark.at).then_some(mark.at)
    }

    /// The newest event of which no moment is known yet.
    pub(crate) fn newest_undated_event(&self) -> Option<Index> {
        let dated = self
            .timestamps
            .iter()
            .last()
            .map_or(Index(0), |mark| mark.index);
        let newest = self.events.iter().last()?.index;
        (newest > dated).then_some(newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::time::FIRST_MS;

    #[test]
    fn a_moment_dates_what_came_before_it_and_never_goes_back() {
        let mut state = std::boxed::Box::new(ClusterState::<2, 2, 2>::new());
        let later = |by: u64| FIRST_MS + by;
        for (index, at) in [(3, later(100)), (5, 0), (7, later(90)), (9, later(200))] {
            state.index = Index(index);
            state.record_timestamp(at);
        }
        let dated = [1, 3, 4, 6, 8, 10].map(|index| state.happened_at(Index(index)));
        let [first, second] = [100, 200].map(|by| Some(later(by)));
        assert_eq!(dated, [first, first, None, first, second, None]);
    }
}
