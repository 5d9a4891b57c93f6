//! The report on the space of a disk with extents.

use cluster_proto::service::datasets::{DiskFormat, DiskReport};
use el2_hyp::volume::{Extent, SECTOR_BYTES};

use crate::disk::DiskDriver;
use crate::volumes::context::Context;

#[inline(never)]
pub fn disk_report(board: &Context<impl DiskDriver>) -> Option<DiskReport> {
    let table = board.disk.table()?;
    Some(DiskReport {
        bytes: table.disk_sectors() * SECTOR_BYTES,
        used_bytes: table
            .volumes()
            .iter()
            .map(|it| it.extent().sectors())
            .sum::<u64>()
            * SECTOR_BYTES,
        free_bytes: table.free().iter().map(Extent::sectors).sum::<u64>() * SECTOR_BYTES,
        ..DiskReport::new(DiskFormat::Extents)
    })
}
