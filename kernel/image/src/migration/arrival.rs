//! The end of a guest that comes from another board, from another place of this one, or from a tool that has it in a
//! file.
//!
//! What comes is taken in, in a place that was made for it. When all of it is here, it waits for the cluster's word:
//! the agent, or [`standalone`](crate::standalone), takes it and lets it go on, or closes its lane.

use alloc::boxed::Box;

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::bulk::{ReceiverStatus, Refusal};
use el2_hyp::arch::{maintenance, timer};
use el2_hyp::host::Host;
use el2_hyp::migration::receiver::{ReceiveError, Receiver};
use el2_hyp::record::MAX_SECTION;

use super::breakpoint::{self, Step};
use super::inbox::{self, Poll};
use super::stream::{Route, StreamReceiver};
use super::{progress, receiver, room};
use crate::guests::{self, GuestSlot};
use crate::warn;

/// How long a tool that brings a guest may be silent, microseconds. Of a board's silence the cluster state judges.
const TOOL_TIMEOUT_US: u64 = 3_000_000;

/// A guest that comes.
pub struct Arrival {
    inlet: StreamReceiver,
    receiver: Receiver,
    /// The section that is coming, and how much of it has come.
    section: Box<[u8; MAX_SECTION]>,
    have: usize,
}

impl Arrival {
    /// A guest is to come to the place `slot`.
    pub fn new(slot: &GuestSlot, way: Route) -> Box<Self> {
        Box::new(Self {
            inlet: StreamReceiver::new(way),
            receiver: Receiver::new(&slot.guest),
            section: room(),
            have: 0,
        })
    }

    pub fn way(&self) -> &Route {
        &self.inlet.way
    }

    fn name(&self) -> StreamId {
        self.way().key.name()
    }

    /// Takes what has come, and tells the other board.
    pub fn turn(&mut self, host: &impl Host) -> Poll {
        let place = self.way().place;
        // The agent may have taken the guest, or given it up.
        let Some(slot) = guests::find(place).filter(|_| inbox::is_open(place, self.name())) else {
            return Poll::Over;
        };
        if let Some(due) = self.held() {
            return Poll::Until(due);
        }
        if let Err(why) = self.take(slot) {
            warn!("guest {} is not taken: {why}", slot.guest.name);
            self.refuse(receiver::told(&why));
        }
        if self.inlet.verdict == ReceiverStatus::Whole
            && let Some(due) = self.held()
        {
            return Poll::Until(due);
        }
        let silent = timer::now() - self.inlet.heard >= timer::ticks(TOOL_TIMEOUT_US);
        if silent && self.inlet.verdict == ReceiverStatus::Going && self.name().id.is_of_file() {
            self.refuse(Refusal::CalledOff);
        }
        self.inlet.tell(host)
    }

    /// Whether it is to wait before what it does next; until when.
    fn held(&self) -> Option<u64> {
        let step = match self.inlet.verdict {
            ReceiverStatus::Whole => Step::Whole,
            ReceiverStatus::Going if self.inlet.told == 0 => Step::Comes,
            _ => return None,
        };
        breakpoint::waits(step, self.way().place)
    }

    /// Takes a batch of chunks in.
    fn take(&mut self, slot: &GuestSlot) -> Result<(), ReceiveError> {
        let (receiver, section, have) = (&mut self.receiver, &mut self.section, &mut self.have);
        let mut is_whole = false;
        self.inlet.take(|bytes| {
            let end = *have + bytes.len();
            let room = section.get_mut(*have..end).ok_or(ReceiveError::Cut)?;
            room.copy_from_slice(bytes);
            *have = end;
            // Chunks do not reach from one section into the next.
            if let Some(is_last) = receiver.take_if_complete(slot, &section[..end])? {
                *have = 0;
                is_whole = is_last;
            }
            Ok(())
        })?;
        if is_whole {
            let parts = Box::new(self.receiver.finish(slot)?);
            maintenance::invalidate_instructions();
            inbox::put_complete(slot.guest.id, self.name(), parts);
            progress::is_whole(self.name());
            self.inlet.verdict = ReceiverStatus::Whole;
        }
        Ok(())
    }

    fn refuse(&mut self, why: Refusal) {
        self.inlet.verdict = ReceiverStatus::Refused(why);
        inbox::put_refused(self.way().place, self.name());
    }
}
