//! The custom resources. People write a `Site`, a `Guest` or a `GuestService`; only the placer writes a `Placement`.
//!
//! The comments on their fields are what `kubectl explain` shows.

mod condition;
mod definitions;
mod object;
mod placement;
mod selector;
mod site;
mod workload;

pub use condition::{Condition, ConditionStatus, PLACED, READY, condition};
pub use definitions::definition;
pub use object::{
    AnyObject, FINALIZER, GROUP, Kind, Metadata, Object, RESERVED_ANNOTATION, RESUME_ANNOTATION,
    VERSION, site_namespace, site_of_namespace,
};
pub use placement::{
    Intent, Placement, PlacementSpec, PlacementStatus, Problem, Removal, placement_name, revision,
    subject_of,
};
pub use selector::{LabelRequirement, LabelSelector, SelectorOperator};
pub use site::{Remembered, Site, SiteGuest, SiteSpec, SiteStatus, no_operator};
pub use workload::{
    DeletePolicy, Guest, GuestService, GuestServiceSpec, GuestSpec, InstanceStatus,
    MAX_LISTED_INSTANCES, Rollout, WorkloadStatus,
};
