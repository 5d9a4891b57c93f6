//! Events from stream tasks, on any core, to the agent on the housekeeping core. On a board without a cluster,
//! [`crate::rehearsal`] handles them instead.

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::node::Local;
use cluster_proto::state::types::Reason;

use crate::limits::MAX_BOARD_GUESTS;
use crate::wakeup::Mailbox;

/// A stream reports only a few events in its life, and the agent drains the queue in every turn.
const MAX_EVENTS: usize = 4 * MAX_BOARD_GUESTS;

/// The events that the agent has not handled yet.
#[derive(Default)]
pub struct Events(Mailbox<Local, MAX_EVENTS>);

impl Events {
    pub(super) const fn new() -> Self {
        Self(Mailbox::new())
    }

    /// True if no event is queued.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the oldest event.
    pub fn pop(&self) -> Option<Local> {
        self.0.pop()
    }

    /// Reports that the destination has the whole guest, so that ownership can be handed over.
    pub(crate) fn ready_for_handover(&self, StreamId { guest, epoch, id }: StreamId) {
        self.push(Local::Ready { guest, epoch, id });
    }

    /// Reports that a migration or a save has failed, and that the guest stays on this board.
    pub(crate) fn departure_failed(&self, StreamId { guest, epoch, id }: StreamId, reason: Reason) {
        self.push(Local::Stays {
            guest,
            epoch,
            id,
            reason,
        });
    }

    /// Reports that the standby has a complete checkpoint.
    pub(crate) fn standby_ready(&self, StreamId { guest, epoch, id }: StreamId) {
        self.push(Local::Backed { guest, epoch, id });
    }

    /// Asks the cluster to drop the standby.
    pub(crate) fn drop_standby(&self, StreamId { guest, epoch, id }: StreamId, reason: Reason) {
        self.push(Local::Unbacked {
            guest,
            epoch,
            id,
            reason,
        });
    }

    fn push(&self, event: Local) {
        let is_queued = self.0.push(event);
        assert!(is_queued, "a stream reports only a few events");
    }
}
