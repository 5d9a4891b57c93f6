//! The board's part of its disk's [`Checksums`]: their memory, and their way to the disk. Only core 0 has to do with them.
//!
//! **Locks.** A set's, this one, the disk's.

use core::task::Poll;

use cluster_proto::ids::{Micros, Span};
use cluster_proto::replication::{BLOCK, PIECE};
use cluster_proto::service::alerts::Kind;
use el2_hyp::device::virtio::block::disk::Operation;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::Sector;
use el2_hyp::volume::checksums::{BLOCK_BYTES, Block, Checksums, MAX_NOTED, Sum, area};
use el2_hyp::volume::table::{BLOCK_SECTORS, Table};

use crate::disk::{BoardDisk, Buffer, CHECKSUMS, disk};
use crate::{console, info, memory};

/// How often those that have changed are written.
const WRITE_EVERY: Span = Span::millis(5_000);
/// Their memory is at most one of so many parts of the board's,
const BOARD_SHARE: usize = 256;
/// and so many pages: those of 16 GiB.
const MAX_PAGES: usize = 4096;
const _: () = assert!(BLOCK == BLOCK_BYTES && PIECE <= MAX_NOTED);

struct Kept {
    sums: Checksums<'static>,
    /// What the disk reads or writes.
    buffer: Buffer,
    written_at: Micros,
}

struct State {
    kept: Option<Kept>,
    /// The disk has no room for them, or is about to have none. That lasts until the board restarts: it may not know which table the disk has.
    has_ended: bool,
}

static STATE: Mutex<State> = Mutex::new(State {
    kept: None,
    has_ended: false,
});

impl Kept {
    fn new(table: &Table) -> Option<Self> {
        let area = area(table)?;
        let all = (area.sectors() / BLOCK_SECTORS).next_power_of_two();
        let share = 1 << (memory::frames().1 / BOARD_SHARE).checked_ilog2()?;
        let pages = all.min(MAX_PAGES.min(share) as u64) as usize;
        let memory = Buffer::new((pages * BLOCK) as u32)?.leak();
        Some(Self {
            sums: Checksums::new(area, memory.as_chunks_mut().0)?,
            buffer: Buffer::new(BLOCK as u32)?,
            written_at: Micros(0),
        })
    }
}

fn block(buffer: &mut Buffer) -> &mut Block {
    buffer.bytes(BLOCK).try_into().expect("a block")
}

/// The board has a replica: checksums are kept from now on, if they can be.
pub fn begin(disk: &BoardDisk) {
    let state = &mut *STATE.lock();
    if state.kept.is_none() && !state.has_ended {
        state.kept = disk.table().as_ref().and_then(Kept::new);
        state.has_ended = state.kept.is_none();
    }
    if state.has_ended {
        tell_end();
    }
}

/// The disk is to have this table. Whether its volumes may be written already: the last checksums may be on their way to one.
pub fn make_room(table: &Table) -> bool {
    if area(table).is_some() {
        return true;
    }
    let state = &mut *STATE.lock();
    if state.kept.is_some() && !state.has_ended {
        tell_end();
        super::go_on();
    }
    state.has_ended = true;
    state.kept.as_ref().is_none_or(|it| !it.sums.is_underway())
}

fn tell_end() {
    let message = "disk: replicated volumes have no checksums: they need its last thousandth free, and memory";
    info!("{message}");
    console::remote::keep(Kind::NoChecksums, format_args!("{message}"));
}

/// Does something with them, if there are any.
fn with<T>(body: impl FnOnce(&mut Checksums<'static>) -> T) -> Option<T> {
    let state = &mut *STATE.lock();
    let kept = state.kept.as_mut().filter(|_| !state.has_ended);
    kept.map(|it| body(&mut it.sums))
}

/// Whether the board keeps checksums.
pub fn are_kept() -> bool {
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
pub fn has_room() -> bool {
    with(|sums| sums.has_room()).unwrap_or(true)
}

/// The disk has these bytes from a sector of the volumes' place on, or is about to.
pub fn note(first: Sector, bytes: &[u8]) {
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
    let kept = state.kept.as_mut().filter(|_| !state.has_ended);
    let Some((kept, disk)) = kept.filter(|it| !it.sums.is_underway()).zip(disk()) else {
        return;
    };
    if now.since(kept.written_at) >= WRITE_EVERY {
        kept.written_at = now;
        kept.sums.write_back();
    }
    let Some((operation, first)) = kept.sums.next_request(block(&mut kept.buffer)) else {
        return;
    };
    let operation = match operation {
        Operation::Read => platform::disk::Operation::Read,
        Operation::Write => platform::disk::Operation::Write,
    };
    // A place is kept free for it.
    if disk
        .transfer(
            CHECKSUMS,
            operation,
            disk.at(first),
            &mut kept.buffer,
            BLOCK,
        )
        .is_err()
    {
        kept.sums.complete(false, block(&mut kept.buffer));
        super::go_on();
    }
}

/// The disk is done with it.
pub fn completed(well: bool) {
    if let Some(kept) = &mut STATE.lock().kept {
        kept.sums.complete(well, block(&mut kept.buffer));
    }
    super::go_on();
}

/// The disk does nothing any more.
pub fn lose_disk() {
    STATE.lock().has_ended = true;
}
