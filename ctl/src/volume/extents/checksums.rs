//! The checksums of a disk whose board is off.

use std::task::Poll;

use el2_hyp::device::virtio::block::disk::Operation;
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use hearth_common::report::Failure;
use hearth_convert::extents::checksums::{BLOCK_BYTES, Block, Checksums, area};
use hearth_convert::extents::table::{Table, Volume};
use hearth_convert::extents::verify::{self, CHUNK_BLOCKS, ChunkSums, Eraser};
use hearth_pack::disk::Disk;

/// Pages of checksums in memory. They are used in order, so few are enough.
const PAGES: usize = 4;

/// Memory for [`DiskSums`].
pub type Cache = [Block; PAGES];
/// An empty one.
pub const EMPTY_CACHE: Cache = [[0; BLOCK_BYTES]; PAGES];

/// The board's own code for checksums, on a disk that answers at once.
pub struct DiskSums<'a> {
    disk: &'a Disk,
    sums: Checksums<'a>,
}

impl<'a> DiskSums<'a> {
    /// `None` if a disk with this table has no room for checksums.
    pub fn new(disk: &'a Disk, table: &Table, cache: &'a mut Cache) -> Option<Self> {
        let sums = Checksums::new(area(table)?, cache)?;
        Some(Self { disk, sums })
    }

    /// Polls until there is a result, and reads and writes the pages that this takes.
    fn wait<T>(
        &mut self,
        mut poll: impl FnMut(&mut Checksums<'a>) -> Poll<T>,
    ) -> Result<T, Failure> {
        let mut page = [0; BLOCK_BYTES];
        loop {
            if let Poll::Ready(result) = poll(&mut self.sums) {
                return Ok(result);
            }
            let is_well = match self.sums.next_request(&mut page) {
                None => continue,
                // A page that cannot be read holds no checksums, as on a board.
                Some((Operation::Read, at)) => {
                    self.disk.read(at.0 * SECTOR_BYTES, &mut page).is_ok()
                }
                Some((Operation::Write, at)) => {
                    self.disk.write(at.0 * SECTOR_BYTES, &page)?;
                    true
                }
            };
            self.sums.complete(is_well, &page);
        }
    }

    /// Whether a volume is a snapshot whose checksums are complete.
    pub fn is_stamped(&mut self, volume: &Volume) -> Result<bool, Failure> {
        self.wait(|sums| verify::is_stamped(sums, volume))
    }

    /// The offsets of the blocks that fail their checksums, among the `bytes` read at that offset of a volume.
    pub fn mismatches(
        &mut self,
        volume: Extent,
        offset: u64,
        bytes: &[u8],
    ) -> Result<Vec<u64>, Failure> {
        const CHUNK: usize = CHUNK_BLOCKS * BLOCK_BYTES;
        let mut found = Vec::new();
        for (bytes, at) in bytes.chunks(CHUNK).zip((offset..).step_by(CHUNK)) {
            let Some(chunk) = volume.part(at / SECTOR_BYTES, bytes.len() as u64 / SECTOR_BYTES)
            else {
                break;
            };
            let mut sums = ChunkSums::NONE;
            self.wait(|store| sums.load(store, chunk))?;
            let wrong = sums.mismatches(bytes);
            let blocks = (0..CHUNK_BLOCKS).filter(|block| wrong >> block & 1 != 0);
            found.extend(blocks.map(|block| at + (block * BLOCK_BYTES) as u64));
        }
        Ok(found)
    }
}

/// Clears the checksums of a volume that is about to be filled: they are those of what lay there before.
pub fn erase(disk: &Disk, table: &Table, volume: &Volume) -> Result<(), Failure> {
    let mut cache = EMPTY_CACHE;
    let Some(mut sums) = DiskSums::new(disk, table, &mut cache) else {
        return Ok(());
    };
    let mut eraser = Eraser::new(volume.clone());
    sums.wait(|store| eraser.poll(store))?;
    sums.wait(|store| {
        store.write_back();
        match store.is_clean() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })?;
    disk.sync()
}
