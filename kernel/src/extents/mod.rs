//! Replicas and volume jobs on a disk with extents, the format before pools (`docs/reference/extents.md`).
//!
//! This module implements the traits that [`replication`](crate::replication) and [`volumes`](crate::volumes) declare
//! for a disk's format, and those two choose between it and the pool. In reading order:
//! - `store`: a replica's store. It reaches its disk through `access`, so the simulator runs it too.
//! - `board_access`: that access on a board, with the cache of the `checksums`.
//! - `jobs`: the volume jobs. `copy_before_write` holds back guests' writes while a job takes a snapshot.
//! - `report`: the disk's space.
//!
//! The volume table is loaded with the disk, by `disk::boot::extents`.

mod access;
mod board_access;
mod checksums;
mod store;

pub use access::{ExtentAccess, MetadataPayload};
pub use board_access::BoardExtents;
pub use checksums::ChecksumCache;
pub use store::ExtentStore;
