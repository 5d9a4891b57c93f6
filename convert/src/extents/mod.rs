//! Extents, the disk format before pools: each volume is one run of sectors (`docs/reference/extents.md`).
//!
//! The [`table`] names the volumes. Replicated ones have [`metadata`] with write `intents`, and their blocks have
//! `checksums`, of which `trust` picks those that count. An [`ExtentDisk`] is listed and exported `offline`. Once it
//! has been searched for a [`Mismatch`], it becomes a pool `in_place` by a [`Plan`], or on another disk by a
//! [`CopyPlan`].

pub mod metadata;
pub mod table;

mod checksums;
mod copy;
mod in_place;
mod intents;
mod mismatch;
mod offline;
mod plan;
mod trust;

pub use copy::{CopyError, CopyPlan};
pub use intents::layout_hash;
pub use mismatch::Mismatch;
pub use offline::{ExtentDisk, Segment};
pub use plan::{ConvertObstacle, Plan, erase_stale_label, needed_bytes};
pub use trust::StaleChecksums;
