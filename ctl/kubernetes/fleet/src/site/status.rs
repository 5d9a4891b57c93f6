//! Describes a cluster in the status of its `Site` and of its placements.

use std::collections::BTreeMap;

use hearth_client::ids::{BoardState, ManagerId};
use hearth_client::managed::{PlacementStage, SiteReport, Subject};

use super::timeline::marker_key;
use crate::Now;
use crate::resources::{
    Condition, ConditionStatus, PlacementStatus, READY, Remembered, SiteGuest, SiteStatus,
    placement_name,
};

/// A site can have thousands of volumes, and an object must stay small.
const MAX_UNUSED_VOLUMES: usize = 1_024;
/// The most troubles that a condition's message lists.
const MAX_TROUBLES: usize = 5;

/// Puts what a report says about a guest or service into its placement's status.
pub fn describe(status: &mut PlacementStatus, subject: &Subject, report: &SiteReport) {
    match subject {
        Subject::Guest(name) => {
            let guest = report.guests.get(name);
            let guest = guest.filter(|it| it.manager == ManagerId::Kubernetes);
            status.guest = guest.map(|it| it.report.clone());
            if let Some(guest) = guest {
                status.volumes = Some(guest.volumes.clone());
            }
        }
        Subject::Service(name) => {
            let service = report.services.get(name);
            let service = service.filter(|it| it.manager == ManagerId::Kubernetes);
            status.service = service.map(|it| it.report.clone());
        }
    }
}

/// The guests and services that Kubernetes manages.
pub fn managed(report: &SiteReport) -> impl Iterator<Item = Subject> {
    let guests = report.guests.iter().map(|it| (it.0, it.1.manager));
    let services = report.services.iter().map(|it| (it.0, it.1.manager));
    let is_ours = |it: &(&String, ManagerId)| it.1 == ManagerId::Kubernetes;
    // A name with a dot is that of a guest which is still being made.
    let guests = guests.filter(is_ours).filter(|it| !it.0.contains('.'));
    let guests = guests.map(|it| Subject::Guest(it.0.clone()));
    guests.chain(
        services
            .filter(is_ours)
            .map(|it| Subject::Service(it.0.clone())),
    )
}

/// What the site remembers of these guests and services.
pub fn remembered(
    report: &SiteReport,
    subjects: impl Iterator<Item = Subject>,
) -> BTreeMap<String, Remembered> {
    let entry = |subject: Subject| {
        let order = report.placements.get(subject.key());
        let remembered = Remembered {
            generation: order.map_or(report.placements.floor, |it| it.generation),
            revision: order.map_or(0, |it| it.revision),
            present: managed(report).any(|it| it == subject),
            held: order.is_some_and(|it| it.stage != PlacementStage::Active),
        };
        (placement_name(&subject), remembered)
    };
    subjects.map(entry).collect()
}

/// The status of a site whose cluster answers, without its session and what it remembers.
pub fn site_status(report: &SiteReport, earlier: &SiteStatus, now: Now) -> SiteStatus {
    let ready = match &report.troubles[..] {
        [] => Condition::new(READY, ConditionStatus::True, "Well", "all is well".into()),
        troubles => {
            let message = troubles[..troubles.len().min(MAX_TROUBLES)].join("; ");
            Condition::new(READY, ConditionStatus::False, "Troubled", message)
        }
    };
    let boards_in = || report.boards.iter().filter(|it| it.state == BoardState::In);
    let guests = report.guests.iter().map(|(name, guest)| {
        let (manager, board) = (guest.manager, guest.report.board.clone());
        (name.clone(), SiteGuest { manager, board })
    });
    let records = report.placements.records.iter();
    let orders = records.filter(|it| it.key != marker_key());
    let generations = orders.map(|it| it.generation);
    let moves = report.placements.move_counts();
    let unused_volumes = report.unused_volumes.iter().take(MAX_UNUSED_VOLUMES);
    SiteStatus {
        conditions: vec![ready.following(&earlier.conditions, now)],
        cluster: report.cluster.clone(),
        boards_in: format!("{}/{}", boards_in().count(), report.boards.len()),
        free_memory_mib: boards_in()
            .filter(|it| !it.drained)
            .fold(0, |sum, it| sum.saturating_add(it.free_memory_mib)),
        // A cluster has at most 240.
        guest_count: report.guests.len() as u32,
        boards: report.boards.clone(),
        guests: guests.collect(),
        unused_volumes: unused_volumes.cloned().collect(),
        moves: moves
            .map(|(key, count)| (SiteStatus::moves_key(key), count))
            .collect(),
        generation: generations.fold(report.placements.floor, u32::max),
        ..SiteStatus::default()
    }
}
