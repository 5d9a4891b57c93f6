//! The other parts of the board that replicas use.

use crate::console::RemoteLog;
use crate::disk::BoardDisk;
use crate::guests::Guests;
use crate::pool::BoardPool;
use crate::wall_clock::WallClock;

/// The most replica groups on one board.
pub const MAX_GROUPS: usize = 48;
const _: () = assert!(MAX_GROUPS >= cluster_proto::limits::BOARD_REPLICAS);

/// What a [`Replicator`](super::Replicator) is connected to.
pub struct ReplicaParts<D: 'static> {
    /// The disk that holds the replicas.
    pub disk: &'static BoardDisk<D>,
    /// Its pool, if it has one.
    pub pool: &'static BoardPool,
    /// The guests whose requests they serve.
    pub guests: &'static Guests,
    /// Dates the snapshots that replicas take by themselves.
    pub wall_clock: &'static WallClock,
    /// Keeps the alerts that replicas raise and end.
    pub log: &'static RemoteLog,
    /// The parts in higher layers.
    pub hooks: &'static dyn ReplicationHooks,
}

/// Calls from replication to the parts above it. A group's lock may be held.
pub trait ReplicationHooks: Sync {
    /// Reports that a write of the protected guest in this slot waits for the next checkpoint.
    fn note_held_write(&self, guest: usize);
}
