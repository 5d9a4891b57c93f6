//! The end that keeps the copy of a guest of another board.
//!
//! It acknowledges what it has staged. When the guest is [wanted](inbox::want) it takes nothing more, applies what is
//! whole, and leaves the guest in its lane: with all that was ever acknowledged.

use alloc::boxed::Box;

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::bulk::{ReceiverStatus, Refusal};
use cluster_proto::node::Local;
use el2_hyp::arch::{maintenance, timer};
use el2_hyp::checkpoint::standby::{StageError, Standby};
use el2_hyp::host::Host;

use super::{Buffer, stats};
use crate::guests::{self, GuestSlot};
use crate::migration::inbox::{self, Poll};
use crate::migration::stream::{Route, StreamReceiver};
use crate::migration::{events, receiver};
use crate::{memory, warn};

/// A guest's copy.
pub struct StandbyTask {
    inlet: StreamReceiver,
    /// None when the copy is spoilt, or was given to its lane.
    standby: Option<Standby<Buffer>>,
}

impl StandbyTask {
    /// In the place `slot`, which was made for it; none if the board has no memory for checkpoints.
    pub fn new(slot: &GuestSlot, way: Route) -> Option<Box<Self>> {
        memory::double_heap()?;
        Some(Box::new(Self {
            standby: Some(Standby::new(&slot.guest)?),
            inlet: StreamReceiver::new(way),
        }))
    }

    pub fn way(&self) -> &Route {
        &self.inlet.way
    }

    /// Goes on by a step.
    pub fn turn(&mut self, host: &impl Host) -> Poll {
        let (began, place, name) = (timer::now(), self.way().place, self.way().key.name());
        // The agent may have taken the guest, or given it up.
        let Some(slot) = guests::find(place).filter(|_| inbox::is_open(place, name)) else {
            return Poll::Over;
        };
        let pause = self.step(host, slot, name);
        stats::count_standby(timer::now() - began);
        pause
    }

    fn step(&mut self, host: &impl Host, slot: &GuestSlot, name: StreamId) -> Poll {
        let place = slot.guest.id;
        if let Some(standby) = self.standby.as_mut().filter(|it| it.is_behind()) {
            if let Err(why) = standby.apply(slot) {
                warn!("the copy of guest {} is given up: {why}", slot.guest.name);
                self.standby = None;
                self.inlet.verdict = ReceiverStatus::Refused(receiver::told(&why));
                inbox::put_refused(place, name);
            }
            return Poll::Busy;
        }
        if let Some(standby) = self.standby.take_if(|_| inbox::is_wanted(place)) {
            self.inlet.verdict = ReceiverStatus::Refused(Refusal::Unawaited);
            maintenance::invalidate_instructions();
            match standby.finish() {
                Some(parts) => inbox::put_complete(place, name, parts),
                None => inbox::put_refused(place, name),
            }
            // So the agent looks at once.
            let StreamId { guest, epoch, id } = name;
            events::publish(Local::Backed { guest, epoch, id });
        }
        let standby = &mut self.standby;
        let stage = |bytes: &[u8]| standby.as_mut().ok_or(StageError::Malformed)?.stage(bytes);
        if let Err(why) = self.inlet.take(stage) {
            self.inlet.verdict = ReceiverStatus::Refused(match why {
                StageError::NoMemory => Refusal::NoRoom,
                StageError::Malformed => Refusal::Record,
            });
        }
        match &self.standby {
            // The first record is acknowledged when it has turned out to fit this board.
            Some(standby) if standby.is_behind() && !standby.has_copy() => Poll::Busy,
            _ => self.inlet.tell(host),
        }
    }
}
