//! When things happened, as far as this board knows the time of day.

use super::{Node, Sink};
use crate::ids::Micros;
use crate::limits::DATE_PAUSE;
use crate::state::types::Command;
use crate::wire::auth::Authenticator;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Says how late it is: `unix_ms` milliseconds since 1970 (UTC). The node itself goes by no such time; it dates
    /// what has happened.
    pub fn set_time(&mut self, now: Micros, unix_ms: u64) {
        self.wall_clock = Some((now, unix_ms));
    }

    /// What time of day it was at `at`, milliseconds since 1970 (UTC), if this board knows.
    fn unix_ms(&self, at: Micros) -> Option<u64> {
        let (then, unix_ms) = self.wall_clock?;
        let (later, earlier) = (at.since(then).0 / 1_000, then.since(at).0 / 1_000);
        Some(unix_ms.saturating_add(later).saturating_sub(earlier))
    }

    /// Has it agreed how late it is, once nothing more has happened for a moment: what has to be decided waits for no
    /// clock.
    pub(super) fn timestamp_events(&mut self, out: &mut dyn Sink) {
        let Some(newest) = self.cluster_state.newest_undated_event() else {
            return;
        };
        if self.undated.0 != newest {
            self.undated = (newest, self.now);
        }
        let (_, since) = self.undated;
        let due = since.after(DATE_PAUSE);
        if self.is_due(due)
            && self.cluster_state.index == self.log.last()
            && let Some(at) = self.unix_ms(since)
        {
            self.propose(Command::Clock { at }, out);
        }
    }
}
