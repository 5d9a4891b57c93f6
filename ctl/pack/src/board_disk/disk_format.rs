//! The two ways in which a disk keeps volumes, and which of them new disks get.

use serde::Serialize;

/// Where a board's image that reads pools says so, after its header and ID.
const IMAGE_MARK: std::ops::Range<usize> = 72..76;

/// How a disk keeps its volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
pub enum DiskFormat {
    /// Checksummed volumes that can be thin, with snapshots and clones.
    Pool,
    /// A run of sectors for each volume, which earlier releases can read too.
    Extents,
}

impl DiskFormat {
    /// New disks of at least this size get a pool unless told otherwise. A pool's own metadata takes over 30 MiB, which
    /// is too much of a smaller disk.
    pub const DEFAULT_POOL_FROM_BYTES: u64 = 256 << 20;

    /// The format of a new disk or partition of `bytes` bytes.
    pub fn default_for(bytes: u64) -> Self {
        if bytes >= Self::DEFAULT_POOL_FROM_BYTES {
            Self::Pool
        } else {
            Self::Extents
        }
    }

    /// True if a board that boots this image can use such a disk.
    pub fn is_read_by(self, image: &[u8]) -> bool {
        self == Self::Extents || image.get(IMAGE_MARK) == Some(b"POOL")
    }

    /// The size of the smallest disk with this format.
    pub fn min_bytes(self) -> u64 {
        match self {
            Self::Pool => storage::label::MIN_DISK_BYTES,
            Self::Extents => {
                hearth_convert::extents::table::MIN_DISK_SECTORS * el2_hyp::volume::SECTOR_BYTES
            }
        }
    }
}
