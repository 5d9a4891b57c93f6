//! The task that receives a guest: from another board, from another slot of this board, or from a file on the
//! operator's machine.
//!
//! It restores the guest into a slot that was created for it, but never starts it. The complete guest waits in the
//! stream's inbox until the agent either takes it, because the cluster has made this board the owner, or discards it.

use alloc::boxed::Box;

use cluster_proto::bulk::{ReceiverStatus, Refusal};
use cluster_proto::ids::Span;
use el2_hyp::arch::maintenance;
use el2_hyp::migration::receiver::{ReceiveError, Receiver};
use el2_hyp::record::MAX_SECTION;
use el2_hyp::record::section::peek_head;

use super::breakpoint::Stage;
use super::{MigrationHost, section_buffer};
use crate::stream::{Outcome, Poll, Route, StreamReceiver, StreamedGuest, refusal_for};
use crate::time::{self, Ticks};
use crate::warn;

/// How long a tool that restores a guest may be silent. A silent board needs no timeout, since the cluster fences it.
const TOOL_TIMEOUT: Span = Span::millis(3_000);

/// An incoming migration or restore.
pub(crate) struct Arrival {
    stream: StreamReceiver,
    record: Receiver,
    /// The record section that is being reassembled from chunks.
    section: Box<[u8; MAX_SECTION]>,
    section_length: usize,
}

impl Arrival {
    /// Prepares to receive into the route's slot, which the caller has just created.
    pub fn new(host: &impl MigrationHost, route: Route) -> Box<Self> {
        Box::new(Self {
            record: Receiver::new(&StreamedGuest::pinned(host, route.slot).slot.guest),
            stream: StreamReceiver::new(route),
            section: section_buffer(),
            section_length: 0,
        })
    }

    pub fn route(&self) -> &Route {
        &self.stream.route
    }

    /// Restores one batch of chunks and acknowledges it.
    pub fn poll(&mut self, host: &impl MigrationHost) -> Poll {
        let (slot, id) = (self.route().slot, self.route().id());
        // The agent closes the inbox when it starts or discards the guest.
        let Some(guest) =
            StreamedGuest::find(host, slot).filter(|_| host.streams().inboxes.is_open(slot, id))
        else {
            return Poll::Done;
        };
        if let Some(due) = self.check_breakpoint(host) {
            return Poll::Until(due);
        }
        let received = match guest.prepare() {
            Ok(false) => return Poll::Again,
            Err(error) if self.stream.receiver.status() == ReceiverStatus::Going => Err(error),
            _ => self.receive(host, &guest),
        };
        if let Err(error) = received {
            warn!("guest {} is refused: {error}", guest.name());
            self.refuse(host, refusal_for(&error));
        }
        let receiver = &self.stream.receiver;
        if receiver.status() == ReceiverStatus::Whole
            && let Some(due) = self.check_breakpoint(host)
        {
            return Poll::Until(due);
        }
        if id.id.is_of_file()
            && receiver.status() == ReceiverStatus::Going
            && receiver.is_silent(time::now_micros(), TOOL_TIMEOUT)
        {
            self.refuse(host, Refusal::CalledOff);
        }
        self.stream.acknowledge(host)
    }

    fn receive(
        &mut self,
        host: &impl MigrationHost,
        guest: &StreamedGuest,
    ) -> Result<(), ReceiveError> {
        let mut is_complete = false;
        self.stream.receive(host, &mut |chunk: &[u8]| {
            let end = self.section_length + chunk.len();
            let space = self
                .section
                .get_mut(self.section_length..end)
                .ok_or(ReceiveError::Cut)?;
            space.copy_from_slice(chunk);
            // The chunk that has brought a section's head has shown whether its length is valid.
            let known = peek_head(&self.section[..self.section_length]);
            self.section_length = end;
            if known.is_some_and(|(_, length)| end < length) {
                return Ok(());
            }
            // The sender never lets a chunk span two sections.
            if let Some(is_last) = self.record.take_if_complete(guest, &self.section[..end])? {
                self.section_length = 0;
                is_complete = is_last;
            }
            Ok(())
        })?;
        if is_complete {
            let (id, state) = (self.route().id(), Box::new(self.record.finish(guest)?));
            // The guest's code was written as data.
            maintenance::invalidate_instructions();
            host.streams()
                .inboxes
                .set_outcome(guest.index(), id, Outcome::Received(state));
            host.migrations().progress.note_received(id);
            self.stream.receiver.set_status(ReceiverStatus::Whole);
        }
        Ok(())
    }

    fn refuse(&mut self, host: &impl MigrationHost, reason: Refusal) {
        self.stream.refuse(reason);
        host.streams()
            .inboxes
            .set_outcome(self.route().slot, self.route().id(), Outcome::Refused);
    }

    fn check_breakpoint(&self, host: &impl MigrationHost) -> Option<Ticks> {
        let stage = match self.stream.receiver.status() {
            ReceiverStatus::Whole => Stage::Received,
            ReceiverStatus::Going if !self.stream.receiver.has_acked() => Stage::SlotCreated,
            _ => return None,
        };
        host.migrations()
            .breakpoint
            .check(host.guests(), self.route().slot, stage)
    }
}
