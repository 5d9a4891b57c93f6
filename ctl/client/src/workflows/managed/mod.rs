//! Guests and services that a controller manages, such as the operator for Kubernetes.
//!
//! Nobody confirms a controller's plans, and it can be killed at any moment. So each operation here refuses whatever
//! would destroy data that its request does not name, and can be repeated until it succeeds.
//!
//! In reading order:
//! - `template` defines guests and services without naming a file or a board, and `table` turns that into a
//!   configuration for this cluster.
//! - `claim` records an order's generation and its guest's move count, which comes before anything else.
//! - `guest` and `service` make the cluster match a template, and remove what they have made.
//! - [`Observer`] says how all of this is doing, in the types of `report`.
//!
//! `hearth-backup` moves a guest between clusters.

mod claim;
mod guest;
mod observer;
mod report;
mod service;
mod table;
mod template;

pub use claim::move_count;
pub(crate) use claim::refuse_departed;
pub use claim::{Subject, claim, claim_with_moves, release};
pub use cluster_proto::state::types::{PlacementStage, SitePlacement, SitePlacements};
pub use guest::{
    adopt, apply_guest, check_guest, check_template, remove_guest, remove_volumes, shut_down, start,
};
pub use observer::Observer;
pub use report::{
    BackupReference, BoardReport, GuestReport, ObservedGuest, ObservedService, ServiceReport,
    SiteReport, VolumeCopies,
};
pub use service::{apply_service, remove_service};
pub use template::{
    CloudInit, DiskTemplate, GuestTemplate, Image, Mebibytes, NicTemplate, PortTemplate,
    PowerOffPolicy, Protect, RunState, SecretReference, ServiceTemplate, VirtioBus,
};
