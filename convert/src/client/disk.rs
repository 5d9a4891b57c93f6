//! What a board of 0.3.0 reports about its disk.

use cluster_proto::wire::codec::{Malformed, Reader, Wire};

use crate::journal::frozen::codec::choice;

choice! {
    /// How a disk keeps its volumes.
    #[derive(Debug)]
    DiskFormat {
        /// There is no disk that the board can use.
        None = 0,
        /// Each volume is a run of sectors.
        Extents = 1,
        /// A pool.
        Pool = 2,
    }
}

choice! {
    /// Why extents cannot become a pool in place.
    #[derive(Debug)]
    Obstacle {
        /// The disk is smaller than [`Disk::needed_bytes`].
        TooSmall = 0,
        /// Less than that is free in one piece.
        NoSpace = 1,
        /// The disk is read-only or has failed.
        Unwritable = 2,
        /// The board lacks the memory for a pool.
        NoMemory = 3,
        /// A volume lies in the disk's last 4 MiB.
        EndInUse = 4,
        /// A volume does not consist of whole chunks.
        Misaligned = 5,
        /// A conversion has failed at this boot.
        Failed = 6,
    }
}

/// The part of the report that an upgrade needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Its format.
    pub format: DiskFormat,
    /// What keeps its extents from being converted, if anything.
    pub obstacle: Option<Obstacle>,
    /// The space that a conversion needs.
    pub needed_bytes: u64,
}

impl Disk {
    /// Reads the `report` in a board's answer to `AskDisk`.
    ///
    /// # Errors
    /// It is too short, or has an unknown value.
    pub fn read(report: &[u8]) -> Result<Self, Malformed> {
        let from = &mut Reader::new(report);
        let format = Wire::get(from)?;
        // The capacity, and what is used, reserved and free.
        from.take(4 * size_of::<u64>())?;
        Ok(Self {
            format,
            obstacle: Wire::get(from)?,
            needed_bytes: Wire::get(from)?,
        })
    }
}
