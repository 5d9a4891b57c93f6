//! Volumes on the disk of a board that is off, or on an image of such a disk.
//!
//! The volume table is read and written by the board's own code, [`el2_hyp::volume::table`]. [`Disk`] is the file or
//! block device, and [`bytes`] copies volumes' contents. Each command writes contents first and the table last, so that
//! a crash does the least harm.

mod answer;
mod bytes;
mod checksums;

use std::path::Path;

use cluster_proto::replication::ReplicaMetadata;
use el2_hyp::volume::metadata::{self, MetadataTable, REGION_BYTES};
use el2_hyp::volume::table::{
    Condition, CreateError, JOURNAL_SECTORS, JOURNAL_START, MAX_VOLUMES, MIN_DISK_SECTORS, Table,
    TableError, UNIT_SECTORS, Volume,
};
use el2_hyp::volume::{Extent, Label, SECTOR_BYTES};
use hearth_client::{Code, Error, Result};
use hearth_common::whole::refuse_existing;
use hearth_pack::disk::{Access, Disk, VolumeRegion};
use hearth_pack::{DiskImage, Size, print_notes};

pub use answer::Done;
use answer::{VolumeList, VolumeReport};
use bytes::OnDamage;
use checksums::{DiskSums, EMPTY_CACHE};

pub fn init(path: &Path, size: Option<u64>, region: VolumeRegion, force: bool) -> Result<Done> {
    let shown = path.display();
    let disk = match (path.exists(), size) {
        (true, None) => Disk::open(path, Access::Write, region)?,
        (false, Some(size)) => Disk::make(path, size)?,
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
    let Some(mut table) = Table::new(disk.sectors()) else {
        let least = Size(MIN_DISK_SECTORS * SECTOR_BYTES);
        let what = format!("{shown} is too small for a volume; a disk has at least {least}");
        return Err(Code::NoSpace.error(what));
    };
    clear_journal(&disk)?;
    disk.commit(&mut table)?;
    Ok(Done::Init(VolumeList::new(&disk, &table, 2)))
}

/// Erases the board's persistent state and replica metadata. Areas of zeros are not written, so that a new image stays
/// sparse.
fn clear_journal(disk: &Disk) -> Result<()> {
    // The replica metadata follows each journal area.
    let mut area = vec![0; JOURNAL_SECTORS as usize * SECTOR_BYTES as usize + REGION_BYTES];
    for start in JOURNAL_START {
        let offset = start.0 * SECTOR_BYTES;
        disk.read(offset, &mut area)?;
        if area.iter().any(|&byte| byte != 0) {
            area.fill(0);
            disk.write(offset, &area)?;
        }
    }
    Ok(())
}

/// Reads both copies of the replica metadata.
fn read_replica_metadata(disk: &Disk) -> MetadataTable {
    let mut places = [[0; REGION_BYTES]; 2];
    for (place, start) in places.iter_mut().zip(metadata::START) {
        for (sector, at) in place.chunks_mut(SECTOR_BYTES as usize).zip(start.0..) {
            // As on a board, an unreadable sector counts as empty.
            if disk.read(at * SECTOR_BYTES, sector).is_err() {
                sector.fill(0);
            }
        }
    }
    let [first, second] = &places;
    MetadataTable::read([first, second])
}

/// Erases the replica metadata of a volume whose contents change without the cluster's knowledge, and of the other
/// volumes of its replica, which are useless without it.
fn clear_replica_metadata(disk: &Disk, table: &Table, name: &Label) -> Result<()> {
    let marks = read_replica_metadata(disk);
    let replica = |name: &Label| ReplicaMetadata::read(marks.find(name)?).map(|mark| mark.name);
    let own = replica(name).filter(|replica| *replica != 0);
    let others = table.volumes().iter().map(|it| it.name());
    let others = others.filter(|it| own.is_some() && replica(it) == own);
    let sectors = others.chain([name]).filter_map(|it| marks.places(it));
    for sector in sectors.flatten() {
        disk.write(sector.0 * SECTOR_BYTES, &[0; SECTOR_BYTES as usize])?;
    }
    Ok(disk.sync()?)
}

/// Refuses a disk whose start holds anything.
fn check_empty(disk: &Disk) -> Result<()> {
    let shown = disk.path().display();
    if Table::is_present(&disk.copies()?) {
        return Err(Code::AlreadyExists.error(format!(
            "{shown} has a table of volumes already; `hearth volume list {shown}` shows them, and --force forgets them all"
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

pub fn create(
    path: &Path,
    name: &Label,
    size: Option<u64>,
    from: Option<&Path>,
    read_only: bool,
) -> Result<Done> {
    let disk = open_disk(path, Access::Write)?;
    let mut table = disk.table().map_err(|it| table_error(&disk, it.into()))?;
    let mut image = from.map(open_image).transpose()?;
    let length = image.as_ref().map_or(0, DiskImage::length);
    let size = size.unwrap_or(length);
    if size < length {
        let (size, length) = (Size(size), Size(length));
        let what = format!(
            "the image has {length}, more than {size}; give a larger --size, or leave it out"
        );
        return Err(Code::NoSpace.error(what));
    }
    let sectors = size.div_ceil(SECTOR_BYTES);
    let made = table.create(name.clone(), sectors, read_only);
    let volume = made
        .map_err(|error| cannot_create(path, name, error))?
        .clone();
    checksums::erase(&disk, &table, &volume)?;
    bytes::fill(&disk, volume.extent(), image.as_mut())?;
    clear_replica_metadata(&disk, &table, name)?;
    disk.commit(&mut table)?;
    Ok(Done::Created(VolumeReport::new(path, &volume)))
}

fn cannot_create(path: &Path, name: &Label, error: CreateError) -> Error {
    let disk = path.display();
    let code = match error {
        CreateError::NameTaken => Code::AlreadyExists,
        CreateError::Empty => Code::InvalidRequest,
        CreateError::TableFull | CreateError::NoRoom(_) => Code::NoSpace,
    };
    code.error(match error {
        CreateError::NameTaken => format!(
            "{disk} has a volume {name} already; choose another name, or remove it with `hearth volume remove {disk} {name}`"
        ),
        CreateError::TableFull => {
            format!("{disk} has {MAX_VOLUMES} volumes, and no more fit; remove one first")
        }
        CreateError::Empty => {
            "a volume cannot be empty; give --size, for example --size 512M".into()
        }
        CreateError::NoRoom(0) => format!("{disk} has no space left; remove a volume first"),
        CreateError::NoRoom(sectors) => format!(
            "{disk} has no space for it; the longest free run is {} MiB",
            sectors / UNIT_SECTORS
        ),
    })
}

pub fn list(path: &Path) -> Result<Done> {
    let disk = open_disk(path, Access::Read)?;
    let (table, condition) = disk
        .inspect_table()
        .map_err(|it| table_error(&disk, it.into()))?;
    if condition == Condition::MaybeOutdated {
        print_notes([format!(
            "this table may lack the last change, so no board uses it; `hearth volume repair-table {}` accepts it",
            path.display()
        )]);
    }
    let whole = Table::whole_copies(&disk.copies()?);
    Ok(Done::List(VolumeList::new(&disk, &table, whole)))
}

pub fn repair_table(path: &Path) -> Result<Done> {
    let disk = open_disk(path, Access::Write)?;
    let (mut table, condition) = disk
        .inspect_table()
        .map_err(|it| table_error(&disk, it.into()))?;
    if condition == Condition::MaybeOutdated {
        // A volume may be back at its former place, and must not pass for an in-sync replica there.
        for volume in table.volumes() {
            clear_replica_metadata(&disk, &table, volume.name())?;
        }
    }
    if condition != Condition::Paired {
        disk.commit(&mut table)?;
    }
    Ok(Done::List(VolumeList::new(&disk, &table, 2)))
}

pub fn remove(path: &Path, name: &Label) -> Result<Done> {
    let disk = open_disk(path, Access::Write)?;
    let mut table = disk.table().map_err(|it| table_error(&disk, it.into()))?;
    let volume = find(path, &table, name)?.clone();
    table.remove(name);
    disk.commit(&mut table)?;
    Ok(Done::Removed(VolumeReport::new(path, &volume)))
}

pub fn import(path: &Path, name: &Label, image: &Path) -> Result<Done> {
    let disk = open_disk(path, Access::Write)?;
    let table = disk.table().map_err(|it| table_error(&disk, it.into()))?;
    let volume = find(path, &table, name)?;
    let mut image = open_image(image)?;
    let room = length(volume.extent());
    if image.length() > room {
        let (image, room) = (Size(image.length()), Size(room));
        let what = format!("the image has {image}, and volume {name} {room}; make a larger volume");
        return Err(Code::NoSpace.error(what));
    }
    clear_replica_metadata(&disk, &table, name)?;
    checksums::erase(&disk, &table, volume)?;
    bytes::fill(&disk, volume.extent(), Some(&mut image))?;
    Ok(Done::Imported(VolumeReport::new(path, volume)))
}

pub fn export(path: &Path, name: &Label, image: &Path, force: bool, salvage: bool) -> Result<Done> {
    let disk = open_disk(path, Access::Read)?;
    let table = disk.table().map_err(|it| table_error(&disk, it.into()))?;
    let volume = find(path, &table, name)?;
    refuse_existing(image, force).map_err(|it| Error::from(it).with_code(Code::AlreadyExists))?;
    let mut cache = EMPTY_CACHE;
    let mut sums = DiskSums::new(&disk, &table, &mut cache);
    let is_stamped = sums
        .as_mut()
        .map_or(Ok(false), |it| it.is_stamped(volume))?;
    let mark = read_replica_metadata(&disk)
        .find(name)
        .and_then(|it| ReplicaMetadata::read(it));
    let is_replica = mark.is_some_and(|it| it.name != 0 && it.members.iter().count() > 1);
    let sums = sums.filter(|_| is_stamped || is_replica);
    // Any power cut leaves a replica with stale checksums, which cannot be told from damage without another copy.
    let on_damage = match (salvage, is_replica) {
        (true, _) => OnDamage::Salvage,
        (false, true) => OnDamage::Warn,
        (false, false) => OnDamage::Refuse,
    };
    let damaged = bytes::export(&disk, volume, (sums, on_damage), image)?;
    Ok(Done::Exported(
        VolumeReport::new(path, volume).with_damage(damaged),
    ))
}

fn open_disk(path: &Path, access: Access) -> Result<Disk> {
    Disk::open(path, access, VolumeRegion::Found).map_err(|it| open_error(path, it.into()))
}

/// Tells a missing file from one that cannot be used.
fn open_error(path: &Path, error: Error) -> Error {
    match path.try_exists() {
        Ok(false) => error.with_code(Code::NotFound),
        _ => error,
    }
}

/// Gives a failure to read the volume table the code for the table's condition.
fn table_error(disk: &Disk, error: Error) -> Error {
    let Ok(copies) = disk.copies() else {
        return error;
    };
    error.with_code(match Table::inspect(&copies, disk.sectors()) {
        Err(TableError::None) => Code::File,
        Err(TableError::Version(_)) => Code::Unsupported,
        _ => Code::Damaged,
    })
}

/// Opens an image, and prints any remark about it.
fn open_image(path: &Path) -> Result<DiskImage> {
    let image = DiskImage::open(path).map_err(|it| open_error(path, it.into()))?;
    print_notes(image.note());
    Ok(image)
}

fn find<'a>(path: &Path, table: &'a Table, name: &Label) -> Result<&'a Volume> {
    table.find(name).ok_or_else(|| {
        let disk = path.display();
        let names: Vec<_> = table
            .volumes()
            .iter()
            .map(|it| it.name().as_str())
            .collect();
        Code::NotFound.error(match names.is_empty() {
            true => format!("{disk} has no volume {name}; it has none at all"),
            false => format!("{disk} has no volume {name}; it has: {}", names.join(", ")),
        })
    })
}

/// Bytes of an extent.
fn length(extent: Extent) -> u64 {
    extent.sectors() * SECTOR_BYTES
}

#[cfg(test)]
mod tests {
    use super::Size;

    #[test]
    fn sizes_have_units() {
        for (text, bytes) in [
            ("1", 1),
            ("512M", 512 << 20),
            ("8G", 8 << 30),
            ("3 KiB", 3072),
            ("1T", 1 << 40),
            ("1.5G", 3 << 29),
            ("8gb", 8 << 30),
        ] {
            assert_eq!(Size::parse(text), Ok(bytes), "{text}");
        }
        for text in [
            "",
            "0",
            "M",
            "-1",
            "1X",
            "99999999999999999999",
            "99999999T",
        ] {
            assert!(Size::parse(text).is_err(), "{text}");
        }
    }
}
