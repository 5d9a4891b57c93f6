//! `ledger`: answers drills like `answer`, and meanwhile writes numbered records to all its disks and checks earlier
//! ones. At boot it checks all that it finds. After a wrong byte it says so, and answers no more.
//!
//! Parameters: `ip=`. Output: `LEDGER disks=D memory=MIB found=F written=N` every few records, where the first disk had
//! `F` records at boot and has `N` now; `FAIL ledger`.
#![no_std]
#![no_main]

use guest::host::{Host, Service};
use guest::virtio::block::{Disk, Operation};
use guest::{Machine, drill, println, report, virtio};
use virtio_drivers::PAGE_SIZE;
use virtio_drivers::transport::DeviceType;

const MAX_DISKS: usize = 2;
/// Record `n` is in block `n % RING`, from 1 on.
const RING: u64 = 256;
/// A record is written with so many answers, and reported with so many records.
const ANSWERS_PER_RECORD: u64 = 16;
const RECORDS_PER_REPORT: u64 = 4;

guest::entry!(main);

fn main(machine: &'static Machine) {
    if let Some(ledger) = open(machine) {
        serve(machine, ledger);
    }
}

/// Checks the disks. The result is not on the stack, which has no room for it beside the NIC.
#[inline(never)]
#[allow(clippy::mut_from_ref, reason = "the result is in pages of its own")]
fn open(machine: &'static Machine) -> Option<&'static mut Ledger> {
    let mut disks = virtio::devices(machine, DeviceType::Block).filter_map(|it| Disk::open(it.1));
    let mut books: [_; MAX_DISKS] = core::array::from_fn(|_| disks.next().map(Book::new));
    if let Some(block) = books.iter_mut().flatten().find_map(|it| it.recover().err()) {
        report::fail("ledger", format_args!("block {block} is wrong at boot"));
        return None;
    }
    let boot = machine.seed().expect("an rng-seed in the device tree");
    let ledger = Ledger {
        counter: drill::Counter { boot, answered: 0 },
        memory_mib: (machine.memory.end - machine.memory.start) >> 20,
        found: books[0].as_ref().expect("a disk").newest,
        books,
        has_failed: false,
    };
    let mut place = virtio::pages(size_of::<Ledger>().div_ceil(PAGE_SIZE))?.cast();
    // SAFETY: the pages are aligned and large enough, and nobody else ever gets them.
    unsafe {
        place.write(ledger);
        Some(place.as_mut())
    }
}

#[inline(never)]
fn serve(machine: &'static Machine, ledger: &mut Ledger) {
    let mut host = Host::open(machine, Some(ledger)).expect("a NIC");
    host.announce();
    host.serve(u64::MAX);
}

/// The word at `index` of a record. The first is its number, and record 0 is the zeros of a new disk.
fn word(record: u64, index: usize) -> [u8; 8] {
    record
        .wrapping_mul(1 + 0x9e37_79b9 * index as u64)
        .to_le_bytes()
}

/// One disk's records. An error is the block that is wrong.
struct Book {
    disk: Disk,
    newest: u64,
}

impl Book {
    fn new(disk: Disk) -> Self {
        Self { disk, newest: 0 }
    }

    /// The driver has not asked for a write cache, so a completed write is durable.
    fn transfer(&mut self, operation: Operation, block: u64) -> Result<(), u64> {
        self.disk.submit(0, operation, block);
        self.disk.kick();
        loop {
            if let Some((_, is_good)) = self.disk.complete() {
                return is_good.then_some(()).ok_or(block);
            }
        }
    }

    /// The number of the whole record in a block.
    fn read(&mut self, block: u64) -> Result<u64, u64> {
        self.transfer(Operation::Read, block)?;
        let (words, _) = self.disk.data(0).as_chunks();
        let record = u64::from_le_bytes(words[0]);
        let is_whole = (words.iter().enumerate()).all(|(index, it)| *it == word(record, index));
        is_whole.then_some(record).ok_or(block)
    }

    /// Checks that a block has the newest record that belongs there.
    fn check(&mut self, block: u64) -> Result<(), u64> {
        let age = (self.newest + RING - block) % RING;
        let is_right = self.read(block)? == self.newest.saturating_sub(age);
        is_right.then_some(()).ok_or(block)
    }

    fn recover(&mut self) -> Result<(), u64> {
        for block in 0..RING {
            self.newest = self.newest.max(self.read(block)?);
        }
        (0..RING).try_for_each(|block| self.check(block))
    }

    fn append(&mut self) -> Result<(), u64> {
        let record = self.newest + 1;
        let (words, _) = self.disk.data(0).as_chunks_mut();
        for (index, it) in words.iter_mut().enumerate() {
            *it = word(record, index);
        }
        self.transfer(Operation::Write, record % RING)?;
        self.newest = record;
        self.check((record + RING / 2) % RING)
    }
}

struct Ledger {
    counter: drill::Counter,
    books: [Option<Book>; MAX_DISKS],
    memory_mib: usize,
    found: u64,
    has_failed: bool,
}

impl Ledger {
    fn append(&mut self) {
        if let Some(block) = self
            .books
            .iter_mut()
            .flatten()
            .find_map(|it| it.append().err())
        {
            self.has_failed = true;
            return report::fail("ledger", format_args!("block {block} is wrong"));
        }
        let written = self.books[0].as_ref().map_or(0, |it| it.newest);
        if written.is_multiple_of(RECORDS_PER_REPORT) {
            let (disks, memory, found) = (
                self.books.iter().flatten().count(),
                self.memory_mib,
                self.found,
            );
            println!("LEDGER disks={disks} memory={memory} found={found} written={written}");
        }
    }
}

impl Service for Ledger {
    fn answer(&mut self, port: u16, question: &[u8], answer: &mut [u8]) -> Option<usize> {
        if port != drill::PORT || self.has_failed {
            return None;
        }
        let length = self.counter.answer(question, answer)?;
        if self.counter.answered.is_multiple_of(ANSWERS_PER_RECORD) {
            self.append();
        }
        Some(length)
    }
}
