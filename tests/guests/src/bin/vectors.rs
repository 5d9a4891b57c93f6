//! `vectors`: compares the assembly of `vector::pages`, `vector::nh` and `vector::block_hash`, which runs here as plain
//! code, with its portable definition.
//!
//! Parameters: `counts=1` only counts, which needs `-icount shift=0`.
//! Output: `BENCH key instructions`, and `PASS vectors`.
#![no_std]
#![no_main]

use el2_hyp::arch::fp::FpRegisters;
use guest::board::Heap;
use guest::rng::Rng;
use guest::{Machine, println, report, timer};
use spin::Mutex;
use vector::pages::{self, ChangedWords, LINE_BYTES, PAGE_BYTES, Page, WORD_BYTES, portable};
use vector::{block_hash, nh};

const ALIGNMENTS: usize = 16;
/// Copies of every length up to this one take the loop twice, and every way through its tail.
const LONGEST_COPY: usize = 600;
/// Every number of lines up to this one is searched for zeros. That takes the loop twice, and its tail.
const MOST_LINES: usize = 18;
/// Every number of pairs up to this one is hashed. A stream's chunk has 89.
const MOST_PAIRS: usize = 96;
const ROUNDS: u64 = 64;

/// `el2-hyp` links `alloc`. Nothing is allocated.
#[global_allocator]
static HEAP: Heap = Heap::new();

/// A page at any alignment, with bytes on both sides that must stay as they are.
#[derive(PartialEq)]
#[repr(align(64))]
struct Buffer([u8; PAGE_BYTES + 3 * LINE_BYTES]);

/// They are too large for the stack.
static BUFFERS: Mutex<[Buffer; 3]> = Mutex::new([const { Buffer([0; _]) }; _]);

impl Buffer {
    fn randomise(&mut self, rng: &mut Rng) {
        self.0.fill_with(|| rng.draw() as u8);
    }

    fn page(&mut self, offset: usize) -> &mut Page {
        let page = self.0[LINE_BYTES + offset..].first_chunk_mut();
        page.expect("the offset is less than a line")
    }
}

guest::entry!(main);

fn main(machine: &'static Machine) {
    if machine.number("counts", 0) == 0 {
        check("copy", copies);
        check("is_zero", finds_zeros);
        check("copy_changes", finds_changes);
        check("nh", hashes);
        check("block_hash", hashes_blocks);
    } else {
        count();
    }
    report::conclude("vectors");
}

/// Runs a test with patterns in all vector registers, which must be there afterwards.
fn check(name: &str, test: fn(&mut [Buffer; 3], &mut Rng) -> bool) {
    let (mut before, mut after) = (FpRegisters::reset(), FpRegisters::reset());
    let rng = &mut Rng::new(51);
    let mut pattern = || u128::from(rng.draw()) << 64 | u128::from(rng.draw());
    before.q.fill_with(&mut pattern);
    let buffers = &mut *BUFFERS.lock();
    buffers.iter_mut().for_each(|it| it.randomise(rng));
    // SAFETY: this program keeps nothing else in these registers.
    unsafe { before.restore() };
    report::expect(name, "it differs from the definition", test(buffers, rng));
    after.save();
    let is_same = (before.q, before.status) == (after.q, after.status);
    report::expect(name, "a register has changed", is_same);
}

fn alignments() -> impl Iterator<Item = (usize, usize)> {
    (0..ALIGNMENTS).flat_map(|source| (0..ALIGNMENTS).map(move |target| (source, target)))
}

fn copies([from, found, expected]: &mut [Buffer; 3], _: &mut Rng) -> bool {
    expected.0.copy_from_slice(&found.0);
    let mut lengths = (LINE_BYTES..=LONGEST_COPY).chain([PAGE_BYTES - 1, PAGE_BYTES]);
    lengths.all(|length| {
        alignments().all(|(source, target)| {
            let from = from.page(source).as_ptr();
            // SAFETY: each has a page there, and the length is between a line and a page.
            unsafe {
                pages::copy(found.page(target).as_mut_ptr(), from, length);
                portable::copy(expected.page(target).as_mut_ptr(), from, length);
            }
            let compared = ..length + 3 * LINE_BYTES;
            found.0[compared] == expected.0[compared]
        })
    })
}

/// Zeros lie between random bytes, and each byte in turn has one bit set.
fn finds_zeros([buffer, ..]: &mut [Buffer; 3], rng: &mut Rng) -> bool {
    (0..=MOST_LINES).all(|lines| {
        (0..ALIGNMENTS).all(|offset| {
            buffer.randomise(rng);
            let zeros = &mut buffer.page(offset)[..lines * LINE_BYTES];
            zeros.fill(0);
            let agrees = |zeros: &[u8]| {
                // SAFETY: the slice has that many lines.
                let [found, expected] = [pages::is_zero, portable::is_zero]
                    .map(|is_zero| unsafe { is_zero(zeros.as_ptr(), lines) });
                found == expected
            };
            agrees(zeros)
                && (0..zeros.len()).all(|at| {
                    zeros[at] = 1 << (rng.draw() % 8);
                    let is_right = agrees(zeros);
                    zeros[at] = 0;
                    is_right
                })
        })
    })
}

/// Each byte changes alone once. At each pair of alignments, from none to all of the words change.
fn finds_changes([old, new, expected]: &mut [Buffer; 3], rng: &mut Rng) -> bool {
    let mut agrees = |source: usize, target: usize, change: &mut dyn FnMut(&mut Page)| {
        new.page(source).copy_from_slice(old.page(target));
        change(new.page(source));
        expected.0.copy_from_slice(&old.0);
        let from = new.page(source).as_ptr();
        // The words' bits lie between bytes that must stay, too.
        let mut masks: [[ChangedWords; 3]; 2] = [[[0xa5; _]; _]; _];
        // SAFETY: `from` is a page.
        unsafe {
            pages::copy_changes(old.page(target), &mut masks[0][1], from);
            portable::copy_changes(expected.page(target), &mut masks[1][1], from);
        }
        *old == *expected && masks[0] == masks[1]
    };
    let mut bit = || 1 << (rng.draw() % 8);
    (0..PAGE_BYTES).all(|at| agrees(0, 0, &mut |page| page[at] ^= bit()))
        && alignments().all(|(source, target)| {
            [0, 3, 40, 500, 20_000].into_iter().all(|changes| {
                agrees(source, target, &mut |page| {
                    for _ in 0..changes {
                        page[rng.draw() as usize % PAGE_BYTES] = rng.draw() as u8;
                    }
                })
            })
        })
}

fn hashes([from, found, expected]: &mut [Buffer; 3], rng: &mut Rng) -> bool {
    expected.0.copy_from_slice(&found.0);
    (0..=MOST_PAIRS).all(|pairs| {
        let key: [[u64; 2]; MOST_PAIRS] = core::array::from_fn(|_| [rng.draw(), rng.draw()]);
        alignments().all(|(source, target)| {
            let from = &from.page(source).as_chunks().0[..pairs];
            let sum = unaligned::copy_and_nh(expected.page(target), from, &key);
            let compared = ..size_of_val(from) + 3 * LINE_BYTES;
            nh::nh(from, &key) == sum
                && nh::copy_and_nh(found.page(target), from, &key) == sum
                && found.0[compared] == expected.0[compared]
        })
    })
}

fn hashes_blocks([from, found, expected]: &mut [Buffer; 3], _: &mut Rng) -> bool {
    expected.0.copy_from_slice(&found.0);
    alignments().all(|(source, target)| {
        let from = from.page(source);
        let sum = block_hash::portable::copy_and_hash(expected.page(target), from);
        block_hash::hash(from) == sum
            && block_hash::copy_and_hash(found.page(target), from) == sum
            && found == expected
    })
}

#[inline(never)]
fn count() {
    let tell = |name: &str, work: &mut dyn FnMut()| {
        let start = timer::now();
        (0..ROUNDS).for_each(|_| work());
        let nanoseconds = (timer::now() - start) * 1_000_000_000 / timer::frequency();
        println!("BENCH {name} {}", nanoseconds / ROUNDS);
    };
    let (zeros, ones, mut to) = ([0; PAGE_BYTES], [1; PAGE_BYTES], [0; PAGE_BYTES]);
    let mut changed = [0; PAGE_BYTES / WORD_BYTES / u8::BITS as usize];
    // SAFETY: all three are pages.
    unsafe {
        tell("copy", &mut || {
            pages::copy(to.as_mut_ptr(), zeros.as_ptr(), PAGE_BYTES)
        });
        tell("is_zero", &mut || {
            pages::is_zero(zeros.as_ptr(), PAGE_BYTES / LINE_BYTES);
        });
        tell("nothing_changed", &mut || {
            pages::copy_changes(&mut to, &mut changed, zeros.as_ptr())
        });
        let mut turns = [&ones, &zeros].into_iter().cycle();
        tell("all_changed", &mut || {
            let from = turns.next().expect("a cycle has no end");
            pages::copy_changes(&mut to, &mut changed, from.as_ptr())
        });
    }
}
