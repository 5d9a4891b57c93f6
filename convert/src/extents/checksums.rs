//! A checksum for each block of 4 KiB of a disk, and those of them that are in memory (see
//! `docs/reference/extents.md#checksums`).
//!
//! They lie in the last thousandth of the disk, as long as no volume does. No write waits for its checksum, so after a
//! power cut one may be of what its block held before; a replica's write intents say where. A page of them that is not
//! whole holds none, so the area needs no clearing.
//!
//! All numbers of a page are little-endian:
//!
//! | offset | bytes | |
//! |---|---|---|
//! | 0 | 4 | CRC-32C of the rest |
//! | 4 | 4 | `HCS1` |
//! | 8 | 8 | its number `n`, from 0 |
//! | 16 | 1,020 times 4 | the [`Sum`] of each block from `1020 n` on; 0 if it is not known |

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::num::NonZero;
use core::task::Poll;

use super::table::{BLOCK_SECTORS, DATA_START, Table};
use el2_hyp::device::virtio::block::disk::Operation;
use el2_hyp::record::checksum::checksum;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};

/// Bytes of a block, and of a page of checksums.
pub const BLOCK_BYTES: usize = (BLOCK_SECTORS * SECTOR_BYTES) as usize;
/// Bytes that are [noted](Checksums::note) at once, at most.
pub const MAX_NOTED: usize = 64 << 10;

const MAGIC: [u8; 4] = *b"HCS1";
/// Bytes of a page before its checksums.
const HEAD: usize = 16;
/// Checksums of a page.
const PER_PAGE: u64 = ((BLOCK_BYTES - HEAD) / size_of::<u32>()) as u64;
/// Wishes that wait for their pages, at most.
const MAX_PENDING: usize = 256;

/// A block's bytes.
pub type Block = [u8; BLOCK_BYTES];

/// A block's CRC-32C, with 1 for 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sum(NonZero<u32>);

impl Sum {
    /// That of these bytes.
    pub fn of(block: &[u8]) -> Self {
        Self(NonZero::new(checksum([block, &[]])).unwrap_or(NonZero::<u32>::MIN))
    }

    /// The checksum as it is stored, which is never 0.
    pub fn to_bits(self) -> u32 {
        self.0.get()
    }

    /// The stored checksum `bits`; none for 0.
    pub fn from_bits(bits: u32) -> Option<Self> {
        NonZero::new(bits).map(Self)
    }
}

/// Where a disk with this table has its checksums; none if a volume lies there.
pub fn area(table: &Table) -> Option<Extent> {
    let blocks = table.disk_sectors() / BLOCK_SECTORS;
    let pages = blocks.div_ceil(PER_PAGE);
    let first = Sector((blocks - pages) * BLOCK_SECTORS);
    let area = Extent::new(first, pages * BLOCK_SECTORS).filter(|_| first >= DATA_START)?;
    let is_free = table
        .volumes()
        .iter()
        .all(|it| !it.extent().overlaps(&area));
    is_free.then_some(area)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Find,
    Set(Option<Sum>),
}

#[derive(Clone, Copy)]
struct Slot {
    page: Option<u64>,
    /// The disk has older checksums.
    is_dirty: bool,
}

/// Counts the passes over all slots for which somebody [waits](Checksums::request_save).
#[derive(Clone, Copy, Default)]
struct Saves {
    wanted: u64,
    begun: u64,
    done: u64,
    /// A page could not be written, so the disk may keep stale checksums from now on.
    has_failed: bool,
}

/// The checksums of a disk. A page has one slot of the memory that it can be in, and the disk gets one request at a
/// time.
pub struct Checksums<'a> {
    area: Extent,
    memory: &'a mut [Block],
    slots: Vec<Slot>,
    /// By the numbers of their blocks, in their order. The page of the first is not in memory.
    pending: VecDeque<(u64, Access)>,
    /// What the disk does, and with which page.
    in_flight: Option<(Operation, u64)>,
    /// Slots from this one on are written if they are dirty.
    written: usize,
    saves: Saves,
}

impl<'a> Checksums<'a> {
    /// Those in an [`area`], with memory for some of their pages; none if that is for none, or the heap is full.
    pub fn new(area: Extent, memory: &'a mut [Block]) -> Option<Self> {
        let (mut slots, mut pending) = (Vec::new(), VecDeque::new());
        slots.try_reserve_exact(memory.len()).ok()?;
        pending.try_reserve_exact(MAX_PENDING).ok()?;
        let empty = Slot {
            page: None,
            is_dirty: false,
        };
        slots.resize(memory.len(), empty);
        (!memory.is_empty()).then_some(Self {
            area,
            written: slots.len(),
            memory,
            slots,
            pending,
            in_flight: None,
            saves: Saves::default(),
        })
    }

    /// Whether [`MAX_NOTED`] bytes can be noted now.
    pub fn has_room(&self) -> bool {
        self.pending.len() + MAX_NOTED / BLOCK_BYTES < MAX_PENDING
    }

    /// The disk has these bytes from a sector on, or is about to. Of a block that they do not fill nothing is known any
    /// more.
    pub fn note(&mut self, first: Sector, mut bytes: &[u8]) {
        let mut block = first.0 / BLOCK_SECTORS;
        let mut room = BLOCK_BYTES - (first.0 % BLOCK_SECTORS * SECTOR_BYTES) as usize;
        while !bytes.is_empty() {
            let (its, rest) = bytes.split_at(room.min(bytes.len()));
            self.enqueue(
                block,
                Access::Set((its.len() == BLOCK_BYTES).then(|| Sum::of(its))),
            );
            (block, room, bytes) = (block + 1, BLOCK_BYTES, rest);
        }
    }

    /// The block with that sector has this checksum. Without [room](Self::has_room) it may keep the one that it had.
    pub fn set(&mut self, at: Sector, sum: Sum) {
        self.enqueue(at.0 / BLOCK_SECTORS, Access::Set(Some(sum)));
    }

    /// Like [`set`](Self::set), but the block has no checksum any more.
    pub fn clear(&mut self, at: Sector) {
        self.enqueue(at.0 / BLOCK_SECTORS, Access::Set(None));
    }

    /// The checksum of the block with that sector, if it has one. Who has to wait asks again when the disk has
    /// answered.
    pub fn find(&mut self, at: Sector) -> Poll<Option<Sum>> {
        let block = at.0 / BLOCK_SECTORS;
        let newest = self
            .pending
            .iter()
            .rfind(|it| it.0 == block && it.1 != Access::Find);
        if let Some(&(_, Access::Set(sum))) = newest {
            return Poll::Ready(sum);
        }
        if let Some((_, sum)) = self.entry(block) {
            return Poll::Ready(NonZero::new(u32::from_le_bytes(*sum)).map(Sum));
        }
        if self
            .pending
            .iter()
            .all(|it| it.0 / PER_PAGE != block / PER_PAGE)
        {
            self.enqueue(block, Access::Find);
        }
        Poll::Pending
    }

    /// All that has changed is to be written, as the disk has time for it.
    pub fn write_back(&mut self) {
        if self.written == self.slots.len() {
            self.written = 0;
        }
    }

    /// Has every change so far written. Returns the number with which to [ask](Self::poll_save) how that goes.
    pub fn request_save(&mut self) -> u64 {
        self.saves.wanted = self.saves.begun + 1;
        self.saves.wanted
    }

    /// Whether the save of that number has succeeded, once it has ended. Later changes do not hold it up.
    pub fn poll_save(&mut self, number: u64) -> Poll<bool> {
        self.advance_saves();
        match self.saves.done >= number {
            true => Poll::Ready(!self.saves.has_failed),
            false => Poll::Pending,
        }
    }

    /// Ends the pass that has no dirty slot left, and begins the next once no earlier change waits for its page.
    fn advance_saves(&mut self) {
        while !self.is_underway() && self.saves.done < self.saves.wanted {
            let clean = self.slots[self.written..]
                .iter()
                .take_while(|it| !it.is_dirty);
            self.written += clean.count();
            if self.written < self.slots.len() {
                return;
            }
            self.saves.done = self.saves.begun;
            if self.saves.begun == self.saves.wanted || !self.pending.is_empty() {
                return;
            }
            (self.saves.begun, self.written) = (self.saves.wanted, 0);
        }
    }

    /// Whether the disk has written every change.
    pub fn is_clean(&self) -> bool {
        self.pending.is_empty() && !self.is_underway() && self.slots.iter().all(|it| !it.is_dirty)
    }

    /// Whether the disk has a request.
    pub fn is_underway(&self) -> bool {
        self.in_flight.is_some()
    }

    /// What the disk is to do next with the bytes of `buffer`, and at which sector. They are left alone until it is
    /// [done](Self::complete).
    ///
    /// # Panics
    /// If it [has a request](Self::is_underway).
    pub fn next_request(&mut self, buffer: &mut Block) -> Option<(Operation, Sector)> {
        assert!(!self.is_underway(), "one request at a time");
        self.advance_saves();
        let wanted = self.pending.front().map(|it| it.0 / PER_PAGE);
        let at = match wanted {
            Some(page) => self.slot(page),
            None => {
                let clean = self.slots[self.written..]
                    .iter()
                    .take_while(|it| !it.is_dirty);
                self.written += clean.count();
                self.slots.get(self.written)?;
                self.written += 1;
                self.written - 1
            }
        };
        let slot = &mut self.slots[at];
        let (operation, page) = match core::mem::take(&mut slot.is_dirty) {
            true => (Operation::Write, slot.page?),
            false => (Operation::Read, wanted?),
        };
        if operation == Operation::Write {
            *buffer = self.memory[at];
            let head = head(page, buffer);
            buffer[..HEAD].copy_from_slice(&head);
        }
        self.in_flight = Some((operation, page));
        Some((
            operation,
            Sector(self.area.first().0 + page * BLOCK_SECTORS),
        ))
    }

    /// The disk is done with the request. A page that it cannot read holds no checksums; of one that it cannot write it
    /// may keep the old ones.
    pub fn complete(&mut self, succeeded: bool, buffer: &Block) {
        let Some((Operation::Read, page)) = self.in_flight.take() else {
            self.saves.has_failed |= !succeeded;
            return;
        };
        let at = self.slot(page);
        self.slots[at].page = Some(page);
        match succeeded && buffer.starts_with(&head(page, buffer)) {
            true => self.memory[at] = *buffer,
            false => self.memory[at].fill(0),
        }
        self.apply_pending();
    }

    fn slot(&self, page: u64) -> usize {
        (page % self.slots.len() as u64) as usize
    }

    /// The checksum of a block and the slot that has it, if one does.
    fn entry(&mut self, block: u64) -> Option<(&mut Slot, &mut [u8; 4])> {
        let page = block / PER_PAGE;
        let at = self.slot(page);
        let sums = self.memory[at][HEAD..].as_chunks_mut().0;
        let slot = Some(&mut self.slots[at]).filter(|it| it.page == Some(page))?;
        Some((slot, &mut sums[(block % PER_PAGE) as usize]))
    }

    fn enqueue(&mut self, block: u64, access: Access) {
        assert!(
            block < self.area.first().0 / BLOCK_SECTORS,
            "a block of a volume"
        );
        if self.pending.len() < MAX_PENDING {
            self.pending.push_back((block, access));
            self.apply_pending();
        }
    }

    /// Carries wishes out, up to the first whose page is not in memory. So nothing changes in a slot to which another
    /// page is being read.
    fn apply_pending(&mut self) {
        while let Some(&(block, access)) = self.pending.front()
            && let Some((slot, entry)) = self.entry(block)
        {
            if let Access::Set(sum) = access {
                let sum = sum.map_or(0, |it| it.0.get()).to_le_bytes();
                slot.is_dirty |= core::mem::replace(entry, sum) != sum;
            }
            self.pending.pop_front();
        }
    }
}

/// What the page of that number begins with when it has the checksums of `page`.
fn head(number: u64, page: &Block) -> [u8; HEAD] {
    let mut head = [0; HEAD];
    head[4..8].copy_from_slice(&MAGIC);
    head[8..].copy_from_slice(&number.to_le_bytes());
    let crc = checksum([&head[4..], &page[HEAD..]]);
    head[..4].copy_from_slice(&crc.to_le_bytes());
    head
}

#[cfg(test)]
mod tests;
