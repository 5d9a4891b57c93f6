//! What the agent keeps for each guest that this board owns.

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::{BoardId, Epoch, GuestId, Micros, MigrationId};
use cluster_proto::service::SaveRefusal;
use cluster_proto::state::types::{Protection, Reason, Share};

use crate::net::datagram::BULK_PORT;

/// This board's copy of a guest.
///
/// A guest's dirty log has one user at a time, so migrations, protection and saves wait for each other here.
#[derive(Clone, Copy)]
pub struct GuestCopy {
    /// The guest's id in the cluster.
    pub guest: GuestId,
    /// The ownership epoch in which this board runs it.
    pub epoch: Epoch,
    /// The reason to report once the copy has been destroyed.
    pub reason: Reason,
    /// A migration that the cluster has ordered, and that has not started yet.
    pub migration: Option<PendingMigration>,
    /// A standby that the cluster has assigned, and that gets no checkpoints yet.
    pub standby: Option<PendingStandby>,
    /// The CPU weight and cap that the scheduler was last given.
    pub share: Share,
    /// Protection does not start before this time, because a tool is waiting to save the guest.
    pub(super) reserved_until: Micros,
    pub(super) last_save: Option<Save>,
}

impl GuestCopy {
    /// A copy with nothing pending.
    pub fn new(guest: GuestId, epoch: Epoch) -> Self {
        Self {
            guest,
            epoch,
            reason: Reason::Operator,
            migration: None,
            standby: None,
            share: Share::DEFAULT,
            reserved_until: Micros(0),
            last_save: None,
        }
    }

    pub(super) fn stream_id(&self, id: MigrationId) -> StreamId {
        StreamId {
            guest: self.guest,
            epoch: self.epoch,
            id,
        }
    }
}

/// A migration that waits for its turn.
#[derive(Clone, Copy)]
pub struct PendingMigration {
    /// Its id in the cluster state.
    pub id: MigrationId,
    /// The destination board.
    pub to: BoardId,
    /// That board's address.
    pub at: Destination,
    /// The operator's limit on the downtime, in milliseconds.
    pub downtime: Option<u16>,
}

/// A standby that waits for its initial copy.
#[derive(Clone, Copy)]
pub struct PendingStandby {
    /// The assignment's id in the cluster state.
    pub id: MigrationId,
    /// The standby's board.
    pub to: BoardId,
    /// That board's address.
    pub at: Destination,
    /// Whether the guest's output is held.
    pub kind: Protection,
}

/// A save that has been started or refused. It is remembered because the tool repeats its request.
#[derive(Clone, Copy)]
pub(super) struct Save {
    pub id: MigrationId,
    pub failure: Option<SaveRefusal>,
}

/// Where another board receives streams. Fails if that board's address is not known.
pub(super) fn stream_endpoint(board: Destination) -> Result<Endpoint, Reason> {
    match board {
        Destination::One(endpoint) => Ok(Endpoint {
            port: BULK_PORT,
            ..endpoint
        }),
        Destination::Everyone => Err(Reason::DestinationLost),
    }
}
