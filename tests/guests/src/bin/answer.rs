//! `answer`: the service that drills ask ([`guest::drill`]). It answers ARP and ping, too. It ends with a `q` on its
//! console.
//!
//! Parameters: `ip=` (10.0.2.15), its IPv4 address; `fill=` (0): every page of its memory holds something, so that all
//! of them have to go with it when it moves; `busy_kib=` (0): so much of that it writes anew with each answer, one part
//! after another, of the first `set_kib=` (all of it), and then from the start again; `behind=` and `ask=`
//! ([`guest::host`]). Output: `ANSWER ready BOOT`, and `PASS answer answered=N`.
#![no_std]
#![no_main]

use guest::drill;
use guest::host::{Host, Service};
use guest::machine::Range;
use guest::{Machine, println, report};

const PAGE: usize = 4 << 10;

guest::entry!(main);

fn main(machine: &'static Machine) {
    let Some(boot) = machine.seed() else {
        return report::fail("answer", format_args!("no rng-seed in the device tree"));
    };
    if machine.number("fill", 0) != 0 {
        machine.all_spare().iter().for_each(fill);
    }
    let set = machine.number("set_kib", 0) as usize;
    let mut busy = Busy {
        counter: drill::Counter { boot, answered: 0 },
        busy: (machine.number("busy_kib", 0) as usize) << 10,
        spare: largest(&machine.all_spare()).map(|spare| first(spare, set << 10)),
        at: 0,
    };
    let Some(mut host) = Host::open(machine, Some(&mut busy)) else {
        return report::fail("answer", format_args!("no card"));
    };
    println!("ANSWER ready {boot:016x}");
    host.announce();
    host.serve(u64::MAX);
    match report::failures() {
        0 => println!("PASS answer answered={}", busy.counter.answered),
        failures => println!("FAIL answer failures={failures}"),
    }
}

/// The larger range, if it holds something.
fn largest(spare: &[Range]) -> Option<Range> {
    let size = |range: &Range| range.end - range.start;
    let largest = spare.iter().copied().max_by_key(size);
    largest.filter(|range| size(range) >= PAGE)
}

/// So many bytes at the start of a range; all of it for none, or if it has fewer.
fn first(range: Range, bytes: usize) -> Range {
    let whole = range.end - range.start;
    let bytes = if bytes == 0 { whole } else { bytes.min(whole) };
    Range {
        end: range.start + bytes,
        ..range
    }
}

/// Writes to every page of a range that is spare.
fn fill(range: &Range) {
    for page in (range.start..range.end).step_by(PAGE) {
        // SAFETY: the address lies in a range that is spare, which nothing else uses.
        unsafe { (page as *mut u64).write_volatile(page as u64 | 1) };
    }
}

/// Who answers, and writes to memory each time.
struct Busy {
    counter: drill::Counter,
    /// Bytes that are written anew with each answer, in this range, from this offset on.
    busy: usize,
    spare: Option<Range>,
    at: usize,
}

impl Busy {
    /// Writes to each page of the next part.
    fn write(&mut self) {
        let Some(spare) = self.spare.filter(|_| self.busy > 0) else {
            return;
        };
        for _ in 0..self.busy / PAGE {
            if spare.start + self.at + PAGE > spare.end {
                self.at = 0;
            }
            fill(&Range {
                start: spare.start + self.at,
                end: spare.start + self.at + PAGE,
            });
            self.at += PAGE;
        }
    }
}

impl Service for Busy {
    fn answer(&mut self, port: u16, question: &[u8], answer: &mut [u8]) -> Option<usize> {
        if port != drill::PORT {
            return None;
        }
        let length = self.counter.answer(question, answer)?;
        self.write();
        Some(length)
    }
}
