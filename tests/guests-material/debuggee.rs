//! A program to debug: `total` becomes 1, 3, 6, … 45 by nine calls of `add`, and then 10 more each time, for ever, with
//! some work between.
//!
//! It is made like the exerciser beside it, and keeps its debug information.

#![no_std]
#![no_main]
#![deny(missing_docs, unsafe_op_in_unsafe_fn)]

use core::arch::{asm, global_asm};
use core::panic::PanicInfo;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// What `add` has added up.
#[unsafe(no_mangle)]
#[allow(non_upper_case_globals, reason = "it is typed at a debugger")]
pub static total: AtomicU64 = AtomicU64::new(0);

/// Between two of the later calls: as many parts of a second.
const PAUSES: u64 = 4;

// Linux begins a program with its arguments on the stack, and without a caller.
global_asm!(
    ".global _start",
    "_start: mov x29, xzr",
    "mov x30, xzr",
    "b main"
);

#[unsafe(no_mangle)]
extern "C" fn main() -> ! {
    for step in 1..=9 {
        add(step);
    }
    loop {
        work();
        add(10);
    }
}

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn add(step: u64) {
    let before = total.load(Relaxed);
    let after = before + step;
    total.store(after, Relaxed);
}

fn work() {
    let (mut now, frequency): (u64, u64);
    // SAFETY: Linux lets programs read the counter and its frequency.
    unsafe { asm!("mrs {}, cntvct_el0", "mrs {}, cntfrq_el0", out(reg) now, out(reg) frequency) };
    let end = now + frequency / PAUSES;
    while now < end {
        // SAFETY: as above.
        unsafe { asm!("mrs {}, cntvct_el0", out(reg) now) };
    }
}

#[panic_handler]
fn panicked(_: &PanicInfo<'_>) -> ! {
    loop {}
}
