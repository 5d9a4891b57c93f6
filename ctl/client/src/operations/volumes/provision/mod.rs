//! Compares guests' configured volumes with the cluster state, and uploads the contents that the boards cannot make.
//!
//! The cluster state says which volume a name stands for, and which of its copies are complete. The boards create the
//! [`blank`] volumes and all further copies. Their disks are asked only for free space, for sizes, and for what the
//! state cannot know.
//!
//! The [`planner`] changes nothing, and [`types`] has its input and its result. It plans the volumes that a guest has
//! in [`present`], and the [`gained`] ones in the place that [`placement`] chooses. [`conflicts`] refuses what is
//! ambiguous, [`space`] what does not fit, [`boot`] what would not boot, and [`other_disks`] what may be on a disk that
//! its board does not use. [`missing`] carries the plan out.

mod blank;
mod boot;
mod conflicts;
mod gained;
mod missing;
mod other_disks;
mod placement;
mod planner;
mod present;
mod space;
mod types;

pub use blank::await_blanks;
pub use missing::{Growth, Missing, create_missing, grow_to_size, remove_overwritten};
pub use other_disks::refuse_unused_pools;
pub use planner::plan_volumes;
pub(super) use types::volume_of;
pub use types::{
    Absent, ChosenBoards, Compared, Configured, Handover, Provision, Scope, UnboundGuests,
    VolumeChoices,
};
