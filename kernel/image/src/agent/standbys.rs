//! Standbys of this board's guests: ordered, begun when the guest is free for it, and ended.

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::Era;
use cluster_proto::state::types::Reason;
use el2_hyp::host::Host;

use super::copy::PendingStandby;
use super::state::AgentHost;
use crate::clock::now;
use crate::guests::{self, CopyError};
use crate::migration::stream::Route;
use crate::migration::tasks::{self, StreamTask};
use crate::migration::{events, inbox};
use crate::net::datagram::BULK_PORT;
use crate::protection::Protector;
use crate::run_queue::MAX_BOARD_GUESTS;
use crate::{info, warn};

impl<H: Host> AgentHost<'_, H> {
    /// Begins to protect guests for which that was ordered, unless they are copied otherwise, or about to be.
    pub fn begin_protection(&mut self, era: Era) {
        for place in 0..MAX_BOARD_GUESTS {
            let Some(copy) = &mut self.state.copies[place] else {
                continue;
            };
            let Some(order) = copy.standby.filter(|_| now() >= copy.reserved_until) else {
                continue;
            };
            let marked = match guests::begin_copy(place) {
                Err(CopyError::Copied | CopyError::Frozen | CopyError::NotRunning) => continue,
                marked => marked.map_err(|_| Reason::CannotMove),
            };
            copy.standby = None;
            let (guest, epoch, id) = (copy.guest, copy.epoch, order.id);
            let name = StreamId { guest, epoch, id };
            if let Err(reason) = marked.and_then(|()| self.begin_standby(place, (era, name), order))
            {
                guests::end_copy(place);
                events::standby_lost(name, reason);
            }
        }
    }

    fn begin_standby(
        &self,
        place: usize,
        (era, name): (Era, StreamId),
        order: PendingStandby,
    ) -> Result<(), Reason> {
        let (Some(secret), Some(slot), Destination::One(peer)) =
            (&self.state.secret, guests::find(place), order.at)
        else {
            return Err(Reason::DestinationLost);
        };
        let port = BULK_PORT;
        let way = Route::new(place, secret.stream(era, name), Endpoint { port, ..peer });
        let pace = self.state.package.as_ref().map(|it| it.settings().pace);
        let Some(end) = Protector::new(slot, way, order.kind, pace.unwrap_or_default()) else {
            warn!(
                "guest {} gets no backup: no memory is left for its checkpoints",
                slot.guest.name
            );
            return Err(Reason::CannotMove);
        };
        info!(
            "guest {} gets a backup on board {}",
            slot.guest.name, order.to
        );
        tasks::open(StreamTask::Protector(end));
        Ok(())
    }
}

/// Has the cluster give up the standby of the guest of a place, if it has one, and name another.
pub(super) fn replace_standby(place: usize) {
    if let Some(name) = inbox::checkpoint_stream(place) {
        events::standby_lost(name, Reason::Busy);
    }
}
