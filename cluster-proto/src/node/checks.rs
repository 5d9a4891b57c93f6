//! Passes the results of a guest's check to the leader.

use super::{CopyState, Node, Sink};
use crate::ids::{GuestId, Micros};
use crate::state::types::{CheckReport, ServiceChange};
use crate::wire::auth::Authenticator;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Proposes a report about the check of a guest that runs here. Nothing is retried, so the driver repeats it.
    pub fn report_check(
        &mut self,
        now: Micros,
        guest: GuestId,
        report: CheckReport,
        out: &mut dyn Sink,
    ) {
        self.advance_clock(now, out);
        let epoch = self.cluster_state.epoch(guest);
        let revision = self
            .cluster_state
            .check_status(guest)
            .map_or(0, |it| it.revision);
        let change = ServiceChange::Check {
            guest,
            epoch,
            revision,
            report,
        };
        if self.copy(guest) == Some((CopyState::Running, epoch, false))
            && self.cluster_state.is_altered_by(change)
        {
            self.submit(change, out);
            self.finish_input(out);
        }
    }
}
