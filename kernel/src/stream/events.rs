//! Events from stream tasks, on any core, to the agent on the housekeeping core. On a board without a cluster,
//! [`crate::rehearsal`] handles them instead.

use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::node::Local;
use cluster_proto::state::types::Reason;
use el2_hyp::lock::Mutex;
use heapless::Deque;

use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::limits::MAX_BOARD_GUESTS;

/// A stream reports only a few events in its life, and the agent drains the queue in every turn.
const MAX_EVENTS: usize = 4 * MAX_BOARD_GUESTS;

/// The events that the agent has not handled yet.
#[derive(Default)]
pub struct Events {
    queue: Mutex<Deque<Local, MAX_EVENTS>>,
    /// Lets the core loop check the queue without its lock.
    has_any: AtomicBool,
}

impl Events {
    pub(super) const fn new() -> Self {
        Self {
            queue: Mutex::new(Deque::new()),
            has_any: AtomicBool::new(false),
        }
    }

    /// True if no event is queued.
    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Acquire)
    }

    /// Takes the oldest event.
    pub fn pop(&self) -> Option<Local> {
        if self.is_empty() {
            return None;
        }
        let mut queue = self.queue.lock();
        self.has_any.store(queue.len() > 1, Ordering::Release);
        queue.pop_front()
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
        let pushed = self.queue.lock().push_back(event);
        assert!(pushed.is_ok(), "a stream reports only a few events");
        self.has_any.store(true, Ordering::Release);
        cores::reschedule(HOUSEKEEPING_CORE);
    }
}
