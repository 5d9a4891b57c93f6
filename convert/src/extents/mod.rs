//! Extents, the disk format before pools: each volume is one run of sectors (`docs/reference/extents.md`).
//!
//! The [`table`] names the volumes. Replicated ones have [`metadata`], and their blocks have [`checksums`]. A
//! [`snapshot`] copies a volume while its guest writes, and whoever copies one checks it with [`verify`].
//!
//! Whoever has the disk (the board's kernel, or `hearth volume` with a file) reads the table's two copies and hands
//! them to [`table::Table::read`].

pub mod checksums;
pub mod metadata;
pub mod snapshot;
pub mod table;
pub mod verify;

mod copy;
mod in_place;
mod intents;
mod offline;
mod plan;
mod trust;

pub use copy::{CopyError, CopyPlan};
pub use intents::layout_hash;
pub use offline::{ExtentDisk, Segment};
pub use plan::{ConvertObstacle, Plan, erase_stale_label, needed_bytes};
pub use trust::VolumeUses;
