//! Connects the two controllers of `hearth-fleet` to a Kubernetes API server.
//!
//! Each runs in *sessions*. A session takes a Lease, lists all objects, and follows them. Any doubt about the API
//! server ends it, since that may have been restored from a backup, and the next one begins with empty caches.
//!
//! In reading order:
//! - `api` makes requests, and `watch` follows objects. `site_lease` reads what a site has written.
//! - `election` holds the Lease, and begins one session after another.
//! - [`placer`] and [`site`] are the two controllers' loops. `cluster` is the site's side of the second.

mod api;
mod cluster;
mod election;
pub mod placer;
pub mod site;
mod site_lease;
mod user_data;
mod watch;

pub use api::{ApiServer, Error};
pub use election::Candidate;
