//! Backups of guests in a restic repository. `docs/internals/backup.md` has the design.
//!
//! In reading order:
//! - `restic` runs the program and waits for its locks, and `catalog` lists the backups that are complete.
//! - `contents` says which files a backup has, and `site` describes guests, groups and services in one of them.
//! - `run` makes backups. For each, `repository` finds the parent and takes a `snapshot`, and `job` has `volume_reader`
//!   read what has changed into a `stage` for restic. `record` notes the outcome in the cluster state.
//! - `stored` reads a backup back and checks it. `restore` and `trial` build on that.
//! - [`Store`] does what needs no cluster: it creates, lists, verifies and prunes repositories. `reserve` keeps
//!   the space for that.
//! - `damage` finds what is wrong with a repository, `salvage` saves what is sound in it, and `repair` cures it.
//! - `scratch` and `claim` let one of them run at a time, also beside a server guest.
//! - `rename` lets a guest's backups follow it to another name.
//! - [`schedule`] and `retention` decide what is due and what stays. They are pure.

mod catalog;
pub(crate) mod claim;
mod contents;
mod damage;
mod job;
mod prune;
mod record;
pub(crate) mod rename;
mod repair;
mod repository;
mod reserve;
mod restic;
mod restore;
mod retention;
mod run;
mod salvage;
mod scratch;
mod site;
mod snapshot;
mod stage;
mod store;
mod stored;
mod trial;
mod verify;
mod volume_reader;

pub use crate::operations::backup_schedule as schedule;
pub use catalog::{Backup, Selection};
pub use jiff::tz::TimeZone;
pub use prune::{PruneRequest, Pruned, check_may_prune, plan_prune};
pub use record::{record_damage, record_removal};
pub use repair::{RepairPlan, Repaired, plan_repair};
pub use repository::GuestBackup;
pub use restic::ssh::server_ssh_key;
pub(crate) use restore::Arrival;
pub use restore::{
    FileFormat, RestoreRequest, RestoreSiteRequest, RestoreToFilesRequest, Restored, RestoredGuest,
    WrittenFiles, plan_restore, plan_restore_site,
};
pub use run::{BackedUp, BackupRequest, ScheduledBackups, plan_backup, plan_scheduled_backups};
pub(crate) use scratch::exclude_others;
pub use store::{BackupList, Store, list};
pub use trial::{TrialRequest, TrialResult, Tried};
pub use verify::{Verified, VerifyRequest};
