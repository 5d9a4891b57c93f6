//! All that the offline commands can do with a disk that has extents: list it, export its volumes, and convert it.

use std::path::{Path, PathBuf};

use el2_hyp::volume::SECTOR_BYTES;
use hearth_client::{Code, Error, Result};
use hearth_common::progress::Bar;
use hearth_convert::extents::ExtentDisk;
use hearth_convert::extents::table::{Condition, TableError};
use hearth_pack::disk::{Access, Disk};
use hearth_pack::{Conversion, Size, print_notes};
use storage::{BLOCK_BYTES, VolumeName};

use super::answer::{Done, VolumeList, VolumeReport};
use super::bytes::{self, ExportFile, length};
use super::inputs::{ExportOptions, no_volume, open_disk};
use super::prepare;

const OUTDATED: &str = "one copy of the table is damaged, and the other may lack the last change";

/// Reads a disk that has no pool.
fn read(disk: &Disk) -> Result<ExtentDisk> {
    disk.extents().map_err(|error| {
        Error::from(disk.unusable(error)).with_code(match error {
            TableError::None => Code::File,
            TableError::Version(_) => Code::Unsupported,
            _ => Code::Damaged,
        })
    })
}

/// The error of a command that needs a pool, on a disk without one.
pub fn needs_pool(disk: &Disk) -> Error {
    let shown = disk.path().display();
    read(disk).err().unwrap_or_else(|| {
        Code::Unsupported.error(format!(
            "{shown} has extents, the format before pools, whose volumes can only be listed and exported. Run `hearth \
             volume convert {shown}` first"
        ))
    })
}

pub fn list(disk: &Disk) -> Result<VolumeList> {
    let extents = read(disk)?;
    print_notes((extents.condition == Condition::MaybeOutdated).then_some(OUTDATED));
    Ok(VolumeList::of_extents(disk, &extents))
}

pub fn export(disk: &Disk, name: &VolumeName, options: &ExportOptions<'_>) -> Result<Done> {
    let extents = read(disk)?;
    let volumes = extents.table.volumes();
    let names = Vec::from_iter(volumes.iter().map(|it| it.name().as_str()));
    let entry = names.iter().position(|it| *it == name.as_str());
    let entry = entry.ok_or_else(|| no_volume(disk.path(), name, &names))?;
    let (volume, total) = (&volumes[entry], length(volumes[entry].extent()));
    let mut report = VolumeReport::new(disk.path(), volume);
    if extents.condition == Condition::MaybeOutdated {
        if !options.salvage {
            return Err(Code::Damaged.error(format!(
                "{OUTDATED}; --salvage exports the volume where that one has it"
            )));
        }
        report.problems.push(OUTDATED.into());
    }
    let (mut file, bar) = (
        ExportFile::create(options.file, total)?,
        Bar::new("reading"),
    );
    extents.read_volume(&mut disk.device(), entry, &mut |segment| {
        let mismatch = segment
            .mismatches
            .first()
            .filter(|_| !extents.is_replica(volume));
        if let Some(first) = segment
            .unreadable
            .first()
            .or(mismatch)
            .filter(|_| !options.salvage)
        {
            return Err(bytes::damaged(name, *first));
        }
        report
            .damaged_blocks
            .extend(segment.mismatches.iter().chain(&segment.unreadable));
        bar.show_part(segment.offset, total);
        file.write(segment.offset, segment.bytes)
    })?;
    file.finish()?;
    report.damaged_blocks.sort_unstable();
    Ok(Done::Exported(report))
}

/// Where the pool of a conversion goes.
enum Destination {
    InPlace,
    /// To a larger image file, which replaces the old one.
    Replacement,
    NewFile(PathBuf),
    Disk(Disk),
}

/// A conversion that has passed all checks. It keeps its disks locked.
pub struct ConversionPlan {
    conversion: Conversion,
    destination: Destination,
}

impl ConversionPlan {
    /// Plans to convert the disk at `path`, by a copy on the disk `to` if that is given. `force` lets that one hold
    /// anything. Returns `None` if the first has a pool already.
    pub fn new(path: &Path, to: Option<&Path>, force: bool) -> Result<Option<Self>> {
        // This has to be known first, since closing a second descriptor of the disk would give up its lock.
        if to.is_some_and(|it| is_same_disk(path, it)) {
            return Err(Code::InvalidRequest
                .error("--to names the disk itself; name another one, or leave it out"));
        }
        let disk = open_disk(path, Access::Write)?;
        if disk.pool_label().is_some() {
            return Ok(None);
        }
        let extents = read(&disk)?;
        let conversion = Conversion::new(disk, extents);
        let destination = match (to, conversion.obstacle()) {
            (Some(to), _) if !to.exists() => Destination::NewFile(to.into()),
            (Some(to), _) => Destination::Disk(open_target(&conversion, to, force)?),
            (None, None) => Destination::InPlace,
            (None, Some(_)) if path.is_file() => Destination::Replacement,
            (None, Some(why)) => {
                let (shown, least) = (path.display(), Size(conversion.target_bytes(0)?));
                return Err(Code::NoSpace.error(format!(
                    "{shown} cannot be converted in place: {why}. Add --to with a second disk of at least {least}, or \
                     with a new file"
                )));
            }
        };
        Ok(Some(Self {
            conversion,
            destination,
        }))
    }

    /// What it does, a line each.
    pub fn steps(&self) -> Result<Vec<String>> {
        let (conversion, disk) = (&self.conversion, self.conversion.disk().path().display());
        let mut steps = vec![match &self.destination {
            Destination::InPlace => format!(
                "{disk} gets a pool, which takes up to {} of its free space; its volumes stay in place",
                Size(conversion.needed_bytes())
            ),
            Destination::Replacement => format!(
                "{disk} is replaced by a larger copy that has its volumes and its journal in a pool of {}",
                Size(conversion.equivalent_bytes()?)
            ),
            Destination::NewFile(to) => {
                format!("{disk} is copied to {}, which gets a pool", to.display())
            }
            Destination::Disk(to) => format!(
                "the volumes and the journal of {disk} are copied to a new pool on {}; what that holds now is lost",
                to.path().display()
            ),
        }];
        if conversion.may_be_outdated() {
            steps.push(format!(
                "{OUTDATED}: a volume that was created, grown or restored last may be missing or show old data. \
                 Replicated volumes are resynced from another copy"
            ));
        }
        steps.extend(self.mismatches());
        if matches!(
            self.destination,
            Destination::InPlace | Destination::Replacement
        ) {
            steps.push("this cannot be undone".into());
        }
        Ok(steps)
    }

    /// Reads the volumes: a standalone board writes without updating checksums, and a pool withholds such blocks.
    fn mismatches(&self) -> Vec<String> {
        let (disk, extents) = (self.conversion.disk(), self.conversion.extents());
        let (bar, mut lines) = (Bar::new("checking"), Vec::new());
        for (entry, volume) in extents.table.volumes().iter().enumerate() {
            let mut blocks = 0;
            let Ok(()) = extents.read_volume(&mut disk.device(), entry, &mut |segment| {
                blocks += segment.mismatches.len();
                bar.show_part(segment.offset, volume.extent().sectors() * SECTOR_BYTES);
                Ok::<_, std::convert::Infallible>(())
            });
            if blocks > 0 {
                lines.push(format!(
                    "{} of volume {} fail their checksums, and will read as I/O errors. If a standalone board wrote \
                     them, they are sound: `export --salvage` the volume, and `import` it after the conversion",
                    Size((blocks * BLOCK_BYTES) as u64),
                    volume.name()
                ));
            }
        }
        lines
    }

    pub fn execute(self) -> Result<Done> {
        let (conversion, own) = (&self.conversion, self.conversion.disk().path());
        let converted = match &self.destination {
            Destination::InPlace => conversion.in_place().map(|()| own),
            Destination::Replacement => conversion.replace_file().map(|()| own),
            Destination::NewFile(to) => conversion.copy_to_new_file(to).map(|()| to.as_path()),
            Destination::Disk(to) => conversion.copy_to(to).map(|()| to.path()),
        }?;
        prepare::list(&open_disk(converted, Access::Read)?).map(Done::Converted)
    }
}

/// Opens the disk that is to take a copy.
fn open_target(conversion: &Conversion, path: &Path, force: bool) -> Result<Disk> {
    let target = open_disk(path, Access::Write)?;
    // The SD card of `hearth flash` has a label, but no pool until its first boot.
    if !force && !target.pool_label().is_some_and(|it| it.is_blank()) {
        prepare::check_empty(&target)?;
    }
    let least = conversion.target_bytes(0)?;
    if target.bytes() < least {
        let (shown, least) = (path.display(), Size(least));
        return Err(Code::NoSpace.error(format!(
            "{shown} is too small for these volumes; use a disk of at least {least}"
        )));
    }
    Ok(target)
}

/// True for two names of one file or device, and for a device and one of its partitions.
fn is_same_disk(one: &Path, other: &Path) -> bool {
    use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
    let (Ok(one), Ok(other)) = (one.metadata(), other.metadata()) else {
        return false;
    };
    // A partition's folder lies in that of its disk.
    let folder = |it: &std::fs::Metadata| {
        let (major, minor) = (rustix::fs::major(it.rdev()), rustix::fs::minor(it.rdev()));
        let link = PathBuf::from(format!("/sys/dev/block/{major}:{minor}"));
        it.file_type()
            .is_block_device()
            .then(|| link.canonicalize().unwrap_or(link))
    };
    match (folder(&one), folder(&other)) {
        (Some(one), Some(other)) => one.starts_with(&other) || other.starts_with(&one),
        _ => (one.dev(), one.ino()) == (other.dev(), other.ino()),
    }
}
