//! All that the offline commands can do with a disk that has extents: list it, export its volumes, and convert it.

use std::path::{Path, PathBuf};

use hearth_client::{Code, Error, Result};
use hearth_common::progress::Bar;
use hearth_convert::extents::ExtentDisk;
use hearth_convert::extents::table::{Condition, TableError};
use hearth_pack::disk::{Access, Disk};
use hearth_pack::{Conversion, Size, print_notes};
use storage::VolumeName;

use super::answer::{Done, VolumeList, VolumeReport};
use super::bytes::{self, ExportFile, length};
use super::inputs::{ExportOptions, no_volume, open_disk};
use super::prepare;

const OUTDATED: &str = "one copy of the table is damaged, and the other may lack the last change";
const INTACT: &str = "its data is accepted as it is. If other boards have copies, these differ: export it first \
                      with --salvage, stop its guest as soon as the cluster is back, and run `hearth volume force \
                      GUEST --board BOARD` with this board";
const DAMAGED: &str =
    "they read as I/O errors until they are overwritten, or repaired from another copy";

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

/// What the owner says about the volumes that fail their checksums, by their names.
pub struct Verdicts<'a> {
    /// Their data is right.
    pub intact: &'a [String],
    /// Their checksums are right.
    pub damaged: &'a [String],
}

impl Verdicts<'_> {
    /// Checks the volumes, and tells the `conversion` which data to accept. Returns a step for each that fails.
    ///
    /// # Errors
    /// Such a volume has no verdict or both, or a verdict is for another volume.
    fn apply(&self, conversion: &mut Conversion) -> Result<Vec<String>> {
        let mismatches = conversion.find_mismatches();
        let fails = |name: &str| mismatches.iter().any(|it| it.volume.as_str() == name);
        if let Some(name) = self.intact.iter().chain(self.damaged).find(|it| !fails(it)) {
            return Err(Code::InvalidRequest.error(format!(
                "no volume named {name} fails its checksums; leave it out of --intact and --damaged"
            )));
        }
        let (mut steps, mut undecided) = (Vec::new(), Vec::new());
        for mismatch in &mismatches {
            let is_in = |names: &[String]| names.iter().any(|it| it == mismatch.volume.as_str());
            match (is_in(self.intact), is_in(self.damaged)) {
                (true, false) => {
                    conversion.accept_data(mismatch);
                    steps.push(format!("{mismatch}: {INTACT}"));
                }
                (false, true) => steps.push(format!("{mismatch}: {DAMAGED}")),
                _ => undecided.push(mismatch.to_string()),
            }
        }
        if undecided.is_empty() {
            return Ok(steps);
        }
        Err(Code::Damaged.error(format!(
            "{}. Nothing was changed. For each such volume, add either `--intact VOLUME` if a standalone board wrote \
             to it or it had just become local, or `--damaged VOLUME` if not. `hearth volume export --salvage` lets \
             you inspect it first",
            undecided.join("; ")
        )))
    }
}

/// A conversion that has passed all checks. It keeps its disks locked.
pub struct ConversionPlan {
    conversion: Conversion,
    destination: Destination,
    /// What becomes of each volume that fails its checksums.
    mismatch_steps: Vec<String>,
}

impl ConversionPlan {
    /// Plans to convert the disk at `path`, by a copy on the disk `to` if that is given. `force` lets that one hold
    /// anything. Returns `None` if the first has a pool already.
    pub fn new(
        path: &Path,
        to: Option<&Path>,
        force: bool,
        verdicts: &Verdicts<'_>,
    ) -> Result<Option<Self>> {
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
        let mut conversion = Conversion::new(disk, extents);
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
        let mismatch_steps = verdicts.apply(&mut conversion)?;
        Ok(Some(Self {
            conversion,
            destination,
            mismatch_steps,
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
        steps.extend_from_slice(&self.mismatch_steps);
        if matches!(
            self.destination,
            Destination::InPlace | Destination::Replacement
        ) {
            steps.push("this cannot be undone".into());
        }
        Ok(steps)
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
