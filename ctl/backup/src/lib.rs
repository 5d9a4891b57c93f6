//! Backs guests up to restic repositories, and restores them. `docs/internals/backup.md` has the design.
//!
//! This crate knows repositories: what a backup consists of, and how restic is run. It reaches the cluster only through
//! [`hearth_client`], which must not know it. What needs no repository is there: the schedule, the status of backups,
//! and the lock that lets one backup run at a time. Like the client, it knows no command line, terminal or lab.
//!
//! # Modules, in reading order
//!
//! - `restic` runs the program and waits for its locks, and `catalog` lists the backups that are complete, and
//!   knows whose they are. `adopt` changes that, and `reconcile` keeps the cluster's records true to the repository.
//! - `contents` says which files a backup has, and `site` describes guests, groups and services in one of them.
//! - `run` makes backups. For each, `repository` finds the parent and takes a `snapshot`, and `job` has `volume_reader`
//!   find what has changed; `left_out` names the volumes that are skipped. `upload` stores the changes in passes: it
//!   makes a `listing` of files, which a `stage` shows to restic through FUSE or in a `scratch` folder. `record` notes
//!   the outcome in the cluster state.
//! - `stored` reads a backup back and checks it. `restore`, `trial`, `partial_trial` and `browse` build on that.
//! - `store` does what needs no cluster: it lists repositories, and `init` creates them. `verify` reads them back, and
//!   `rotation` does so with a part of them each day.
//! - `prune` removes what `retention` does not keep, and `reserve` keeps the space for that.
//! - `damage` finds what is wrong with a repository, `salvage` saves what is sound in it, and `repair` cures it.
//! - `rename` lets a guest's backups follow it to another name, and [`transfer`] carries it to another cluster.

#[macro_use(advice, text)]
extern crate hearth_client;

mod adopt;
mod browse;
mod catalog;
mod contents;
mod damage;
mod init;
mod job;
mod left_out;
mod listing;
mod partial_trial;
mod prune;
mod reconcile;
mod record;
mod rename;
mod repair;
mod repository;
mod reserve;
mod restic;
mod restore;
mod retention;
mod rotation;
mod run;
mod salvage;
mod scratch;
mod site;
mod snapshot;
mod stage;
mod store;
mod stored;
pub mod transfer;
mod trial;
mod upload;
mod verify;
mod volume_reader;

pub use adopt::{AdoptRequest, plan_adopt};
pub use browse::{BackupFile, BackupProject, BrowseRequest, Download, FetchedFiles, FileList};
pub use catalog::ownership::ClusterIdentity;
pub use catalog::{Backup, Selection};
pub use init::Creation;
pub use jiff::tz::TimeZone;
pub use left_out::LeftOutVolume;
pub use prune::{PruneRequest, Pruned, check_may_prune, plan_prune};
pub use record::{record_damage, record_removal};
pub use rename::plan_edit;
pub use repair::{RepairPlan, Repaired, plan_repair};
pub use repository::GuestBackup;
pub use restic::ssh::server_ssh_key;
pub use restore::{
    FileFormat, RestoreRequest, RestoreSiteRequest, RestoreToFilesRequest, Restored, RestoredGuest,
    WrittenFiles, plan_restore, plan_restore_site,
};
pub use rotation::{PartVerified, ScheduledVerification, plan_scheduled_verification};
pub use run::{BackedUp, BackupRequest, ScheduledBackups, plan_backup, plan_scheduled_backups};
pub use stage::planned_passes;
pub use store::{BackupList, Store, list};
pub use trial::{ScheduledTrial, TrialRequest, TrialResult, Tried, plan_scheduled_trial};
pub use verify::{Verified, VerifyRequest};

/// Keeps this crate's implementations of [`Request`](hearth_client::executor::Request) private.
struct Scope;
