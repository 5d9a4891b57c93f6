//! Keeps a follower that the cluster state no longer lists until its owner has stopped sending.
//!
//! Boards apply the log at different times, and may skip states. If a copy is dropped and added again, its board may
//! apply the first entry after the owner has applied both. Closing the follower then would leave the owner with a dead
//! stream, and stall the guest's writes. Following on is safe, since it is what a board does that has applied neither.

use cluster_proto::ids::{Epoch, Era, Micros, Span};

use super::{POLL_INTERVAL, ReplicaGroup, Store};

/// An owner sends at every poll, so it has closed a stream that is silent for this long.
const SILENCE: Span = Span(3 * POLL_INTERVAL.0);

/// What a dismissed follower knows of its stream.
#[derive(Clone, Copy)]
pub(super) enum Dismissal {
    /// A frame has arrived since the last poll.
    Heard,
    SilentSince(Micros),
}

impl<S: Store> ReplicaGroup<S> {
    /// Retires the group, because the cluster state of this `era` and `epoch` has the guest's replicas on other boards.
    /// A follower first waits for its stream to end, and stays if it gets a [view](Self::set_view) meanwhile.
    #[cold]
    pub fn dismiss(&mut self, era: Era, epoch: Epoch) {
        let is_current = (self.view.as_ref())
            .is_some_and(|it| (it.local.era, it.epoch) == (era, epoch) && it.writer().is_some());
        if is_current && self.follower().is_some_and(|it| it.is_followed()) {
            self.dismissal.get_or_insert(Dismissal::Heard);
        } else {
            self.retire();
        }
    }

    /// Returns true if the group has been [dismissed](Self::dismiss).
    pub(crate) fn is_dismissed(&self) -> bool {
        self.dismissal.is_some()
    }

    /// Retires a dismissed group whose stream has fallen silent.
    #[cold]
    pub(super) fn poll_dismissal(&mut self, now: Micros) {
        match self.dismissal {
            Some(Dismissal::Heard) => self.dismissal = Some(Dismissal::SilentSince(now)),
            Some(Dismissal::SilentSince(since)) if now.since(since) >= SILENCE => self.retire(),
            _ => {}
        }
    }
}
