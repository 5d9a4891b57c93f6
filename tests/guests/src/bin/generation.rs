//! `generation`: the VM generation ID as a guest sees it.
//!
//! It looks ten times a second, and each time tries to write the ID and to execute it, so also while its writes are
//! logged. Output: `GENERATION id interrupts;` at each look: the ID in hexadecimal digits, and how often its interrupt
//! has come.
#![no_std]
#![no_main]

use core::arch::asm;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

use guest::exception::{self, EC_DATA_ABORT, EC_INSTRUCTION_ABORT, EXTERNAL_ABORT, Fault};
use guest::{Machine, gic, mmio, println, report, timer};

const NAME: &str = "generation";
const ID: usize = 0x0907_0000;
const PAGE_BYTES: usize = 4096;
const INTID: u32 = 35;
/// Between two looks, microseconds.
const LOOK_US: u64 = 100_000;

static INTERRUPTS: AtomicU64 = AtomicU64::new(0);

guest::entry!(main);

fn main(_: &'static Machine) {
    exception::set_irq_handler(interrupt);
    gic::set_edge(INTID, true);
    gic::set_target(INTID, 0);
    for intid in [INTID, timer::VIRTUAL_PPI] {
        gic::set_priority(intid, 0x80);
        gic::enable(intid);
    }
    loop {
        exception::mask_interrupts();
        check_page();
        exception::unmask_interrupts();
        let (interrupts, id) = (INTERRUPTS.load(Relaxed), read());
        if interrupts == INTERRUPTS.load(Relaxed) {
            println!("GENERATION {id:032x} {interrupts};");
        }
        let due = timer::now() + timer::micros(LOOK_US);
        timer::arm_virtual(due);
        exception::park_until(|| timer::now() >= due);
    }
}

fn interrupt() {
    let intid = gic::acknowledge();
    match intid {
        INTID => _ = INTERRUPTS.fetch_add(1, Relaxed),
        timer::VIRTUAL_PPI => timer::disarm_virtual(),
        _ => return,
    }
    gic::end(intid);
}

/// By a pair of registers, as Linux does.
fn read() -> u128 {
    let (low, high): (u64, u64);
    // SAFETY: the address is mapped, and reading it has no effect.
    unsafe { asm!("ldp {}, {}, [{}]", out(reg) low, out(reg) high, in(reg) ID, options(nostack)) };
    u128::from(high) << 64 | u128::from(low)
}

fn check_page() {
    let mut rest = (ID + size_of::<u128>()..ID + PAGE_BYTES).step_by(4);
    report::expect(
        NAME,
        "zeros behind the ID",
        rest.all(|at| mmio::read32(at) == 0),
    );
    aborts(
        "a write",
        exception::probe_write(ID, 0).err(),
        EC_DATA_ABORT,
    );
    aborts(
        "the next page",
        exception::probe_read(ID + PAGE_BYTES).err(),
        EC_DATA_ABORT,
    );
    // SAFETY: zeros lie there, which are an undefined instruction if they are fetched at all.
    let fetched = unsafe { exception::probe((ID + size_of::<u128>()) as *const u32, [0; 8], true) };
    aborts("a fetch", fetched.err(), EC_INSTRUCTION_ABORT);
}

fn aborts(what: &str, fault: Option<Fault>, class: u64) {
    let found = fault.map(|it| (it.class(), it.status()));
    report::expect(NAME, what, found == Some((class, EXTERNAL_ABORT)));
}
