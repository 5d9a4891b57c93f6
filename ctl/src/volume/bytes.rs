//! The bytes of volumes, to and from image files.

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use el2_hyp::volume::{Extent, SECTOR_BYTES};
use hearth_client::{Code, Error};
use hearth_common::private::PartialFile;
use hearth_common::progress::Bar;
use hearth_common::report::Failure;
use hearth_pack::DiskImage;
use hearth_pack::disk::Disk;
use storage::requests::MAX_TRANSFER_BYTES;
use storage::{BLOCK_BYTES, VolumeName};

/// How much is copied at a time.
const CHUNK: usize = 1 << 20;
/// What of a disk's start is looked at before it is overwritten.
const START: usize = 1 << 20;

/// Whether the start of the disk is zeros.
pub fn starts_with_zeros(disk: &Disk) -> Result<bool, Failure> {
    let there = disk.bytes().min(START as u64);
    let mut start = vec![0; there as usize];
    disk.read(0, &mut start)?;
    Ok(is_zero(&start))
}

/// What an export does about a damaged block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnDamage {
    /// It fails, and leaves no file.
    Refuse,
    /// It copies a block that fails its checksum, and leaves zeros for one that cannot be read.
    Salvage,
}

/// A volume or snapshot that is being read. Offsets and lengths are bytes, in whole blocks.
pub trait Contents {
    fn length(&self) -> u64;

    /// The first offset from this one on that may hold data.
    fn skip_holes(&mut self, offset: u64) -> Result<u64, Error>;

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
    let mut file = ExportFile::create(path, contents.length())?;
    let blocks = scan(contents, |at, bytes, first_damaged| {
        match first_damaged.filter(|_| on_damage == OnDamage::Refuse) {
            Some(first) => Err(damaged(name, *first)),
            None => file.write(at, bytes),
        }
    })?;
    file.finish().map(|()| blocks)
}

/// The error of an export that has met a damaged block.
pub fn damaged(name: &VolumeName, offset: u64) -> Error {
    Code::Damaged.error(format!(
        "the block at byte {offset} of volume {name} is damaged, and no file was written; --salvage copies the volume as it is"
    ))
}

/// The sparse file of an export. It gets its name only when it is finished.
pub struct ExportFile<'a> {
    path: &'a Path,
    partial: PartialFile,
}

impl<'a> ExportFile<'a> {
    pub fn create(path: &'a Path, length: u64) -> Result<Self, Error> {
        let mut partial = PartialFile::create(path)?;
        let sized = partial.file()?.0.set_len(length);
        sized.map_err(|error| Failure::file("write", path, error))?;
        Ok(Self { path, partial })
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Error> {
        if !is_zero(bytes) {
            let written = self.partial.file()?.0.write_all_at(bytes, offset);
            written.map_err(|error| Failure::file("write", self.path, error))?;
        }
        Ok(())
    }

    pub fn finish(self) -> Result<(), Error> {
        Ok(self.partial.finish()?)
    }
}

/// Bytes of an extent.
pub fn length(extent: Extent) -> u64 {
    extent.sectors() * SECTOR_BYTES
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
