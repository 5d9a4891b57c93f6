//! Measures what compressing a guest's pages would cost and save in a migration. Migrations do not compress, so only
//! the benchmark's image has this module (feature `packing`).
//!
//! While the guest runs, each page is encoded twice, plain and compressed. Both encodings are authenticated and sent
//! through the NIC to an unused address, and EL2's instructions are logged per non-zero page. A step handles a whole
//! section both ways. That takes about 2,600,000 instructions and, unlike anything else, delays heartbeats.

use alloc::boxed::Box;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{Body, StreamId, StreamKey, StreamSecret};
use cluster_proto::bulk::{BATCH, CHUNK};
use cluster_proto::ids::{Epoch, Era, GuestId, MigrationId};
use el2_hyp::addr::PAGE_SIZE;
use el2_hyp::arch::monitor;
use el2_hyp::host::Network as _;
use el2_hyp::lock::Mutex;
use el2_hyp::memory::GuestMemory;
use el2_hyp::record::content::write_pages;
use el2_hyp::record::units::{Packer, Stats};
use el2_hyp::record::{MAX_SECTION, Writer};
use kernel::guests::CopyError;
use kernel::net::FrameBatch as _;
use kernel::net::datagram::FrameBuffer;
use kernel::stream::StreamHost;
use kernel::{cores, info};

/// As many pages as a section of a migration holds.
const PAGES_PER_STEP: u32 = 15;
/// An address from the benchmarking range (RFC 2544), behind an unused, locally administered MAC address.
const SINK: Endpoint = Endpoint {
    address: [198, 18, 0, 1],
    port: 0,
    station: [2, 0, 0, 0, 0, 1],
};

static WAITING: Mutex<Option<Box<Packing>>> = Mutex::new(None);
static IS_WAITING: AtomicBool = AtomicBool::new(false);

/// True if a measurement needs a core.
fn is_waiting() -> bool {
    IS_WAITING.load(Ordering::Relaxed)
}

/// Takes the waiting measurement for the calling core.
fn next() -> Option<Box<Packing>> {
    if !is_waiting() {
        return None;
    }
    let mut waiting = WAITING.lock();
    IS_WAITING.store(false, Ordering::Relaxed);
    waiting.take()
}

/// Queues a measurement of the guest in `slot`. It replaces one that no core has taken yet.
///
/// # Errors
/// If the guest cannot be copied now.
fn start(host: &impl StreamHost, slot: usize) -> Result<(), CopyError> {
    host.guests().begin_copy(host, slot)?;
    let stream = StreamId {
        guest: GuestId(0),
        epoch: Epoch(0),
        id: MigrationId(0),
    };
    let measurement = Box::new(Packing {
        slot,
        next_page: 0,
        key: StreamSecret::new(&[0; 32], 0).stream(Era::BLANK, stream),
        section: alloc::vec![0; MAX_SECTION].into(),
        frame: Box::new(FrameBuffer::EMPTY),
        packer: Box::new(Packer::new()),
        plain: Cost::default(),
        packed: Cost::default(),
    });
    let mut waiting = WAITING.lock();
    let replaced = waiting.replace(measurement);
    IS_WAITING.store(true, Ordering::Relaxed);
    drop(waiting);
    if let Some(replaced) = replaced {
        host.guests().end_copy(replaced.slot);
    }
    cores::reschedule_all();
    Ok(())
}

#[derive(Clone, Copy, PartialEq)]
enum Encoding {
    Plain,
    Packed,
}

/// The totals of one encoding.
#[derive(Default)]
struct Cost {
    pages: Stats,
    bytes: u64,
    encode_instructions: u64,
    send_instructions: u64,
}

/// The measurement of one guest.
pub struct Packing {
    slot: usize,
    next_page: u32,
    key: StreamKey,
    section: Box<[u8]>,
    frame: Box<FrameBuffer>,
    packer: Box<Packer>,
    plain: Cost,
    packed: Cost,
}

impl kernel::board::CompressionProbe for Box<Packing> {
    fn start(host: &impl StreamHost, slot: usize) -> Result<(), CopyError> {
        start(host, slot)
    }

    fn is_waiting() -> bool {
        is_waiting()
    }

    fn take() -> Option<Self> {
        next()
    }

    fn step(self, host: &impl StreamHost) -> Option<Self> {
        self.poll(host)
    }
}

impl Packing {
    /// Measures one section. Returns `None` when the measurement has finished.
    fn poll(mut self: Box<Self>, host: &impl StreamHost) -> Option<Box<Self>> {
        // SAFETY: the reference does not outlive this function.
        let slot = unsafe { host.guests().find_unchecked(self.slot) };
        if let Some(slot) = slot.filter(|_| host.guests().is_being_copied(self.slot)) {
            let memory = &slot.guest.memory;
            let pages = self.next_page
                ..(self.next_page + PAGES_PER_STEP).min((memory.size() / PAGE_SIZE) as u32);
            if !pages.is_empty() {
                self.next_page = pages.end;
                self.measure(host, memory, pages.clone(), Encoding::Plain);
                self.measure(host, memory, pages, Encoding::Packed);
                return Some(self);
            }
        }
        self.log();
        host.guests().end_copy(self.slot);
        None
    }

    fn measure(
        &mut self,
        host: &impl StreamHost,
        memory: &GuestMemory,
        mut pages: Range<u32>,
        encoding: Encoding,
    ) {
        let packer = (encoding == Encoding::Packed).then_some(&mut *self.packer);
        let started = instructions();
        let next_page = || pages.find(|page| !memory.is_untouched(memory.page(*page)));
        let written = write_pages(
            &mut Writer::new(),
            &mut self.section,
            memory,
            next_page,
            packer,
        );
        let written = written.expect("the pages fit into one section");
        let encoded = instructions();
        self.send(host, written.bytes);
        let cost = match encoding {
            Encoding::Plain => &mut self.plain,
            Encoding::Packed => &mut self.packed,
        };
        cost.encode_instructions += u64::from(encoded.wrapping_sub(started));
        cost.send_instructions += u64::from(instructions().wrapping_sub(encoded));
        cost.bytes += written.bytes as u64;
        cost.pages.zeros += written.tally.zeros;
        cost.pages.plain += written.tally.plain;
        cost.pages.packed += written.tally.packed;
    }

    fn send(&mut self, host: &impl StreamHost, length: usize) {
        for bytes in self.section[..length].chunks(BATCH * CHUNK) {
            let batch = host.begin_batch();
            for (number, bytes) in (0..).zip(bytes.chunks(CHUNK)) {
                batch.send_bulk(
                    SINK,
                    &self.key,
                    &Body::Chunk { number, bytes },
                    &mut self.frame,
                );
            }
            batch.finish();
        }
    }

    fn log(&self) {
        let (plain, packed) = (&self.plain, &self.packed);
        let pages = u64::from(plain.pages.plain).max(1);
        info!(
            "packing: {} pages of zeros, {} others, {} packed: {} bytes, {} packed; a page takes {} instructions to pack, {} to send, {} to send packed",
            plain.pages.zeros,
            plain.pages.plain,
            packed.pages.packed,
            plain.bytes,
            packed.bytes,
            packed
                .encode_instructions
                .saturating_sub(plain.encode_instructions)
                / pages,
            plain.send_instructions / pages,
            packed.send_instructions / pages,
        );
    }
}

/// This core's instruction count at EL2, modulo 2^32, or zero if the hardware does not count.
fn instructions() -> u32 {
    monitor::el2_instructions().unwrap_or(0)
}
