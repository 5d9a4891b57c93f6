//! The status of the whole cluster.
//!
//! `types` has the answer, `build` derives it from a [`ClusterView`], and `troubles` judges it. [`query`] adds what
//! only the boards themselves know, and [`top()`] their recent load.

mod build;
mod leaderless;
mod links;
mod reports;
mod top;
pub(crate) mod troubles;
mod types;

use crate::boards::load;
use crate::groups::Sources;
use crate::guests::{overlays, silent};
use crate::ids::FormatId;
use crate::protection::checkpoints;
use crate::services::ServiceReports;
use crate::snapshots::gaps;
use crate::{Client, ClusterView, Result, replicas, templates};
use troubles::clock_note;

pub(crate) use build::quorum;
pub(crate) use leaderless::blocked_return;
pub use links::Links;
pub(crate) use links::out_of_reach;
pub use top::{BoardUsage, GuestUsage, Top, top};
pub use types::{BoardStatus, ClusterStatus, GuestList, GuestStatus, Quorum};

/// Returns the status of the cluster.
///
/// # Errors
/// No board answers.
pub fn query(client: &mut Client) -> Result<ClusterStatus> {
    let (mut status, view) = query_with_view(client)?;
    status.ask_guest_agents(client, &view)?;
    let has_pool = |row: &BoardStatus| {
        row.storage
            .as_ref()
            .is_some_and(|it| it.format == FormatId::Pool)
    };
    let pools = view
        .state
        .boards()
        .zip(&status.boards)
        .filter_map(|((id, _), row)| has_pool(row).then_some(id));
    let listings = gaps::Listings::ask(client, &view, pools.collect())?;
    let gaps = view
        .state
        .guests()
        .flat_map(|it| listings.notes(&view, it.0));
    status
        .notes
        .extend(gaps.chain(templates::notes(&listings.disks)));
    Ok(status)
}

/// Like [`query`], with a note on a key rotation that is in progress. That takes a second round of all boards.
///
/// # Errors
/// No board answers.
pub fn query_with_key_rotation(client: &mut Client) -> Result<ClusterStatus> {
    let mut status = query(client)?;
    if let Some(silent) = client.without_new_key()? {
        status.notes.push(match silent.is_empty() {
            true => "all have the new key: `hearth key done` removes the former one".into(),
            false => format!(
                "{}: no answer under the new key; repack and restart them, one after another",
                silent.join(", ")
            ),
        });
    }
    Ok(status)
}

/// Returns the status of every guest.
///
/// # Errors
/// No board answers.
pub fn guests(client: &mut Client) -> Result<GuestList> {
    let (mut status, view) = query_with_view(client)?;
    status.ask_guest_agents(client, &view)?;
    Ok(GuestList {
        guests: status.guests,
    })
}

/// Like [`query`] without listing the pools' snapshots or asking guests' agents. It also returns the underlying view.
pub(crate) fn query_with_view(client: &mut Client) -> Result<(ClusterStatus, ClusterView)> {
    let view = client.view()?;
    let clock = client.cluster_time(view.source)?;
    let (reports, loads) = (
        &ServiceReports::ask(client, &view)?,
        &load::ask_all(client, &view)?,
    );
    let sources = Sources {
        view: &view,
        reports,
        loads,
    };
    let mut status = ClusterStatus {
        lab: client.network_name(),
        clock,
        ..ClusterStatus::from_sources(client.outline.cluster.as_str(), &sources)
    };
    status.notes.extend(clock_note(&status, &view));
    for (board, load) in loads {
        status.add_load(&client.board_name(*board), load);
    }
    status.ask_alerts(client, &view)?;
    status.ask_health(client, &view)?;
    status.ask_damage(client, &view)?;
    status.ask_storage(client, &view)?;
    for (guest, seconds) in silent::ask(client, &view, None)? {
        if let Some(row) = status.guest_mut(guest) {
            row.silent_s = Some(seconds);
        }
    }
    for (guest, disk) in overlays::ask(client, &view, None)? {
        if let Some(row) = status.guest_mut(guest) {
            row.full_disks.push(disk);
        }
    }
    for (guest, renewing) in replicas::ask_resyncs(client, &view, None)? {
        if let Some(row) = status.guest_mut(guest) {
            row.volumes_renewing = Some(renewing);
        }
    }
    for (guest, measured) in checkpoints::ask(client, &view, None)? {
        if let Some(row) = status.guest_mut(guest) {
            row.protection.measured = measured;
        }
    }
    Ok((status, view))
}
