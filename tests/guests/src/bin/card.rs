//! `card`: the board's own driver for SD cards (`platform`) against a controller of QEMU's that reads and writes memory
//! by itself, which that of its Raspberry Pi does not.
//!
//! Run it directly on QEMU's `virt,highmem-ecam=off`, without a hypervisor, with
//! `-device sdhci-pci,sd-spec-version=3 -device sd-card,drive=…`.
//!
//! Parameters: `rounds=` (12). Output: a case for each check, `PASS card`; and what a request of 4 KiB costs the
//! driver, in instructions where QEMU runs with `-icount shift=0,sleep=off`: `BENCH sd_read_instructions`,
//! `BENCH sd_write_instructions`.
#![no_std]
#![no_main]

use guest::{Machine, mmio, println, report, timer, virtio};
use platform::device::BoardHost;
use platform::disk::sd::{self, MOST_SEGMENTS, SdCard};
use platform::disk::{Disk, Operation, Sector, Segment, Tag};
use platform::dma::Page;
use platform::mmio::Mmio;
use platform::tree::{DmaWindow, Region};

/// Where that machine has the configuration of its PCI devices, and room for their registers.
const CONFIGURATION: usize = 0x3f00_0000;
const ROOM: u32 = 0x1000_0000;
/// Bytes of a controller's registers.
const REGISTERS: u64 = 0x100;
/// Configuration: command and status; class; where the registers are.
const COMMAND: usize = 0x04;
const CLASS: usize = 0x08;
const PLACE: usize = 0x10;
/// A controller of SD cards.
const CARD_HOST: u32 = 0x0805;
/// The device may be accessed, and may access memory.
const ON: u32 = 0b110;
/// What a request may take, milliseconds.
const TIMEOUT: u64 = 10_000;
/// A page is moved within this, microseconds.
const TRANSFER_US: u64 = 1_000;
/// Pages of a request's data.
const PAGES: usize = 80;
const PAGE: u64 = 4096;

guest::entry!(main);

fn main(machine: &'static Machine) {
    let rounds = machine.number("rounds", 12).max(1);
    report::case("requests", |name| match open() {
        Some(mut card) => {
            requests(&mut card, rounds, name);
            count(&mut card, rounds, name);
        }
        None => report::fail(name, format_args!("no card")),
    });
    report::conclude("card");
}

/// Finds the controller and brings up its card.
fn open() -> Option<SdCard> {
    let mut functions = (0..32).map(|device| CONFIGURATION + (device << 15));
    let found = functions.find(|at| mmio::read32(at + CLASS) >> 16 == CARD_HOST)?;
    mmio::write32(found + PLACE, ROOM);
    mmio::write32(found + COMMAND, ON);
    let region = Region::new(ROOM.into(), REGISTERS)?;
    // SAFETY: the device's registers, which were just put there, and have no other user.
    let registers = unsafe { Mmio::new(region) };
    let below = BoardHost::new(registers, false, || timer::to_micros(timer::now()));
    let window = DmaWindow {
        memory: Region::new(0, 1 << 32)?,
        bus: 0,
    };
    let pages = || {
        let memory = virtio::pages(sd::PAGES).expect("memory");
        // SAFETY: nobody else has the memory, and it is never given back.
        unsafe { core::slice::from_raw_parts_mut(memory.cast::<Page>().as_ptr(), sd::PAGES) }
    };
    match sd::open(below, Some(window), pages) {
        Ok(card) => {
            let dma = if card.has_dma() { "DMA" } else { "no DMA" };
            println!("card: {} sectors, {dma}", card.sectors().0);
            card.has_dma().then_some(card)
        }
        Err(why) => {
            println!("card: {why}");
            None
        }
    }
}

/// Writes and reads in pieces of all shapes, here and there.
fn requests(card: &mut SdCard, rounds: u64, name: &str) {
    let memory = virtio::pages(PAGES).expect("memory").as_ptr() as u64;
    for round in 0..rounds {
        // One long piece; pages apart; pieces of no whole lines.
        let long = [Segment {
            address: memory,
            bytes: (PAGES as u64 * PAGE) as u32,
        }];
        let apart: [_; MOST_SEGMENTS] = core::array::from_fn(|n| Segment {
            address: memory + (n as u64 * 2 + 1) * PAGE,
            bytes: PAGE as u32,
        });
        let odd = [(8, 1000), (PAGE + 3, 24), (2 * PAGE, 512)].map(|(at, bytes)| Segment {
            address: memory + at,
            bytes,
        });
        let data: &[Segment] = match round % 3 {
            0 => &long,
            1 => &apart,
            _ => &odd,
        };
        let first = Sector(round * 7919 % (card.sectors().0 - 1024));
        fill(data, |n| value(round, n));
        let written = run(card, Operation::Write, first, data);
        fill(data, |_| 0);
        let read = written && run(card, Operation::Read, first, data);
        if !report::expect(name, "a request fails", read) {
            return;
        }
        report::expect(name, "other bytes come back", is_filled(data, round));
    }
}

/// Counts what the driver does for a request of a page, and not how long the card takes.
fn count(card: &mut SdCard, rounds: u64, name: &str) {
    let memory = virtio::pages(1).expect("memory").as_ptr() as u64;
    let data = [Segment {
        address: memory,
        bytes: PAGE as u32,
    }];
    for (operation, key) in [(Operation::Read, "read"), (Operation::Write, "write")] {
        let mut ticks = 0;
        for round in 0..rounds {
            let start = timer::now();
            // SAFETY: the memory is not touched before the completion.
            let taken = unsafe { card.submit(Tag(1), operation, Sector(round * 8), &data) };
            card.kick();
            ticks += timer::now() - start;
            // Long enough for the card to be done.
            timer::delay(TRANSFER_US);
            let start = timer::now();
            let done = card.completions(1, |_, _| ());
            ticks += timer::now() - start;
            report::expect(
                name,
                "a request is not done",
                taken.is_ok() && done == Ok(1),
            );
        }
        let nanoseconds = ticks * 1_000_000_000 / timer::frequency();
        println!("BENCH sd_{key}_instructions {}", nanoseconds / rounds);
    }
}

fn value(round: u64, n: u64) -> u8 {
    (n * 31 + n / 512 + round) as u8
}

fn fill(data: &[Segment], value: impl Fn(u64) -> u8) {
    let mut n = 0;
    for piece in data {
        for at in piece.address..piece.address + u64::from(piece.bytes) {
            // SAFETY: memory that was taken for this, and that the controller is done with.
            unsafe { (at as *mut u8).write_volatile(value(n)) };
            n += 1;
        }
    }
}

fn is_filled(data: &[Segment], round: u64) -> bool {
    let each = |piece: &Segment| piece.address..piece.address + u64::from(piece.bytes);
    let bytes = data.iter().flat_map(each);
    // SAFETY: as above.
    (0..)
        .zip(bytes)
        .all(|(n, at)| unsafe { (at as *const u8).read_volatile() } == value(round, n))
}

/// Does a request, and waits; whether it went well.
fn run(card: &mut SdCard, operation: Operation, first: Sector, data: &[Segment]) -> bool {
    // SAFETY: the memory is not touched before the completion.
    if unsafe { card.submit(Tag(1), operation, first, data) }.is_err() {
        return false;
    }
    card.kick();
    let mut ended = None;
    timer::wait_until(TIMEOUT, || {
        let looked = card.completions(1, |_, outcome| ended = Some(outcome.is_ok()));
        looked.is_err() || ended.is_some()
    });
    ended == Some(true) && card.take_error().is_none()
}
