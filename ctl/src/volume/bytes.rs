//! The bytes of volumes, to and from image files.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use el2_hyp::volume::checksums::BLOCK_BYTES;
use el2_hyp::volume::table::Volume;
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use hearth_client::{Code, Error};
use hearth_common::progress::Bar;
use hearth_common::report::Failure;
use hearth_common::whole::write_atomically;
use hearth_pack::DiskImage;
use hearth_pack::disk::Disk;

use super::checksums::DiskSums;
use super::length;

/// How much is copied at a time.
const CHUNK: usize = 1 << 20;
/// What of a disk's start is looked at before it is overwritten.
const START: usize = 1 << 20;

static ZEROS: [u8; CHUNK] = [0; CHUNK];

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
        for (at, chunk) in chunks(length(extent) - copied) {
            disk.write(start + copied + at, &ZEROS[..chunk])?;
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

/// Copies a volume to a new file at `path`, in place of one that may be there. It has holes where there are zeros.
/// Returns the offsets of the blocks that are damaged.
pub fn export(
    disk: &Disk,
    volume: &Volume,
    checks: (Option<DiskSums<'_>>, OnDamage),
    path: &Path,
) -> Result<Vec<u64>, Error> {
    write_atomically(path, |beside| write_export(disk, volume, checks, beside))
}

fn write_export(
    disk: &Disk,
    volume: &Volume,
    (mut sums, on_damage): (Option<DiskSums<'_>>, OnDamage),
    path: &Path,
) -> Result<Vec<u64>, Error> {
    let extent = volume.extent();
    let mut damaged = BTreeSet::new();
    let trouble = |error| Failure::file("write", path, error);
    let file = File::create_new(path).map_err(trouble)?;
    file.set_len(length(extent)).map_err(trouble)?;
    let start = extent.first().0 * SECTOR_BYTES;
    let bar = Bar::new("reading");
    let mut buffer = vec![0; CHUNK];
    for (at, chunk) in chunks(length(extent)) {
        let bytes = &mut buffer[..chunk];
        match disk.read(start + at, bytes) {
            Err(_) if on_damage == OnDamage::Salvage => {
                for (block, at) in bytes
                    .chunks_mut(BLOCK_BYTES)
                    .zip((at..).step_by(BLOCK_BYTES))
                {
                    if disk.read(start + at, block).is_err() {
                        block.fill(0);
                        damaged.insert(at);
                    }
                }
            }
            read => read?,
        }
        if let Some(sums) = &mut sums {
            damaged.extend(sums.mismatches(extent, at, bytes)?);
        }
        if let Some(first) = damaged.first().filter(|_| on_damage == OnDamage::Refuse) {
            return Err(Code::Damaged.error(format!(
                "the block at byte {first} of volume {} is damaged, and no file was written; --salvage copies the volume as it is",
                volume.name()
            )));
        }
        if !is_zero(bytes) {
            file.write_all_at(bytes, at).map_err(trouble)?;
        }
        bar.show_part(at, length(extent));
    }
    file.sync_data().map_err(trouble)?;
    Ok(damaged.into_iter().collect())
}

/// Where each chunk of `length` bytes begins, and its length.
fn chunks(length: u64) -> impl Iterator<Item = (u64, usize)> {
    (0..length)
        .step_by(CHUNK)
        .map(move |at| (at, (length - at).min(CHUNK as u64) as usize))
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes
        .chunks(CHUNK)
        .all(|chunk| chunk == &ZEROS[..chunk.len()])
}
