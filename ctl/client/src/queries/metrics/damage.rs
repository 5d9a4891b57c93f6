//! The metrics of damage on boards' disks.

use super::tables::Metric;
use crate::queries::status::BoardStatus;

pub const METRICS: [Metric<BoardStatus>; 3] = [
    (
        "hearth_board_damage_found_total",
        "Damaged blocks, table copies and journals that the board has found on its disk.",
        |it| Some(it.damage.as_ref()?.found as f64),
    ),
    (
        "hearth_board_damage_repaired_total",
        "The part of that damage which was repaired.",
        |it| Some(it.damage.as_ref()?.repaired as f64),
    ),
    (
        "hearth_board_damage_unrepaired",
        "The part of that damage which is still there.",
        |it| Some(it.damage.as_ref()?.unrepaired as f64),
    ),
];
