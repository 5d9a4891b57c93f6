//! Guests that move to other boards: each when it is its turn.

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::Era;
use cluster_proto::node::Local;
use cluster_proto::service::progress::Step;
use cluster_proto::state::types::Reason;
use el2_hyp::host::Host;

use super::copy::PendingMigration;
use super::state::AgentHost;
use crate::guests::{self, CopyError};
use crate::migration::stream::Route;
use crate::migration::tasks::{self, StreamTask};
use crate::migration::{Departure, Target, breakpoint, events, inbox, limits, progress};
use crate::net::datagram::BULK_PORT;
use crate::run_queue::MAX_BOARD_GUESTS;
use crate::{info, warn};

impl<H: Host> AgentHost<'_, H> {
    /// Begins moves that were ordered and wait for their turn.
    pub fn begin_migrations(&mut self, era: Era) {
        for place in 0..MAX_BOARD_GUESTS {
            let Some(copy) = &mut self.state.copies[place] else {
                continue;
            };
            let Some(ordered) = copy.migration else {
                continue;
            };
            // It goes when it is saved, and its checkpoints have ended.
            if inbox::save_stream(place)
                .or(inbox::checkpoint_stream(place))
                .is_some()
            {
                continue;
            }
            let (leave, _) = inbox::count();
            if leave >= inbox::MAX_DEPARTURES {
                return;
            }
            if breakpoint::waits(breakpoint::Step::Ordered, place).is_some() {
                continue;
            }
            copy.migration = None;
            let (guest, epoch, id) = (copy.guest, copy.epoch, ordered.id);
            if let Err(reason) =
                self.begin_migration(place, (era, StreamId { guest, epoch, id }), ordered)
            {
                events::publish(Local::Stays {
                    guest,
                    epoch,
                    id,
                    reason,
                });
            }
        }
    }

    fn begin_migration(
        &mut self,
        place: usize,
        (era, name): (Era, StreamId),
        order: PendingMigration,
    ) -> Result<(), Reason> {
        let secret = self.state.secret.as_ref().ok_or(Reason::CannotMove)?;
        let Destination::One(peer) = order.at else {
            return Err(Reason::DestinationLost);
        };
        let slot = guests::find(place).ok_or(Reason::Busy)?;
        if let Err(why) = guests::begin_copy(place) {
            warn!("guest {} does not move: {why}", slot.guest.name);
            // For what cannot change, a drain has the guest stopped and started elsewhere.
            return Err(match why {
                CopyError::Pinned => Reason::CannotMove,
                CopyError::NotRunning | CopyError::Frozen | CopyError::Copied => Reason::Busy,
            });
        }
        info!("guest {} moves to board {}", slot.guest.name, order.to);
        progress::begin(name, Step::Knocks);
        let port = BULK_PORT;
        let way = Route::new(place, secret.stream(era, name), Endpoint { port, ..peer });
        let end = Departure::new(way, Target::Board(order.to), limits(order.downtime));
        tasks::open(StreamTask::Departure(end));
        Ok(())
    }
}
