//! Gives a disk an empty pool.

use std::path::Path;

use hearth_client::{Code, Result};
use hearth_convert::extents::table::TableError;
use hearth_pack::Size;
use hearth_pack::disk::{Access, Disk, VolumeRegion};

use super::answer::{Done, VolumeList};
use super::{bytes, extents, pool};

pub fn init(path: &Path, size: Option<u64>, region: VolumeRegion, force: bool) -> Result<Done> {
    let shown = path.display();
    let disk = match (path.exists(), size) {
        (true, None) => Disk::open(path, Access::Write, region)?,
        (false, Some(size)) => {
            check_size(path, size)?;
            Disk::make(path, size)?
        }
        (true, Some(_)) => {
            let what =
                format!("{shown} exists; leave --size out to use it as it is, or remove it first");
            return Err(Code::AlreadyExists.error(what));
        }
        (false, None) => {
            let what =
                format!("{shown} does not exist; give --size, for example --size 8G, to make it");
            return Err(Code::NotFound.error(what));
        }
    };
    if !force {
        check_empty(&disk)?;
    }
    check_size(path, disk.bytes())?;
    disk.initialise()?;
    list(&disk).map(Done::Init)
}

pub fn list(disk: &Disk) -> Result<VolumeList> {
    match disk.pool_label() {
        Some(label) => pool::list(disk, &label),
        None => extents::list(disk),
    }
}

fn check_size(path: &Path, bytes: u64) -> Result<()> {
    if bytes >= Disk::MIN_BYTES {
        return Ok(());
    }
    let (shown, size, least) = (path.display(), Size(bytes), Size(Disk::MIN_BYTES));
    Err(Code::NoSpace.error(format!(
        "{shown} is too small for a pool: it has {size} for volumes. Use a disk of at least {least}"
    )))
}

/// Refuses a disk that has volumes in any format, or whose start holds anything.
pub fn check_empty(disk: &Disk) -> Result<()> {
    let shown = disk.path().display();
    if disk.pool_label().is_some()
        || disk.has_moved()
        || !matches!(disk.extents(), Err(TableError::None))
    {
        return Err(Code::AlreadyExists.error(format!(
            "{shown} is set up for volumes already; `hearth volume list {shown}` shows them, and --force forgets them all"
        )));
    }
    disk.check_raw()?;
    if !bytes::starts_with_zeros(disk)? {
        return Err(Code::Conflict.error(format!(
            "{shown} is not empty: it may have a file system or partitions; --force overwrites its start, and all of it is lost then"
        )));
    }
    Ok(())
}
