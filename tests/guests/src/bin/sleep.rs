//! `sleep`: PSCI's SYSTEM_SUSPEND (Arm DEN 0022, 5.20), and what a guest finds when it wakes.
//!
//! It is refused where it has to be, wakes by its own timer, and from then on sleeps until somebody outside wakes it,
//! again and again. If it has a card, it tells first where it is, and answers whenever it is awake, until a `q` comes
//! on its console. It leaves the card on when it sleeps.
//!
//! Parameters: `ip=` (10.0.2.15), its IPv4 address; `wakes=` (never): after so many it turns itself off.
//! Output: `PASS` for each case, `PASS sleep`, then `ASLEEP n` before each sleep, and `WOKE n` behind it.
#![no_std]
#![no_main]

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

use guest::host::Host;
use guest::{Machine, exception, gic, machine, println, psci, read_sysreg, report, smp, timer};

/// How long it sleeps by its own timer, microseconds.
const SLEEP_US: u64 = 300_000;
/// Bits of DAIF that are set when all is masked.
const DAIF_ALL: u64 = 0x3c0;

/// Memory that has to be there when the guest wakes.
static KEPT: [AtomicU64; 512] = [const { AtomicU64::new(0) }; 512];
/// When the timer is due.
static DUE: AtomicU64 = AtomicU64::new(0);
/// How often somebody outside has woken it.
static WOKEN: AtomicU64 = AtomicU64::new(0);

guest::entry!(main);

fn main(machine: &'static Machine) {
    report::case("refused", |name| refusals(name, machine));
    for (n, word) in KEPT.iter().enumerate() {
        word.store(pattern(n), Relaxed);
    }
    exception::mask_interrupts();
    let due = timer::now() + timer::micros(SLEEP_US);
    DUE.store(due, Relaxed);
    gic::enable(timer::VIRTUAL_PPI);
    timer::arm_virtual(due);
    sleep(by_timer)
}

fn pattern(n: usize) -> u64 {
    (n as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// It begins anew on vCPU 0, with `program`, when it wakes.
fn sleep(program: fn(usize)) {
    smp::set_program(0, program);
    let answer = psci::call(psci::PSCI_SYSTEM_SUSPEND_64, [smp::entry_point(), 0, 0]);
    report::fail("sleep", format_args!("SYSTEM_SUSPEND answers {answer}"));
}

fn refusals(name: &str, machine: &Machine) {
    for function in [psci::PSCI_SYSTEM_SUSPEND_32, psci::PSCI_SYSTEM_SUSPEND_64] {
        let offered = psci::call(psci::PSCI_FEATURES, [function.into(), 0, 0]);
        report::expect_eq(name, "PSCI_FEATURES", offered, psci::SUCCESS);
        // A device, and between two instructions.
        for entry in [0x900_0000, smp::entry_point() + 2] {
            let answer = psci::call(function, [entry, 0, 0]);
            report::expect_eq(name, "a bad entry", answer, psci::INVALID_ADDRESS);
        }
    }
    if machine.cpus().len() > 1 {
        let started = smp::start(1, |_| {
            timer::wait_until(10_000, || DUE.load(Relaxed) != 0);
        });
        report::expect(name, "CPU_ON", started.is_ok());
        let entry = smp::entry_point();
        let answer = psci::call(psci::PSCI_SYSTEM_SUSPEND_64, [entry, 0, 0]);
        report::expect_eq(name, "while another is on", answer, psci::DENIED);
        DUE.store(1, Relaxed);
        report::expect(name, "the other went off", smp::wait_off(1));
    }
}

/// What is so whenever it wakes.
fn check(name: &str) {
    let (sctlr, daif) = smp::found_at_start(0);
    report::expect_eq(name, "SCTLR_EL1.{M,C,I} at entry", sctlr & 0x1005, 0);
    report::expect_eq(name, "DAIF at entry", daif & DAIF_ALL, DAIF_ALL);
    let timer = read_sysreg!("cntv_ctl_el0");
    report::expect_eq(name, "CNTV_CTL_EL0 at entry", timer, 0);
    let mut words = KEPT.iter().enumerate();
    let kept = words.all(|(n, word)| word.load(Relaxed) == pattern(n));
    report::expect(name, "memory is as it was", kept);
}

fn by_timer(_: usize) {
    report::case("timer", |name| {
        check(name);
        let late = timer::now() >= DUE.load(Relaxed);
        report::expect(name, "woke no earlier than the timer", late);
    });
    report::conclude("sleep");
    with_host(|host| host.announce());
    sleep_on();
}

/// Sleeps with nothing that could wake it but who is outside.
fn sleep_on() {
    timer::disarm_virtual();
    gic::reset();
    println!("ASLEEP {}", WOKEN.load(Relaxed));
    sleep(by_others);
}

/// Does something with the host on the card, if there is one. It is large, and the stack has room for one.
#[inline(never)]
fn with_host(does: impl FnOnce(&mut Host<'_>)) {
    let machine = machine::get().expect("it was read");
    if let Some(mut host) = Host::open(machine, None) {
        does(&mut host);
    }
}

fn by_others(_: usize) {
    let woken = WOKEN.fetch_add(1, Relaxed) + 1;
    check("woken");
    println!("WOKE {woken}");
    let machine = machine::get().expect("it was read");
    with_host(|host| {
        host.serve(u64::MAX);
    });
    if woken == machine.number("wakes", u64::MAX) {
        psci::system_off();
    }
    sleep_on();
}
