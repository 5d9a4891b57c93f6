//! The placer, which decides which sites have which guests and services.
//!
//! `Fleet` is all that it knows, and `plan` a function from that to the next writes for one guest or service.
//! [`Placer`] keeps the first up to date, and says when to call the second.
//!
//! In reading order:
//! - `fleet` and `site_state`: the objects, and whether each site can be believed. `room` is what a site has left.
//! - `workload`: what guests and services have in common. `plan` goes through the stages below.
//! - `copies` counts a guest's moves, and says which of its copies may start.
//! - `recovery`: a site has had orders that the API server has forgotten.
//! - `scaling` adds and removes instances at the sites that `choice` picks, `moves` carries one to another site, and
//!   `rollout` brings a changed template to them.
//! - `status` sums all that up.

mod choice;
mod copies;
mod fleet;
mod moves;
mod plan;
mod queue;
mod recovery;
mod rollout;
mod room;
mod scaling;
mod site_state;
mod status;
mod workload;

pub use fleet::Settings;
pub use queue::{Job, Outcome, Placer};
pub use site_state::LeaseState;
