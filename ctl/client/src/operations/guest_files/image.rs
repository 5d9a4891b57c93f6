//! Finds an ext4 file system in a volume, and presents it as a file for e2fsprogs.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use cluster_proto::service::volume_stream::is_zero;
use hearth_pack::content::ReadAt;
use hearth_pack::{DiskImage, boot};

use super::fuse::{self, Body, DetachedMount, Entry};
use crate::{Code, Error, Result};

/// The unit in which a volume is fetched.
pub const SEGMENT_BYTES: u64 = 4 << 20;
/// The name of the file that e2fsprogs reads.
pub const FILE_NAME: &str = "disk";
const CACHED_SEGMENTS: usize = 32;
/// What a journal's replay writes is kept in memory, in pages of this size.
const PAGE_BYTES: u64 = 4096;
const MAX_WRITTEN_PAGES: usize = 128 << 10;
const SUPERBLOCK_OFFSET: u64 = 1024;

/// What is needed of ext4's superblock.
#[derive(Clone, Copy)]
pub(super) struct Superblock {
    bytes: u64,
    pub needs_replay: bool,
    /// False if e2fsck would look for the journal on this machine, or wait for the file system's other users.
    pub can_replay: bool,
    /// Set if the groups' descriptors are spread over the file system (`meta_bg`), as on containers' volumes.
    spread: Option<Spread>,
}

/// Each run of so many bytes and inodes begins with the block that has its groups' descriptors.
#[derive(Clone, Copy)]
struct Spread {
    block_bytes: u64,
    run_bytes: u64,
    run_inodes: u64,
}

impl Superblock {
    fn parse(bytes: &[u8; 1024]) -> Option<Self> {
        const MAGIC: u64 = 0xef53;
        const NEEDS_RECOVERY: u64 = 0x4;
        const MMP: u64 = 0x100;
        const META_BG: u64 = 0x10;
        const IS_64_BIT: u64 = 0x80;
        const SPARSE_SUPER: u64 = 0x1;
        const BIGALLOC: u64 = 0x200;
        const SPARSE_SUPER2: u64 = 0x200;
        let field = |at: usize, length| {
            bytes[at..][..length]
                .iter()
                .rfold(0, |sum, it| sum << 8 | u64::from(*it))
        };
        let (compatible, incompatible, read_only) =
            (field(0x5c, 4), field(0x60, 4), field(0x64, 4));
        let (shift, is_wide) = (field(0x18, 4), incompatible & IS_64_BIT != 0);
        if field(0x38, 2) != MAGIC || shift > 6 {
            return None;
        }
        let block_bytes: u64 = 1024 << shift;
        let blocks = field(0x4, 4) | if is_wide { field(0x150, 4) << 32 } else { 0 };
        let groups = block_bytes / if is_wide { field(0xfe, 2).max(64) } else { 32 };
        // In any other layout, such a block may be something else.
        let is_plain = read_only & (SPARSE_SUPER | BIGALLOC) == SPARSE_SUPER
            && compatible & SPARSE_SUPER2 == 0
            && [field(0x14, 4), field(0x104, 4), groups % 2] == [0; 3];
        let spread = Spread {
            block_bytes,
            run_bytes: groups * field(0x20, 4) * block_bytes,
            run_inodes: groups * field(0x28, 4),
        };
        let is_spread = incompatible & META_BG != 0
            && is_plain
            && spread.run_bytes > 0
            && spread.run_inodes > 0;
        Some(Self {
            bytes: blocks.saturating_mul(block_bytes),
            needs_replay: incompatible & NEEDS_RECOVERY != 0,
            can_replay: incompatible & MMP == 0
                && [field(0xd0, 8), field(0xd8, 8), field(0xe4, 4)] == [0; 3],
            spread: is_spread.then_some(spread),
        })
    }
}

/// Where a volume's segments come from.
pub trait Segments: Send {
    /// The volume's size.
    fn bytes(&self) -> u64;
    /// What is missing at the end of a segment reads as zeros.
    fn read(&self, number: u32) -> Result<Vec<u8>>;
    /// Fails if the operation was cancelled.
    fn check_cancelled(&self) -> Result<()>;
}

/// A volume whose segments are fetched when they are read. Writes stay in memory.
struct Volume {
    access: Box<dyn Segments>,
    /// The one that was used last comes first.
    cache: VecDeque<(u32, Vec<u8>)>,
    /// Where the file system begins. The offsets below count from there.
    start: u64,
    written: BTreeMap<u64, Vec<u8>>,
    /// e2fsprogs reads all descriptors when it starts, which would take a segment for each 8 GiB. So with these set,
    /// those of a run read as zeros until one of its inodes is needed.
    hidden: Option<Spread>,
    revealed_runs: BTreeSet<u64>,
    /// Why a read has failed. e2fsprogs only sees an I/O error.
    failure: Option<Error>,
}

impl Volume {
    fn bytes(&self) -> u64 {
        self.access.bytes() - self.start
    }

    /// Fills `part`, which lies within one page.
    fn read_page(&mut self, part: &mut [u8], offset: u64) -> Result<()> {
        let is_hidden = |it: Spread| {
            offset % it.run_bytes < it.block_bytes
                && !self.revealed_runs.contains(&(offset / it.run_bytes))
        };
        if let Some(page) = self.written.get(&(offset / PAGE_BYTES)) {
            part.copy_from_slice(&page[(offset % PAGE_BYTES) as usize..][..part.len()]);
        } else if self.hidden.is_some_and(is_hidden) {
            part.fill(0);
        } else {
            // A partition need not begin at a page, so one can lie in two segments.
            for (at, range) in pieces(self.start + offset, part.len(), SEGMENT_BYTES) {
                let segment = self.segment((at / SEGMENT_BYTES) as u32)?;
                let found = segment
                    .get((at % SEGMENT_BYTES) as usize..)
                    .unwrap_or_default();
                let length = range.len().min(found.len());
                part[range][..length].copy_from_slice(&found[..length]);
            }
        }
        Ok(())
    }

    fn segment(&mut self, number: u32) -> Result<&[u8]> {
        let cached = self.cache.iter().position(|it| it.0 == number);
        let segment = match cached.and_then(|it| self.cache.remove(it)) {
            Some(segment) => segment,
            None => (number, self.access.read(number)?),
        };
        self.cache.truncate(CACHED_SEGMENTS - 1);
        self.cache.push_front(segment);
        Ok(&self.cache[0].1)
    }

    fn read(&mut self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        let length = self.bytes().saturating_sub(offset).min(buffer.len() as u64) as usize;
        pieces(offset, length, PAGE_BYTES)
            .try_for_each(|(at, range)| self.read_page(&mut buffer[range], at))?;
        Ok(length)
    }

    fn write(&mut self, bytes: &[u8], offset: u64) -> Result<()> {
        for (at, range) in pieces(offset, bytes.len(), PAGE_BYTES) {
            if at >= self.bytes() || self.written.len() >= MAX_WRITTEN_PAGES {
                return Err(Code::Unsupported
                    .error("the file system's journal is damaged, or too large to replay"));
            }
            let (number, mut page) = (at / PAGE_BYTES, vec![0; PAGE_BYTES as usize]);
            if range.len() < page.len() {
                self.read(&mut page, number * PAGE_BYTES)?;
            }
            page[(at % PAGE_BYTES) as usize..][..range.len()].copy_from_slice(&bytes[range]);
            self.written.insert(number, page);
        }
        Ok(())
    }
}

/// Splits `length` bytes from `offset` on at the multiples of `unit`, into offsets and ranges of those bytes.
fn pieces(
    offset: u64,
    length: usize,
    unit: u64,
) -> impl Iterator<Item = (u64, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let (start, at) = (done, offset + done as u64);
        done = length.min(start + (unit - at % unit) as usize);
        (start < length).then_some((at, start..done))
    })
}

/// A place in a volume that has an ext4 file system.
#[derive(Clone, Copy)]
pub struct Partition {
    /// Counted from 1 at the start of the volume. It is 0 if the file system fills the volume.
    pub number: usize,
    /// Where it begins, in bytes.
    pub offset: u64,
    superblock: Superblock,
}

impl Partition {
    /// The size of its file system.
    pub fn bytes(&self) -> u64 {
        self.superblock.bytes
    }
}

/// A place in a volume that has something else than ext4 or swap space.
pub struct ForeignPartition {
    /// As for a [`Partition`].
    pub number: usize,
    /// What it has, such as "LVM".
    pub kind: &'static str,
}

/// The offsets and bytes by which the contents of a partition are known. Swap space has no files, and so no name.
const SIGNATURES: [(usize, &[u8], Option<&str>); 10] = [
    (512, b"LABELONE", Some("LVM")),
    (0, b"LUKS\xba\xbe", Some("LUKS encryption")),
    (0, b"XFSB", Some("XFS")),
    (0x1_0040, b"_BHRfS_M", Some("Btrfs")),
    (3, b"NTFS    ", Some("NTFS")),
    (0x36, b"FAT1", Some("FAT")),
    (0x52, b"FAT32", Some("FAT")),
    (4086, b"SWAPSPACE2", None),
    (16_374, b"SWAPSPACE2", None),
    (65_526, b"SWAPSPACE2", None),
];
/// How much of a partition's start is looked at. ZFS leaves the first 16 KiB blank.
const PROBED_BYTES: usize = 128 << 10;

fn foreign_kind(start: &[u8]) -> Option<&'static str> {
    let known = SIGNATURES
        .iter()
        .find(|(offset, bytes, _)| start[*offset..].starts_with(bytes));
    known.map_or(
        (!is_zero(start)).then_some("something else than ext4"),
        |it| it.2,
    )
}

/// A volume that is to be read. Clones share its cache.
#[derive(Clone)]
pub struct SharedVolume(Arc<Mutex<Volume>>);

impl SharedVolume {
    /// Fetches nothing yet.
    pub fn new(access: impl Segments + 'static) -> Self {
        Self(Arc::new(Mutex::new(Volume {
            access: Box::new(access),
            cache: VecDeque::new(),
            start: 0,
            written: BTreeMap::new(),
            hidden: None,
            revealed_runs: BTreeSet::from([0]),
            failure: None,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Volume> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remembering<T>(&self, work: impl FnOnce(&mut Volume) -> Result<T>) -> io::Result<T> {
        let mut volume = self.lock();
        let result = volume
            .failure
            .clone()
            .map_or_else(|| work(&mut volume), Err);
        result.map_err(|error| io::Error::other(volume.failure.insert(error).clone()))
    }

    /// Finds its ext4 file systems, and the other places that may have files.
    pub fn partitions(&self) -> Result<(Vec<Partition>, Vec<ForeignPartition>)> {
        let bytes = self.lock().bytes();
        let table = boot::partition_table(&mut DiskImage::from_reader(
            FILE_NAME,
            bytes,
            Box::new(self.clone()),
        ));
        let (mut found, mut foreign) = (Vec::new(), Vec::new());
        for (number, &offset) in table.offsets.iter().enumerate().filter(|it| *it.1 < bytes) {
            let end = table
                .offsets
                .get(number + 1)
                .map_or(bytes, |it| bytes.min(*it));
            let mut start = vec![0; PROBED_BYTES];
            self.lock().read(
                &mut start[..(end - offset).min(PROBED_BYTES as u64) as usize],
                offset,
            )?;
            let is_table = number == 0 && (table.offsets.len() > 1 || table.has_logical_partitions);
            match start[SUPERBLOCK_OFFSET as usize..]
                .first_chunk()
                .and_then(Superblock::parse)
            {
                Some(superblock) => found.push(Partition {
                    number,
                    offset,
                    superblock,
                }),
                None if is_table => {}
                None => foreign
                    .extend(foreign_kind(&start).map(|kind| ForeignPartition { number, kind })),
            }
        }
        foreign.extend(table.has_logical_partitions.then_some(ForeignPartition {
            number: 0,
            kind: "an extended partition",
        }));
        self.lock()
            .failure
            .clone()
            .map_or(Ok((found, foreign)), Err)
    }
}

impl ReadAt for SharedVolume {
    fn read_at(&mut self, bytes: &mut [u8], from: u64) -> io::Result<()> {
        match self.remembering(|it| it.read(bytes, from))? == bytes.len() {
            true => Ok(()),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

impl Body for SharedVolume {
    fn read_at(&mut self, offset: u64, length: usize) -> io::Result<Cow<'_, [u8]>> {
        let mut bytes = vec![0; length];
        let length = self.remembering(|it| it.read(&mut bytes, offset))?;
        bytes.truncate(length);
        Ok(bytes.into())
    }

    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.remembering(|it| it.write(bytes, offset))
    }
}

enum Location {
    Mounted(DetachedMount),
    Copied(Box<dyn AsRef<Path> + Send>),
}

/// One file system, as a file that may be written without any effect on its volume.
pub struct Image {
    pub(super) superblock: Superblock,
    volume: SharedVolume,
    location: Location,
}

impl Image {
    /// Presents one of the volume's partitions through FUSE. Returns `None` if that is missing.
    pub fn mount(volume: &SharedVolume, partition: Partition) -> Option<Self> {
        volume.lock().start = partition.offset;
        let (bytes, body) = (volume.lock().bytes(), volume.clone());
        let entry = Entry {
            path: FILE_NAME,
            bytes,
            modified: SystemTime::UNIX_EPOCH,
            link: None,
        };
        let mount = fuse::mount([entry].into_iter(), move |it| {
            it.accept(Box::new(body.clone()))
        });
        Some(Self {
            location: Location::Mounted(mount.ok()?),
            superblock: partition.superblock,
            volume: volume.clone(),
        })
    }

    /// Uses a copy of the volume from the partition's offset on, which `folder` has as [`FILE_NAME`].
    pub fn of_copy(
        volume: SharedVolume,
        partition: Partition,
        folder: impl AsRef<Path> + Send + 'static,
    ) -> Self {
        volume.lock().start = partition.offset;
        Self {
            location: Location::Copied(Box::new(folder)),
            superblock: partition.superblock,
            volume,
        }
    }

    /// The file system that fills a volume; `None` if that has no ext4.
    pub(super) fn of_volume(segments: impl Segments + 'static) -> Result<Option<Self>> {
        let (volume, mut block) = (SharedVolume::new(segments), [0; 1024]);
        volume.lock().read(&mut block, SUPERBLOCK_OFFSET)?;
        let Some(superblock) = Superblock::parse(&block) else {
            return Ok(None);
        };
        let no_fuse =
            || Code::Unsupported.error("reading a volume's files needs FUSE (`apt install fuse3`)");
        let whole = Partition {
            number: 0,
            offset: 0,
            superblock,
        };
        Self::mount(&volume, whole).ok_or_else(no_fuse).map(Some)
    }

    /// The size of the volume, from the start of the file system on.
    pub(super) fn bytes(&self) -> u64 {
        self.volume.lock().bytes()
    }

    /// The folder that has [`FILE_NAME`].
    pub(super) fn folder(&self) -> PathBuf {
        match &self.location {
            Location::Mounted(mount) => mount.path(),
            Location::Copied(folder) => (**folder).as_ref().into(),
        }
    }

    /// From now on, only inodes that have been [revealed](Self::reveal) can be read. Nothing may be written any more.
    pub(super) fn hide_descriptors(&self) {
        self.volume.lock().hidden = self.superblock.spread;
    }

    pub(super) fn reveal(&self, inode: u32) {
        let run = self
            .superblock
            .spread
            .map(|it| u64::from(inode.saturating_sub(1)) / it.run_inodes);
        self.volume.lock().revealed_runs.extend(run);
    }

    /// Fails if a segment could not be fetched, or the operation was cancelled.
    pub(super) fn check(&self) -> Result<()> {
        let volume = self.volume.lock();
        volume.access.check_cancelled()?;
        volume.failure.clone().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_split_at_the_multiples_of_a_unit() {
        assert_eq!(
            Vec::from_iter(pieces(6, 12, 8)),
            [(6, 0..2), (8, 2..10), (16, 10..12)]
        );
        assert_eq!(pieces(6, 0, 8).count(), 0);
    }

    #[test]
    fn no_field_of_a_superblock_causes_an_overflow() {
        for filler in [0, 1, 0x7f, 0x91, 0xff] {
            for shift in 0..8 {
                let mut bytes = [filler; 1024];
                bytes[0x38..0x3a].copy_from_slice(&[0x53, 0xef]);
                bytes[0x18..0x1c].copy_from_slice(&[shift, 0, 0, 0]);
                assert_eq!(Superblock::parse(&bytes).is_some(), shift <= 6);
            }
        }
    }
}
