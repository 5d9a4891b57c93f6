//! The troubles and the important notes of `hearth status` as metrics, for the rules in `ctl/monitoring/alerts.yml`.

use std::collections::BTreeSet;

use super::tables::Metric;
use super::text::Page;
use crate::base::ids::TroubleId;
use crate::operations::boards::health::Throttle;
use crate::queries::status::{BoardStatus, ClusterStatus, GuestStatus};

const TEMPERATURE: Metric<BoardStatus> = (
    "hearth_board_temperature_celsius",
    "The temperature of the board's chip.",
    |it| it.temperature_c,
);

const GUESTS: [Metric<GuestStatus>; 2] = [
    (
        "hearth_guest_silent",
        "Whether the guest has run for too long without a sign of life.",
        |it| Some(it.silent_s.is_some().into()),
    ),
    (
        "hearth_guest_full_overlays",
        "The guest's image-backed disks that are full or nearly so.",
        |it| Some(it.full_disks.len() as f64),
    ),
];

/// Adds them to the page.
pub fn add(page: &mut Page, status: &ClusterStatus) {
    cluster(page, status);
    boards(page, status);
    guests(page, status);
}

fn cluster(page: &mut Page, status: &ClusterStatus) {
    let cluster = ("cluster", status.cluster.as_str());
    page.family(
        "hearth_cluster_troubles",
        "How many troubles of that kind hearth status lists.",
    );
    for kind in TroubleId::ALL {
        let count = status.trouble_ids.iter().filter(|it| *it == kind).count();
        page.add(&[cluster, ("kind", kind.as_str())], count as f64);
    }
    page.family(
        "hearth_cluster_spare_capacity",
        "Whether the guests of any one board would fit on the others.",
    );
    page.add(&[cluster], f64::from(status.no_spare_for.is_none()));
}

fn boards(page: &mut Page, status: &ClusterStatus) {
    page.family(
        "hearth_board_alert",
        "1 while the board reports an alert of that kind.",
    );
    for board in &status.boards {
        // Prometheus refuses a series that appears twice.
        let alerts = board.alerts.iter().map(|it| (&it.kind, it.failure));
        for (kind, failure) in BTreeSet::from_iter(alerts) {
            let (name, failure) = (&*board.name, &*failure.to_string());
            page.add(
                &[("board", name), ("kind", kind), ("failure", failure)],
                1.0,
            );
        }
    }
    page.add_for_boards(status, &[TEMPERATURE]);
    page.family(
        "hearth_board_throttled",
        "Whether the firmware slows the cores down for that cause.",
    );
    throttling(page, status, |board, cause| {
        board.slowed_by_ids.contains(cause)
    });
    page.family(
        "hearth_board_throttled_since_boot",
        "Whether it has done so at any time since the board booted.",
    );
    throttling(page, status, |board, cause| {
        board.slowed_by_ids.contains(cause) || board.slowed_earlier_by_ids.contains(cause)
    });
}

/// Adds a sample for each cause, for the boards whose firmware reports their health.
fn throttling(
    page: &mut Page,
    status: &ClusterStatus,
    applies: fn(&BoardStatus, &Throttle) -> bool,
) {
    for board in status.boards.iter().filter(|it| it.temperature_c.is_some()) {
        for cause in Throttle::ALL {
            page.add(
                &[("board", &board.name), ("cause", cause.as_str())],
                f64::from(applies(board, cause)),
            );
        }
    }
}

fn guests(page: &mut Page, status: &ClusterStatus) {
    page.family("hearth_guest_board", "1 for the board that has the guest.");
    for guest in &status.guests {
        if let Some(board) = &guest.board {
            page.add(&[("guest", &guest.name), ("board", board)], 1.0);
        }
    }
    page.family(
        "hearth_guest_trouble",
        "1 while the guest has a trouble of that kind.",
    );
    for guest in &status.guests {
        // A guest's row has one trouble, and its death must neither hide that nor be hidden by it.
        let symptom = guest.symptom_id.filter(|it| it.is_certain());
        let dead = symptom.map(|_| TroubleId::GuestDead);
        let other = guest.trouble_id.filter(|it| Some(*it) != dead);
        for kind in other.into_iter().chain(dead) {
            page.add(&[("guest", &guest.name), ("kind", kind.as_str())], 1.0);
        }
    }
    page.add_for_guests(status, &GUESTS);
}
