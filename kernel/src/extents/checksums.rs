//! The cache of the [`Checksums`] of a disk's extents: its memory, and its reads and writes. Only the housekeeping core
//! uses it.
//!
//! **Lock order.** A replica group, then this cache, then the disk.

use core::task::Poll;

use cluster_proto::ids::{Micros, Span};
use cluster_proto::replication::{BLOCK, SEGMENT};
use cluster_proto::service::alerts::Kind;
use el2_hyp::device::virtio::block::disk::Operation;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::Sector;
use hearth_convert::extents::checksums::{BLOCK_BYTES, Block, Checksums, MAX_NOTED, Sum, area};
use hearth_convert::extents::table::{BLOCK_SECTORS, Table};

use crate::disk::{BoardDisk, BoardIo, DiskDriver, DmaBuffer};
use crate::{info, memory};

/// How often changed checksums are written.
const WRITE_BACK_INTERVAL: Span = Span::millis(5_000);
/// The cache takes at most the board's memory divided by this.
const BOARD_SHARE: usize = 256;
/// The largest cache, in pages. It covers 16 GiB.
const MAX_PAGES: usize = 4096;
const _: () = assert!(BLOCK == BLOCK_BYTES && SEGMENT <= MAX_NOTED);

struct Cache {
    sums: Checksums<'static>,
    /// What the disk reads or writes.
    buffer: DmaBuffer,
    written_at: Micros,
}

struct State {
    cache: Option<Cache>,
    /// The disk has no room for them, or is about to have none. That lasts until the board restarts: it may not know
    /// which table the disk has.
    is_disabled: bool,
}

/// The checksums of all extents. While it is not [enabled](Self::enable) it finds none, and drops updates.
pub struct ChecksumCache(Mutex<State>);

impl Cache {
    fn new(table: &Table) -> Option<Self> {
        let area = area(table)?;
        let all = (area.sectors() / BLOCK_SECTORS).next_power_of_two();
        let share = 1 << (memory::total_frames() / BOARD_SHARE).checked_ilog2()?;
        let pages = all.min(MAX_PAGES.min(share) as u64) as usize;
        let memory = DmaBuffer::new((pages * BLOCK) as u32)?.leak();
        Some(Self {
            sums: Checksums::new(area, memory.as_chunks_mut().0)?,
            buffer: DmaBuffer::new(BLOCK as u32)?,
            written_at: Micros(0),
        })
    }
}

fn block(buffer: &mut DmaBuffer) -> &mut Block {
    buffer.bytes(BLOCK).try_into().expect("a block")
}

fn report_disabled() {
    let message = "disk: replicated volumes have no checksums: they need its last thousandth free, and memory";
    info!("{message}");
    crate::log::keep_alert(Kind::NoChecksums, format_args!("{message}"));
}

impl ChecksumCache {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(State {
            cache: None,
            is_disabled: false,
        }))
    }

    /// Keeps checksums from now on, if the disk and the memory have space for them.
    pub fn enable(&self, disk: &BoardDisk<impl DiskDriver>) {
        let state = &mut *self.0.lock();
        if state.cache.is_none() && !state.is_disabled {
            state.cache = disk.table().as_ref().and_then(Cache::new);
            state.is_disabled = state.cache.is_none();
        }
        if state.is_disabled {
            report_disabled();
        }
    }

    /// Stops keeping checksums if the next table gives their area to a volume. Returns false while the last request to
    /// that area is in flight.
    pub fn yield_area_to(&self, table: &Table) -> bool {
        if area(table).is_some() {
            return true;
        }
        let state = &mut *self.0.lock();
        if state.cache.is_some() && !state.is_disabled {
            report_disabled();
        }
        state.is_disabled = true;
        state.cache.as_ref().is_none_or(|it| !it.sums.is_underway())
    }

    /// Runs `body` if the cache is enabled.
    fn with<T>(&self, body: impl FnOnce(&mut Checksums<'static>) -> T) -> Option<T> {
        let state = &mut *self.0.lock();
        let cache = state.cache.as_mut().filter(|_| !state.is_disabled);
        cache.map(|it| body(&mut it.sums))
    }

    /// Whether the board keeps checksums.
    pub fn are_enabled(&self) -> bool {
        self.with(|_| ()).is_some()
    }

    /// Has every change so far written. Returns the number for [`poll_save`](Self::poll_save).
    pub fn request_save(&self) -> u64 {
        self.with(Checksums::request_save).unwrap_or(0)
    }

    /// Whether that save has succeeded, once it has ended. It fails on a board that keeps no checksums.
    pub fn poll_save(&self, number: u64) -> Poll<bool> {
        self.with(|sums| sums.poll_save(number))
            .unwrap_or(Poll::Ready(false))
    }

    /// Whether the checksums of a segment can be [updated](Self::update) now.
    pub fn can_update(&self) -> bool {
        self.with(|sums| sums.has_room()).unwrap_or(true)
    }

    /// Computes the checksums of bytes that are being written at this sector.
    pub fn update(&self, first: Sector, bytes: &[u8]) {
        self.with(|sums| sums.note(first, bytes));
    }

    /// The block that begins there has this checksum.
    pub fn set(&self, at: Sector, sum: Sum) {
        self.with(|sums| sums.set(at, sum));
    }

    /// The block that begins there has no checksum any more.
    pub fn clear(&self, at: Sector) {
        self.with(|sums| sums.clear(at));
    }

    /// Has the changed checksums written without waiting for their time. Returns whether the disk has all of them.
    pub fn write_back_now(&self) -> bool {
        let is_clean = self.with(|sums| {
            sums.write_back();
            sums.is_clean()
        });
        is_clean.unwrap_or(true)
    }

    /// The checksum of the block with that sector. It is pending until a poll has loaded its page.
    pub fn find(&self, at: Sector) -> Poll<Option<Sum>> {
        self.with(|sums| sums.find(at)).unwrap_or(Poll::Ready(None))
    }

    /// Submits the next request, if there is one. Returns true if it has failed at once.
    pub(crate) fn poll(&self, now: Micros, disk: &BoardDisk<impl DiskDriver>) -> bool {
        let state = &mut *self.0.lock();
        let Some(cache) = state
            .cache
            .as_mut()
            .filter(|it| !state.is_disabled && !it.sums.is_underway())
        else {
            return false;
        };
        if now.since(cache.written_at) >= WRITE_BACK_INTERVAL {
            cache.written_at = now;
            cache.sums.write_back();
        }
        let Some((operation, first)) = cache.sums.next_request(block(&mut cache.buffer)) else {
            return false;
        };
        let operation = match operation {
            Operation::Read => platform::disk::Operation::Read,
            Operation::Write => platform::disk::Operation::Write,
        };
        // The disk's queue reserves a slot for this request.
        let submitted = disk.transfer(
            BoardIo::Checksums,
            operation,
            disk.absolute(first),
            &mut cache.buffer,
            BLOCK,
        );
        if submitted.is_err() {
            cache.sums.complete(false, block(&mut cache.buffer));
        }
        submitted.is_err()
    }

    /// Takes that request's result.
    pub(crate) fn complete(&self, succeeded: bool) {
        if let Some(cache) = &mut self.0.lock().cache {
            cache.sums.complete(succeeded, block(&mut cache.buffer));
        }
    }

    /// Disables the cache because the disk is broken.
    pub(crate) fn lose_disk(&self) {
        self.0.lock().is_disabled = true;
    }
}
