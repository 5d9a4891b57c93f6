//! `debug`: the self-hosted debug registers, and each debug exception, against the architecture (Arm ARM DDI 0487, D2).
//!
//! Parameters: `rounds=` (1): so often, for neighbours that debug at the same time on one core.
//! Output: a `PASS` for each case, and `PASS debug`.
#![no_std]
#![no_main]

use core::arch::global_asm;
use core::sync::atomic::AtomicU64;

use guest::exception::{Fault, Probed, probe};
use guest::{Machine, println, read_sysreg, report, write_sysreg};

/// MDSCR_EL1.SS, KDE and MDE.
const STEP: u64 = 1 << 0;
const KERNEL: u64 = 1 << 13;
const POINTS: u64 = 1 << 15;
/// DBGBCR of a breakpoint for EL1: E, PMC = 1, all four bytes; and for EL0.
const BREAK_AT_EL1: u64 = 1 | 1 << 1 | 0xf << 5;
const BREAK_AT_EL0: u64 = 1 | 2 << 1 | 0xf << 5;
/// DBGWCR of a watchpoint for EL1's stores to the doubleword: E, PAC = 1, LSC = 2, all eight bytes; and for EL0's.
const WATCH_STORES_AT_EL1: u64 = 1 | 1 << 1 | 2 << 3 | 0xff << 5;
const WATCH_STORES_AT_EL0: u64 = 1 | 2 << 1 | 2 << 3 | 0xff << 5;
/// DBGBCR.BT, and DBGWCR.WT where it is the first: it counts only together with the context breakpoint that LBN names;
/// it is that one.
const LINKED: u64 = 1 << 20;
const LINKED_CONTEXT: u64 = 3 << 20;
const LBN: u64 = 16;

/// The value registers of breakpoints and watchpoints, as [`of_point`] numbers them. Their control registers have the
/// next number.
const BREAKPOINT: usize = 4;
const WATCHPOINT: usize = 6;

/// SPSR_EL1: EL0 with A, I and F masked; SS.
const EL0: u64 = 0x1c0;
const SS: u64 = 1 << 21;

/// Exception classes from the same level: breakpoint, step, watchpoint, BRK. From EL0 the first three are one less.
const EC_BREAKPOINT: u64 = 0x31;
const EC_STEP: u64 = 0x33;
const EC_WATCHPOINT: u64 = 0x35;
const EC_BRK: u64 = 0x3c;

/// PSCI_VERSION, which changes nothing.
const HARMLESS_CALL: u64 = 0x8400_0000;

// A program at EL1 meets debug exceptions once PSTATE.D is clear. The vectors set it again.
global_asm!(
    ".section .text.probes, \"ax\"",
    // A read and a write of each value and control register: two instructions each, in the order of their numbers.
    "read_points:",
    ".irp n,0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15",
    ".irp k,4,5,6,7",
    "mrs x0, S2_0_C0_C\\n\\()_\\k",
    "ret",
    ".endr",
    ".endr",
    "write_points:",
    ".irp n,0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15",
    ".irp k,4,5,6,7",
    "msr S2_0_C0_C\\n\\()_\\k, x0",
    "ret",
    ".endr",
    ".endr",
    "reach: msr daifclr, #8",
    "isb",
    ".global reached",
    "reached: nop",
    "ret",
    "store: msr daifclr, #8",
    "isb",
    "str x0, [x1]",
    "ret",
    "store_word: msr daifclr, #8",
    "isb",
    "str w0, [x1]",
    "ret",
    "load: msr daifclr, #8",
    "isb",
    "ldr x0, [x1]",
    "ret",
    // To x4, with x3 as PSTATE.
    "leave: msr spsr_el1, x3",
    "msr elr_el1, x4",
    "eret",
    ".global user_store",
    "user_store: str x0, [x1]",
    "svc #0",
    "call_brk: brk #7",
    "ret",
    // One step of what x4 points to: PSTATE is EL1h with A, I and F masked, and SS.
    "step: mov x2, #0x1c5",
    "movk x2, #0x20, lsl #16",
    "msr spsr_el1, x2",
    "msr elr_el1, x4",
    "eret",
    ".global step_nop, step_exclusive, step_trapped_register, step_hvc, step_smc, step_device",
    "step_nop: nop",
    "nop",
    "ret",
    "step_exclusive: ldxr x3, [x5]",
    "nop",
    "ret",
    "step_trapped_register: mrs x3, id_aa64pfr0_el1",
    "nop",
    "ret",
    "step_hvc: hvc #0",
    "nop",
    "ret",
    "step_smc: smc #0",
    "nop",
    "ret",
    "step_device: ldr w3, [x1]",
    "nop",
    "ret",
);

// SAFETY: the assembly above defines them; each is only ever run as a probe.
unsafe extern "C" {
    fn read_points();
    fn write_points();
    fn reach();
    fn reached();
    fn store();
    fn store_word();
    fn load();
    fn leave();
    fn user_store();
    fn call_brk();
    fn step();
    fn step_nop();
    fn step_exclusive();
    fn step_trapped_register();
    fn step_hvc();
    fn step_smc();
    fn step_device();
}

/// What the program watches: four doublewords.
#[repr(align(32))]
struct Watched([AtomicU64; 4]);
static WATCHED: Watched = Watched([const { AtomicU64::new(0) }; 4]);
/// The console's flag register.
const DEVICE: u64 = 0x0900_0018;

guest::entry!(main);

fn main(machine: &'static Machine) {
    for round in 0..machine.number("rounds", 1) {
        report::case("debug-registers", registers);
        report::case("debug-breakpoint", breakpoints);
        report::case("debug-watchpoint", watchpoints);
        report::case("debug-watched", accesses);
        report::case("debug-context", contexts);
        report::case("debug-el0", programs);
        report::case("debug-step", steps);
        report::case("debug-brk", brk);
        println!("ROUND {round}");
    }
    report::conclude("debug");
}

fn run(code: unsafe extern "C" fn(), x0: u64, x1: u64, x4: u64) -> Probed {
    run_at(code as *const () as usize, x0, x1, x4)
}

fn run_at(code: usize, x0: u64, x1: u64, x4: u64) -> Probed {
    // SAFETY: the code above touches debug registers, exception registers that a probe may change, and `WATCHED`.
    unsafe {
        probe(
            code as *const u32,
            [x0, x1, 0, 0, x4, watched(0), 0, 0],
            false,
        )
    }
}

/// Runs `user_store` at EL0, which has no translation of its own.
fn run_at_el0(pstate: u64) -> Probed {
    let code = user_store as *const () as u64;
    let registers = [1, watched(0), 0, pstate, code, 0, 0, 0];
    // SAFETY: it writes to `WATCHED`, and ends with an SVC.
    unsafe { probe(leave as *const u32, registers, true) }
}

/// The address of one of the doublewords.
fn watched(at: usize) -> u64 {
    WATCHED.0[at].as_ptr() as u64
}

/// Sets the value and control registers of point `n`.
fn set(kind: usize, n: usize, value: u64, control: u64) {
    let _ = run_at(of_point(write_points, n, kind), value, 0, 0);
    let _ = run_at(of_point(write_points, n, kind + 1), control, 0, 0);
}

/// Breakpoints and watchpoints that there are.
fn counts() -> (usize, usize) {
    let features = read_sysreg!("id_aa64dfr0_el1");
    let count = |shift: u32| (features >> shift & 15) as usize + 1;
    (count(12), count(20))
}

/// Where the instruction is that reads, or writes, register `kind` (4 to 7) of point `n`.
fn of_point(table: unsafe extern "C" fn(), n: usize, kind: usize) -> usize {
    table as *const () as usize + (n * 4 + kind - 4) * 8
}

/// Each register that is there keeps what is written, and none beyond is defined.
fn registers(name: &str) {
    let (breakpoints, watchpoints) = counts();
    report::expect(
        name,
        "fewer than two points",
        breakpoints.min(watchpoints) >= 2,
    );
    // A value that each kind of register can hold; nothing is enabled by it.
    let value = |n: usize, kind: usize| match kind {
        4 | 6 => 0xffff_0000_0000_1000 + n as u64 * 8,
        _ => 0xf << 5 | 1 << 1,
    };
    for n in 0..16 {
        for kind in 4..=7 {
            let exists = n < if kind < 6 { breakpoints } else { watchpoints };
            let written = run_at(of_point(write_points, n, kind), value(n, kind), 0, 0);
            let undefined = written.is_err_and(|fault| fault.is_undefined());
            report::expect_eq(
                name,
                "an undefined register",
                u64::from(undefined),
                u64::from(!exists),
            );
        }
    }
    for n in 0..breakpoints.max(watchpoints) {
        for kind in 4..=7 {
            if n < if kind < 6 { breakpoints } else { watchpoints } {
                let read = run_at(of_point(read_points, n, kind), 0, 0, 0);
                let read = read.map_or(u64::MAX, |registers| registers[0]);
                report::expect_eq(name, "what was written", read, value(n, kind));
                let _ = run_at(of_point(write_points, n, kind), 0, 0, 0);
            }
        }
    }
    write_sysreg!("mdscr_el1", STEP | KERNEL | POINTS);
    report::expect_eq(
        name,
        "MDSCR_EL1",
        read_sysreg!("mdscr_el1"),
        STEP | KERNEL | POINTS,
    );
    write_sysreg!("mdscr_el1", 0);
}

/// What `probed` ended with, if it was a debug exception of that class, with the syndrome that all of them have.
fn fault(name: &str, what: &str, probed: Probed, class: u64) -> Option<Fault> {
    match probed {
        Ok(_) => {
            report::fail(name, format_args!("{what}: no exception"));
            None
        }
        Err(fault) => {
            let found = (fault.class(), fault.esr >> 25 & 1, fault.status());
            let is_it = found == (class, 1, 0x22);
            report::expect_eq(name, what, fault.class(), class);
            report::expect(name, "another IL or fault status", is_it).then_some(fault)
        }
    }
}

fn breakpoints(name: &str) {
    let at = reached as *const () as u64;
    let (count, _) = counts();
    for n in 0..count {
        set(BREAKPOINT, n, at, BREAK_AT_EL1);
        // Off as long as MDSCR_EL1 says so, or exceptions from EL1 are.
        for off in [0, KERNEL, POINTS] {
            write_sysreg!("mdscr_el1", off);
            report::expect(
                name,
                "a breakpoint that is off hits",
                run(reach, 0, 0, 0).is_ok(),
            );
        }
        write_sysreg!("mdscr_el1", KERNEL | POINTS);
        let hit = fault(name, "a breakpoint", run(reach, 0, 0, 0), EC_BREAKPOINT);
        if let Some(fault) = hit {
            report::expect_eq(name, "ELR_EL1", fault.elr, at);
        }
        write_sysreg!("mdscr_el1", 0);
        set(BREAKPOINT, n, 0, 0);
    }
}

fn watchpoints(name: &str) {
    let (_, count) = counts();
    for n in 0..count {
        set(WATCHPOINT, n, watched(0), WATCH_STORES_AT_EL1);
        write_sysreg!("mdscr_el1", KERNEL | POINTS);
        report::expect(name, "a load hits", run(load, 0, watched(0), 0).is_ok());
        let beside = run(store, 1, watched(1), 0);
        report::expect(name, "a store beside hits", beside.is_ok());
        let hit = run(store, 1, watched(0), 0);
        if let Some(fault) = fault(name, "a watchpoint", hit, EC_WATCHPOINT) {
            report::expect_eq(name, "FAR_EL1", fault.far, watched(0));
        }
        write_sysreg!("mdscr_el1", 0);
        set(WATCHPOINT, n, 0, 0);
    }
}

/// A watchpoint hits what its LSC, BAS and MASK say, and the syndrome tells loads from stores.
fn accesses(name: &str) {
    const AT_EL1: u64 = 1 | 1 << 1;
    const LOADS: u64 = AT_EL1 | 1 << 3 | 0xff << 5;
    const LOWER_HALF: u64 = AT_EL1 | 2 << 3 | 0x0f << 5;
    const UPPER_HALF: u64 = AT_EL1 | 2 << 3 | 0xf0 << 5;
    // MASK: 2^4 bytes.
    const TWO_WORDS: u64 = WATCH_STORES_AT_EL1 | 4 << 24;
    let cases: [(&str, u64, unsafe extern "C" fn(), u64, bool); 9] = [
        ("a load", LOADS, load, 0, true),
        ("a store, of loads", LOADS, store, 0, false),
        ("the lower half", LOWER_HALF, store_word, 0, true),
        (
            "the lower half's neighbour",
            LOWER_HALF,
            store_word,
            4,
            false,
        ),
        ("the upper half", UPPER_HALF, store_word, 4, true),
        (
            "the upper half's neighbour",
            UPPER_HALF,
            store_word,
            0,
            false,
        ),
        ("the first of two", TWO_WORDS, store, 0, true),
        ("the second of two", TWO_WORDS, store, 8, true),
        ("the third of two", TWO_WORDS, store, 16, false),
    ];
    for (what, control, access, offset, hits) in cases {
        let at = watched(0) + offset;
        set(WATCHPOINT, 0, watched(0), control);
        write_sysreg!("mdscr_el1", KERNEL | POINTS);
        let probed = run(access, 1, at, 0);
        write_sysreg!("mdscr_el1", 0);
        if !hits {
            report::expect(name, what, probed.is_ok());
        } else if let Some(fault) = fault(name, what, probed, EC_WATCHPOINT) {
            report::expect_eq(name, what, fault.far, at);
            let writes = u64::from(control != LOADS);
            report::expect_eq(name, "WnR", fault.esr >> 6 & 1, writes);
        }
    }
    set(WATCHPOINT, 0, 0, 0);
}

/// Points that are linked to a context hit in that one alone, which all bits of its number tell from others.
fn contexts(name: &str) {
    const CONTEXT: u64 = 0x1234_5677;
    // The last breakpoint can compare contexts on every core.
    let last = counts().0 - 1;
    let link = LINKED | (last as u64) << LBN;
    let at = reached as *const () as u64;
    set(BREAKPOINT, last, CONTEXT, 1 | 0xf << 5 | LINKED_CONTEXT);
    set(BREAKPOINT, 0, at, BREAK_AT_EL1 | link);
    set(WATCHPOINT, 0, watched(0), WATCH_STORES_AT_EL1 | link);
    for context in [CONTEXT, CONTEXT & !3, CONTEXT ^ 1 << 31] {
        write_sysreg!("contextidr_el1", context);
        write_sysreg!("mdscr_el1", KERNEL | POINTS);
        let (reached, stored) = (run(reach, 0, 0, 0), run(store, 1, watched(0), 0));
        write_sysreg!("mdscr_el1", 0);
        if context == CONTEXT {
            fault(name, "a linked breakpoint", reached, EC_BREAKPOINT);
            fault(name, "a linked watchpoint", stored, EC_WATCHPOINT);
        } else {
            let neither = reached.is_ok() && stored.is_ok();
            report::expect(name, "a hit in another context", neither);
        }
    }
    write_sysreg!("contextidr_el1", 0);
    for (kind, n) in [(BREAKPOINT, last), (BREAKPOINT, 0), (WATCHPOINT, 0)] {
        set(kind, n, 0, 0);
    }
}

/// Debug exceptions from EL0 come whether those from EL1 are on or not, and points that are for EL0 leave EL1 alone.
fn programs(name: &str) {
    let at = user_store as *const () as u64;
    let expect = |what, probed, class, elr| {
        if let Some(fault) = fault(name, what, probed, class) {
            report::expect_eq(name, what, fault.elr, elr);
        }
    };
    set(BREAKPOINT, 0, at, BREAK_AT_EL0);
    write_sysreg!("mdscr_el1", POINTS);
    expect("a breakpoint", run_at_el0(EL0), EC_BREAKPOINT - 1, at);
    set(BREAKPOINT, 0, reached as *const () as u64, BREAK_AT_EL0);
    set(WATCHPOINT, 0, watched(0), WATCH_STORES_AT_EL0);
    expect("a watchpoint", run_at_el0(EL0), EC_WATCHPOINT - 1, at);
    write_sysreg!("mdscr_el1", KERNEL | POINTS);
    let kernel = run(reach, 0, 0, 0).and(run(store, 1, watched(0), 0));
    report::expect(name, "a hit at EL1", kernel.is_ok());
    set(BREAKPOINT, 0, 0, 0);
    set(WATCHPOINT, 0, 0, 0);
    write_sysreg!("mdscr_el1", STEP);
    expect("a step", run_at_el0(EL0 | SS), EC_STEP - 1, at + 4);
    write_sysreg!("mdscr_el1", 0);
}

/// One instruction is one step, also if the hypervisor makes it.
fn steps(name: &str) {
    for (what, code) in [
        ("a plain instruction", step_nop as unsafe extern "C" fn()),
        ("an exclusive load", step_exclusive),
        ("a register that traps", step_trapped_register),
        ("HVC", step_hvc),
        ("SMC", step_smc),
        ("a load from a device", step_device),
    ] {
        if what == "SMC" && !guest::exception::smc_works() {
            continue;
        }
        let at = code as *const () as u64;
        write_sysreg!("mdscr_el1", STEP | KERNEL);
        let stepped = run(step, HARMLESS_CALL, DEVICE, at);
        write_sysreg!("mdscr_el1", 0);
        if let Some(fault) = fault(name, what, stepped, EC_STEP) {
            report::expect_eq(name, what, fault.elr, at + 4);
            // ISV: whether EX says if it was an exclusive load. Not after an instruction that the hypervisor made.
            let (valid, exclusive) = (fault.esr >> 24 & 1, fault.esr >> 6 & 1);
            match what {
                "a plain instruction" => report::expect(name, "EX", (valid, exclusive) == (1, 0)),
                "an exclusive load" => report::expect(name, "no EX", (valid, exclusive) == (1, 1)),
                _ => true,
            };
        }
    }
}

fn brk(name: &str) {
    match run(call_brk, 0, 0, 0) {
        Ok(_) => report::fail(name, format_args!("no exception")),
        Err(fault) => {
            report::expect_eq(name, "BRK", fault.class(), EC_BRK);
            report::expect_eq(name, "its comment", fault.esr & 0xffff, 7);
        }
    }
}
