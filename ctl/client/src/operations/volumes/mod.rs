//! Volumes on the disks of running boards. Each board changes its own disk; the client tells it what to do.
//!
//! The building blocks, in reading order: `disks` and `catalog` ask for the `inventory` of boards, and `task` runs a
//! job on them (`trouble` has its errors). `import` and `download` stream a volume's contents, which `temporary` keeps
//! on their way to another board. `cleanup` frees what is no longer needed. `template_copy` brings a template to the
//! boards that need it. `figures` has boards count their used space. `identity` tells the cluster state about
//! volumes that no guest has.
//!
//! `create`, `adopt`, `remove`, `replace`, `grow`, `snapshot`, `export` and `diff` work on one volume. The last three
//! choose a copy with `source`, and handle damaged blocks with `repair`. `check` (with `scrub` and `block_repair`),
//! `copies`, `relocate`, `drop_replica` and `force` work on all replicas of a guest. `provision` finds the volumes a
//! configuration needs, `board_choice` the boards for new copies, and `reclaimable` what can go from a full pool.

mod adopt;
pub(crate) mod block_repair;
pub(crate) mod board_choice;
pub(crate) mod catalog;
mod check;
pub(crate) mod cleanup;
pub mod convert;
pub(crate) mod copies;
mod create;
mod diff;
pub(crate) mod disks;
pub(crate) mod download;
pub(crate) mod drop_replica;
mod export;
pub(crate) mod figures;
mod force;
pub(crate) mod grow;
pub(crate) mod identity;
pub(crate) mod import;
pub(crate) mod inventory;
mod list;
pub(crate) mod provision;
pub(crate) mod reclaimable;
pub(crate) mod relocate;
pub(crate) mod remove;
pub(crate) mod repair;
mod replace;
mod scrub;
mod snapshot;
pub(crate) mod source;
pub(crate) mod task;
pub(crate) mod template_copy;
pub(crate) mod temporary;
pub(crate) mod trouble;

pub use adopt::{AdoptRequest, plan_adopt};
pub use check::{CheckReport, CheckRequest, plan_check};
pub use copies::{CopiesRequest, plan_copies};
pub use create::{CreateVolumeRequest, VolumeChanged, plan_create};
pub use diff::{DiffRequest, Difference, plan_diff};
pub use disks::volume_name;
pub use download::ChangedRange;
pub use export::{ExportRequest, Exported, plan_export};
pub use force::{ForceRequest, plan_force};
pub use grow::{GrowRequest, Grown, plan_grow};
pub use import::ContentId;
pub use inventory::{Disk, SnapshotInfo, TemplateInfo, VolumeInfo, VolumeRole};
pub use list::{VolumeList, list, list_exact, list_of_guest};
pub use relocate::{MoveRequest, plan_move};
pub use remove::{RemoveRequest, plan_remove};
pub use replace::{ImportRequest, plan_import};
pub use scrub::ScrubResult;
pub use snapshot::{SnapshotRequest, plan_snapshot};
