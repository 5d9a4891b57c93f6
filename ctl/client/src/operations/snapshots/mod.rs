//! Snapshots of all of a guest's volumes at one moment, on all their copies.
//!
//! The cluster state knows nothing of snapshots, so each operation starts by listing the boards' pools. `copies`
//! decides which of them are current; `list`, `take`, `delete` and `rollback` build on that. `gaps` is for `status`.

pub(crate) mod copies;
mod delete;
pub(crate) mod gaps;
mod list;
pub(crate) mod rollback;
pub(crate) mod take;

pub use delete::{DeleteSnapshotRequest, plan_delete};
pub use list::{GuestSnapshot, SnapshotList, list};
pub use rollback::{RollbackRequest, RolledBack, plan_rollback};
pub use take::{SnapshotChanged, TakeSnapshotRequest, plan_take};
