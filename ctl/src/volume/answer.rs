//! What `hearth volume` says.

use std::fmt;
use std::path::{Path, PathBuf};

use el2_hyp::volume::SECTOR_BYTES;
use hearth_convert::extents::ExtentDisk;
use hearth_convert::extents::table::{Condition, DATA_START, Volume};
use hearth_pack::Size;
use hearth_pack::disk::Disk;
use serde::Serialize;
use storage::dataset_info::{self, Role};
use storage::label::PoolLabel;
use storage::{BLOCK_BYTES, DatasetInfo, Kind, Pool};

use super::bytes::length;
use crate::render::write_lines;

/// The other reason why a block of an extent can fail its checksum.
const STALE_CHECKSUMS: &str = ", or were written by a standalone board";

/// How a disk keeps its volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum DiskFormat {
    Pool,
    Extents,
}

/// What was done.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Done {
    /// A disk was made ready.
    Init(VolumeList),
    /// A volume was made.
    Created(VolumeReport),
    /// The volumes are these.
    List(VolumeList),
    /// A volume was removed.
    Removed(VolumeReport),
    /// A volume was filled.
    Imported(VolumeReport),
    /// A volume was copied.
    Exported(VolumeReport),
    /// Extents have become a pool.
    Converted(VolumeList),
    /// A pool has grown.
    Grown(VolumeList),
    /// A whole disk was read.
    Checked(CheckReport),
}

/// What is in whole MiB, for people.
fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}

/// A disk and its volumes.
#[derive(Debug, Serialize)]
pub struct VolumeList {
    disk: PathBuf,
    /// The first sector of the partition that they are in; absent if they have the whole disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u64>,
    format: DiskFormat,
    bytes: u64,
    free_bytes: u64,
    /// How many of the table's two copies are whole. For a pool it is 1 if any copy of the label is bad.
    whole_copies: usize,
    volumes: Vec<VolumeInfo>,
    /// The templates of a pool.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    images: Vec<SnapshotInfo>,
}

/// A volume and its disk.
#[derive(Debug, Serialize)]
pub struct VolumeReport {
    disk: PathBuf,
    volume: VolumeInfo,
    /// The byte offsets of the 4 KiB blocks that an export found damaged.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged_blocks: Vec<u64>,
    /// Damage to the pool that may have affected a salvaged volume.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// What reading a whole disk has found.
#[derive(Debug, Serialize)]
pub struct CheckReport {
    disk: PathBuf,
    format: DiskFormat,
    /// Damage to metadata.
    pub problems: Vec<String>,
    /// What could be read but not verified, since it has no checksums.
    pub unverified_bytes: u64,
    volumes: Vec<CheckedVolume>,
}

#[derive(Debug, Serialize)]
struct CheckedVolume {
    /// `volume@snapshot` for a snapshot, and `@image` for a template.
    name: String,
    damaged_blocks: Vec<u64>,
}

#[derive(Debug, Serialize)]
pub struct VolumeInfo {
    name: String,
    bytes: u64,
    /// A volume in a pool has none.
    first_sector: Option<u64>,
    sectors: u64,
    read_only: bool,
    #[serde(flatten)]
    in_pool: Option<PoolVolumeInfo>,
}

#[derive(Debug, Serialize)]
struct PoolVolumeInfo {
    thin: bool,
    /// As of the pool's last checkpoint.
    used_bytes: u64,
    /// False if its creation was interrupted.
    ready: bool,
    /// Oldest first.
    snapshots: Vec<SnapshotInfo>,
}

#[derive(Debug, Serialize)]
struct SnapshotInfo {
    name: String,
    id: String,
    time: u64,
    bytes: u64,
}

pub fn size_of_dataset(dataset: &DatasetInfo<'_>) -> u64 {
    u64::from(dataset.properties.blocks) * BLOCK_BYTES as u64
}

/// The damaged copies of a pool's label. A disk that has become larger has none at its new end, which is no damage.
pub fn bad_labels(disk: &Disk, label: &PoolLabel) -> usize {
    let device = &mut disk.device();
    match label.lacks_only_new_tail(device, disk_layout::checksum) {
        true => 0,
        false => label.bad_copies(device, disk_layout::checksum),
    }
}

/// What is neither used nor reserved.
pub fn free_bytes(pool: &Pool) -> u64 {
    let usage = pool.usage();
    usage.capacity.saturating_sub(usage.used + usage.reserved)
}

impl SnapshotInfo {
    fn of(dataset: DatasetInfo<'_>) -> Option<Self> {
        let (Role::Snapshot { name, .. } | Role::Template(name)) = dataset.role()? else {
            return None;
        };
        let metadata = dataset.metadata();
        Some(Self {
            name: name.into(),
            id: format!("{:016x}", metadata.id),
            time: metadata.time,
            bytes: size_of_dataset(&dataset),
        })
    }
}

impl VolumeInfo {
    pub fn of_dataset(pool: &Pool, name: &str, dataset: &DatasetInfo<'_>) -> Self {
        let mut snapshots: Vec<_> = dataset_info::snapshots(pool, name)
            .filter_map(SnapshotInfo::of)
            .collect();
        snapshots.sort_by_key(|it| it.time);
        let bytes = size_of_dataset(dataset);
        Self {
            name: name.into(),
            bytes,
            first_sector: None,
            sectors: bytes / SECTOR_BYTES,
            read_only: dataset.metadata().is_read_only,
            in_pool: Some(PoolVolumeInfo {
                thin: dataset.properties.kind == Kind::Thin,
                used_bytes: dataset.mapped_bytes,
                ready: !matches!(dataset.role(), Some(Role::IncompleteVolume(_))),
                snapshots,
            }),
        }
    }

    fn snapshots(&self) -> impl Iterator<Item = &SnapshotInfo> {
        self.in_pool.iter().flat_map(|it| &it.snapshots)
    }

    fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::from_iter(self.first_sector.map(|it| format!("from sector {it}")));
        if let Some(it) = &self.in_pool {
            remarks.push(format!("{} used", mib(it.used_bytes)));
            remarks.extend(it.thin.then(|| "thin".into()));
            remarks.extend((!it.ready).then(|| "incomplete: create it again, or remove it".into()));
        }
        remarks.extend(self.read_only.then(|| "read-only".into()));
        remarks
    }
}

impl From<&Volume> for VolumeInfo {
    fn from(volume: &Volume) -> Self {
        let extent = volume.extent();
        Self {
            name: volume.name().to_string(),
            bytes: length(extent),
            first_sector: Some(extent.first().0),
            in_pool: None,
            sectors: extent.sectors(),
            read_only: volume.is_read_only(),
        }
    }
}

impl VolumeList {
    /// The volumes of a disk with extents, in the order in which they lie.
    pub fn of_extents(disk: &Disk, extents: &ExtentDisk) -> Self {
        let table = &extents.table;
        let mut volumes: Vec<VolumeInfo> = table.volumes().iter().map(Into::into).collect();
        volumes.sort_by_key(|volume| volume.first_sector);
        let used = DATA_START.0 + volumes.iter().map(|it| it.sectors).sum::<u64>();
        Self {
            disk: disk.path().to_path_buf(),
            partition: disk.partition().map(|first| first.0),
            bytes: table.disk_sectors() * SECTOR_BYTES,
            free_bytes: table.disk_sectors().saturating_sub(used) * SECTOR_BYTES,
            whole_copies: match extents.condition {
                Condition::Paired | Condition::Unpaired => 2,
                Condition::OneDamaged | Condition::MaybeOutdated => 1,
            },
            volumes,
            format: DiskFormat::Extents,
            images: Vec::new(),
        }
    }

    /// Each volume and template with its size. A disk may hold any names, so those are escaped.
    pub fn summaries(&self) -> Vec<String> {
        let volumes = self.volumes.iter().map(|it| ("volume", &it.name, it.bytes));
        let templates = self
            .images
            .iter()
            .map(|it| ("template", &it.name, it.bytes));
        let all = volumes.chain(templates);
        all.map(|(kind, name, bytes)| format!("{kind} {} ({})", name.escape_debug(), Size(bytes)))
            .collect()
    }

    /// A pool that has not been formatted yet.
    pub fn of_blank_pool(disk: &Disk, label: &PoolLabel) -> Self {
        Self {
            disk: disk.path().to_path_buf(),
            partition: disk.partition().map(|first| first.0),
            format: DiskFormat::Pool,
            bytes: disk.bytes(),
            free_bytes: label.capacity_bytes(),
            whole_copies: 2,
            volumes: Vec::new(),
            images: Vec::new(),
        }
    }

    /// The volumes of `pool`, by name.
    pub fn of_pool(disk: &Disk, label: &PoolLabel, pool: &Pool) -> Self {
        let mut list = Self::of_blank_pool(disk, label);
        list.free_bytes = free_bytes(pool);
        list.whole_copies -= bad_labels(disk, label).min(1);
        for dataset in pool.datasets() {
            match dataset.role() {
                Some(Role::Volume(name) | Role::IncompleteVolume(name)) => list
                    .volumes
                    .push(VolumeInfo::of_dataset(pool, name, &dataset)),
                Some(Role::Template(_)) => list.images.extend(SnapshotInfo::of(dataset)),
                _ => {}
            }
        }
        list.volumes.sort_by(|a, b| a.name.cmp(&b.name));
        list
    }
}

impl CheckReport {
    pub fn new(disk: &Disk) -> Self {
        Self {
            disk: disk.path().to_path_buf(),
            format: DiskFormat::Pool,
            problems: Vec::new(),
            unverified_bytes: 0,
            volumes: Vec::new(),
        }
    }

    pub fn add(&mut self, name: &str, damaged_blocks: Vec<u64>) {
        self.volumes.push(CheckedVolume {
            name: name.into(),
            damaged_blocks,
        });
    }

    fn has_damaged_blocks(&self) -> bool {
        self.volumes.iter().any(|it| !it.damaged_blocks.is_empty())
    }

    fn found_damage(&self) -> bool {
        !self.problems.is_empty() || self.has_damaged_blocks()
    }
}

impl VolumeReport {
    /// `volume`, which is on `disk`.
    pub fn new(disk: &Path, volume: impl Into<VolumeInfo>) -> Self {
        Self {
            disk: disk.to_path_buf(),
            volume: volume.into(),
            damaged_blocks: Vec::new(),
            problems: Vec::new(),
        }
    }

    pub fn snapshot_names(&self) -> impl Iterator<Item = &str> {
        self.volume.snapshots().map(|it| it.name.as_str())
    }
}

impl Done {
    /// True for an export or a check that has found damage.
    pub fn found_damage(&self) -> bool {
        match self {
            Self::Exported(it) => !it.damaged_blocks.is_empty() || !it.problems.is_empty(),
            Self::Checked(it) => it.found_damage(),
            _ => false,
        }
    }
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Init(disk) => write!(f, "ready for volumes: {disk}"),
            Self::Converted(disk) => write!(f, "converted {disk}"),
            Self::Grown(disk) => write!(f, "enlarged the pool of {disk}"),
            Self::Checked(report) => report.fmt(f),
            Self::List(disk) => disk.fmt(f),
            Self::Created(shown) => write!(f, "made {shown}"),
            Self::Removed(shown) => write!(f, "removed {shown}"),
            Self::Imported(shown) => write!(f, "filled {shown}"),
            Self::Exported(shown) => write!(f, "copied {shown}"),
        }
    }
}

impl fmt::Display for VolumeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (disk, bytes) = (self.disk.display(), Size(self.bytes));
        let free = mib(self.free_bytes);
        write!(f, "{disk}")?;
        if let Some(first) = self.partition {
            write!(f, ", partition from sector {first}")?;
        }
        let has_pool = self.format == DiskFormat::Pool;
        let place = if has_pool {
            "in a pool"
        } else {
            "among extents"
        };
        writeln!(f, ": {bytes}, {free} free {place}")?;
        if !has_pool {
            writeln!(
                f,
                "boards no longer use extents; `hearth volume convert {disk}` makes a pool of them"
            )?;
        } else if self.whole_copies < 2 {
            writeln!(
                f,
                "a copy of the label is damaged or missing; the next change or boot repairs it"
            )?;
        }
        let widest = self.volumes.iter().map(|volume| volume.name.len()).max();
        for volume in &self.volumes {
            let (name, size) = (&volume.name, mib(volume.bytes));
            let width = widest.unwrap_or(0);
            let remarks = volume.remarks().join(", ");
            writeln!(f, "  {name:width$}  {size:>10}  {remarks}")?;
            write_lines(f, "    snapshot ", volume.snapshots().map(|it| &it.name))?;
        }
        for image in &self.images {
            writeln!(f, "  image {} ({})", image.name, mib(image.bytes))?;
        }
        if self.volumes.is_empty() {
            writeln!(f, "  no volumes")?;
        }
        Ok(())
    }
}

impl fmt::Display for VolumeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, size) = (&self.volume.name, mib(self.volume.bytes));
        write!(f, "volume {name} of {} ({size})", self.disk.display())?;
        if let Some(first) = self.damaged_blocks.first() {
            let doubt = if self.volume.in_pool.is_some() {
                ""
            } else {
                STALE_CHECKSUMS
            };
            write!(
                f,
                "\nwarning: {} of its blocks are damaged{doubt}; the first is at byte {first}, and --json lists all",
                self.damaged_blocks.len()
            )?;
        }
        self.problems
            .iter()
            .try_for_each(|it| write!(f, "\nwarning: {it}"))
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.found_damage() {
            "damage found"
        } else {
            "no damage found"
        };
        writeln!(f, "{}: {verdict}", self.disk.display())?;
        write_lines(f, "  ", &self.problems)?;
        for volume in &self.volumes {
            let (name, count) = (&volume.name, volume.damaged_blocks.len());
            match volume.damaged_blocks.first() {
                Some(first) => writeln!(
                    f,
                    "  {name}: {count} blocks are damaged; the first is at byte {first}"
                )?,
                None => writeln!(f, "  {name}: ok")?,
            }
        }
        if self.unverified_bytes > 0 {
            writeln!(
                f,
                "{} have no checksums, and were only read",
                Size(self.unverified_bytes)
            )?;
        }
        if self.has_damaged_blocks() {
            writeln!(
                f,
                "`hearth volume export --salvage` copies what is left of a volume"
            )?;
        }
        Ok(())
    }
}
