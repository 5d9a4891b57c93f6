//! Builds a pool around volumes that lie on the disk already, without moving their data.
//!
//! Everything but the label goes to erase blocks that hold nothing else. Until the label is written the disk is
//! unchanged for its former owner, and an interrupted takeover can simply be repeated.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::catalog::{Catalog, Change, Properties};
use crate::codec::Writer;
use crate::dataset_info::IMPORT_POSITION;
use crate::error::{Error, Result, ensure};
use crate::io::{Checksum, Device};
use crate::label::{PoolLabel, write_checked};
use crate::layout::{
    BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, Copies, ERASE_BYTES, SECTOR_BYTES, offset_of,
};
use crate::log::FIRST_LSN;
use crate::node::{self, Entry, LEVELS, Pointer};
use crate::pool::Pool;
use crate::space::Space;
use crate::superblock::{PageRef, Superblock};

/// A volume that is to be taken over.
pub struct OldVolume {
    /// What it becomes. Its size is a whole number of chunks.
    pub properties: Properties,
    /// Where its data starts: a multiple of [`CHUNK_BYTES`].
    pub offset: u64,
}

/// What is known about the old volumes' contents.
pub trait OldChecksums {
    /// The checksum that a block of the volume with this index must have, or `None` to leave the block unverified.
    /// Blocks are asked for in ascending order.
    fn expected(&mut self, device: &mut dyn Device, volume: usize, block: u32) -> Option<u32>;
}

/// The length of the free run that a takeover needs on a disk of `disk_bytes`, wherever that run starts: for the
/// metadata area, the trees, and what a pool never promises. Returns `None` if the disk is too small for a pool.
pub fn needed_bytes(disk_bytes: u64, volume_bytes: &mut dyn Iterator<Item = u64>) -> Option<u64> {
    let layout = PoolLabel::new(disk_bytes, 0, 0)?.layout;
    let nodes_of = |bytes: u64| {
        (0..LEVELS)
            .map(move |level| bytes.div_ceil((node::span(level, 0).len() * CHUNK_BYTES) as u64))
    };
    let slabs = volume_bytes
        .flat_map(nodes_of)
        .sum::<u64>()
        .div_ceil(CHUNK_BLOCKS.into());
    let chunks =
        (layout.data.gap.len() + layout.data.len()) as u64 - Pool::capacity_of(&layout) + 2 * slabs;
    // The run may start anywhere in an erase block, and on an unaligned partition area and floor take one more each.
    Some(chunks * CHUNK_BYTES as u64 + 3 * ERASE_BYTES)
}

/// Writes a pool with these volumes, copies the two areas of the cluster's journal, and finally writes the label.
/// `label` must have its [metadata](PoolLabel::with_metadata_from) in a free run of [`needed_bytes`].
///
/// # Errors
/// `DiskFailed`, after which the disk may have the label or not. Any other error means invalid volumes.
#[cold]
pub fn take_over(
    device: &mut dyn Device,
    label: &PoolLabel,
    volumes: &[OldVolume],
    journal: [Range<u64>; 2],
    old: &mut dyn OldChecksums,
    checksum: Checksum,
) -> Result<()> {
    ensure(label.fits(device) && !label.is_blank(), Error::Invalid)?;
    let space = claim_space(label, volumes)?;
    for (from, to) in journal.into_iter().zip(label.journal_offsets()) {
        copy_journal(device, from, to)?;
    }
    let mut builder = Builder {
        device,
        old,
        checksum,
        space,
        slab: Vec::with_capacity(CHUNK_BYTES),
        slab_copies: [0; 2],
        unverified: 0,
        first_safe_chunk: label
            .layout
            .data
            .after_erase_block(label.layout.data.start - 1),
    };
    let mut catalog = Catalog::new(&label.layout);
    for (slot, volume) in (0..).zip(volumes) {
        let change = Change::Create {
            origin: None,
            properties: volume.properties.clone(),
        };
        catalog.check(slot, &change)?;
        catalog.apply(slot, &change, FIRST_LSN);
        let dataset = &mut catalog[slot];
        dataset.position = IMPORT_POSITION;
        dataset.tree.chunks = volume.chunks().len() as u32;
        dataset.tree.root = builder.build(slot.into(), &volume.chunks(), LEVELS - 1, 0)?;
        dataset.tree.unverified = core::mem::take(&mut builder.unverified);
    }
    builder.write_slab()?;
    let superblock = builder.write_tables(label, &catalog)?;
    label.commit(device, &superblock, checksum)
}

impl OldVolume {
    /// Its chunks on the disk.
    fn chunks(&self) -> Range<u32> {
        let first = (self.offset / CHUNK_BYTES as u64) as u32;
        first..first + self.properties.blocks / CHUNK_BLOCKS
    }
}

/// Allocation tables in which the volumes own their chunks, and whose next chunk follows the metadata area.
fn claim_space(label: &PoolLabel, volumes: &[OldVolume]) -> Result<Space> {
    let layout = &label.layout;
    let mut space = Space::new(layout);
    (0..layout.space_pages()).try_for_each(|page| space.load_page(page, &[0; BLOCK_BYTES]))?;
    for volume in volumes {
        let is_aligned = volume.offset.is_multiple_of(CHUNK_BYTES as u64)
            && volume.properties.blocks.is_multiple_of(CHUNK_BLOCKS);
        ensure(
            is_aligned && volume.offset < layout.geometry.bytes,
            Error::Invalid,
        )?;
        for chunk in volume.chunks() {
            space.take(chunk)?;
            space.own(chunk);
        }
    }
    // A chunk that is taken but not owned stays free on the disk. Those of volumes are taken already.
    (layout.data.start..layout.data.gap.start).for_each(|chunk| _ = space.take(chunk));
    Ok(space)
}

pub(crate) fn copy_journal(device: &mut dyn Device, from: Range<u64>, to: u64) -> Result<()> {
    let (mut buffer, length) = (vec![0; CHUNK_BYTES], from.end - from.start);
    for at in (0..length).step_by(CHUNK_BYTES) {
        let part = &mut buffer[..CHUNK_BYTES.min((length - at) as usize)];
        if device.read(from.start + at, part).is_err() {
            for (sector, offset) in part
                .chunks_mut(SECTOR_BYTES)
                .zip((from.start + at..).step_by(SECTOR_BYTES))
            {
                // An unreadable sector must read as damage. Zeros would end the journal early, and unnoticed.
                device
                    .read(offset, sector)
                    .unwrap_or_else(|_| sector.fill(u8::MAX));
            }
        }
        write_checked(device, to + at, part)?;
    }
    // This ends a journal that has filled its old area.
    write_checked(device, to + length, &[0; SECTOR_BYTES])
}

/// Writes the first version of a new pool's table page, and enters it in the superblock. An empty page is left out.
pub(crate) fn write_first_page(
    device: &mut dyn Device,
    superblock: &mut Superblock,
    page: usize,
    encode: &dyn Fn(&mut Writer<'_>),
    checksum: Checksum,
) -> Result<()> {
    let mut bytes = vec![0; BLOCK_BYTES];
    encode(&mut Writer(&mut bytes));
    if bytes.iter().any(|it| *it != 0) {
        superblock.pages[page] = Some(PageRef {
            slot: 0,
            checksum: checksum(&bytes),
        });
        for offset in superblock.layout.page(page, 0) {
            write_checked(device, offset, &bytes)?;
        }
    }
    Ok(())
}

struct Builder<'a> {
    device: &'a mut dyn Device,
    old: &'a mut dyn OldChecksums,
    checksum: Checksum,
    space: Space,
    /// The nodes of the current slab, which are written together.
    slab: Vec<u8>,
    slab_copies: Copies,
    /// The unverified blocks of the current volume.
    unverified: u32,
    /// The chunks before this one share an erase block with the first labels.
    first_safe_chunk: u32,
}

impl Builder<'_> {
    /// Stores the subtree that starts at chunk index `first` of a volume that occupies `chunks`.
    fn build(
        &mut self,
        volume: usize,
        chunks: &Range<u32>,
        level: usize,
        first: u32,
    ) -> Result<Pointer> {
        let node = &mut vec![[0; BLOCK_BYTES]][0];
        let indices = first..node::span(level, first).end.min(chunks.len() as u32);
        if level == 0 {
            indices.for_each(|index| {
                self.entry(volume, index, chunks.start + index)
                    .set(node, index)
            });
        } else {
            for index in indices.step_by(node::span(level - 1, 0).len()) {
                self.build(volume, chunks, level - 1, index)?
                    .set(node, level, index);
            }
        }
        // New tables hand out the nodes of each slab in order.
        let number = self.space.allocate_node()?;
        if self.slab.is_empty() {
            self.slab_copies = self.space.node_copies(number).ok_or(Error::Invalid)?;
        }
        self.slab.extend_from_slice(node);
        if self.slab.len() == CHUNK_BYTES {
            self.write_slab()?;
        }
        Ok(Pointer {
            node: number,
            checksum: (self.checksum)(node),
            born: FIRST_LSN,
            position: IMPORT_POSITION,
        })
    }

    fn entry(&mut self, volume: usize, index: u32, chunk: u32) -> Entry {
        let mut entry = Entry {
            chunk,
            present: u16::MAX,
            born: FIRST_LSN,
            position: IMPORT_POSITION,
            ..Entry::default()
        };
        for block in 0..CHUNK_BLOCKS {
            match self
                .old
                .expected(self.device, volume, index * CHUNK_BLOCKS + block)
                .or_else(|| self.sum_if_at_risk(chunk, block))
            {
                Some(checksum) => entry.checksums[block as usize] = checksum,
                None => entry.unverified |= 1 << block,
            }
        }
        self.unverified += entry.unverified.count_ones();
        entry
    }

    /// Sums a block that a power cut could wreck while a label is written. Left unverified, it would pass for good.
    fn sum_if_at_risk(&mut self, chunk: u32, block: u32) -> Option<u32> {
        let mut bytes = (chunk < self.first_safe_chunk).then(|| vec![0; BLOCK_BYTES])?;
        self.device
            .read(offset_of(chunk * CHUNK_BLOCKS + block), &mut bytes)
            .ok()?;
        Some((self.checksum)(&bytes))
    }

    fn write_slab(&mut self) -> Result<()> {
        if !self.slab.is_empty() {
            for offset in self.slab_copies {
                write_checked(self.device, offset, &self.slab)?;
            }
        }
        self.slab.clear();
        Ok(())
    }

    /// Writes the table pages that are not empty, and returns the superblock that names them.
    fn write_tables(self, label: &PoolLabel, catalog: &Catalog) -> Result<Superblock> {
        let layout = &label.layout;
        let mut superblock = Superblock::new(label.id, layout.clone());
        superblock.start.lsn = FIRST_LSN + 1;
        let pages = self.space.dirty.iter().chain(&catalog.dirty).enumerate();
        for (page, _) in pages.filter(|(_, is_dirty)| **is_dirty) {
            let encode = |to: &mut Writer<'_>| match page.checked_sub(layout.space_pages()) {
                None => self.space.encode_page(page, to),
                Some(page) => catalog.encode_page(page, to),
            };
            write_first_page(self.device, &mut superblock, page, &encode, self.checksum)?;
        }
        Ok(superblock)
    }
}
