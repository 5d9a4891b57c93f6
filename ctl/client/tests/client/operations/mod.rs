//! Plans, executes and cancels long operations through the library, against fake boards in virtual time.

mod absent_boards;
mod backups;
mod clones;
mod cluster;
mod diagnostics;
mod edits;
mod encryption;
mod firmware;
mod founding;
mod guest_agent;
mod guests;
mod kept_config;
mod managed;
mod members;
mod membership;
mod new_volumes;
mod policies;
mod pools;
mod power;
pub mod rig;
mod snapshots;
mod stale_plans;
mod upgrade;
mod used_space;
mod volumes;
