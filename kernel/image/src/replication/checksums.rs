//! The board's part of its disk's [`Checksums`]: their memory, and their way to the disk. Only core 0 has to do with
//! them.
//!
//! **Locks.** A set's, this one, the disk's.

use core::task::Poll;

use cluster_proto::ids::{Micros, Span};
use cluster_proto::replication::{BLOCK, SEGMENT};
use cluster_proto::service::alerts::Kind;
use el2_hyp::device::virtio::block::disk::Operation;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::Sector;
use el2_hyp::volume::checksums::{BLOCK_BYTES, Block, Checksums, MAX_NOTED, Sum, area};
use el2_hyp::volume::table::{BLOCK_SECTORS, Table};
use kernel::{info, memory};

use crate::disk::{BoardDisk, BoardIo, DmaBuffer, disk};

/// How often those that have changed are written.
const WRITE_BACK_INTERVAL: Span = Span::millis(5_000);
/// Their memory is at most one of so many parts of the board's,
const BOARD_SHARE: usize = 256;
/// and so many pages: those of 16 GiB.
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

static STATE: Mutex<State> = Mutex::new(State {
    cache: None,
    is_disabled: false,
});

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

/// The board has a replica: checksums are kept from now on, if they can be.
pub fn enable(disk: &BoardDisk) {
    let state = &mut *STATE.lock();
    if state.cache.is_none() && !state.is_disabled {
        state.cache = disk.table().as_ref().and_then(Cache::new);
        state.is_disabled = state.cache.is_none();
    }
    if state.is_disabled {
        report_disabled();
    }
}

/// The disk is to have this table. Whether its volumes may be written already: the last checksums may be on their way
/// to one.
pub fn yield_area_to(table: &Table) -> bool {
    if area(table).is_some() {
        return true;
    }
    let state = &mut *STATE.lock();
    if state.cache.is_some() && !state.is_disabled {
        report_disabled();
        super::request_poll();
    }
    state.is_disabled = true;
    state.cache.as_ref().is_none_or(|it| !it.sums.is_underway())
}

fn report_disabled() {
    let message = "disk: replicated volumes have no checksums: they need its last thousandth free, and memory";
    info!("{message}");
    kernel::log::keep_alert(Kind::NoChecksums, format_args!("{message}"));
}

/// Does something with them, if there are any.
fn with<T>(body: impl FnOnce(&mut Checksums<'static>) -> T) -> Option<T> {
    let state = &mut *STATE.lock();
    let cache = state.cache.as_mut().filter(|_| !state.is_disabled);
    cache.map(|it| body(&mut it.sums))
}

/// Whether the board keeps checksums.
pub fn are_enabled() -> bool {
    with(|_| ()).is_some()
}

/// Has every change so far written. Returns the number for [`poll_save`].
pub fn request_save() -> u64 {
    with(Checksums::request_save).unwrap_or(0)
}

/// Whether that save has succeeded, once it has ended. It fails on a board that keeps no checksums.
pub fn poll_save(number: u64) -> Poll<bool> {
    with(|sums| sums.poll_save(number)).unwrap_or(Poll::Ready(false))
}

/// Whether a piece can be [noted](note) now.
pub fn can_update() -> bool {
    with(|sums| sums.has_room()).unwrap_or(true)
}

/// The disk has these bytes from a sector of the volumes' place on, or is about to.
pub fn update(first: Sector, bytes: &[u8]) {
    with(|sums| sums.note(first, bytes));
}

/// The block that begins there has this checksum.
pub fn set(at: Sector, sum: Sum) {
    with(|sums| sums.set(at, sum));
}

/// The block that begins there has no checksum any more.
pub fn clear(at: Sector) {
    with(|sums| sums.clear(at));
}

/// Has the changed checksums written without waiting for their time. Returns whether the disk has all of them.
pub fn write_back_now() -> bool {
    let is_clean = with(|sums| {
        sums.write_back();
        sums.is_clean()
    });
    is_clean.unwrap_or(true)
}

/// The checksum of the block with that sector. The sets get a turn when it is worth asking again.
pub fn find(at: Sector) -> Poll<Option<Sum>> {
    with(|sums| sums.find(at)).unwrap_or(Poll::Ready(None))
}

/// Gives the disk their next request, if there is one.
pub fn poll(now: Micros) {
    let state = &mut *STATE.lock();
    let cache = state.cache.as_mut().filter(|_| !state.is_disabled);
    let Some((cache, disk)) = cache.filter(|it| !it.sums.is_underway()).zip(disk()) else {
        return;
    };
    if now.since(cache.written_at) >= WRITE_BACK_INTERVAL {
        cache.written_at = now;
        cache.sums.write_back();
    }
    let Some((operation, first)) = cache.sums.next_request(block(&mut cache.buffer)) else {
        return;
    };
    let operation = match operation {
        Operation::Read => platform::disk::Operation::Read,
        Operation::Write => platform::disk::Operation::Write,
    };
    // A place is kept free for it.
    if disk
        .transfer(
            BoardIo::Checksums,
            operation,
            disk.absolute(first),
            &mut cache.buffer,
            BLOCK,
        )
        .is_err()
    {
        cache.sums.complete(false, block(&mut cache.buffer));
        super::request_poll();
    }
}

/// The disk is done with it.
pub fn completed(succeeded: bool) {
    if let Some(cache) = &mut STATE.lock().cache {
        cache.sums.complete(succeeded, block(&mut cache.buffer));
    }
    super::request_poll();
}

/// The disk does nothing any more.
pub fn lose_disk() {
    STATE.lock().is_disabled = true;
}
