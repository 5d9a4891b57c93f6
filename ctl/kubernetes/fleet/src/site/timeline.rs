//! Notices a store that has missed one of the site's sessions, and voids the orders that are open in it.
//!
//! Generations refuse an order that a later one has replaced. They cannot refuse one that a restore has dropped before
//! the site saw it, and that a second restore brings back. So each session leaves a *marker*, first in the store and
//! then in the cluster state, before it acts or reports. A store that lacks the cluster's marker is out of date.

use hearth_client::managed::{PlacementStage, SitePlacement, SiteReport};

use crate::resources::{Placement, SiteStatus, revision};

/// The marker is the revision in the cluster's record for this name, which no guest can have.
const MARKER_NAME: &str = ".session";

/// The key of the record that holds the marker.
pub fn marker_key() -> u64 {
    SitePlacement::guest_key(MARKER_NAME)
}

fn recorded_marker(report: &SiteReport) -> Option<u32> {
    report.placements.get(marker_key()).map(|it| it.revision)
}

/// What one session knows about the store's history.
pub struct Timeline {
    marker: u32,
    /// The markers that the store had before this session's. It is `None` until the first comparison.
    listed: Option<Vec<u32>>,
    /// Open orders with lower generations are void.
    void_below: u32,
    is_marked: bool,
}

impl Timeline {
    pub fn new(session: &str) -> Self {
        Self {
            marker: revision(&session),
            listed: None,
            void_below: 0,
            is_marked: false,
        }
    }

    /// Compares the store with each report until the marker is recorded, since the first may be stale.
    /// `generations` are those of the store's placements.
    pub fn compare(
        &mut self,
        stored: &SiteStatus,
        report: &SiteReport,
        generations: impl Iterator<Item = u32>,
    ) {
        let recorded = recorded_marker(report);
        self.is_marked |= recorded == Some(self.marker);
        if self.is_marked {
            return;
        }
        let listed = self.listed.get_or_insert_with(|| stored.markers.clone());
        self.void_below = self.void_below.max(stored.void_below);
        if recorded.is_some_and(|it| !listed.contains(&it)) {
            let bounds = generations.map(|it| it.saturating_add(1));
            self.void_below = bounds.fold(self.void_below, u32::max);
        }
    }

    pub fn is_compared(&self) -> bool {
        self.listed.is_some()
    }

    /// True once the cluster has had this session's marker, so that the session may act and report.
    pub fn is_marked(&self) -> bool {
        self.is_marked
    }

    /// True if the order must not be carried out. A record with its generation proves nothing, since two timelines can
    /// give that number to different orders.
    pub fn is_void(&self, placement: &Placement) -> bool {
        let generation = placement.spec.generation;
        placement.status.completed != generation && generation < self.void_below
    }

    /// The status that the store needs before the marker is recorded. It has the cluster's present marker too, so that
    /// the next session accepts the store whether or not this one gets further.
    pub fn announcement(&self, stored: &SiteStatus, report: &SiteReport) -> Option<SiteStatus> {
        let markers = recorded_marker(report).into_iter().chain([self.marker]);
        (self.is_compared() && !self.is_marked).then(|| SiteStatus {
            markers: markers.collect(),
            void_below: self.void_below,
            ..stored.clone()
        })
    }

    /// The record that puts the marker into the cluster state, once the store has the announcement. The cluster refuses
    /// it if another marker has followed the one in `report`.
    pub fn record(&self, stored: &SiteStatus, report: &SiteReport) -> Option<SitePlacement> {
        let earlier = report.placements.get(marker_key());
        let generation = earlier.map_or(report.placements.floor, |it| it.generation);
        (self.announcement(stored, report)? == *stored).then(|| SitePlacement {
            key: marker_key(),
            generation: generation.saturating_add(1),
            revision: self.marker,
            // A full table forgets only departures.
            stage: PlacementStage::Active,
        })
    }

    /// Adds the marker to a status. Void orders are reported as if later ones had replaced them, so that the placer
    /// recovers as it does from any old store.
    pub fn describe(&self, status: &mut SiteStatus) {
        status.markers = vec![self.marker];
        status.void_below = self.void_below;
        status.generation = status.generation.max(status.void_below);
        for remembered in status.remembered.values_mut() {
            remembered.generation = remembered.generation.max(status.void_below);
        }
    }
}
