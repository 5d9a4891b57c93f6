//! `count`: a neighbour who notices every disturbance.
//!
//! Every vCPU has a 100 ms tick, of its virtual and its physical timer in turn. None may come early, and one that is
//! lost is the last. Between ticks it keeps a pattern in all FP/SIMD and general registers, parked or spinning, and
//! after each verifies and rewrites a part of its memory. Its counters must not go back, its thread registers and
//! timers must hold what was put in.
//!
//! Parameters: `ticks=` (0: for ever), `mib=` (8) of memory, divided among the vCPUs, of which each verifies and
//! rewrites `kib=` (256) after a tick, `max_us=` (0: any): a lateness that fails, `dates=1`: tell the date, too.
//! Output: `COUNT n` at each tick of vCPU 0; `DATE seconds` at first and at each tenth; in the end
//! `PASS count ticks=…`; at the first deviation `FAIL count …`, and the guest ends.
#![no_std]
#![no_main]

use core::arch::global_asm;
use core::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use guest::machine::Range;
use guest::start::MAX_CPUS;
use guest::{
    Machine, exception, gic, mmio, println, psci, read_sysreg, report, smp, timer, write_sysreg,
};

global_asm!(include_str!("count.S"));

// SAFETY: `count.S` defines it with this signature.
unsafe extern "C" {
    fn hold_registers(seed: u64, word: *const AtomicU64, value: u64, spin: u64) -> u64;
}

/// The machine's clock: seconds since 1970.
const CLOCK: usize = 0x0901_0000;
/// Whether its date is told.
static DATES: AtomicBool = AtomicBool::new(false);

/// Between two ticks, in microseconds.
const TICK_US: u64 = 100_000;

/// Ticks of each vCPU, and the due time of the next.
static TICKS: [AtomicU64; MAX_CPUS] = [const { AtomicU64::new(0) }; MAX_CPUS];
static DUE: [AtomicU64; MAX_CPUS] = [const { AtomicU64::new(0) }; MAX_CPUS];
/// Where the memory is that the vCPUs divide, and how much each has.
static MEMORY: AtomicUsize = AtomicUsize::new(0);
static SHARE: AtomicUsize = AtomicUsize::new(0);
/// Bytes verified and rewritten after each tick.
static CHUNK: AtomicUsize = AtomicUsize::new(0);
/// The latest that a tick may come, in microseconds after its due time; 0 for any.
static MAX_LATE_US: AtomicU64 = AtomicU64::new(0);

guest::entry!(main);

fn main(machine: &'static Machine) {
    DATES.store(machine.number("dates", 0) != 0, Ordering::Relaxed);
    tell_date();
    let cpus = machine.cpus().len();
    let chunk = (machine.number("kib", 256) as usize) << 10;
    let share = (((machine.number("mib", 8) as usize) << 20) / cpus).next_multiple_of(chunk);
    let Some(range) = machine.spare(share * cpus) else {
        report::fail(
            "count",
            format_args!("no room for {share} bytes for each vCPU"),
        );
        return;
    };
    MEMORY.store(range.start, Ordering::Relaxed);
    SHARE.store(share, Ordering::Relaxed);
    CHUNK.store(chunk, Ordering::Relaxed);
    MAX_LATE_US.store(machine.number("max_us", 0), Ordering::Relaxed);
    exception::set_irq_handler(handler);
    for index in 1..cpus {
        if let Err(error) = smp::start(index, neighbour) {
            deviation(index, "CPU_ON", error as u64, 0);
        }
    }
    watch(0, machine.number("ticks", 0));
    println!("PASS count ticks={}", TICKS[0].load(Ordering::Relaxed));
}

fn tell_date() {
    if DATES.load(Ordering::Relaxed) {
        println!("DATE {}", mmio::read32(CLOCK));
    }
}

fn neighbour(index: usize) {
    watch(index, 0);
}

fn deviation(index: usize, what: &str, found: u64, wanted: u64) -> ! {
    exception::mask_interrupts();
    report::fail(
        "count",
        format_args!("vCPU {index}: {what}: {found:#x}, should be {wanted:#x}"),
    );
    psci::system_off()
}

fn check(index: usize, what: &str, found: u64, wanted: u64) {
    if found != wanted {
        deviation(index, what, found, wanted);
    }
}

/// Sets the timer of the tick after so many: both count the same, and take turns.
fn arm(ticks: u64, due: u64) {
    if ticks.is_multiple_of(2) {
        timer::arm_virtual(due);
    } else {
        timer::arm_physical(due);
    }
}

fn handler() {
    let id = gic::acknowledge();
    match id {
        timer::VIRTUAL_PPI => tick(0, timer::now(), timer::disarm_virtual),
        timer::PHYSICAL_PPI => tick(1, timer::now_physical(), timer::disarm_physical),
        _ => {}
    }
    if id < gic::SPECIAL {
        gic::end(id);
    }
}

/// The tick: counts, and sets the other timer to the next due time, so that none is left out.
fn tick(turn: u64, now: u64, disarm: fn()) {
    let index = smp::this_cpu();
    let (ticks, due) = (
        TICKS[index].load(Ordering::Relaxed),
        DUE[index].load(Ordering::Relaxed),
    );
    check(index, "a tick of the timer that is off", turn, ticks % 2);
    if now < due {
        deviation(index, "a tick came early", now, due);
    }
    let latest = MAX_LATE_US.load(Ordering::Relaxed);
    if latest != 0 && timer::to_micros(now - due) > latest {
        deviation(index, "a tick came late", now, due);
    }
    disarm();
    let due = due + timer::micros(TICK_US);
    DUE[index].store(due, Ordering::Relaxed);
    arm(ticks + 1, due);
    TICKS[index].store(ticks + 1, Ordering::Relaxed);
}

/// Ticks and verifies, for so many ticks or for ever.
fn watch(index: usize, ticks: u64) {
    let share = SHARE.load(Ordering::Relaxed);
    let start = MEMORY.load(Ordering::Relaxed) + index * share;
    let range = Range {
        start,
        end: start + share,
    };
    let mut memory = Memory {
        range,
        next: range.start,
        chunk: CHUNK.load(Ordering::Relaxed),
        seed: index as u64 + 1,
    };
    memory.fill();
    write_sysreg!("tpidr_el0", mark(index));
    gic::enable(timer::VIRTUAL_PPI);
    gic::enable(timer::PHYSICAL_PPI);
    let due = timer::now() + timer::micros(TICK_US);
    DUE[index].store(due, Ordering::Relaxed);
    // The other timer keeps a due time that has passed, as later on.
    write_sysreg!("cntp_cval_el0", due - timer::micros(TICK_US));
    arm(0, due);
    exception::unmask_interrupts();
    let mut last = (timer::now(), timer::now_physical());
    let mut seen = 0;
    while ticks == 0 || seen < ticks {
        wait_for_tick(index, seen);
        let now = TICKS[index].load(Ordering::Relaxed);
        if index == 0 {
            for tick in seen + 1..=now {
                println!("COUNT {tick}");
                if tick.is_multiple_of(10) {
                    tell_date();
                }
            }
        }
        seen = now;
        check_registers(index);
        last = check_counters(index, last);
        memory.verify_some(index);
    }
    exception::mask_interrupts();
    timer::disarm_virtual();
    timer::disarm_physical();
}

/// What TPIDR_EL0 holds.
fn mark(index: usize) -> u64 {
    0xa5a5_0000_0000_5a5a | (index as u64) << 16
}

/// Keeps a pattern in the registers until the next tick, parked on even ones, spinning on odd ones.
fn wait_for_tick(index: usize, seen: u64) {
    let seed = (seen + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ index as u64;
    // SAFETY: the word lives for ever; the function keeps the calling convention, and this program has no FP state of
    // its own.
    let wrong = unsafe { hold_registers(seed, &raw const TICKS[index], seen, seen & 1) };
    check(
        index,
        "register (1+n: q, 101+n: x, 201: FPSR, 202: FPCR)",
        wrong,
        0,
    );
}

fn check_registers(index: usize) {
    check(index, "TPIDR_EL0", read_sysreg!("tpidr_el0"), mark(index));
    check(
        index,
        "TPIDR_EL1",
        read_sysreg!("tpidr_el1"),
        smp::local_address(index),
    );
    check_timers(index);
}

/// One timer is on and has the next due time, the other is off and has the last.
fn check_timers(index: usize) {
    let former = exception::mask_interrupts();
    let due = DUE[index].load(Ordering::Relaxed);
    let (on, off) = ((1, due), (0, due - timer::micros(TICK_US)));
    let turn = TICKS[index].load(Ordering::Relaxed) % 2;
    let (virtual_timer, physical_timer) = if turn == 0 { (on, off) } else { (off, on) };
    check(
        index,
        "CNTV_CTL",
        read_sysreg!("cntv_ctl_el0") & 3,
        virtual_timer.0,
    );
    check(
        index,
        "CNTV_CVAL",
        read_sysreg!("cntv_cval_el0"),
        virtual_timer.1,
    );
    check(
        index,
        "CNTP_CTL",
        read_sysreg!("cntp_ctl_el0") & 3,
        physical_timer.0,
    );
    check(
        index,
        "CNTP_CVAL",
        read_sysreg!("cntp_cval_el0"),
        physical_timer.1,
    );
    exception::restore_interrupts(former);
}

/// Neither counter may go back; gives what they are now.
fn check_counters(index: usize, last: (u64, u64)) -> (u64, u64) {
    let now = (timer::now(), timer::now_physical());
    if now.0 < last.0 {
        deviation(index, "CNTVCT went back", now.0, last.0);
    }
    if now.1 < last.1 {
        deviation(index, "CNTPCT went back", now.1, last.1);
    }
    now
}

/// A vCPU's share of memory, in which every word is a function of its address and of how often it was rewritten.
struct Memory {
    range: Range,
    /// Where the next chunk begins; what lies before it is one generation ahead.
    next: usize,
    chunk: usize,
    seed: u64,
}

impl Memory {
    fn word(address: usize, seed: u64) -> u64 {
        (address as u64 ^ seed.rotate_left(32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    fn fill(&mut self) {
        for address in (self.range.start..self.range.end).step_by(8) {
            // SAFETY: the range is memory that nothing else uses.
            unsafe { (address as *mut u64).write_volatile(Self::word(address, self.seed)) };
        }
    }

    /// Verifies the next chunk and rewrites it for the next round.
    fn verify_some(&mut self, index: usize) {
        for address in (self.next..self.next + self.chunk).step_by(8) {
            let at = address as *mut u64;
            // SAFETY: the range is memory that nothing else uses.
            let found = unsafe { at.read_volatile() };
            let wanted = Self::word(address, self.seed);
            if found != wanted {
                println!("FAIL count memory at {address:#x}");
                deviation(index, "memory", found, wanted);
            }
            // SAFETY: as above.
            unsafe { at.write_volatile(Self::word(address, self.seed + MAX_CPUS as u64)) };
        }
        self.next += self.chunk;
        if self.next == self.range.end {
            self.next = self.range.start;
            self.seed += MAX_CPUS as u64;
        }
    }
}
