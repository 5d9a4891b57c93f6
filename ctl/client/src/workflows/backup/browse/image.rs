//! Finds an ext4 file system in a backup, and presents it as a file for e2fsprogs.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use hearth_common::private;
use hearth_pack::content::ReadAt;
use hearth_pack::{DiskImage, Size, boot};

use super::BrowseRequest;
use crate::cluster::words::listed;
use crate::workflows::backup::contents::SEGMENT_BYTES;
use crate::workflows::backup::fuse::{self, Body, DetachedMount, Entry};
use crate::workflows::backup::scratch::{Scratch, scratch_error};
use crate::workflows::backup::stored::{RandomAccess, Stored, VolumeSource};
use crate::{Code, Error, Result};

/// The name of the file in [`Image::folder`].
pub const FILE_NAME: &str = "disk";
const CACHED_SEGMENTS: usize = 32;
/// What a journal's replay writes is kept in memory, in pages of this size.
const PAGE_BYTES: u64 = 4096;
const MAX_WRITTEN_PAGES: usize = 128 << 10;
const SUPERBLOCK_OFFSET: u64 = 1024;

/// What is needed of ext4's superblock.
#[derive(Clone, Copy)]
pub struct Superblock {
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
    fn check_cancelled(&self) -> Result<()>;
}

impl Segments for RandomAccess {
    fn bytes(&self) -> u64 {
        self.source.volume.bytes
    }

    fn read(&self, number: u32) -> Result<Vec<u8>> {
        RandomAccess::read(self, number)
    }

    fn check_cancelled(&self) -> Result<()> {
        self.source.restic.check_cancelled()
    }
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

#[derive(Clone)]
struct SharedVolume(Arc<Mutex<Volume>>);

impl SharedVolume {
    fn new(access: impl Segments + 'static) -> Self {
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

    /// Its ext4 file systems: the number of the partition or 0, the offset, and the superblock.
    fn file_systems(&self) -> Result<Vec<(usize, u64, Superblock)>> {
        let bytes = self.lock().bytes();
        let offsets = boot::volume_offsets(&mut DiskImage::from_reader(
            FILE_NAME,
            bytes,
            Box::new(self.clone()),
        ));
        let mut found = Vec::new();
        for (number, offset) in offsets.into_iter().enumerate().filter(|it| it.1 < bytes) {
            let mut block = [0; 1024];
            self.lock().read(&mut block, offset + SUPERBLOCK_OFFSET)?;
            found.extend(Superblock::parse(&block).map(|it| (number, offset, it)));
        }
        self.lock().failure.clone().map_or(Ok(found), Err)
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
    Copied(Scratch),
}

/// One file system, as a file that may be written without any effect on the backup.
pub struct Image {
    pub superblock: Superblock,
    volume: SharedVolume,
    location: Location,
}

impl Image {
    /// Finds the file system that `request` means.
    pub fn find(stored: &Stored, request: &BrowseRequest) -> Result<Self> {
        let (all, environment) = (&stored.contents.volumes, &stored.restic.environment);
        let chosen = Vec::from_iter(
            all.iter()
                .filter(|it| request.volume.as_ref().is_none_or(|name| *name == it.name)),
        );
        let names = listed(&Vec::from_iter(all.iter().map(|it| it.name.clone())), "and");
        if let Some(name) = request.volume.as_ref().filter(|_| chosen.is_empty()) {
            return Err(Code::NotFound.error(format!(
                "{} has no volume {name}; it has {names}",
                stored.backup
            )));
        }
        let guest = &stored.site.guests[stored.position()?];
        let disks = chosen.len().saturating_sub(usize::from(
            guest.is_container() || guest.machine.has_firmware(),
        ));
        for stored_volume in chosen {
            let volume = SharedVolume::new(stored.source(stored_volume).random_access());
            let mut found = volume.file_systems()?;
            found.retain(|it| request.partition.is_none_or(|number| number == it.0));
            let Some(&(number, offset, superblock)) = found.iter().max_by_key(|it| it.2.bytes)
            else {
                continue;
            };
            let name = &stored_volume.name;
            if disks > 1 {
                environment.note(format!(
                    "this is volume {name}; --volume chooses among {names}"
                ));
            }
            if found.len() > 1 {
                let describe = found
                    .iter()
                    .map(|it| format!("{} ({})", it.0, Size(it.2.bytes)));
                let partitions = listed(&Vec::from_iter(describe), "and");
                environment.note(format!(
                    "this is partition {number} of {name}; --partition chooses among {partitions}"
                ));
            }
            volume.lock().start = offset;
            let location = present(&stored.source(stored_volume), &volume)?;
            return Ok(Self {
                superblock,
                volume,
                location,
            });
        }
        let (backup, guest) = (&stored.backup, &request.guest);
        let what = match request.partition {
            Some(number) => {
                format!("no partition {number} with ext4. Without --partition, the largest is read")
            }
            None => "no ext4 file system".into(),
        };
        let restore = format!("hearth backup restore {guest} --number {}", backup.number);
        Err(Code::Unsupported.error(format!(
            "{backup} has {what}. For other file systems, restore it as a new guest and copy the file from that \
             (`{restore} --as {guest}-old`), or as a disk image (`{restore} --to {guest}.img`)"
        )))
    }

    /// The file system that fills a volume; `None` if that has no ext4.
    pub fn of_volume(segments: impl Segments + 'static) -> Result<Option<Self>> {
        let (volume, mut block) = (SharedVolume::new(segments), [0; 1024]);
        volume.lock().read(&mut block, SUPERBLOCK_OFFSET)?;
        let Some(superblock) = Superblock::parse(&block) else {
            return Ok(None);
        };
        let no_fuse =
            || Code::Unsupported.error("reading a volume's files needs FUSE (`apt install fuse3`)");
        Ok(Some(Self {
            superblock,
            location: mount(&volume).ok_or_else(no_fuse)?,
            volume,
        }))
    }

    /// The size of the volume, from the start of the file system on.
    pub fn bytes(&self) -> u64 {
        self.volume.lock().bytes()
    }

    /// The folder that has [`FILE_NAME`].
    pub fn folder(&self) -> PathBuf {
        match &self.location {
            Location::Mounted(mount) => mount.path(),
            Location::Copied(scratch) => scratch.path().into(),
        }
    }

    /// From now on, only inodes that have been [revealed](Self::reveal) can be read. Nothing may be written any more.
    pub fn hide_descriptors(&self) {
        self.volume.lock().hidden = self.superblock.spread;
    }

    pub fn reveal(&self, inode: u32) {
        let run = self
            .superblock
            .spread
            .map(|it| u64::from(inode.saturating_sub(1)) / it.run_inodes);
        self.volume.lock().revealed_runs.extend(run);
    }

    /// Fails if the repository has, or the operation was cancelled.
    pub fn check(&self) -> Result<()> {
        let volume = self.volume.lock();
        volume.access.check_cancelled()?;
        volume.failure.clone().map_or(Ok(()), Err)
    }
}

fn mount(volume: &SharedVolume) -> Option<Location> {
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
    mount.ok().map(Location::Mounted)
}

/// Mounts the file system's bytes, or else copies them all.
fn present(source: &VolumeSource, volume: &SharedVolume) -> Result<Location> {
    if let Some(mounted) = source
        .restic
        .may_use_fuse()
        .then(|| mount(volume))
        .flatten()
    {
        return Ok(mounted);
    }
    let (scratch, volume) = (Scratch::new()?, volume.lock());
    source.environment().note(format!(
        "FUSE is turned off or missing (`apt install fuse3`), so all {} of {} are fetched",
        Size(source.volume.data_bytes()),
        source.volume.name
    ));
    copy(source, volume.start, &scratch.path().join(FILE_NAME))?;
    Ok(Location::Copied(scratch))
}

/// Writes a volume from the offset `start` on to a sparse file.
fn copy(source: &VolumeSource, start: u64, path: &Path) -> Result<()> {
    let failed = |error| scratch_error(path, error);
    let (file, mut segments) = (
        private::options()
            .create_new(true)
            .open(path)
            .map_err(failed)?,
        source.segments(),
    );
    file.set_len(source.volume.bytes - start).map_err(failed)?;
    let meter = source
        .environment()
        .meter(format!("fetching {}", source.volume.name));
    while let Some((number, bytes)) = segments.next()? {
        let offset = u64::from(number) * SEGMENT_BYTES;
        let part = bytes
            .get(start.saturating_sub(offset) as usize..)
            .unwrap_or_default();
        file.write_all_at(part, offset.saturating_sub(start))
            .map_err(failed)?;
        meter.show_part(offset, source.volume.bytes);
    }
    Ok(())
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
