//! A board's disk on this machine: a raw image file, or a block device.

use std::fs::{File, OpenOptions};
use std::io::{Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use cluster_proto::journal_area::AREA_BYTES;
use disk_layout::checksum;
use disk_layout::partition::{self, PartitionError};
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use hearth_common::private;
use hearth_common::report::Failure;
use hearth_convert::extents::table::{COPY_START, JOURNAL_SECTORS, JOURNAL_START};
use rustix::fs::{FlockOperation, fcntl_lock};
use storage::label::{MIN_DISK_BYTES, PoolLabel, tail_offset};
use storage::relocation::Redirect;
use storage::{Device, DiskError, ERASE_BYTES};

use crate::formats::content::{START_BYTES, not_raw};
use crate::{Size, secret};

/// How much of a disk's other partitions is copied at a time.
const COPY_BYTES: u64 = 1 << 20;

/// What is to be done with a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It is only looked at.
    Read,
    /// It is changed: nobody else may use it meanwhile.
    Write,
}

/// What of a disk is for volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeRegion {
    /// All of it, or the partition that is made for them.
    Found,
    /// The partition that is made for them; without one all of it, whatever partitions it has.
    Forced,
    /// All of it, whatever partitions it has.
    Whole,
}

/// The disk, or rather its place for volumes: bytes count from there.
pub struct Disk {
    file: File,
    path: PathBuf,
    place: Extent,
}

impl Disk {
    /// The size of the smallest disk, or partition for volumes.
    pub const MIN_BYTES: u64 = MIN_DISK_BYTES;

    /// The disk at `path`, which exists.
    pub fn open(path: &Path, access: Access, room: VolumeRegion) -> Result<Self, Failure> {
        let write = access == Access::Write;
        let opened = OpenOptions::new().read(true).write(write).open(path);
        let file = opened.map_err(|error| Failure::file("open", path, error))?;
        Self::new(file, path, access, room)
    }

    /// A new image file of `bytes` with an empty pool.
    pub fn make_ready(path: &Path, bytes: u64) -> Result<(), Failure> {
        Self::make(path, bytes)?.initialise()
    }

    /// Gives the disk an empty pool and an empty journal. Whatever it held is lost.
    ///
    /// # Errors
    /// It cannot be written, or is smaller than [`Self::MIN_BYTES`].
    pub fn initialise(&self) -> Result<(), Failure> {
        let label = PoolLabel::new(self.bytes(), self.at(0), random_id()?);
        let label = label.ok_or_else(|| too_small(&self.path))?;
        let mut device = self.device();
        label
            .format(&mut device, checksum)
            .map_err(|it| device.failure(it))
    }

    /// The size of the smallest image file whose pool holds `bytes` of volumes. That is meant for small disks.
    pub fn bytes_to_hold(bytes: u64) -> u64 {
        let holds =
            |size: u64| PoolLabel::blank(size, 0).is_some_and(|it| it.capacity_bytes() >= bytes);
        let mut sizes = (Self::MIN_BYTES..storage::MAX_POOL_BYTES).step_by(ERASE_BYTES as usize);
        sizes
            .find(|it| holds(*it))
            .unwrap_or(storage::MAX_POOL_BYTES)
    }

    /// Reads the two areas of the board's journal.
    pub fn journal_areas(&self) -> Result<[Vec<u8>; 2], Failure> {
        let (offsets, bytes) = match self.pool_label() {
            Some(label) => (label.journal_offsets(), AREA_BYTES),
            None => (
                JOURNAL_START.map(|it| it.0 * SECTOR_BYTES),
                (JOURNAL_SECTORS * SECTOR_BYTES) as usize,
            ),
        };
        let mut areas = [vec![0; bytes], vec![0; bytes]];
        for (offset, area) in offsets.into_iter().zip(&mut areas) {
            self.read(offset, area)?;
        }
        Ok(areas)
    }

    /// The label of its pool, if it has one.
    pub fn pool_label(&self) -> Option<PoolLabel> {
        PoolLabel::find(&mut self.device(), checksum)
    }

    /// True for the SD card of a board that keeps its volumes on a USB disk.
    pub fn has_moved(&self) -> bool {
        Redirect::find(&mut self.device(), checksum).is_some()
    }

    /// The disk as the `storage` crate takes it.
    pub fn device(&self) -> PoolDevice<'_> {
        PoolDevice {
            disk: self,
            last_failure: None,
        }
    }

    /// The sectors of the file or device that are for volumes.
    pub fn region(&self) -> Extent {
        self.place
    }

    /// A new image file of `bytes`, full of holes. It goes away again if it cannot be a disk.
    pub fn make(path: &Path, bytes: u64) -> Result<Self, Failure> {
        if bytes < Self::MIN_BYTES {
            return Err(too_small(path));
        }
        let file = private::create_new(path).map_err(|error| Failure::file("make", path, error))?;
        file.set_len(bytes / SECTOR_BYTES * SECTOR_BYTES)
            .map_err(|error| {
                let _ = std::fs::remove_file(path); // What matters is why it could not be made.
                Failure::file("make", path, error)
            })?;
        Self::new(file, path, Access::Write, VolumeRegion::Whole)
    }

    /// A new image file with this disk's other partitions, and at least `bytes` for volumes.
    pub(super) fn make_like(&self, path: &Path, bytes: u64) -> Result<Self, Failure> {
        if self.partition().is_none() {
            return Self::make(path, bytes);
        }
        let mut first = [0; SECTOR_BYTES as usize];
        let read = self.file.read_exact_at(&mut first, 0);
        read.map_err(|error| Failure::file("read", &self.path, error))?;
        let end = self
            .at(bytes.max(self.bytes() + ERASE_BYTES))
            .next_multiple_of(ERASE_BYTES);
        let table = partition::enlarge(&first, end / SECTOR_BYTES).ok_or_else(|| {
            let shown = self.path.display();
            Failure::Trouble(format!(
                "the partition for volumes of {shown} cannot be enlarged, since another one follows it. Prepare a second \
                 disk, and name it in `hearth volume convert {shown} --to OTHER`"
            ))
        })?;
        let whole = Self::make(path, end)?;
        // If the removal fails too, the first error says more.
        self.copy_other_partitions(&whole)
            .and_then(|()| whole.write(0, &table))
            .and_then(|()| Self::new(whole.file, path, Access::Write, VolumeRegion::Found))
            .inspect_err(|_| _ = std::fs::remove_file(path))
    }

    /// Copies what lies before the partition for volumes to a new image file, which keeps its holes.
    fn copy_other_partitions(&self, to: &Self) -> Result<(), Failure> {
        let (mut buffer, zeros) = (vec![0; COPY_BYTES as usize], vec![0; COPY_BYTES as usize]);
        for offset in (0..self.at(0)).step_by(COPY_BYTES as usize) {
            let bytes = &mut buffer[..(self.at(0) - offset).min(COPY_BYTES) as usize];
            let read = self.file.read_exact_at(bytes, offset);
            read.map_err(|error| Failure::file("read", &self.path, error))?;
            if !zeros.starts_with(bytes) {
                to.write(offset, bytes)?;
            }
        }
        Ok(())
    }

    fn new(
        mut file: File,
        path: &Path,
        access: Access,
        room: VolumeRegion,
    ) -> Result<Self, Failure> {
        // The locks of an emulator that has the disk conflict with this one, and so do those of another `hearth`.
        if access == Access::Write
            && fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).is_err()
        {
            let what = format!(
                "{} is in use; stop the board, or whatever has it, first",
                path.display()
            );
            return Err(Failure::Trouble(what));
        }
        // Also tells the size of a block device, of which the metadata knows none.
        let end = file.seek(SeekFrom::End(0));
        let bytes = end.map_err(|error| Failure::file("read", path, error))?;
        let place = find_volume_region(&file, path, bytes / SECTOR_BYTES, room)?;
        Ok(Self {
            file,
            path: path.to_path_buf(),
            place,
        })
    }

    /// The first sector of the partition that has the volumes, if they do not have the whole disk.
    pub fn partition(&self) -> Option<Sector> {
        Some(self.place.first()).filter(|first| first.0 > 0)
    }

    /// Where on the file the byte at `offset` is.
    fn at(&self, offset: u64) -> u64 {
        self.place.first().0 * SECTOR_BYTES + offset
    }

    /// As the operator named it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// How many sectors it has.
    pub fn sectors(&self) -> u64 {
        self.place.sectors()
    }

    /// How many bytes it has.
    pub fn bytes(&self) -> u64 {
        self.sectors() * SECTOR_BYTES
    }

    /// Fills `bytes` from the byte at `offset` on.
    pub fn read(&self, offset: u64, bytes: &mut [u8]) -> Result<(), Failure> {
        let read = self.file.read_exact_at(bytes, self.at(offset));
        read.map_err(|error| Failure::file("read", &self.path, error))
    }

    /// Puts `bytes` at `offset`.
    pub fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        let written = self.file.write_all_at(bytes, self.at(offset));
        written.map_err(|error| Failure::file("write", &self.path, error))
    }

    /// Returns when what was written is safe.
    pub fn sync(&self) -> Result<(), Failure> {
        let synced = self.file.sync_data();
        synced.map_err(|error| Failure::file("write", &self.path, error))
    }

    /// Whether it is stored byte by byte, as a board finds it.
    ///
    /// # Errors
    /// Its format, and how to convert it.
    pub fn check_raw(&self) -> Result<(), Failure> {
        let length = self.bytes().min(START_BYTES as u64);
        let mut start = vec![0; length as usize];
        self.read(0, &mut start)?;
        match not_raw(&start, &self.path) {
            Some(why) => Err(why.into_failure(&self.path)),
            None => Ok(()),
        }
    }
}

/// An ID for a new pool.
pub(super) fn random_id() -> Result<u64, Failure> {
    secret::random_number().map_err(|it| Failure::Trouble(it.to_string()))
}

fn too_small(path: &Path) -> Failure {
    let (shown, least) = (path.display(), Size(Disk::MIN_BYTES));
    Failure::Trouble(format!(
        "{shown} is too small for a pool. Use a disk of at least {least}"
    ))
}

/// A [`Disk`] that keeps the system's last error, of which a pool learns nothing.
pub struct PoolDevice<'a> {
    disk: &'a Disk,
    last_failure: Option<Failure>,
}

impl PoolDevice<'_> {
    /// The system's error behind an error of the pool, or else that error itself.
    pub fn failure(&mut self, error: storage::Error) -> Failure {
        self.last_failure
            .take()
            .unwrap_or_else(|| Failure::Trouble(format!("{}: {error}", self.disk.path.display())))
    }

    fn note(&mut self, result: Result<(), Failure>) -> Result<(), DiskError> {
        result.map_err(|failure| {
            self.last_failure = Some(failure);
            DiskError
        })
    }
}

impl Device for PoolDevice<'_> {
    fn bytes(&self) -> u64 {
        self.disk.bytes()
    }

    fn has_write_cache(&self) -> bool {
        true
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.note(self.disk.read(offset, buffer))
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        self.note(self.disk.write(offset, data))
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        self.note(self.disk.sync())
    }
}

/// Where the volumes of a disk of `sectors` are.
fn find_volume_region(
    file: &File,
    path: &Path,
    sectors: u64,
    room: VolumeRegion,
) -> Result<Extent, Failure> {
    let mut first = [0; SECTOR_BYTES as usize];
    if room != VolumeRegion::Whole && sectors > 0 {
        let read = file.read_exact_at(&mut first, 0);
        if let Err(error) = read {
            // Without partitions this sector is part of the table's first copy, and the second or a pool's last label
            // may serve.
            let second = file.read_exact_at(&mut first, COPY_START[1].0 * SECTOR_BYTES);
            let tail = tail_offset(sectors * SECTOR_BYTES);
            second
                .or_else(|_| file.read_exact_at(&mut first, tail))
                .map_err(|_| Failure::file("read", path, error))?;
            first.fill(0);
        }
    }
    let found = match partition::find(&first, sectors) {
        // As on a disk without partitions.
        Err(PartitionError::NoPartition) if room == VolumeRegion::Forced => {
            partition::find(&[0; _], sectors)
        }
        found => found,
    };
    found.map_err(|why| {
        let shown = path.display();
        let help = match why {
            PartitionError::NoPartition => format!(
                "make one, for example with `echo ',,da' | sfdisk --append {shown}`. \
                 (`hearth volume init --force {shown}` takes all of it, and its partitions are lost)"
            ),
            PartitionError::Unfit => "make it again".into(),
            PartitionError::Small => "take another".into(),
        };
        Failure::Trouble(format!("{shown} cannot be used: {why}; {help}"))
    })
}
