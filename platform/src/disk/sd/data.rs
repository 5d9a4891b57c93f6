//! A request's data between guests' memory and the controller: straight by ADMA2, by way of a buffer, or word by word.
//!
//! Memory goes straight where every piece is whole cache lines that the controller reaches. Anything else in the
//! piece's lines would be lost, since DMA may go past the caches; early Pi 4 reach the lowest GiB alone.

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::{SECTOR_BYTES, Segment};
use crate::cache::LINE_BYTES;
use crate::device::Host;
use crate::disk::segments::{gather, scatter, segments};
use crate::dma::{self, Shared};
use crate::tree::DmaWindow;

/// Most sectors of a command.
pub const MOST_SECTORS: u64 = 256;
/// Sectors of the buffer.
pub const BUFFER_SECTORS: u64 = 128;
/// Most bytes of an entry of the table: the field has 16 bits, and some controllers take 0 for none at all.
const ENTRY_BYTES: u32 = 32 << 10;
/// Entries that the longest command needs: one for each piece of memory, and one for each whole length.
const ENTRIES: usize =
    super::MOST_SEGMENTS + (MOST_SECTORS * SECTOR_BYTES) as usize / ENTRY_BYTES as usize;

/// An entry's attributes (section 1.13): valid, the last, a transfer.
const VALID: u64 = 1 << 0;
const LAST: u64 = 1 << 1;
const TRANSFER: u64 = 0b10 << 4;

/// What the controller reads and writes of the driver's own: the ADMA2 table, and the buffer.
#[repr(C, align(4096))]
pub struct DmaMemory {
    buffer: [AtomicU64; (BUFFER_SECTORS * SECTOR_BYTES) as usize / 8],
    table: [AtomicU64; ENTRIES],
}

// SAFETY: atomics.
unsafe impl Shared for DmaMemory {}

/// The controller's way to memory.
#[derive(Clone, Copy)]
pub struct Dma {
    own: &'static DmaMemory,
    window: DmaWindow,
    /// Where the controller finds the table.
    pub table: u32,
}

/// Which way a command's data goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Between card and memory.
    Straight,
    /// By way of the buffer.
    Buffered,
    /// A core moves each block; so many are moved.
    Ported(u64),
}

impl Dma {
    /// The way through `window`; `None` if the driver's own memory is not in it.
    pub fn new(own: &'static DmaMemory, window: DmaWindow) -> Option<Self> {
        let whole = window.bus(dma::address(own), size_of::<DmaMemory>() as u64);
        let table = window.bus(dma::address(&own.table), size_of_val(&own.table) as u64);
        whole.and(table).map(|table| Self { own, window, table })
    }

    /// Makes memory and table ready for a command that moves `sectors` of `data` from the byte `skip` on. Gives the way
    /// that they take, and how many of them fit.
    ///
    /// # Safety
    /// As [`Disk::submit`](crate::disk::Disk::submit); the controller does nothing now.
    pub unsafe fn prepare(
        &self,
        host: &impl Host,
        data: &[Segment],
        (skip, sectors): (u64, u64),
        writes: bool,
    ) -> (Direction, u64) {
        let mut sectors = sectors.min(MOST_SECTORS);
        let mut entries = 0;
        let mut way = Direction::Straight;
        let mut all = segments(data, skip, sectors * SECTOR_BYTES);
        if !all.all(|piece| self.enter(host, &mut entries, piece)) {
            way = Direction::Buffered;
            sectors = sectors.min(BUFFER_SECTORS);
            let whole = Segment {
                address: dma::address(&self.own.buffer),
                bytes: (sectors * SECTOR_BYTES) as u32,
            };
            if writes {
                // SAFETY: the caller's promise, and the buffer is ours.
                unsafe { gather(data, skip, whole.bytes.into(), whole.address) };
            }
            entries = 0;
            let is_entered = self.enter(host, &mut entries, whole);
            assert!(is_entered, "`new` has looked whether it can be reached");
        }
        let last = &self.own.table[entries - 1];
        last.store(last.load(Relaxed) | LAST.to_le(), Relaxed);
        // Its barrier serves for the pieces, too.
        host.give(dma::address(&self.own.table), entries as u64 * 8);
        (way, sectors)
    }

    /// Cleans a piece and adds it to the table, if it is whole cache lines that the controller reaches.
    fn enter(&self, host: &impl Host, entries: &mut usize, piece: Segment) -> bool {
        let whole = piece.address | u64::from(piece.bytes);
        let bus = self.window.bus(piece.address, piece.bytes.into());
        let Some(mut bus) = bus.filter(|_| whole.is_multiple_of(LINE_BYTES)) else {
            return false;
        };
        host.clean(piece.address, piece.bytes.into());
        let mut rest = piece.bytes;
        while rest > 0 {
            let length = rest.min(ENTRY_BYTES);
            let entry = u64::from(bus) << 32 | u64::from(length) << 16 | TRANSFER | VALID;
            self.own.table[*entries].store(entry.to_le(), Relaxed);
            *entries += 1;
            rest -= length;
            // What comes behind the window's last byte is not used.
            bus = bus.wrapping_add(length);
        }
        true
    }

    /// Brings what was read to where it belongs.
    ///
    /// # Safety
    /// The same as for [`prepare`](Self::prepare), which was called with the same.
    pub unsafe fn finish(
        &self,
        host: &impl Host,
        way: Direction,
        data: &[Segment],
        (skip, bytes): (u64, u64),
    ) {
        if way == Direction::Straight {
            for piece in segments(data, skip, bytes) {
                // SAFETY: whole lines, given in `prepare`; the caller's promise.
                unsafe { host.invalidate(piece.address, piece.bytes.into()) };
            }
            host.settle();
        } else {
            let buffer = dma::address(&self.own.buffer);
            // SAFETY: whole lines, given in `prepare`, and the buffer is ours. The caller's promise.
            unsafe {
                host.take(buffer, bytes);
                scatter(data, skip, bytes, buffer);
            }
        }
    }
}
