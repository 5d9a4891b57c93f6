//! Volumes on the disk of a board that is off, or on an image of such a disk.
//!
//! Each command here opens the disk, and passes it to [`pool`], which uses the boards' own code. [`prepare`]
//! initialises disks, [`growth`] enlarges pools, and [`bytes`] copies volumes' contents. [`extents`] lists, exports and
//! converts disks in the format before pools.

mod answer;
mod bytes;
mod extents;
mod growth;
mod inputs;
mod pool;
mod pool_disk;
mod prepare;

use std::path::Path;

use hearth_client::{Code, Error, Result};
use hearth_common::whole::refuse_existing;
use hearth_pack::disk::{Access, Disk};
use storage::VolumeName;
use storage::label::PoolLabel;

pub use answer::Done;
pub use extents::{ConversionPlan, Verdicts};
pub use growth::PoolGrowth;
use inputs::open_disk;
pub use inputs::{ExportOptions, NewVolume};
pub use prepare::{init, list as list_of};

pub fn create(path: &Path, new: &NewVolume<'_>) -> Result<Done> {
    let (disk, label) = open_pool(path, Access::Write)?;
    pool::create(&disk, &label, new)
}

pub fn list(path: &Path) -> Result<Done> {
    prepare::list(&open_disk(path, Access::Read)?).map(Done::List)
}

pub fn repair_table(path: &Path) -> Result<Done> {
    let (disk, label) = open_pool(path, Access::Write)?;
    pool::repair(&disk, &label)
}

/// `accepts` is shown what would be lost. Returns `None` if it declines.
pub fn remove(
    path: &Path,
    name: &VolumeName,
    accepts: impl FnOnce(&[String]) -> Result<bool>,
) -> Result<Option<Done>> {
    let (disk, label) = open_pool(path, Access::Write)?;
    pool::remove(&disk, &label, name, accepts)
}

/// Asks as [`remove`] does.
pub fn import(
    path: &Path,
    name: &VolumeName,
    image: &hearth_pack::ImageSource,
    accepts: impl FnOnce(&[String]) -> Result<bool>,
) -> Result<Option<Done>> {
    let (disk, label) = open_pool(path, Access::Write)?;
    pool::import(&disk, &label, name, image, accepts)
}

pub fn export(path: &Path, name: &VolumeName, options: &ExportOptions<'_>) -> Result<Done> {
    let disk = open_disk(path, Access::Read)?;
    refuse_existing(options.file, options.overwrite)
        .map_err(|it| Error::from(it).with_code(Code::AlreadyExists))?;
    match disk.pool_label() {
        Some(label) => pool::export(&disk, &label, name, options),
        None if options.snapshot.is_some() => Err(extents::needs_pool(&disk)),
        None => extents::export(&disk, name, options),
    }
}

/// Reads everything on a disk, and changes nothing.
pub fn check(path: &Path) -> Result<Done> {
    let (disk, label) = open_pool(path, Access::Read)?;
    pool::check(&disk, &label).map(Done::Checked)
}

/// Opens a disk that must have a pool.
fn open_pool(path: &Path, access: Access) -> Result<(Disk, PoolLabel)> {
    let disk = open_disk(path, access)?;
    let label = disk
        .pool_label()
        .ok_or_else(|| extents::needs_pool(&disk))?;
    Ok((disk, label))
}
