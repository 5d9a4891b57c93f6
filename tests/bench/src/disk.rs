//! The disks of the storage benchmarks, and the wait for the work that a pool puts off.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::PathBuf;
use std::time::Duration;

use system::{Cluster, paths};
use tempfile::NamedTempFile;

use crate::orders::LIMIT;

/// 32 GB. A pool's log is sized for its disk.
pub const DISK_BYTES: u64 = 30_516 << 20;
/// The guest's volume.
pub const VOLUME: &str = "data";
/// A board has finished its background work when it has not used its disk for this long.
const QUIET: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(250);

/// A board's disk: the sparse file `BOARD.img` in its cluster's folder, until this is dropped.
pub struct DiskFile(PathBuf);

impl DiskFile {
    pub fn blank(cluster: &Cluster, board: &str, bytes: u64) -> Self {
        let disk = Self(cluster.disk(board).image().into());
        let created = File::create(&disk.0).and_then(|file| file.set_len(bytes));
        created.expect("an empty disk");
        disk
    }

    /// A pool whose [`VOLUME`] has never been written.
    pub fn with_empty_volume(cluster: &Cluster, board: &str, mib: u64) -> Self {
        Self::with_volume(cluster, board, &format!("--size={mib}M"))
    }

    /// A pool whose [`VOLUME`] has data in every block, since holes are cheaper to read and to write.
    pub fn with_filled_volume(cluster: &Cluster, board: &str, mib: u64) -> Self {
        let data = filling(mib);
        Self::with_volume(cluster, board, &format!("--from={}", data.path().display()))
    }

    fn with_volume(cluster: &Cluster, board: &str, option: &str) -> Self {
        let (disk, path) = (
            Self::blank(cluster, board, DISK_BYTES),
            cluster.disk(board).image(),
        );
        cluster.good(&["volume", "init", &path, "--format=pool"]);
        cluster.good(&["volume", "create", &path, VOLUME, option]);
        disk
    }
}

impl Drop for DiskFile {
    fn drop(&mut self) {
        // The next run replaces one that stays.
        let _ = fs::remove_file(&self.0);
    }
}

/// The contents of a volume without holes.
pub fn filling(mib: u64) -> NamedTempFile {
    let mut data = NamedTempFile::new_in(paths::results()).expect("a file");
    io::copy(&mut io::repeat(0x5a).take(mib << 20), &mut data).expect("space for the data");
    data
}

/// Has the pools apply their logs.
pub fn start_checkpoint(cluster: &Cluster) {
    cluster.good(&["volume", "list", "--wait"]);
}

/// Waits until a count of the disks' traffic stands still, and returns it.
///
/// # Panics
/// If it never does.
pub fn at_rest<T: PartialEq>(cluster: &Cluster, traffic: impl Fn() -> T) -> T {
    let time = cluster.time();
    let (mut last, mut changed) = (traffic(), time.now());
    let is_quiet = cluster.until(LIMIT, || {
        time.sleep(POLL);
        let count = traffic();
        if count != last {
            (last, changed) = (count, time.now());
        }
        time.now() - changed >= QUIET
    });
    assert!(is_quiet, "the disks do not come to rest");
    last
}
