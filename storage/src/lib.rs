//! A pool of thin, checksummed volumes with snapshots and clones. `docs/internals/pool.md` has the design and format.
//!
//! The crate knows no guest, cluster, clock or driver. A [`Pool`] is formatted and opened on a blocking [`Device`].
//! From then on it never waits or allocates: it submits requests to a [`Queue`], and takes their completions. A call
//! that cannot proceed returns [`Error::Busy`] without effect, and is repeated after [`Pool::poll`] or a completion.
//!
//! In reading order:
//! - `layout`, `io`, `async_io`: the disk, and how it is reached. `ring`: queues of a fixed size.
//! - `checksums`: how metadata and data are verified.
//! - `record`, `log`, `log_map`, `journal`: recent operations, in RAM and on disk.
//! - `node`, `cache`, `space`, `unused`, `store`, `probe`: the trees, and the space that they occupy.
//! - `catalog`, `superblock`: the datasets, and the root of everything.
//! - `checkpoint`: applies the log to the trees.
//! - `pool`: the public operations, recovery, the scrub and the consistency check.
//! - [`dataset_info`]: how boards and tools name datasets, and what their metadata holds.
//! - [`requests`]: the queue through which clients read and write sectors.
//! - [`label`]: how a board's disk with a pool is recognised. [`takeover`]: a pool around existing volumes.
//! - [`growth`]: a pool takes the space of a larger disk. [`relocation`]: it moves to another one.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod async_io;
mod cache;
mod catalog;
mod checkpoint;
mod checksums;
mod codec;
pub mod dataset_info;
mod error;
pub mod growth;
mod io;
mod journal;
pub mod label;
mod layout;
mod log;
mod log_map;
mod node;
mod pins;
mod pool;
mod probe;
mod record;
pub mod relocation;
pub mod requests;
mod ring;
mod space;
mod store;
mod superblock;
pub mod takeover;
mod unused;
mod volume_name;

pub use async_io::{AsyncDevice, MAX_OPENING_BYTES};
pub use catalog::{
    DatasetId, Kind, METADATA_BYTES, NAME_BYTES, Name, POOL_METADATA_BYTES, Properties,
};
pub use checksums::Checksums;
pub use error::{Error, Result};
pub use io::{Checksum, Device, DiskError, MAX_REQUESTS, Queue, Tag};
pub use layout::{
    BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, ERASE_BYTES, Geometry, MAX_POOL_BYTES,
    MAX_VOLUME_BLOCKS,
};
pub use pool::{
    Audit, Changed, DatasetInfo, Extent, Health, MAX_GROUP, OpenMode, Pool, Read, Reclaimable,
    ReopenError, Reopening, Rollback, ScrubCursor, ScrubScope, Scrubbed, Snapshot, StoredChecksum,
    Update, Usage, Write,
};
pub use pool::{Backlog, DiskIdentity, Forecast};
pub use record::Lsn;
pub use volume_name::VolumeName;
