//! The offline commands on a disk with extents. Each writes contents first and the table last, so that a crash does the
//! least harm.

mod checksums;

use std::path::Path;

use cluster_proto::replication::ReplicaMetadata;
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use hearth_client::{Code, Error, Result};
use hearth_convert::extents::checksums::BLOCK_BYTES;
use hearth_convert::extents::metadata::{self, MetadataTable, REGION_BYTES};
use hearth_convert::extents::table::{
    Condition, CreateError, MAX_VOLUMES, Table, TableError, UNIT_SECTORS, Volume,
};
use hearth_pack::disk::Disk;
use hearth_pack::{DiskFormat, print_notes};
use storage::VolumeName;

use super::answer::{CheckReport, Done, VolumeList, VolumeReport};
use super::bytes::{self, Contents, OnDamage, length};
use super::inputs::{ExportOptions, NewVolume, name_taken, no_volume, open_image_for};
use checksums::{Cache, DiskSums, EMPTY_CACHE};

/// Reads both copies of the replica metadata.
pub fn read_replica_metadata(disk: &Disk) -> MetadataTable {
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
fn clear_replica_metadata(disk: &Disk, table: &Table, name: &VolumeName) -> Result<()> {
    let marks = read_replica_metadata(disk);
    let replica =
        |name: &VolumeName| ReplicaMetadata::read(marks.find(name)?).map(|mark| mark.name);
    let own = replica(name).filter(|replica| *replica != 0);
    let others = table.volumes().iter().map(|it| it.name());
    let others = others.filter(|it| own.is_some() && replica(it) == own);
    let sectors = others.chain([name]).filter_map(|it| marks.places(it));
    for sector in sectors.flatten() {
        disk.write(sector.0 * SECTOR_BYTES, &[0; SECTOR_BYTES as usize])?;
    }
    Ok(disk.sync()?)
}

pub fn create(disk: &Disk, new: &NewVolume<'_>) -> Result<Done> {
    let (path, name, mut table) = (disk.path(), new.name, table(disk)?);
    let (mut image, size) = new.contents()?;
    let sectors = size.div_ceil(SECTOR_BYTES);
    let made = table.create(name.clone(), sectors, new.is_read_only);
    let volume = made
        .map_err(|error| cannot_create(path, name, error))?
        .clone();
    checksums::erase(disk, &table, &volume)?;
    bytes::fill(disk, volume.extent(), image.as_mut())?;
    clear_replica_metadata(disk, &table, name)?;
    disk.commit(&mut table)?;
    Ok(Done::Created(VolumeReport::new(path, &volume)))
}

fn cannot_create(path: &Path, name: &VolumeName, error: CreateError) -> Error {
    let disk = path.display();
    Code::NoSpace.error(match error {
        CreateError::NameTaken => return name_taken(path, name),
        CreateError::Empty => {
            let why = "a volume cannot be empty; give --size, for example --size 512M";
            return Code::InvalidRequest.error(why);
        }
        CreateError::TableFull => {
            format!("{disk} has {MAX_VOLUMES} volumes, and no more fit; remove one first")
        }
        CreateError::NoRoom(0) => format!("{disk} has no space left; remove a volume first"),
        CreateError::NoRoom(sectors) => format!(
            "{disk} has no space for it; the longest free run is {} MiB",
            sectors / UNIT_SECTORS
        ),
    })
}

pub fn list(disk: &Disk) -> Result<VolumeList> {
    let path = disk.path();
    let (table, condition) = disk.inspect_table().map_err(|it| table_error(disk, it))?;
    if condition == Condition::MaybeOutdated {
        print_notes([format!(
            "this table may lack the last change, so no board uses it; `hearth volume repair-table {}` accepts it",
            path.display()
        )]);
    }
    let whole = Table::whole_copies(&disk.copies()?);
    Ok(VolumeList::new(disk, &table, whole))
}

pub fn repair_table(disk: &Disk) -> Result<Done> {
    let (mut table, condition) = disk.inspect_table().map_err(|it| table_error(disk, it))?;
    if condition == Condition::MaybeOutdated {
        // A volume may be back at its former place, and must not pass for an in-sync replica there.
        for volume in table.volumes() {
            clear_replica_metadata(disk, &table, volume.name())?;
        }
    }
    if condition != Condition::Paired {
        disk.commit(&mut table)?;
    }
    Ok(Done::List(VolumeList::new(disk, &table, 2)))
}

pub fn remove(disk: &Disk, name: &VolumeName) -> Result<Done> {
    let path = disk.path();
    let mut table = table(disk)?;
    let volume = find(path, &table, name)?.clone();
    table.remove(name);
    disk.commit(&mut table)?;
    Ok(Done::Removed(VolumeReport::new(path, &volume)))
}

pub fn import(disk: &Disk, name: &VolumeName, image: &hearth_pack::ImageSource) -> Result<Done> {
    let path = disk.path();
    let table = table(disk)?;
    let volume = find(path, &table, name)?;
    let mut image = open_image_for(image, name, length(volume.extent()))?;
    // An image that cannot be read to its end must fail while the old contents still exist.
    bytes::for_each_data_chunk(&mut image, "checking", |_, _| Ok(()))?;
    clear_replica_metadata(disk, &table, name)?;
    checksums::erase(disk, &table, volume)?;
    bytes::fill(disk, volume.extent(), Some(&mut image))?;
    Ok(Done::Imported(VolumeReport::new(path, volume)))
}

/// A volume's bytes, with its checksums if they count.
struct ExtentContents<'a> {
    disk: &'a Disk,
    extent: Extent,
    sums: Option<DiskSums<'a>>,
    on_damage: OnDamage,
}

impl<'a> ExtentContents<'a> {
    fn new(
        disk: &'a Disk,
        table: &Table,
        volume: &Volume,
        cache: &'a mut Cache,
        salvage: bool,
    ) -> Result<Self> {
        let mut sums = DiskSums::new(disk, table, cache);
        let is_stamped = sums
            .as_mut()
            .map_or(Ok(false), |it| it.is_stamped(volume))?;
        let mark = read_replica_metadata(disk)
            .find(volume.name())
            .and_then(|it| ReplicaMetadata::read(it));
        let is_replica = mark.is_some_and(|it| it.name != 0 && it.members.iter().count() > 1);
        // Any power cut leaves a replica with stale checksums, which cannot be told from damage without another copy.
        let on_damage = match (salvage, is_replica) {
            (true, _) => OnDamage::Salvage,
            (false, true) => OnDamage::Warn,
            (false, false) => OnDamage::Refuse,
        };
        Ok(Self {
            disk,
            extent: volume.extent(),
            sums: sums.filter(|_| is_stamped || is_replica),
            on_damage,
        })
    }
}

impl Contents for ExtentContents<'_> {
    fn length(&self) -> u64 {
        length(self.extent)
    }

    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> Result<Vec<u64>> {
        let (start, mut damaged) = (self.extent.first().0 * SECTOR_BYTES + offset, Vec::new());
        if self.on_damage == OnDamage::Salvage {
            let unreadable = bytes::read_salvaging(self.disk, start, bytes);
            let offset_of = |index: usize| offset + (index * BLOCK_BYTES) as u64;
            damaged.extend(unreadable.into_iter().map(offset_of));
        } else {
            self.disk.read(start, bytes)?;
        }
        if let Some(sums) = &mut self.sums {
            damaged.extend(sums.mismatches(self.extent, offset, bytes)?);
        }
        Ok(damaged)
    }
}

pub fn export(disk: &Disk, name: &VolumeName, options: &ExportOptions<'_>) -> Result<Done> {
    let (path, table, mut cache) = (disk.path(), table(disk)?, EMPTY_CACHE);
    let volume = find(path, &table, name)?;
    let mut contents = ExtentContents::new(disk, &table, volume, &mut cache, options.salvage)?;
    let on_damage = contents.on_damage;
    let mut report = VolumeReport::new(path, volume);
    report.damaged_blocks = bytes::export(&mut contents, name, on_damage, options.file)?;
    Ok(Done::Exported(report))
}

pub fn check(disk: &Disk) -> Result<CheckReport> {
    let (table, mut cache) = (table(disk)?, EMPTY_CACHE);
    let mut report = CheckReport::new(disk, DiskFormat::Extents);
    if Table::whole_copies(&disk.copies()?) < 2 {
        report
            .problems
            .push("one copy of the table is bad, which the next boot repairs".into());
    }
    for volume in table.volumes() {
        let mut contents = ExtentContents::new(disk, &table, volume, &mut cache, true)?;
        if contents.sums.is_none() {
            report.unverified_bytes += contents.length();
        }
        report.add(volume.name().as_str(), bytes::check(&mut contents)?);
    }
    Ok(report)
}

/// Counts the blocks of a volume that fail their checksums or cannot be read. One without checksums is not read.
pub fn count_mismatches(disk: &Disk, table: &Table, volume: &Volume) -> Result<usize> {
    let mut cache = EMPTY_CACHE;
    let mut contents = ExtentContents::new(disk, table, volume, &mut cache, true)?;
    match contents.sums {
        Some(_) => Ok(bytes::check(&mut contents)?.len()),
        None => Ok(0),
    }
}

/// The volume table, if it is known to be current.
pub fn table(disk: &Disk) -> Result<Table> {
    disk.table().map_err(|it| table_error(disk, it))
}

/// Gives a failure to read the volume table the code for the table's condition.
fn table_error(disk: &Disk, error: impl Into<Error>) -> Error {
    let error = error.into();
    let Ok(copies) = disk.copies() else {
        return error;
    };
    error.with_code(match Table::inspect(&copies, disk.sectors()) {
        Err(TableError::None) => Code::File,
        Err(TableError::Version(_)) => Code::Unsupported,
        _ => Code::Damaged,
    })
}

fn find<'a>(path: &Path, table: &'a Table, name: &VolumeName) -> Result<&'a Volume> {
    let names = table.volumes().iter().map(|it| it.name().as_str());
    let missing = || no_volume(path, name, &Vec::from_iter(names));
    table.find(name).ok_or_else(missing)
}
