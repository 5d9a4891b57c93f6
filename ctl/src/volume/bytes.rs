//! The bytes of volumes, to and from image files.

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use el2_hyp::volume::{Extent, SECTOR_BYTES};
use hearth_client::{Code, Error};
use hearth_common::private::PartialFile;
use hearth_common::progress::Bar;
use hearth_common::report::Failure;
use hearth_convert::extents::checksums::BLOCK_BYTES;
use hearth_pack::DiskImage;
use hearth_pack::disk::Disk;
use storage::VolumeName;
use storage::requests::MAX_TRANSFER_BYTES;

/// How much is copied at a time.
const CHUNK: usize = 1 << 20;
/// What of a disk's start is looked at before it is overwritten.
const START: usize = 1 << 20;

/// Whether the start of the disk is zeros.
pub fn starts_with_zeros(disk: &Disk) -> Result<bool, Failure> {
    let there = (disk.sectors() * SECTOR_BYTES).min(START as u64);
    let mut start = vec![0; there as usize];
    disk.read(0, &mut start)?;
    Ok(is_zero(&start))
}

/// Fills `extent` with `image`, and zeros behind.
pub fn fill(disk: &Disk, extent: Extent, image: Option<&mut DiskImage>) -> Result<(), Failure> {
    let start = extent.first().0 * SECTOR_BYTES;
    let copied = image.as_ref().map_or(0, |image| image.length());
    let cleared = disk.clear_at_once(start, length(extent));
    let bar = Bar::new("writing");
    let total = if cleared { copied } else { length(extent) };
    let mut buffer = vec![0; CHUNK];
    if let Some(image) = image {
        for (at, chunk) in chunks(copied) {
            let bytes = &mut buffer[..chunk];
            image.read_at(bytes, at)?;
            if !(cleared && is_zero(bytes)) {
                disk.write(start + at, bytes)?;
            }
            bar.show_part(at, total);
        }
    }
    if !cleared {
        buffer.fill(0);
        for (at, chunk) in chunks(length(extent) - copied) {
            disk.write(start + copied + at, &buffer[..chunk])?;
            bar.show_part(copied + at, total);
        }
    }
    disk.sync()
}

/// What an export does about a damaged block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnDamage {
    /// It fails, and leaves no file.
    Refuse,
    /// It copies a block that fails its checksum, but fails on one that cannot be read.
    Warn,
    /// It also goes on past a block that cannot be read, and leaves zeros there.
    Salvage,
}

/// A volume or snapshot that is being read. Offsets and lengths are bytes, in whole blocks.
pub trait Contents {
    fn length(&self) -> u64;

    /// The first offset from this one on that may hold data.
    fn skip_holes(&mut self, offset: u64) -> Result<u64, Error> {
        Ok(offset)
    }

    /// Fills `bytes`, and returns the offsets of the damaged blocks among them.
    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> Result<Vec<u64>, Error>;
}

/// Reads blocks, one by one if they fail together. Returns the indices of the unreadable ones, which are zeroed.
pub fn read_salvaging(disk: &Disk, offset: u64, bytes: &mut [u8]) -> Vec<usize> {
    let mut unreadable = Vec::new();
    if disk.read(offset, bytes).is_err() {
        for (index, block) in bytes.chunks_mut(BLOCK_BYTES).enumerate() {
            let at = offset + (index * BLOCK_BYTES) as u64;
            if disk.read(at, block).is_err() {
                block.fill(0);
                unreadable.push(index);
            }
        }
    }
    unreadable
}

/// Calls `each` with every chunk's offset and bytes, and the first damaged block so far. Returns all damaged blocks.
fn scan(
    contents: &mut dyn Contents,
    mut each: impl FnMut(u64, &[u8], Option<&u64>) -> Result<(), Error>,
) -> Result<Vec<u64>, Error> {
    let (bar, length) = (Bar::new("reading"), contents.length());
    let (mut buffer, mut damaged) = (vec![0; CHUNK], BTreeSet::new());
    let mut at = contents.skip_holes(0)?;
    while at < length {
        let bytes = &mut buffer[..(length - at).min(CHUNK as u64) as usize];
        damaged.extend(contents.read(at, bytes)?);
        each(at, bytes, damaged.first())?;
        bar.show_part(at, length);
        at = contents.skip_holes(at + bytes.len() as u64)?;
    }
    Ok(damaged.into_iter().collect())
}

/// Reads everything, and returns the offsets of the damaged blocks.
pub fn check(contents: &mut dyn Contents) -> Result<Vec<u64>, Error> {
    scan(contents, |_, _, _| Ok(()))
}

/// Copies a volume to a new file at `path`, in place of one that may be there. It has holes where there are zeros.
/// Returns the offsets of the blocks that are damaged.
pub fn export(
    contents: &mut dyn Contents,
    name: &VolumeName,
    on_damage: OnDamage,
    path: &Path,
) -> Result<Vec<u64>, Error> {
    let cannot_write = |error| Failure::file("write", path, error);
    let mut partial = PartialFile::create(path)?;
    let (file, _) = partial.file()?;
    file.set_len(contents.length()).map_err(cannot_write)?;
    let damaged = scan(contents, |at, bytes, first_damaged| {
        if let Some(first) = first_damaged.filter(|_| on_damage == OnDamage::Refuse) {
            return Err(Code::Damaged.error(format!(
                    "the block at byte {first} of volume {name} is damaged, and no file was written; --salvage copies the volume as it is"
                )));
        }
        if !is_zero(bytes) {
            file.write_all_at(bytes, at).map_err(cannot_write)?;
        }
        Ok(())
    })?;
    partial.finish()?;
    Ok(damaged)
}

/// Bytes of an extent.
pub fn length(extent: Extent) -> u64 {
    extent.sectors() * SECTOR_BYTES
}

/// Where each chunk of `length` bytes begins, and its length.
fn chunks(length: u64) -> impl Iterator<Item = (u64, usize)> {
    (0..length)
        .step_by(CHUNK)
        .map(move |at| (at, (length - at).min(CHUNK as u64) as usize))
}

/// Comparing slices is much faster than looking at each byte.
pub fn is_zero(bytes: &[u8]) -> bool {
    let mut blocks = bytes.chunks(BLOCK_BYTES);
    blocks.all(|block| block == &[0; BLOCK_BYTES][..block.len()])
}

/// Calls `each` with the offset and bytes of every chunk of an image that is not all zeros. The last one is padded.
pub fn for_each_data_chunk(
    image: &mut DiskImage,
    activity: &'static str,
    mut each: impl FnMut(u64, &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let (bar, length) = (Bar::new(activity), image.length());
    let mut chunk = vec![0; MAX_TRANSFER_BYTES];
    for offset in (0..length).step_by(MAX_TRANSFER_BYTES) {
        let (data, padding) =
            chunk.split_at_mut((length - offset).min(MAX_TRANSFER_BYTES as u64) as usize);
        image.read_at(data, offset)?;
        padding.fill(0);
        if !is_zero(&chunk) {
            each(offset, &chunk)?;
        }
        bar.show_part(offset, length);
    }
    Ok(())
}
