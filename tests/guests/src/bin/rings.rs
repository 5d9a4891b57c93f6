//! `rings`: what the device's side of virtio costs EL2, counted without a hypervisor; and whether EL2's own way to copy
//! moves what it should.
//!
//! The board's own code runs here as plain code, over memory that stands for a guest's; under `-icount shift=0` a
//! nanosecond is an instruction. Only the device's side is counted. Output: `BENCH key value`, instructions for one of
//! each, and `PASS rings`.
#![no_std]
#![no_main]

extern crate alloc;

use alloc::boxed::Box;
use core::hint::black_box;

use el2_hyp::addr::{BLOCK_2M, Ipa, Pa};
use el2_hyp::device::virtio::chain::Chain;
use el2_hyp::device::virtio::feature;
use el2_hyp::device::virtio::queue::{MAX_QUEUE_SIZE, Queue};
use el2_hyp::device::virtio::testing::Driver;
use el2_hyp::machine::RAM_BASE;
use el2_hyp::memory::GuestMemory;
use el2_hyp::memory::copy::copy;
use guest::board::Heap;
use guest::machine::Range;
use guest::{Machine, println, report, timer};

/// Blocks of 2 MiB that stand for a guest's memory.
const BLOCKS: usize = 4;
/// How often each thing is done.
const ROUNDS: u64 = 64;
/// Where in that memory buffers and indirect tables are.
const DATA: u64 = RAM_BASE + 0x10_0000;
const TABLES: u64 = RAM_BASE + 0x8_0000;
/// Bytes that are copied at once, at most, to see that they arrive: more than twice round the loop.
const LONGEST: usize = 300;
/// A frame of Ethernet's usual length.
const FRAME: usize = 1500;

/// Memory for the driver's records.
const HEAP_BYTES: usize = 1 << 20;
#[global_allocator]
static HEAP: Heap = Heap::new();

guest::entry!(main);

fn main(machine: &'static Machine) {
    let block = BLOCK_2M as usize;
    let Some(range) = machine.spare(HEAP_BYTES + (BLOCKS + 1) * block) else {
        return report::fail("rings", format_args!("no room for a guest's memory"));
    };
    let heap = Range {
        start: range.start,
        end: range.start + HEAP_BYTES,
    };
    let first = heap.end.next_multiple_of(block);
    // SAFETY: this part of the range is nobody else's, and there is one core.
    unsafe { HEAP.give(heap) };
    let blocks: Box<[Pa]> = (0..BLOCKS)
        .map(|n| Pa((first + n * block) as u64))
        .collect();
    // SAFETY: the rest of the range is nobody else's, and the program runs on an identity map.
    let memory = unsafe { GuestMemory::new(Ipa(RAM_BASE), blocks) };
    moves_exactly();
    copies(&memory);
    for (name, shape) in [
        ("direct_1", Shape::Direct(1)),
        ("direct_2", Shape::Direct(2)),
        ("direct_4", Shape::Direct(4)),
        ("indirect_3", Shape::Indirect(3)),
        ("indirect_19", Shape::Indirect(19)),
    ] {
        chains(&memory, name, shape, 64);
    }
    chains(&memory, "alone_1", Shape::Direct(1), 1);
    report::conclude("rings");
}

/// Instructions for one of `count` things that took `ticks`.
fn tell(name: &str, ticks: u64, count: u64) {
    println!(
        "BENCH {name} {}",
        ticks * 1_000_000_000 / timer::frequency() / count
    );
}

/// The ticks that `body` takes.
fn ticks(mut body: impl FnMut()) -> u64 {
    let before = timer::now();
    body();
    timer::now() - before
}

/// Every length arrives whole, and nothing beside it.
fn moves_exactly() {
    const BESIDE: u8 = 0xee;
    let from: [u8; LONGEST] = core::array::from_fn(|at| at as u8 ^ 0x5a);
    for length in 0..=LONGEST {
        let mut to = [BESIDE; LONGEST + 2];
        // SAFETY: both have so many bytes there.
        unsafe { copy(to.as_mut_ptr().add(1), from.as_ptr(), length) };
        let (before, rest) = to.split_at(1);
        let (moved, behind) = rest.split_at(length);
        let good = moved == &from[..length] && before.iter().chain(behind).all(|it| *it == BESIDE);
        report::expect("rings", "a copy is not what it is of", good);
    }
}

fn copies(memory: &GuestMemory) {
    let mut bytes = [0_u8; FRAME];
    let (from, to) = (Ipa(DATA + 18), Ipa(DATA + 0x1_0002));
    let repeat = |body: &mut dyn FnMut()| {
        ticks(|| {
            for _ in 0..ROUNDS {
                body();
            }
        })
    };
    let read = repeat(&mut || memory.read(from, black_box(&mut bytes)).expect("RAM"));
    tell("read_1500", read, ROUNDS);
    let write = repeat(&mut || memory.write(to, black_box(&bytes)).expect("RAM"));
    tell("write_1500", write, ROUNDS);
    let copy = repeat(&mut || {
        memory
            .copy_to(from, memory, black_box(to), FRAME)
            .expect("RAM")
    });
    tell("copy_1500", copy, ROUNDS);
    let head = repeat(&mut || memory.read(from, black_box(&mut bytes[..66])).expect("RAM"));
    tell("read_66", head, ROUNDS);
}

/// What a chain is made of.
#[derive(Clone, Copy)]
enum Shape {
    Direct(usize),
    Indirect(usize),
}

/// Pops and pushes chains, as many at once as `batch` says, and considers an interrupt for each batch.
fn chains(memory: &GuestMemory, name: &str, shape: Shape, batch: u64) {
    let features = feature::INDIRECT_DESC | feature::EVENT_IDX;
    let mut driver = Driver::new(Ipa(RAM_BASE), MAX_QUEUE_SIZE, features);
    let bytes = Driver::bytes(MAX_QUEUE_SIZE) as usize;
    memory
        .write(Ipa(RAM_BASE), &[0; 8192][..bytes])
        .expect("RAM");
    let (mut queue, mut chain) = (Queue::new(), Chain::new());
    queue.start(driver.layout(), features);
    let buffers = [(Ipa(DATA), FRAME as u32); 32];
    let (mut total, mut served) = (0, 0);
    for _ in 0..ROUNDS {
        for n in 0..batch {
            let added = match shape {
                Shape::Direct(count) => driver.add(memory, &buffers[..count], &[]),
                Shape::Indirect(count) => {
                    driver.add_indirect(memory, Ipa(TABLES + n * 0x400), &buffers[..count], &[])
                }
            };
            report::expect("rings", "room for a chain", added.is_some());
        }
        driver.should_notify(memory);
        total += ticks(|| {
            served += serve(memory, black_box(&mut queue), black_box(&mut chain));
        });
        while driver.take(memory).is_some() {}
        driver.enable_interrupts(memory);
    }
    report::expect_eq("rings", "chains served", served, ROUNDS * batch);
    tell(name, total, served);
}

/// The loop of a device that does nothing with what it gets.
#[inline(never)]
fn serve(memory: &GuestMemory, queue: &mut Queue, chain: &mut Chain) -> u64 {
    let mut served = 0;
    queue.disable_notifications(memory).expect("sound");
    loop {
        while queue.pop(memory, chain).expect("sound") {
            black_box(chain.readable());
            queue.push(memory, chain.head(), 0).expect("sound");
            served += 1;
        }
        if !queue.enable_notifications(memory).expect("sound") {
            break;
        }
    }
    black_box(queue.should_interrupt(memory).expect("sound"));
    served
}
