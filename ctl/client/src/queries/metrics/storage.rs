//! The metrics of boards' pools.

use super::text::{MetricKind, Page};
use crate::base::ids::{FormatId, TroubleId};
use crate::operations::boards::storage::BoardStorage;
use crate::queries::status::ClusterStatus;

/// Adds them to the page.
pub fn add(page: &mut Page, status: &ClusterStatus) {
    let mut gauge = |name, help, value: fn(&BoardStorage) -> Option<u64>| {
        page.begin(MetricKind::Gauge, name, help);
        for board in &status.boards {
            let pool = board
                .storage
                .as_ref()
                .filter(|it| it.format == FormatId::Pool);
            if let Some(value) = pool.and_then(value) {
                page.add(&[("board", &board.name)], value as f64);
            }
        }
    };
    gauge("hearth_pool_size_bytes", "What volumes can occupy.", |it| {
        Some(it.bytes)
    });
    gauge(
        "hearth_pool_used_bytes",
        "What volumes, snapshots and templates occupy.",
        |it| Some(it.used_bytes),
    );
    gauge(
        "hearth_pool_free_bytes",
        "What is neither used nor reserved.",
        |it| Some(it.free_bytes),
    );
    gauge(
        "hearth_pool_memory_bytes",
        "The RAM that the pool takes.",
        |it| Some(it.memory_bytes),
    );
    gauge(
        "hearth_pool_unverified_bytes",
        "Converted data that has no checksums yet.",
        |it| Some(it.unverified_bytes),
    );
    gauge(
        "hearth_pool_last_scrub_timestamp_seconds",
        "When the last scrub of the whole pool ended.",
        |it| it.last_scrub,
    );
    page.begin(
        MetricKind::Gauge,
        "hearth_guest_waiting_for_space",
        "1 while the guest is paused at a write to a full pool.",
    );
    for guest in &status.guests {
        let waits = guest.trouble_id == Some(TroubleId::WaitsForSpace);
        page.add(&[("guest", &guest.name)], f64::from(waits));
    }
}
