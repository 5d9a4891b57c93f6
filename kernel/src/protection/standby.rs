//! The task that keeps the standby copy of a guest that runs on another board.
//!
//! It acknowledges bytes as soon as they are staged in memory, and applies a checkpoint once it is complete. At a
//! failover the agent promotes the standby. The task then applies what is complete, refuses further chunks, and leaves
//! the guest's state in the inbox for the agent to resume. That state includes every checkpoint that was ever fully
//! acknowledged, and so the cause of all output that the former owner has released.

use alloc::boxed::Box;

use cluster_proto::bulk::Refusal;
use el2_hyp::arch::maintenance;
use el2_hyp::checkpoint::standby::{StageError, Standby};

use super::{Buffer, ProtectionHost};
use crate::stream::{Outcome, Poll, Route, StreamReceiver, StreamedGuest, refusal_for};
use crate::{memory, time, warn};

/// The receiving end of a guest's checkpoints.
pub(crate) struct StandbyTask {
    stream: StreamReceiver,
    /// `None` after a promotion, or after a checkpoint has failed half way and left the copy inconsistent.
    copy: Option<Standby<Buffer>>,
}

impl StandbyTask {
    /// Prepares to receive into the route's slot, which the caller has just created. Returns `None` if the board is out
    /// of memory.
    pub fn new(host: &impl ProtectionHost, route: Route) -> Option<Box<Self>> {
        memory::grow_heap_once()?;
        let copy = Standby::new(&StreamedGuest::pinned(host, route.slot).slot.guest)?;
        Some(Box::new(Self {
            copy: Some(copy),
            stream: StreamReceiver::new(route),
        }))
    }

    pub fn route(&self) -> &Route {
        &self.stream.route
    }

    /// Applies one section of a complete checkpoint, or else stages and acknowledges one batch of chunks.
    pub fn poll(&mut self, host: &impl ProtectionHost) -> Poll {
        let (started, slot, id) = (time::now(), self.route().slot, self.route().id());
        // The agent closes the inbox when it resumes or discards the copy.
        let Some(guest) =
            StreamedGuest::find(host, slot).filter(|_| host.streams().inboxes.is_open(slot, id))
        else {
            return Poll::Done;
        };
        let poll = if self.apply(host, &guest) {
            Poll::Again
        } else {
            self.promote_if_requested(host);
            self.receive(host)
        };
        host.protections()
            .stats
            .add_standby_time(time::now().since(started));
        poll
    }

    /// Applies one staged section, or first prepares the slot for it. Returns false if the copy was up to date.
    fn apply(&mut self, host: &impl ProtectionHost, guest: &StreamedGuest) -> bool {
        let Some(copy) = self.copy.as_mut().filter(|copy| copy.is_behind()) else {
            return false;
        };
        let applied = guest
            .prepare()
            .and_then(|is_ready| if is_ready { copy.apply(guest) } else { Ok(()) });
        if let Err(error) = applied {
            warn!(
                "the standby of guest {} is discarded: {error}",
                guest.name()
            );
            self.copy = None;
            self.stream.refuse(refusal_for(&error));
            host.streams()
                .inboxes
                .set_outcome(guest.index(), self.route().id(), Outcome::Refused);
        }
        true
    }

    fn promote_if_requested(&mut self, host: &impl ProtectionHost) {
        let (streams, slot, id) = (host.streams(), self.route().slot, self.route().id());
        let Some(copy) = self.copy.take_if(|_| streams.inboxes.is_promoted(slot)) else {
            return;
        };
        self.stream.refuse(Refusal::Unawaited);
        // The guest's code was written as data.
        maintenance::invalidate_instructions();
        streams.inboxes.set_outcome(
            slot,
            id,
            copy.finish().map_or(Outcome::Refused, Outcome::Received),
        );
        // The event makes the agent retry the start at once, rather than at its next timer.
        streams.events.standby_ready(id);
    }

    fn receive(&mut self, host: &impl ProtectionHost) -> Poll {
        let mut stage = |chunk: &[u8]| {
            self.copy
                .as_mut()
                .ok_or(StageError::Malformed)?
                .stage(chunk)
        };
        match self.stream.receive(host, &mut stage) {
            Ok(()) => {}
            Err(StageError::NoMemory) => self.stream.refuse(Refusal::NoRoom),
            Err(StageError::Malformed) => self.stream.refuse(Refusal::Record),
        }
        match &self.copy {
            // The initial copy is applied before it is acknowledged, which proves that the guest can run on this board.
            Some(copy) if copy.is_behind() && !copy.has_copy() => Poll::Again,
            _ => self.stream.acknowledge(host),
        }
    }
}
