//! What the board keeps of each copy of a guest that it has.

use cluster_proto::agent::peers::Destination;
use cluster_proto::ids::{BoardId, Epoch, GuestId, Micros, MigrationId};
use cluster_proto::service::SaveRefusal;
use cluster_proto::state::types::{Protection, Reason, Share};

/// A copy of a guest on this board.
#[derive(Clone, Copy)]
pub struct GuestCopy {
    /// The guest.
    pub guest: GuestId,
    /// The epoch in which this board owns it.
    pub epoch: Epoch,
    /// Why it goes, once it does.
    pub reason: Reason,
    /// A move that was ordered and has not begun.
    pub migration: Option<PendingMigration>,
    /// A standby that was ordered and has not begun.
    pub standby: Option<PendingStandby>,
    /// Until then none begins: a tool wants the guest saved, and the log of what it writes serves one at a time.
    pub reserved_until: Micros,
    /// What it has of the board's cores.
    pub share: Share,
    /// The last time that it was to be saved: the name that a tool gave it, and why it was not, if it was not.
    pub save: Option<(MigrationId, Option<SaveRefusal>)>,
}

impl GuestCopy {
    /// Of which nothing is ordered yet.
    pub fn new(guest: GuestId, epoch: Epoch) -> Self {
        Self {
            guest,
            epoch,
            reason: Reason::Operator,
            migration: None,
            standby: None,
            reserved_until: Micros(0),
            share: Share::DEFAULT,
            save: None,
        }
    }
}

/// An ordered move.
#[derive(Clone, Copy)]
pub struct PendingMigration {
    /// Names the stream.
    pub id: MigrationId,
    /// The other board.
    pub to: BoardId,
    /// That board's address.
    pub at: Destination,
    /// How long the guest may be still for it, milliseconds, if that was said.
    pub downtime: Option<u16>,
}

/// An ordered standby.
#[derive(Clone, Copy)]
pub struct PendingStandby {
    /// Names the stream.
    pub id: MigrationId,
    /// The other board.
    pub to: BoardId,
    /// That board's address.
    pub at: Destination,
    /// What the standby protects.
    pub kind: Protection,
}
