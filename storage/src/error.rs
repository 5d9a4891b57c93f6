//! Why an operation was not carried out.

use core::fmt;

/// Why an operation was not carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The pool needs disk I/O or background work first. Poll it, and try again.
    Busy,
    /// There is no space, and none is known to be on its way.
    Full,
    /// The catalog has no free slot.
    TooManyDatasets,
    /// The dataset has been deleted.
    NotFound,
    /// Another dataset has that name.
    NameTaken,
    /// A name, size, range or kind of dataset does not suit the operation.
    Invalid,
    /// The disk has failed a write or a flush. The pool can still be read.
    DiskFailed,
    /// The disk has no superblock.
    NoPool,
    /// The pool has an unknown format version.
    Unsupported,
    /// Metadata is inconsistent, or damaged in both copies.
    Damaged,
}

/// The result of an operation on a pool.
pub type Result<T> = core::result::Result<T, Error>;

/// Fails with `error` unless `condition` holds.
pub(crate) fn ensure(condition: bool, error: Error) -> Result<()> {
    if condition { Ok(()) } else { Err(error) }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Busy => "the pool is busy",
            Self::Full => "the pool is full",
            Self::TooManyDatasets => "the pool has reached its limit of volumes and snapshots",
            Self::NotFound => "there is no such volume or snapshot",
            Self::NameTaken => "a volume or snapshot of that name exists",
            Self::Invalid => "the name, size, range or kind of volume is not valid here",
            Self::DiskFailed => "the disk has failed a write",
            Self::NoPool => "the disk has no pool",
            Self::Unsupported => "the pool was written by a newer release",
            Self::Damaged => "the pool's metadata is damaged",
        })
    }
}

impl core::error::Error for Error {}
