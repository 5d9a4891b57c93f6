//! The report on a pool's space and health.

use cluster_proto::ids::GuestId;
use cluster_proto::service::datasets::{DiskFormat, DiskReport, MAX_WAITING};
use cluster_proto::state::types::VolumeKind;

use super::context::Context;
use super::pool::free_bytes;
use crate::disk::DiskDriver;
use crate::limits::BoardClusterState;

/// `guests` are those that this board owns.
#[inline(never)]
pub fn of_pool(
    board: &Context<impl DiskDriver>,
    cluster: &BoardClusterState,
    guests: &mut dyn Iterator<Item = GuestId>,
) -> Option<DiskReport> {
    let mut report = board.pool.lock().map(|queue| {
        let (pool, usage) = (queue.pool(), queue.pool().usage());
        DiskReport {
            bytes: usage.capacity,
            used_bytes: usage.used,
            reserved_bytes: usage.reserved,
            free_bytes: free_bytes(pool),
            unverified_bytes: pool.unverified_bytes(),
            ..DiskReport::new(DiskFormat::Pool)
        }
    })?;
    (report.memory_bytes, report.scrub) =
        (board.pool.memory_bytes() as u64, board.pool.scrub_status());
    let is_full = |name: &str| {
        let dataset = board
            .pool
            .lock()
            .and_then(|queue| Some(queue.pool().find(name)?.id));
        dataset.is_some_and(|it| board.pool.waits_for_space(it))
    };
    let waiting = guests.filter(|&guest| {
        let mut volumes = cluster.volumes_of(guest);
        board.replication.is_waiting_for_space(guest)
            || volumes.any(|it| it.kind == VolumeKind::Local && is_full(&it.name))
    });
    report.waiting.extend(waiting.take(MAX_WAITING));
    Some(report)
}
