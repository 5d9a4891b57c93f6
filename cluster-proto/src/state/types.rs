//! What the cluster state is made of, for those who use it. Its own modules import one another.

pub use super::addresses::{AddressRange, GuestNic, NicAddress, NicAddresses};
pub use super::announcers::Announcement;
pub use super::backends::BackendChange;
pub use super::backups::{BackupRecord, TrialOutcome, Verification};
pub use super::checks::{CheckReport, CheckStatus, CheckVerdict, RestartObstacle};
pub use super::class::{Class, Incompatibility};
pub use super::cluster_shutdown::{ClusterShutdown, ShutdownStage};
pub use super::command::{Command, Entry, Observation};
pub use super::disks::{BoardDisks, DiskSummary};
pub use super::events::{Event, EventKind};
pub use super::groups::{Group, GroupObstacle, GroupSpec, Template};
pub use super::images::{Image, fetched_marker};
pub use super::machine_options::{
    BootMethod, CONTAINER_SERIAL, FLASH_MEMORY_MIB, MachineOptions, PowerOffAction, SEED_SERIAL,
    VARIABLES_MIB, VARIABLES_SERIAL, VirtioBus,
};
pub use super::membership::Membership;
pub use super::operation::Operation;
pub use super::options::{GuestOptions, Manager};
pub use super::policy::{CheckProbe, GuestCheck, GuestPolicy};
pub use super::protection::{Protection, ProtectionState, Standby};
pub use super::reconcile::ServiceChange;
pub use super::records::*;
pub use super::replica_policy::Vacancy;
pub use super::replica_rules::{Declined, ReplicaObstacle, ReplicaRules};
pub use super::replicas::{InSync, Replica, Replicas, SetChange, Sizes};
pub use super::services::{
    Backends, CheckPath, HealthCheck, Protocol, RESERVED_UDP_PORTS, SERVICE_MAC_PREFIX, Service,
    ServicePort, ServiceSpec,
};
pub use super::settings::{
    CapLimits, ClusterSettings, DeviceSpec, DiskSpec, GuestExtensions, Overload,
};
pub use super::shutdown::{Shutdown, ShutdownMode};
pub use super::site_placements::{PlacementStage, SitePlacement, SitePlacements};
pub use super::start_order::DependencyList;
pub use super::volume_options::{VolumeOptionList, VolumeOptions};
