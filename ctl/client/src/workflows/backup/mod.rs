//! Backups of guests in a restic repository. `docs/internals/backup.md` has the design.
//!
//! In reading order:
//! - `restic` runs the program and waits for its locks, and `catalog` lists the backups that are complete.
//! - `contents` says which files a backup has, and `site` describes guests, groups and services in one of them.
//! - `run` makes backups. For each, `repository` finds the parent and takes a `snapshot`, and `job` has `volume_reader`
//!   find what has changed. `upload` stores that in passes: it makes a `listing` of files, which a `stage` shows to
//!   restic, through `fuse` where it can. `record` notes the outcome in the cluster state.
//! - `stored` reads a backup back and checks it. `restore`, `trial`, `partial_trial` and `browse` build on that.
//! - [`Store`] does what needs no cluster: it creates, lists, verifies and prunes repositories. `reserve` keeps
//!   the space for that.
//! - `damage` finds what is wrong with a repository, `salvage` saves what is sound in it, and `repair` cures it.
//! - `rotation` reads a part of the repositories back each day.
//! - `turns` lets one of them run at a time, by the `key_file`'s lock and a `claim` in the server guest.
//! - `rename` lets a guest's backups follow it to another name.
//! - [`schedule`] and `retention` decide what is due and what stays. They are pure.

mod browse;
mod catalog;
mod contents;
mod damage;
mod job;
mod left_out;
mod listing;
mod partial_trial;
mod prune;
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
mod trial;
mod upload;
mod verify;
mod volume_reader;

pub use crate::operations::backup_schedule as schedule;
pub use browse::{BackupFile, BrowseRequest, FetchedFiles, FileList};
pub use catalog::{Backup, Selection};
pub use jiff::tz::TimeZone;
pub use left_out::LeftOutVolume;
pub use prune::{PruneRequest, Pruned, check_may_prune, plan_prune};
pub use record::{record_damage, record_removal};
pub use rename::plan_edit;
pub use repair::{RepairPlan, Repaired, plan_repair};
pub use repository::GuestBackup;
pub use restic::ssh::server_ssh_key;
pub(crate) use restore::Arrival;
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

/// Keeps this crate's implementations of [`Request`](crate::plan::executor::Request) private.
struct Scope;
