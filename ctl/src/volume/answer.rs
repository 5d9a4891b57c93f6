//! What `hearth volume` says.

use std::fmt;
use std::path::{Path, PathBuf};

use el2_hyp::volume::table::{Table, Volume};
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use hearth_pack::Size;
use hearth_pack::disk::Disk;
use serde::Serialize;

use super::length;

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
    bytes: u64,
    free_bytes: u64,
    /// How many of the table's two copies are whole.
    whole_copies: usize,
    volumes: Vec<VolumeInfo>,
}

/// A volume and its disk.
#[derive(Debug, Serialize)]
pub struct VolumeReport {
    disk: PathBuf,
    volume: VolumeInfo,
    /// The byte offsets of the 4 KiB blocks that an export found damaged.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    damaged_blocks: Vec<u64>,
}

#[derive(Debug, Serialize)]
struct VolumeInfo {
    name: String,
    bytes: u64,
    first_sector: u64,
    sectors: u64,
    read_only: bool,
}

impl From<&Volume> for VolumeInfo {
    fn from(volume: &Volume) -> Self {
        let extent = volume.extent();
        Self {
            name: volume.name().to_string(),
            bytes: length(extent),
            first_sector: extent.first().0,
            sectors: extent.sectors(),
            read_only: volume.is_read_only(),
        }
    }
}

impl VolumeList {
    /// The volumes of `table`, in the order in which they lie.
    pub fn new(disk: &Disk, table: &Table, whole_copies: usize) -> Self {
        let mut volumes: Vec<VolumeInfo> = table.volumes().iter().map(Into::into).collect();
        volumes.sort_by_key(|volume| volume.first_sector);
        let free: u64 = table.free().iter().map(Extent::sectors).sum();
        Self {
            disk: disk.path().to_path_buf(),
            partition: disk.partition().map(|first| first.0),
            bytes: table.disk_sectors() * SECTOR_BYTES,
            free_bytes: free * SECTOR_BYTES,
            whole_copies,
            volumes,
        }
    }
}

impl VolumeReport {
    /// `volume`, which is on `disk`.
    pub fn new(disk: &Path, volume: &Volume) -> Self {
        Self {
            disk: disk.to_path_buf(),
            volume: volume.into(),
            damaged_blocks: Vec::new(),
        }
    }

    /// The same, with the byte offsets of its damaged blocks.
    pub fn with_damage(self, damaged_blocks: Vec<u64>) -> Self {
        Self {
            damaged_blocks,
            ..self
        }
    }
}

impl Done {
    /// True for an export that has found damaged blocks.
    pub fn found_damage(&self) -> bool {
        matches!(self, Self::Exported(it) if !it.damaged_blocks.is_empty())
    }
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Init(disk) => write!(f, "ready for volumes: {disk}"),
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
        writeln!(f, ": {bytes}, {free} free")?;
        if self.whole_copies < 2 {
            writeln!(
                f,
                "one of the table's two copies is torn or damaged; the next change or boot repairs it"
            )?;
        }
        let widest = self.volumes.iter().map(|volume| volume.name.len()).max();
        for volume in &self.volumes {
            let (name, size) = (&volume.name, mib(volume.bytes));
            let width = widest.unwrap_or(0);
            write!(
                f,
                "  {name:width$}  {size:>10}  from sector {}",
                volume.first_sector
            )?;
            writeln!(f, "{}", if volume.read_only { ", read-only" } else { "" })?;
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
            write!(
                f,
                "\nwarning: {} of its blocks are damaged, or were written just before the board lost power; the first is at byte {first}, and --json lists all",
                self.damaged_blocks.len()
            )?;
        }
        Ok(())
    }
}
