//! What the cluster state is made of, for those who use it. Its own modules import one another.

pub use super::addresses::{AddressRange, NicAddress};
pub use super::announcers::Announcement;
pub use super::backends::BackendChange;
pub use super::backups::{BackupRecord, TrialOutcome, Verification, VerificationOutcome};
pub use super::checks::{CheckReport, CheckStatus, CheckVerdict, RestartObstacle};
pub use super::class::{Class, Incompatibility};
pub use super::cluster_shutdown::{ClusterShutdown, ShutdownStage};
pub use super::command::{Command, Entry, Observation};
pub use super::creation::NewGuest;
pub use super::definition::{Definition, DefinitionSlot};
pub use super::detached::{AbsentVolumes, DetachedVolume, VolumeFate};
pub use super::disks::{BoardDisks, DiskSummary};
pub use super::drafts::{Draft, DraftPart};
pub use super::events::{Event, EventKind};
pub use super::groups::{Group, GroupObstacle, GroupSpec};
pub use super::guest::{CapLimits, Guest, GuestSettings, Overload, PendingChange, Revision};
pub use super::images::{Image, fetched_marker};
pub use super::machine_options::{
    BootMethod, CONTAINER_SERIAL, FLASH_MEMORY_MIB, MachineOptions, PowerOffAction, SEED_SERIAL,
    VARIABLES_MIB, VARIABLES_SERIAL, VirtioBus,
};
pub use super::manager::Manager;
pub use super::membership::Membership;
pub use super::nics::{GuestNic, Nic, NicRules};
pub use super::operation::Operation;
pub use super::policy::{CheckProbe, GuestCheck, GuestPolicy};
pub use super::protection::{Protection, ProtectionState, Standby};
pub use super::reconcile::ServiceChange;
pub use super::records::*;
pub use super::replica_policy::Vacancy;
pub use super::replica_rules::{Declined, ReplicaObstacle, ReplicaRules};
pub use super::replicas::{
    InSync, Replica, ReplicaPlan, ReplicaRequest, Replicas, SetChange, Sizes,
};
pub use super::services::{
    Backends, CheckPath, HealthCheck, Protocol, RESERVED_UDP_PORTS, SERVICE_MAC_PREFIX, Service,
    ServicePort, ServiceSpec,
};
pub use super::settings::ClusterSettings;
pub use super::shutdown::{Shutdown, ShutdownMode};
pub use super::site_placements::{PlacementStage, SitePlacement, SitePlacements};
pub use super::start_order::DependencyList;
pub use super::updates::GuestChange;
pub use super::volume_identity::CopyRole;
pub use super::volumes::{CopyBoards, Volume, VolumeKind, VolumeOptionList, VolumeOptions};
