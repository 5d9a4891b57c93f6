//! The status of the whole cluster.
//!
//! `types` has the answer, `build` derives it from a [`ClusterView`], and `troubles` judges it. [`StatusDetails`]
//! adds what only the boards themselves know, and [`top()`] their recent load. [`BoardLoss`] predicts a failover.

mod backups;
mod board_loss;
mod build;
mod details;
pub(crate) mod encryption;
pub(crate) mod leaderless;
mod reports;
mod slow_disks;
mod top;
pub(crate) mod troubles;
mod types;
pub(crate) mod versions;

use crate::{Client, ClusterView, Result};

pub use crate::operations::boards::links::Links;
pub use crate::operations::boards::quorum::Quorum;
pub(crate) use crate::operations::boards::quorum::quorum;
pub use backups::{BackupVerification, LastBackup, TrialId, VerificationId};
pub use board_loss::{BoardLoss, FailoverOutcome, GuestFailover};
pub use details::StatusDetails;
pub use top::{BoardUsage, GuestUsage, Top, top};
pub use types::{BoardStatus, ClusterStatus, GuestList, GuestStatus};

/// Returns the status of the cluster.
///
/// # Errors
/// No board answers.
pub fn query(client: &mut Client) -> Result<ClusterStatus> {
    let view = client.view()?;
    let mut details = StatusDetails::ask(client, &view)?;
    details.ask_guest_agents(client, &view)?;
    details.ask_versions(client, &view)?;
    details.ask_pools(client, &view)?;
    details.note_older_inits(client, &view);
    Ok(details.status(&view))
}

/// Like [`query`], with a note on a key rotation that is in progress. That takes a second round of all boards.
///
/// # Errors
/// No board answers.
pub fn query_with_key_rotation(client: &mut Client) -> Result<ClusterStatus> {
    let mut status = query(client)?;
    status.add_notes(details::key_rotation_note(client)?);
    Ok(status)
}

/// Returns the status of every guest.
///
/// # Errors
/// No board answers.
pub fn guests(client: &mut Client) -> Result<GuestList> {
    let view = client.view()?;
    let mut details = StatusDetails::ask(client, &view)?;
    details.ask_guest_agents(client, &view)?;
    Ok(GuestList {
        guests: details.status(&view).guests,
    })
}

/// Like [`query`] without versions, the pools' snapshots or guests' addresses. It also returns the underlying view.
pub(crate) fn query_with_view(client: &mut Client) -> Result<(ClusterStatus, ClusterView)> {
    let view = client.view()?;
    let mut details = StatusDetails::ask(client, &view)?;
    details.ask_containers(client, &view)?;
    Ok((details.status(&view), view))
}
