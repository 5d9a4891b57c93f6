//! Adds boards to a running cluster and removes them, in `cluster.toml` and in the cluster alike. No board restarts.
//!
//! `add` and `remove` are the two changes, and `file` is what they do to the configuration. Both end with `repack`,
//! which replaces the other boards' boot packages so that the voters can change. `evacuate` empties a board, and
//! `homes` tells the cluster of rewritten tables. Each step is skipped if it is done, so an interrupted change can be
//! repeated.

mod add;
mod evacuate;
mod file;
mod homes;
mod remove;
mod repack;

pub use add::{AddBoardPlan, AddBoardRequest, NewBoard, plan_add_board};
pub use remove::{RemoveBoardPlan, RemoveBoardRequest, plan_remove_board};
