//! The operator of one site.
//!
//! [`reconcile()`] decides the next [`Task`] for one placement, and [`execute()`] carries it out through the client
//! library. [`SiteOperator`] holds the placements and the cluster's last report, and says which task runs next and what
//! is written back. `status` and `events` describe the site to Kubernetes, and `timeline` notices a store that has
//! missed a session.

mod events;
mod execute;
mod operator;
mod reconcile;
mod status;
mod timeline;

pub use execute::{execute, record_marker};
pub use operator::SiteOperator;
pub use reconcile::{Action, Decision, Task, reconcile};
