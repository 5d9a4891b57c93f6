//! Volumes on the disk of a board that is off, or on an image of such a disk.
//!
//! Each command here opens the disk, and passes it to [`extents`] or [`pool`], which use the boards' own code for those
//! formats. [`prepare`] initialises and converts disks, [`growth`] enlarges pools, and [`bytes`] copies volumes'
//! contents.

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
use hearth_pack::disk::Access;
use storage::VolumeName;

pub use answer::Done;
pub use growth::PoolGrowth;
use inputs::open_disk;
pub use inputs::{ExportOptions, NewVolume};
pub use prepare::{Conversion, init, list as list_of};

pub fn create(path: &Path, new: &NewVolume<'_>) -> Result<Done> {
    let disk = open_disk(path, Access::Write)?;
    match disk.pool_label() {
        Some(label) => pool::create(&disk, &label, new),
        None if new.is_thin => Err(needs_pool(path, "--thin")),
        None => extents::create(&disk, new),
    }
}

pub fn list(path: &Path) -> Result<Done> {
    prepare::list(&open_disk(path, Access::Read)?).map(Done::List)
}

pub fn repair_table(path: &Path) -> Result<Done> {
    let disk = open_disk(path, Access::Write)?;
    match disk.pool_label() {
        Some(label) => pool::repair(&disk, &label),
        None => extents::repair_table(&disk),
    }
}

/// On a pool, `accepts` is shown what would be lost. Returns `None` if it declines.
pub fn remove(
    path: &Path,
    name: &VolumeName,
    accepts: impl FnOnce(&[String]) -> Result<bool>,
) -> Result<Option<Done>> {
    let disk = open_disk(path, Access::Write)?;
    match disk.pool_label() {
        Some(label) => pool::remove(&disk, &label, name, accepts),
        None => extents::remove(&disk, name).map(Some),
    }
}

/// Asks as [`remove`] does.
pub fn import(
    path: &Path,
    name: &VolumeName,
    image: &hearth_pack::ImageSource,
    accepts: impl FnOnce(&[String]) -> Result<bool>,
) -> Result<Option<Done>> {
    let disk = open_disk(path, Access::Write)?;
    match disk.pool_label() {
        Some(label) => pool::import(&disk, &label, name, image, accepts),
        None => extents::import(&disk, name, image).map(Some),
    }
}

pub fn export(path: &Path, name: &VolumeName, options: &ExportOptions<'_>) -> Result<Done> {
    let disk = open_disk(path, Access::Read)?;
    refuse_existing(options.file, options.overwrite)
        .map_err(|it| Error::from(it).with_code(Code::AlreadyExists))?;
    match disk.pool_label() {
        Some(label) => pool::export(&disk, &label, name, options),
        None if options.snapshot.is_some() => Err(needs_pool(path, "--snapshot")),
        None => extents::export(&disk, name, options),
    }
}

/// Reads everything on a disk, and changes nothing.
pub fn check(path: &Path) -> Result<Done> {
    let disk = open_disk(path, Access::Read)?;
    match disk.pool_label() {
        Some(label) => pool::check(&disk, &label).map(Done::Checked),
        None => extents::check(&disk).map(Done::Checked),
    }
}

fn needs_pool(path: &Path, option: &str) -> Error {
    let disk = path.display();
    Code::Unsupported.error(format!(
        "{option} needs a pool, and {disk} has none; `hearth volume convert {disk}` makes one"
    ))
}
