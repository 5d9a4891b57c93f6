//! The board's side of the bulk streams that carry guests: live migrations, saves, restores and checkpoints.
//!
//! [`cluster_proto::bulk`] makes a stream reliable. This module connects it to the network and to the guest slots. A
//! slot has at most one stream, which a task drives in short steps on whichever core is free ([`crate::tasks`]). This
//! module does not know the tasks, so that [`crate::migration`] and [`crate::protection`] can both build on it.
//!
//! In reading order:
//! - `route`: `StreamSender` and `StreamReceiver`, the two ends as a task uses them.
//! - `inbox`: what a task shares with the network and the agent: received frames, requests and its result.
//! - `frame_queue`: the ring of received frames in an inbox.
//! - `pending`: first frames of streams that the agent has not accepted yet.
//! - `events`: what tasks report to the agent.
//! - `guest`: a guest slot as el2-hyp's record sender and receiver see it.

mod events;
mod frame_queue;
mod guest;
mod inbox;
mod pending;
mod route;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::peek;
use cluster_proto::encryption::Keyring;

use crate::guests::GuestHost;
use crate::net::FrameBatch;
use crate::time::Ticks;

pub use events::Events;
pub use guest::Attachments;
pub(crate) use guest::{StreamedGuest, refusal_for};
pub use inbox::Inboxes;
use inbox::Origin;
pub(crate) use inbox::{Outcome, Role};
pub use pending::PendingStreams;
pub(crate) use route::{RECEIVER_TIMEOUT, Route, StreamReceiver, StreamSender};

/// What streams need from the board.
pub trait StreamHost: GuestHost {
    /// Access to the network for one batch of frames.
    type Batch<'a>: FrameBatch;

    /// The board's streams.
    fn streams(&self) -> &'static Streams;
    /// The board's session keys.
    fn keyring(&self) -> &'static Keyring;
    /// Starts a batch of frames. The caller must finish it, which rings the NIC's doorbell.
    fn begin_batch(&self) -> Self::Batch<'_>;
    /// The guests' state that the switch and the console hold.
    fn attachments(&self) -> &'static dyn Attachments;
}

/// The result of one step of a stream's task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Poll {
    /// There is more to do at once.
    Again,
    /// There is nothing to do until this time, unless a frame arrives or the task is woken.
    Until(Ticks),
    /// The task has finished.
    Done,
}

/// The state that all cores share about the board's streams.
#[derive(Default)]
pub struct Streams {
    /// The open streams, by guest slot.
    pub inboxes: Inboxes,
    /// Incoming streams that wait for the agent's decision.
    pub pending: PendingStreams,
    /// Reports from tasks to the agent.
    pub events: Events,
}

impl Streams {
    /// Creates the state of a board without streams.
    pub const fn new() -> Self {
        Self {
            inboxes: Inboxes::new(),
            pending: PendingStreams::new(),
            events: Events::new(),
        }
    }

    /// Queues a datagram from the network for its stream's task, which authenticates it. The first chunk of an unknown
    /// stream goes to the agent instead.
    pub fn receive(&self, from: Endpoint, frame: &[u8]) {
        if let Some((id, chunk)) = peek(frame)
            && !self.inboxes.deliver(id, chunk, frame, Origin::Network)
            && chunk == Some(0)
        {
            self.pending.push(from, frame);
        }
    }

    /// Queues a datagram that this board has sent to itself.
    pub fn receive_loopback(&self, frame: &[u8]) {
        if let Some((id, chunk)) = peek(frame) {
            self.inboxes.deliver(id, chunk, frame, Origin::Loopback);
        }
    }
}

/// Narrows a figure to the 32 bits that status messages have for it.
pub(crate) fn saturate(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}
