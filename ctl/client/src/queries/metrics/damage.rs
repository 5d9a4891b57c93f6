//! The metrics of damage on boards' disks.

use super::text::{MetricKind, Page};
use crate::operations::boards::damage::BoardDamage;
use crate::queries::status::ClusterStatus;

/// A metric's kind, name, help and value.
type Metric = (
    MetricKind,
    &'static str,
    &'static str,
    fn(&BoardDamage) -> u64,
);

const METRICS: [Metric; 3] = [
    (
        MetricKind::Counter,
        "hearth_board_damage_found_total",
        "Damaged blocks, table copies and journals that the board has found on its disk.",
        |it| it.found,
    ),
    (
        MetricKind::Counter,
        "hearth_board_damage_repaired_total",
        "The part of that damage which was repaired.",
        |it| it.repaired,
    ),
    (
        MetricKind::Gauge,
        "hearth_board_damage_unrepaired",
        "The part of that damage which is still there.",
        |it| it.unrepaired,
    ),
];

/// Adds them to the page, for the boards that report damage.
pub fn add(page: &mut Page, status: &ClusterStatus) {
    for (kind, name, help, value) in METRICS {
        page.begin(kind, name, help);
        for board in &status.boards {
            if let Some(damage) = &board.damage {
                page.add(&[("board", &board.name)], value(damage) as f64);
            }
        }
    }
}
