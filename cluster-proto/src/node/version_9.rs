//! The leader begins to use version 9 or 10 when the cluster first has a use for it.
//!
//! That shuts earlier releases out, so it waits until every board knows the version, and none could fall back.

use super::{Node, Sink};
use crate::ids::GuestId;
use crate::state::types::{Command, EventKind, Guest, Operation, Wanted};
use crate::wire::auth::Authenticator;
use crate::wire::frame::{VERSION_9, VERSION_10};

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Proposes version 9 if a stopped guest has replicas, if a board has been added, or if `next`, which is about to
    /// follow, creates a guest.
    pub(super) fn propose_version_9(&mut self, next: Option<&Operation>, out: &mut dyn Sink) {
        let state = &self.cluster_state;
        // A driver that reports no disk has no agent that could keep replicas.
        if state.is_version_9() || self.disk.is_none() {
            return;
        }
        // A cluster that releases before 0.1.2 can still join stays open to them for a mere creation ID.
        let is_creation = state.is_version_7()
            && matches!(
                next,
                Some(Operation::CreateGuest { .. } | Operation::CreateMachine { .. })
            );
        // Much of version 9 is for when a board is off, and it cannot begin then. A cluster that has only been upgraded
        // keeps its way back instead.
        let has_grown = || {
            let admissions = state
                .events
                .iter()
                .filter(|it| it.what == EventKind::Admitted);
            state.is_version_7()
                && admissions
                    .filter_map(|it| it.board)
                    .any(|it| state.board(it).is_some())
        };
        let has_idle_replicas = |id: GuestId, guest: &Guest| {
            guest.wanted == Wanted::Stopped && state.has_idle_replicas(id)
        };
        if (is_creation || has_grown() || state.guests().any(|it| has_idle_replicas(it.0, it.2)))
            && self.all_understand(VERSION_9)
            && !self.is_log_crowded()
            && !self.is_pending(&Command::UseVersion9 {})
        {
            self.propose(Command::UseVersion9 {}, out);
        }
    }

    /// Proposes version 10 if there is a group or a check, since the cluster state stops their guests by itself.
    pub(super) fn propose_version_10(&mut self, out: &mut dyn Sink) {
        let state = &self.cluster_state;
        if state.is_version_10() || !state.is_version_7() || self.disk.is_none() {
            return;
        }
        let has_check = || state.guests().any(|it| state.guest_check(it.0).is_some());
        if (state.groups().next().is_some() || state.is_version_8() && has_check())
            && self.all_understand(VERSION_10)
            && !self.is_log_crowded()
            && !self.is_pending(&Command::UseVersion10 {})
        {
            self.propose(Command::UseVersion10 {}, out);
        }
    }
}
