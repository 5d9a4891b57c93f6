//! Converts what earlier releases have stored, at boot (`docs/internals/conversion.md`).
//!
//! This is the only file of the kernel that uses the converter. Everything else knows only today's formats.

use alloc::boxed::Box;

use cluster_proto::node::{JournalError, Recovered};
use cluster_proto::package::{Package, PackageError};
use el2_hyp::volume::Extent;
use hearth_convert::extents::table::Condition;
use hearth_convert::extents::{ConvertObstacle, ExtentDisk, Plan, StaleChecksums, needed_bytes};
use hearth_convert::journal;
use storage::Device;
use storage::label::PoolLabel;

use crate::agent::MemberHost;
use crate::disk::{BoardDisk, BootContext, DiskDriver, DiskState, fits_in_memory, grow_heap};
use crate::limits::BoardAgent;
use crate::pool::{BoardPool, checksum};
use crate::{alert, info, random};

/// A disk's conversion logs its progress after so many GiB of volumes.
const PROGRESS_GIB: u64 = 16;
const CONVERT_ADVICE: &str = "Switch the board off, and run `hearth volume convert DISK`";

/// Opens a boot package of any release. A converted manifest stays on the heap for as long as the board runs.
///
/// # Errors
/// It has no sound manifest, or one of an unknown version.
#[cold]
#[inline(never)]
pub(crate) fn open_package(archive: &'static [u8]) -> Result<Package<'static>, PackageError> {
    hearth_convert::manifest::open_package(archive, Box::leak(Box::default()))
}

/// Gives the agent the cluster state of a journal in another `format` than today's. The journal stays as it is.
///
/// # Errors
/// As for today's journals. A format that the converter does not know is [`JournalError::Unknown`].
#[cold]
#[inline(never)]
pub(crate) fn convert_journal(
    agent: &mut BoardAgent,
    format: u32,
    areas: [&mut [u8]; 2],
    package: &Package<'_>,
) -> Result<Recovered, JournalError> {
    if format != journal::FORMAT {
        return Err(JournalError::Unknown);
    }
    let node = agent.node_mut();
    node.inherit_state(|state| Ok(journal::read_areas(areas, package, state)?.map(|it| it.era)))
}

fn has_earlier_pool(host: &impl MemberHost) -> bool {
    (host.pool().lock()).is_some_and(|it| it.pool().has_earlier_version())
}

/// Returns true if the pool is an earlier release's, and a restart may bring that release back.
pub(crate) fn must_preserve_pool(host: &impl MemberHost) -> bool {
    has_earlier_pool(host) && (host.media()).is_some_and(|it| it.boot_source().may_be_trial())
}

/// Raises the pool's version, if that is an earlier release's. That release would take today's journal for blank and
/// overwrite it, but writes nothing to a pool that it cannot open. Returns false, with an alert, if the disk fails.
#[cold]
#[inline(never)]
pub(crate) fn exclude_earlier_releases(host: &impl MemberHost) -> bool {
    let disk = (host.board_disk()).filter(|it| it.can_hold_journal() && has_earlier_pool(host));
    disk.is_none_or(|it| raise_version(host.pool(), it))
}

pub(crate) fn raise_version(pool: &BoardPool, disk: &BoardDisk<impl DiskDriver>) -> bool {
    info!("disk: converting its pool; earlier releases can no longer use it");
    let is_raised = (pool.lock().zip(disk.partition())).is_some_and(|(mut queue, partition)| {
        let result = queue.with_pool(|pool, _| {
            disk.blocking(|io| io.with_device(partition, |it| pool.raise_version(it)))
        });
        result == Ok(Ok(()))
    });
    if !is_raised {
        alert!(
            DiskErrors,
            "disk: its pool cannot be written, so this board cannot use it. Restart the board, and replace the \
             disk if that does not help"
        );
    }
    is_raised
}

/// Converts a disk with extents to a pool in place, with its journal. Returns the label, for which the heap has grown.
///
/// # Errors
/// The disk has no usable volume table, or keeps its extents. An alert says why it keeps them.
#[cold]
#[inline(never)]
pub(crate) fn convert_disk(
    device: &mut dyn Device,
    partition: Extent,
    boot: &BootContext,
) -> Result<PoolLabel, DiskState> {
    let old = ExtentDisk::read(device).map_err(|_| DiskState::Damaged)?;
    if boot.source.may_be_trial() {
        info!("disk: it has extents, which are converted to a pool once this image is kept");
        return Err(DiskState::Extents);
    }
    let plan = plan(&old, partition).ok_or(DiskState::Extents)?;
    if !passes_checksums(&old, device) || !grow_heap(plan.label()) {
        return Err(DiskState::Extents);
    }
    let volumes = old.table.volumes().len();
    info!("disk: converting it to a pool, with its {volumes} volumes and its journal");
    let mut log_progress = |bytes: u64| {
        if bytes.is_multiple_of(PROGRESS_GIB << 30) {
            info!("disk: {} GiB converted", bytes >> 30);
        }
    };
    let id = u64::from_le_bytes(random::draw());
    // The label decides, since it may be on the disk even after an error.
    let _ = old.convert(
        device,
        &plan,
        StaleChecksums::default(),
        id,
        &mut log_progress,
    );
    let Some(label) = PoolLabel::find(device, checksum) else {
        alert!(
            Disk,
            "disk: its extents are not converted: it has failed a request. {CONVERT_ADVICE}"
        );
        return Err(DiskState::Extents);
    };
    info!("disk: it is converted");
    Ok(label)
}

/// Reads the blocks whose checksums the pool would inherit. Returns false, with an alert, if any of them fails.
fn passes_checksums(old: &ExtentDisk, device: &mut dyn Device) -> bool {
    info!("disk: it has extents; checking its volumes against their checksums");
    let mut logged_gib = 0;
    let mismatches = old.find_mismatches(device, &mut |bytes| {
        if bytes >> 30 > logged_gib {
            logged_gib = bytes >> 30;
            info!("disk: {logged_gib} GiB checked");
        }
    });
    if let Some(mismatch) = mismatches.first() {
        alert!(
            Disk,
            "disk: its extents are not converted: {mismatch}. {CONVERT_ADVICE}"
        );
    }
    mismatches.is_empty()
}

/// Plans the conversion, or raises an alert that says what is in the way.
fn plan(old: &ExtentDisk, partition: Extent) -> Option<Plan<'_>> {
    if old.condition == Condition::MaybeOutdated {
        alert!(
            Disk,
            "disk: its extents are not converted: one copy of the volume table is damaged, and the other may be \
             outdated. {CONVERT_ADVICE}"
        );
        return None;
    }
    let mib = needed_bytes(&old.table, partition) >> 20;
    let reason = match Plan::new(&old.table, partition) {
        Ok(plan) if fits_in_memory(plan.label()) => return Some(plan),
        Ok(_) => "this board has too little memory for so large a pool".into(),
        Err(ConvertObstacle::TooSmall) => alloc::format!("a pool needs {mib} MiB"),
        Err(ConvertObstacle::NoSpace) => alloc::format!("that needs {mib} MiB free in one piece"),
        Err(_) => "a volume is in the way".into(),
    };
    alert!(
        Disk,
        "disk: its extents are not converted: {reason}. {CONVERT_ADVICE}"
    );
    None
}
