//! Synchronous replication of guests' volumes to other boards (`docs/concepts/replication.md`).
//!
//! The protocol is in [`cluster_proto::replication`]. This module connects it to the guests' devices, the disk and the
//! network. All replicated volumes of one guest form a [`ReplicaGroup`] on each board that has a copy. The board that
//! runs the guest is the *owner* (the primary), and the others are *followers*.
//!
//! These modules do no I/O and read no clock, so the simulator runs them too:
//! - `group`: one replica, which switches between the protocol's two roles as its `view` of the cluster changes.
//! - `requests`: the guest's queue in front of the owner.
//! - `host` and `store`: the traits through which a group reaches its board and its disk.
//! - `pool_store`: a store in a storage pool.
//!
//! These bind them to a board:
//! - `replicator`: all groups of the board, and which of them have work.
//! - `rings`: the buffers that busy groups borrow. `volumes`: a store's access to the board's pool.
//!
//! A guest's write takes these steps:
//! 1. The core that serves the virtio device queues it through [`ReplicatedDevice`], and wakes the housekeeping core,
//!    which does everything else, or leaves it to another core if the board encrypts.
//! 2. [`Replicator::poll`] copies the data from the guest into the owner's ring, and streams it to the followers.
//! 3. Each follower gets the frames in [`Replicator::receive`], acknowledges them, and writes them to its [`Store`].
//! 4. When every in-sync follower has the data, the owner writes it to its own store.
//! 5. The poll after that write's completion completes the guest's request.
//!
//! **Lock order.** A guest's device, then a group, then the disk or the network. Completions are therefore delivered to
//! devices with no group locked.

mod bits;
mod group;
mod host;
mod parts;
mod pool_store;
mod replicator;
mod requests;
mod rings;
mod store;
mod view;
mod volumes;

pub use group::ReplicaGroup;
pub use host::{GroupEvent, GroupHost, RequestId};
pub use parts::{MAX_GROUPS, ReplicaParts, ReplicationHooks};
pub use pool_store::{PoolAccess, PoolStore, block_version, pool_metadata, pool_version};
pub use replicator::{ReplicatedDevice, Replicator, VolumeChange};
pub use requests::{GuestRequest, RequestKind};
pub use store::{
    ChangeError, DeliverRead, Outcome, Store, StoreCompletion, StoreRequest, VolumeSizes,
    newest_metadata,
};
pub use view::{ClusterView, LocalBoard};
