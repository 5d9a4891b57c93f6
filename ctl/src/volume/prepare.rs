//! Initialises a disk in either format, and converts extents to a pool.

use std::path::Path;

use el2_hyp::volume::SECTOR_BYTES;
use hearth_client::volumes::convert::{IRREVERSIBLE, obstacle_code, obstacle_reason};
use hearth_client::{Code, Result, WithCode as _};
use hearth_common::progress::Bar;
use hearth_convert::extents::table::Table;
use hearth_convert::extents::{Plan, VolumeUses};
use hearth_pack::disk::{Access, Disk, VolumeRegion};
use hearth_pack::{DiskFormat, Size, secret};

use super::answer::{Done, VolumeList};
use super::bytes::{self, length};
use super::inputs::open_disk;
use super::{extents, pool};

pub fn init(
    path: &Path,
    size: Option<u64>,
    region: VolumeRegion,
    format: Option<DiskFormat>,
    force: bool,
) -> Result<Done> {
    let shown = path.display();
    let disk = match (path.exists(), size) {
        (true, None) => Disk::open(path, Access::Write, region)?,
        (false, Some(size)) => {
            format.map_or(Ok(()), |format| check_size(path, size, format))?;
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
    let bytes = disk.sectors() * SECTOR_BYTES;
    let format = format.unwrap_or(DiskFormat::default_for(bytes));
    check_size(path, bytes, format)?;
    disk.initialise(format)?;
    list(&disk).map(Done::Init)
}

pub fn list(disk: &Disk) -> Result<VolumeList> {
    match disk.pool_label() {
        Some(label) => pool::list(disk, &label),
        None => extents::list(disk),
    }
}

fn check_size(path: &Path, bytes: u64, format: DiskFormat) -> Result<()> {
    let (shown, least) = (path.display(), Size(format.min_bytes()));
    let why = match format {
        _ if bytes >= format.min_bytes() => return Ok(()),
        DiskFormat::Pool => {
            format!("{shown} is too small for a pool, which needs {least}; use --format extents")
        }
        DiskFormat::Extents => {
            format!("{shown} is too small for a volume; a disk has at least {least}")
        }
    };
    Err(Code::NoSpace.error(why))
}

/// Refuses a disk that has volumes, or whose start holds anything.
fn check_empty(disk: &Disk) -> Result<()> {
    let shown = disk.path().display();
    let has_pool = disk.pool_label().is_some();
    if has_pool || Table::is_present(&disk.copies()?) {
        let what = if has_pool { "pool" } else { "table" };
        return Err(Code::AlreadyExists.error(format!(
            "{shown} has a {what} of volumes already; `hearth volume list {shown}` shows them, and --force forgets them all"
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

/// A conversion that has passed all checks. It keeps the disk locked.
pub struct Conversion {
    disk: Disk,
    table: Table,
}

impl Conversion {
    /// Returns `None` if the disk has a pool already.
    pub fn plan(path: &Path) -> Result<Option<Self>> {
        let disk = open_disk(path, Access::Write)?;
        if disk.pool_label().is_some() {
            return Ok(None);
        }
        let conversion = Self {
            table: extents::table(&disk)?,
            disk,
        };
        conversion.takeover()?;
        Ok(Some(conversion))
    }

    fn takeover(&self) -> Result<Plan<'_>> {
        Plan::new(&self.table, self.disk.region()).map_err(|obstacle| {
            let needed = hearth_convert::extents::needed_bytes(&self.table, self.disk.region());
            let why = obstacle_reason(obstacle, needed);
            obstacle_code(obstacle).error(format!(
                "{} cannot be converted: {why}. Nothing was changed",
                self.disk.path().display()
            ))
        })
    }

    /// What it does, a line each. This reads the volumes that have checksums: a standalone board writes without
    /// updating those, and a pool would withhold such blocks from the guest.
    pub fn steps(&self) -> Result<Vec<String>> {
        let disk = self.disk.path().display();
        let needed = Size(hearth_convert::extents::needed_bytes(
            &self.table,
            self.disk.region(),
        ));
        let mut steps = vec![format!(
            "{disk} gets a pool, which takes up to {needed} of its free space; its volumes stay in place"
        )];
        for volume in self.table.volumes() {
            let blocks = extents::count_mismatches(&self.disk, &self.table, volume)?;
            if blocks > 0 {
                steps.push(format!(
                    "{} of volume {} fail their checksums, and may read as I/O errors afterwards. If a standalone \
                     board wrote them, they are sound: first `export --salvage` and `import` the volume",
                    Size((blocks * storage::BLOCK_BYTES) as u64),
                    volume.name()
                ));
            }
        }
        steps.push(IRREVERSIBLE.into());
        Ok(steps)
    }

    pub fn execute(mut self) -> Result<Done> {
        // The label replaces one copy of the table at a time, so either must be enough.
        self.disk.commit(&mut self.table)?;
        let volumes = self.table.volumes().iter();
        let total = volumes.map(|it| length(it.extent())).sum();
        let replicas = extents::read_replica_metadata(&self.disk);
        let random = secret::random_number().code(Code::Failed)?;
        let (mut device, bar) = (self.disk.device(), Bar::new("converting"));
        let (uses, mut progress) = (VolumeUses::default(), |done| bar.show_part(done, total));
        self.takeover()?
            .execute(&mut device, &replicas, uses, random, &mut progress)
            .map_err(|error| device.failure(error))?;
        list(&self.disk).map(Done::Converted)
    }
}
