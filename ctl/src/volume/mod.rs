//! `hearth volume`: volumes on boards' disks: of a cluster that runs ([`crate::cluster::volumes`]), or on any machine
//! that has the disk or an image of it.
//!
//! The table is read and written by the board's own code, [`el2_hyp::volume::table`]; [`Disk`] brings its bytes from
//! and to a file or block device, and [`bytes`] those of volumes. Each command changes the disk in the order in which a
//! crash does least: bytes first, the table last.

mod answer;
mod bytes;
mod checksums;

use std::path::{Path, PathBuf};

use cluster_proto::limits::REPLICAS;
use cluster_proto::replication::ReplicaMetadata;
use el2_hyp::volume::metadata::{self, MetadataTable, REGION_BYTES};
use el2_hyp::volume::table::{
    Condition, CreateError, JOURNAL_SECTORS, JOURNAL_START, MAX_VOLUMES, MIN_DISK_SECTORS, Table,
    UNIT_SECTORS, Volume,
};
use el2_hyp::volume::{Extent, Label, SECTOR_BYTES};
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_common::whole::refuse_existing;
use hearth_pack::disk::{Access, Disk, VolumeRegion};
use hearth_pack::{DiskImage, Size, print_notes};

use crate::cluster::reach::Target;
use crate::cluster::volumes::{self, backup, compare, copies, grow};
use crate::cluster::{force, relocate};
use answer::{Done, VolumeList, VolumeReport};
use bytes::OnDamage;
use checksums::{DiskSums, EMPTY_CACHE};

/// Make and list the volumes on boards' disks, and choose the copy from which a guest goes on.
#[derive(clap::Args)]
#[command(after_long_help = long_help())]
pub struct Arguments {
    #[command(subcommand)]
    verb: Command,
}

fn long_help() -> String {
    format!("{ABOUT}\n\n{EXIT_CODES}")
}

const ABOUT: &str = "\
A guest of cluster.toml has a volume as a disk by
  [[guest.disk]]
  volume = \"web-data\"
and with copies = 2 or 3 below it on so many boards, each of which needs a volume of that name and size.

Without a DISK the verbs are for the boards of a cluster that runs. With one they work on that disk alone, while its board is off.

DISK is a raw image file or a block device. If it has partitions, the volumes are in the first one of type da
(Non-FS data), and the others stay as they are. Sizes are bytes, or have one of the letters K, M, G, T behind them
(1024 bytes, and so on). A volume's size is rounded up to whole MiB.";

#[derive(clap::Subcommand)]
enum Command {
    /// Make a disk ready for volumes: a new image file, or a file or block device that exists.
    Init {
        /// The disk.
        disk: PathBuf,
        /// Make a new image file of this size. It takes space only as it is written.
        #[arg(long, value_parser = Size::parse)]
        size: Option<u64>,
        /// Go on even though the disk is not empty. Its volumes, or whatever begins there, are lost; all partitions
        /// too, if none of them is for volumes.
        #[arg(long)]
        force: bool,
        /// Take the whole disk even though it has a partition for volumes. All partitions are lost.
        #[arg(long, conflicts_with = "size")]
        whole: bool,
    },
    /// Make a volume. It holds zeros, or what an image holds and zeros behind.
    Create {
        /// The disk, if its board is off; or else the volume's name.
        #[arg(value_name = "DISK|NAME")]
        first: PathBuf,
        /// What it is to be called on that disk: lower-case letters, digits and hyphens, up to 63.
        #[arg(value_parser = parse_name)]
        name: Option<Label>,
        /// Its size; if left out, the image's.
        #[arg(long, value_parser = Size::parse, required_unless_present = "from")]
        size: Option<u64>,
        /// An image to fill it with, raw or qcow2.
        #[arg(long, value_name = "IMAGE")]
        from: Option<PathBuf>,
        /// Guests may only read it.
        #[arg(long)]
        read_only: bool,
        /// On so many boards: those of its guest, or else the first that have room.
        #[arg(long, conflicts_with = "boards", value_parser = clap::value_parser!(u8).range(1..=REPLICAS as i64))]
        copies: Option<u8>,
        #[command(flatten)]
        on: OnBoards,
    },
    /// List the volumes.
    List {
        /// The disk, if its board is off.
        disk: Option<PathBuf>,
        #[command(flatten)]
        reach: Target,
    },
    /// Remove a volume. Its bytes stay until their room is used again.
    #[command(visible_alias = "delete")]
    Remove {
        /// The disk, if its board is off; or else the volume.
        #[arg(value_name = "DISK|NAME")]
        first: PathBuf,
        /// The volume on that disk.
        #[arg(value_parser = parse_name)]
        name: Option<Label>,
        /// Do not ask. Without a disk it is asked for, since a cluster's volumes may be in several hands.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        on: OnBoards,
    },
    /// Replace what a volume holds by what an image holds, and zeros behind.
    Import {
        /// The disk, if its board is off; or else the volume, which no guest may have.
        #[arg(value_name = "DISK|NAME")]
        first: PathBuf,
        /// The volume on that disk; or else the image, raw or qcow2.
        #[arg(value_name = "NAME|IMAGE")]
        second: PathBuf,
        /// The image, behind a disk and a volume.
        image: Option<PathBuf>,
        /// Do not ask. Without a disk it is asked for, since a cluster's volumes may be in several hands.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        on: OnBoards,
    },
    /// Copy what a volume holds to a new image file.
    Export {
        /// The disk, if its board is off; or else the volume, to which no guest may write meanwhile.
        #[arg(value_name = "DISK|NAME")]
        first: PathBuf,
        /// The volume on that disk; or else the file to make.
        #[arg(value_name = "NAME|IMAGE")]
        second: PathBuf,
        /// The file to make, behind a disk and a volume.
        image: Option<PathBuf>,
        /// Replace the file if it exists.
        #[arg(long)]
        force: bool,
        /// Write the file even if blocks are damaged, and list them. Exit code 1: there are some.
        #[arg(long)]
        salvage: bool,
        #[command(flatten)]
        on: OnBoards,
    },
    /// Make a volume that holds what another one holds at this moment, on the same disk, while its guest writes.
    Snapshot {
        /// The volume.
        #[arg(value_parser = parse_name)]
        name: Label,
        /// What the copy is to be called.
        #[arg(value_parser = parse_name)]
        new: Label,
        #[command(flatten)]
        on: OnBoards,
    },
    /// Compare the copies of a volume while its guest runs, and mend other boards' where checksums show them to be
    /// wrong. Exit code 1: they differed.
    Check {
        /// The volume. All others that its guest has on several boards are compared, too.
        #[arg(value_parser = parse_name)]
        name: Label,
        /// Also make what differs and has no checksum as it is on the board where the guest runs.
        #[arg(long)]
        mend: bool,
        #[command(flatten)]
        reach: Target,
    },
    /// Make a volume larger, while its guest is stopped. It holds zeros behind what it held.
    ///
    /// Other copies are made the same as one of them afterwards, so `hearth volume check` them before the guest is
    /// stopped.
    Grow {
        /// The volume.
        #[arg(value_parser = parse_name)]
        name: Label,
        /// Its size from now on. Where there is no room behind it, it is copied, and the disk needs room for all of
        /// that.
        #[arg(long, value_parser = Size::parse)]
        size: u64,
        #[command(flatten)]
        on: OnBoards,
    },
    /// Write both copies of a disk's table of volumes from the one that is whole, while its board is off.
    ///
    /// A board does this by itself when it boots, unless the damaged copy may have held a later change. Then look at
    /// `hearth volume list DISK` first: a volume that was made, grown or restored last may be missing or show old data.
    /// Replicated volumes are resynced from another copy afterwards.
    RepairTable {
        /// The disk.
        disk: PathBuf,
    },
    Copies(copies::Arguments),
    Move(relocate::Arguments),
    Force(force::Arguments),
}

/// On which boards of a cluster that runs.
#[derive(clap::Args)]
struct OnBoards {
    /// On which board's disk; may be given several times. Otherwise where the volume's guest is to have it, or has it.
    #[arg(long = "board", value_name = "BOARD", value_delimiter = ',')]
    boards: Vec<String>,
    #[command(flatten)]
    reach: Target,
}

/// The disk, if one is named, and the volume.
fn named<'a>(first: &'a Path, name: Option<&Label>) -> (Option<&'a Path>, Label) {
    if let Some(name) = name {
        return (Some(first), name.clone());
    }
    let text = first.to_str().unwrap_or_default();
    let name = parse_name(text).unwrap_or_else(|why| {
        usage_error(&format!("{text:?} is no name for a volume of a cluster that runs: {why}. On a disk whose board is off, the name comes behind the disk"))
    });
    (None, name)
}

/// The same in front of a file.
fn named_file<'a>(
    first: &'a Path,
    second: &'a Path,
    third: Option<&'a Path>,
) -> (Option<&'a Path>, Label, &'a Path) {
    let Some(file) = third else {
        return (None, named(first, None).1, second);
    };
    let name = parse_name(second.to_str().unwrap_or_default());
    let name =
        name.unwrap_or_else(|why| usage_error(&format!("{second:?} is no volume's name: {why}")));
    (Some(first), name, file)
}

/// Ends the program: what was typed makes no sense.
fn usage_error(why: &str) -> ! {
    clap::Error::raw(clap::error::ErrorKind::ValueValidation, format!("{why}\n")).exit()
}

/// Whoever puts a board where the disk belongs means one that runs.
fn existing_disk(disk: &Path) -> Result<&Path, Failure> {
    let name = disk.to_str().and_then(Label::new);
    match name.filter(|_| !disk.exists()) {
        Some(name) => Err(Failure::Trouble(format!(
            "there is no disk {name}; on a board of that name, in a cluster that runs: `hearth volume list`, and `--board {name}` for the other verbs"
        ))),
        None => Ok(disk),
    }
}

/// An option that does not go together with a disk, or without one.
fn misplaced(option: &str, with_disk: bool) -> ! {
    usage_error(&match with_disk {
        true => format!("{option} is for the boards of a cluster that runs: leave out the disk"),
        false => format!(
            "{option} works only on a disk whose board is off: `hearth volume create DISK NAME {option} …`"
        ),
    })
}

pub(crate) fn parse_name(text: &str) -> Result<Label, String> {
    Label::new(text).ok_or_else(|| {
        "a name has lower-case letters, digits and, within, hyphens, up to 63 of them".into()
    })
}

/// Does what was asked.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let done = match &arguments.verb {
        Command::Force(arguments) => return force::run(arguments),
        Command::Copies(arguments) => return copies::run(arguments),
        Command::Grow { name, size, on } => return grow::grow(&on.reach, name, *size, &on.boards),
        Command::Move(arguments) => return relocate::run(arguments),
        Command::Init {
            disk,
            size,
            force,
            whole,
        } => {
            let room = match (*whole, *force) {
                (true, _) => VolumeRegion::Whole,
                (false, true) => VolumeRegion::Forced,
                (false, false) => VolumeRegion::Found,
            };
            init(disk, *size, room, *force)
        }
        Command::Create {
            first,
            name,
            size,
            from,
            read_only,
            copies,
            on,
        } => match (named(first, name.as_ref()), size) {
            ((Some(_), _), _) if copies.is_some() => misplaced("--copies", true),
            ((Some(_), _), _) if !on.boards.is_empty() => misplaced("--board", true),
            ((Some(disk), name), _) => create(
                existing_disk(disk)?,
                &name,
                *size,
                from.as_deref(),
                *read_only,
            ),
            (_, _) if *read_only => misplaced("--read-only", false),
            ((None, name), size) => {
                let holds = (*size, from.as_deref());
                return volumes::create(&on.reach, &name, holds, (&on.boards, *copies));
            }
        },
        Command::List { disk: None, reach } => return volumes::list(reach),
        Command::List {
            disk: Some(disk), ..
        } => list(existing_disk(disk)?),
        Command::Remove {
            first,
            name,
            yes,
            on,
        } => match named(first, name.as_ref()) {
            (Some(_), _) if !on.boards.is_empty() => misplaced("--board", true),
            (Some(disk), name) => remove(existing_disk(disk)?, &name),
            (None, name) => return volumes::remove(&on.reach, &name, &on.boards, *yes),
        },
        Command::Import {
            first,
            second,
            image,
            yes,
            on,
        } => match named_file(first, second, image.as_deref()) {
            (Some(_), ..) if !on.boards.is_empty() => misplaced("--board", true),
            (Some(disk), name, image) => import(disk, &name, image),
            (None, name, image) => {
                return backup::import(&on.reach, &name, (image, *yes), &on.boards);
            }
        },
        Command::Export {
            first,
            second,
            image,
            force,
            salvage,
            on,
        } => match named_file(first, second, image.as_deref()) {
            (Some(_), ..) if !on.boards.is_empty() => misplaced("--board", true),
            (Some(disk), name, image) => export(disk, &name, (image, *force), *salvage),
            (None, name, image) => {
                return backup::write_file(&on.reach, &name, (image, *force, *salvage), &on.boards);
            }
        },
        Command::Check {
            name,
            mend: repair,
            reach,
        } => return compare::check(reach, name, *repair),
        Command::RepairTable { disk } => repair_table(existing_disk(disk)?),
        Command::Snapshot { name, new, on } => {
            return backup::snapshot(&on.reach, (name, new), &on.boards);
        }
    };
    done.map(Answer::from)
}

fn init(path: &Path, size: Option<u64>, room: VolumeRegion, force: bool) -> Result<Done, Failure> {
    let shown = path.display();
    let disk = match (path.exists(), size) {
        (true, None) => Disk::open(path, Access::Write, room)?,
        (false, Some(size)) => Disk::make(path, size)?,
        (true, Some(_)) => {
            let what =
                format!("{shown} exists; leave --size out to use it as it is, or remove it first");
            return Err(Failure::Trouble(what));
        }
        (false, None) => {
            let what =
                format!("{shown} does not exist; give --size, for example --size 8G, to make it");
            return Err(Failure::Trouble(what));
        }
    };
    if !force {
        check_empty(&disk)?;
    }
    let Some(mut table) = Table::new(disk.sectors()) else {
        let least = Size(MIN_DISK_SECTORS * SECTOR_BYTES);
        let what = format!("{shown} is too small for a volume; a disk has at least {least}");
        return Err(Failure::Trouble(what));
    };
    clear_journal(&disk)?;
    disk.commit(&mut table)?;
    Ok(Done::Init(VolumeList::new(&disk, &table, 2)))
}

/// Clears what a board remembers there of its cluster, and of its volumes. Where nothing is, nothing is written, so
/// that a new image stays sparse.
fn clear_journal(disk: &Disk) -> Result<(), Failure> {
    // The marks lie behind each of the journal's areas.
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

/// What the disk says of its replicated volumes.
fn read_replica_metadata(disk: &Disk) -> MetadataTable {
    let mut places = [[0; REGION_BYTES]; 2];
    for (place, start) in places.iter_mut().zip(metadata::START) {
        for (sector, at) in place.chunks_mut(SECTOR_BYTES as usize).zip(start.0..) {
            // As on a board, a sector that cannot be read holds no mark.
            if disk.read(at * SECTOR_BYTES, sector).is_err() {
                sector.fill(0);
            }
        }
    }
    let [first, second] = &places;
    MetadataTable::read([first, second])
}

/// Clears what the disk says of a volume's part in replication: from now on its bytes are others than the cluster
/// knows. Volumes of the same replica are of no use without it.
fn clear_replica_metadata(disk: &Disk, table: &Table, name: &Label) -> Result<(), Failure> {
    let marks = read_replica_metadata(disk);
    let replica = |name: &Label| ReplicaMetadata::read(marks.find(name)?).map(|mark| mark.name);
    let own = replica(name).filter(|replica| *replica != 0);
    let others = table.volumes().iter().map(|it| it.name());
    let others = others.filter(|it| own.is_some() && replica(it) == own);
    let sectors = others.chain([name]).filter_map(|it| marks.places(it));
    for sector in sectors.flatten() {
        disk.write(sector.0 * SECTOR_BYTES, &[0; SECTOR_BYTES as usize])?;
    }
    disk.sync()
}

/// Whether overwriting the disk's start could be a pity.
fn check_empty(disk: &Disk) -> Result<(), Failure> {
    let shown = disk.path().display();
    if Table::is_present(&disk.copies()?) {
        return Err(Failure::Trouble(format!(
            "{shown} has a table of volumes already; `hearth volume list {shown}` shows them, and --force forgets them all"
        )));
    }
    disk.check_raw()?;
    if !bytes::starts_with_zeros(disk)? {
        return Err(Failure::Trouble(format!(
            "{shown} is not empty: it may have a file system or partitions; --force overwrites its start, and all of it is lost then"
        )));
    }
    Ok(())
}

fn create(
    path: &Path,
    name: &Label,
    size: Option<u64>,
    from: Option<&Path>,
    read_only: bool,
) -> Result<Done, Failure> {
    let disk = Disk::open(path, Access::Write, VolumeRegion::Found)?;
    let mut table = disk.table()?;
    let mut image = from.map(open_image).transpose()?;
    let length = image.as_ref().map_or(0, DiskImage::length);
    let size = size.unwrap_or(length);
    if size < length {
        let (size, length) = (Size(size), Size(length));
        let what = format!(
            "the image has {length}, more than {size}; give a greater --size, or leave it out"
        );
        return Err(Failure::Trouble(what));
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

fn cannot_create(path: &Path, name: &Label, error: CreateError) -> Failure {
    let disk = path.display();
    Failure::Trouble(match error {
        CreateError::NameTaken => format!(
            "{disk} has a volume {name} already; choose another name, or remove it with `hearth volume remove {disk} {name}`"
        ),
        CreateError::TableFull => {
            format!("{disk} has {MAX_VOLUMES} volumes, and no more fit; remove one first")
        }
        CreateError::Empty => "a volume is not empty; give --size, for example --size 512M".into(),
        CreateError::NoRoom(0) => format!("{disk} has no room left; remove a volume first"),
        CreateError::NoRoom(sectors) => format!(
            "{disk} has no room for it; the longest free run is {} MiB",
            sectors / UNIT_SECTORS
        ),
    })
}

fn list(path: &Path) -> Result<Done, Failure> {
    let disk = Disk::open(path, Access::Read, VolumeRegion::Found)?;
    let (table, condition) = disk.inspect_table()?;
    if condition == Condition::MaybeOutdated {
        print_notes([format!(
            "this table may lack the last change, so no board uses it; `hearth volume repair-table {}` accepts it",
            path.display()
        )]);
    }
    let whole = Table::whole_copies(&disk.copies()?);
    Ok(Done::List(VolumeList::new(&disk, &table, whole)))
}

fn repair_table(path: &Path) -> Result<Done, Failure> {
    let disk = Disk::open(path, Access::Write, VolumeRegion::Found)?;
    let (mut table, condition) = disk.inspect_table()?;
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

fn remove(path: &Path, name: &Label) -> Result<Done, Failure> {
    let disk = Disk::open(path, Access::Write, VolumeRegion::Found)?;
    let mut table = disk.table()?;
    let volume = find(path, &table, name)?.clone();
    table.remove(name);
    disk.commit(&mut table)?;
    Ok(Done::Removed(VolumeReport::new(path, &volume)))
}

fn import(path: &Path, name: &Label, image: &Path) -> Result<Done, Failure> {
    let disk = Disk::open(path, Access::Write, VolumeRegion::Found)?;
    let table = disk.table()?;
    let volume = find(path, &table, name)?;
    let mut image = open_image(image)?;
    let room = length(volume.extent());
    if image.length() > room {
        let (image, room) = (Size(image.length()), Size(room));
        let what =
            format!("the image has {image}, and volume {name} {room}; make a greater volume");
        return Err(Failure::Trouble(what));
    }
    clear_replica_metadata(&disk, &table, name)?;
    checksums::erase(&disk, &table, volume)?;
    bytes::fill(&disk, volume.extent(), Some(&mut image))?;
    Ok(Done::Imported(VolumeReport::new(path, volume)))
}

fn export(
    path: &Path,
    name: &Label,
    (image, force): (&Path, bool),
    salvage: bool,
) -> Result<Done, Failure> {
    let disk = Disk::open(path, Access::Read, VolumeRegion::Found)?;
    let table = disk.table()?;
    let volume = find(path, &table, name)?;
    refuse_existing(image, force)?;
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
    let is_sound = damaged.is_empty();
    let done = Done::Exported(VolumeReport::new(path, volume).with_damage(damaged));
    match salvage && !is_sound {
        true => Err(Failure::Found(done.into())),
        false => Ok(done),
    }
}

/// The image at `path`; says what the operator should know of it.
fn open_image(path: &Path) -> Result<DiskImage, Failure> {
    let image = DiskImage::open(path)?;
    print_notes(image.note());
    Ok(image)
}

fn find<'a>(path: &Path, table: &'a Table, name: &Label) -> Result<&'a Volume, Failure> {
    table.find(name).ok_or_else(|| {
        let disk = path.display();
        let names: Vec<_> = table
            .volumes()
            .iter()
            .map(|it| it.name().as_str())
            .collect();
        Failure::Trouble(match names.is_empty() {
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
