//! The metrics of boards' disks and pools.

use super::tables::Metric;
use super::text::Page;
use crate::base::ids::{FormatId, TroubleId};
use crate::operations::boards::disk_io::{DiskIo, DiskLatency};
use crate::operations::boards::storage::BoardStorage;
use crate::queries::status::{ClusterStatus, GuestStatus};

const POOLS: [Metric<BoardStorage>; 6] = [
    ("hearth_pool_size_bytes", "What volumes can occupy.", |it| {
        Some(it.bytes as f64)
    }),
    (
        "hearth_pool_used_bytes",
        "What volumes, snapshots and templates occupy.",
        |it| Some(it.used_bytes as f64),
    ),
    (
        "hearth_pool_free_bytes",
        "What is neither used nor reserved.",
        |it| Some(it.free_bytes as f64),
    ),
    (
        "hearth_pool_memory_bytes",
        "The RAM that the pool takes.",
        |it| Some(it.memory_bytes as f64),
    ),
    (
        "hearth_pool_unverified_bytes",
        "Converted data that has no checksums yet.",
        |it| Some(it.unverified_bytes as f64),
    ),
    (
        "hearth_pool_last_scrub_timestamp_seconds",
        "When the last scrub of the whole pool ended.",
        |it| Some(it.last_scrub? as f64),
    ),
];

const DISKS: [Metric<DiskIo>; 5] = [
    (
        "hearth_disk_written_bytes_total",
        "Everything that the board has written to its disk.",
        |it| Some(it.written_bytes as f64),
    ),
    (
        "hearth_disk_read_latency_seconds",
        "The median time of small reads, without their time in the queue.",
        |it| it.read.map(seconds),
    ),
    (
        "hearth_disk_write_latency_seconds",
        "The median time of small writes, without their time in the queue.",
        |it| it.write.map(seconds),
    ),
    (
        "hearth_disk_flush_latency_seconds",
        "The median time of small flushes, without their time in the queue.",
        |it| it.flush.map(seconds),
    ),
    (
        "hearth_disk_slow",
        "Whether the disk is much slower than the other boards' disks.",
        |it| Some(it.slow.into()),
    ),
];

fn seconds(latency: DiskLatency) -> f64 {
    f64::from(latency.median_us) / 1e6
}

const WAITING: Metric<GuestStatus> = (
    "hearth_guest_waiting_for_space",
    "1 while the guest is paused at a write to a full pool.",
    |it| Some((it.trouble_id == Some(TroubleId::WaitsForSpace)).into()),
);

/// Adds them to the page.
pub fn add(page: &mut Page, status: &ClusterStatus) {
    let boards = status.boards.iter();
    let disks = boards.filter_map(|it| Some((it.storage.as_ref()?, [("board", &*it.name)])));
    page.add_all(&POOLS, disks.filter(|it| it.0.format == FormatId::Pool));
    let measured = status
        .boards
        .iter()
        .filter_map(|it| Some((it.disk_io()?, [("board", &*it.name)])));
    page.add_all(&DISKS, measured);
    page.add_for_guests(status, &[WAITING]);
}
