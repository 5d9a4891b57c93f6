//! The board's cores: their numbers, and bringing up the others.

use core::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use el2_hyp::arch::{config, timer};
use el2_hyp::errata::rules::is_same_kind;
use platform::tree::{StartMethod, Tree};

use crate::boot;

pub use crate::boot::MAX_CORES;

/// The affinity of each core by its number; `start.S` looks itself up here after a spin table.
#[unsafe(no_mangle)]
static core_affinities: [AtomicU64; MAX_CORES] = [const { AtomicU64::new(u64::MAX) }; MAX_CORES];

static RUNNING: AtomicUsize = AtomicUsize::new(1);

/// The number of this core, 0 for the boot core.
pub fn this_core() -> usize {
    let core;
    // SAFETY: TPIDR_EL2 holds the core's number from its first instructions on.
    unsafe {
        core::arch::asm!("mrs {}, tpidr_el2", out(reg) core, options(nomem, nostack, preserves_flags))
    };
    core
}

/// How many cores have come up.
pub fn running() -> usize {
    RUNNING.load(Ordering::Acquire)
}

/// A secondary core tells that it is up.
pub fn report_online() {
    RUNNING.fetch_add(1, Ordering::AcqRel);
}

/// Nothing more on this core.
pub fn halt() -> ! {
    loop {
        // SAFETY: waits.
        unsafe { core::arch::asm!("wfi", options(nomem, nostack)) };
    }
}

/// How many cores came up and were of another kind than the boot core.
static OTHERS: AtomicUsize = AtomicUsize::new(0);

/// Returns on a core of the boot core's kind. Another one sleeps for good.
pub fn require_kind() {
    if is_same_kind(KIND.load(Ordering::Relaxed), config::midr()) {
        return;
    }
    let others = OTHERS.load(Ordering::Relaxed) + 1;
    // SAFETY: one core comes up at a time, so nobody else writes there. Once that is told, this core's stack and number
    // are the next one's: nothing but registers is used.
    unsafe {
        core::arch::asm!("stlr {}, [{}]", "2: wfi", "b 2b", in(reg) others, in(reg) OTHERS.as_ptr(), options(noreturn));
    }
}

/// How long a started core may take to come up, in milliseconds.
const START_TIMEOUT_MS: u64 = 1000;

/// MIDR_EL1 of the boot core.
static KIND: AtomicU64 = AtomicU64::new(0);

/// How a started core came.
enum StartOutcome {
    /// It takes part.
    Up,
    /// It is of another kind, and sleeps.
    Other,
    /// Not in time.
    Late,
}

/// Starts the other cores, one after another, and waits for each. Cores that do not come, or are of another kind, are
/// told and left out. The numbers are dense: a core gets the next number only when the one before it is up.
pub fn start_others(tree: &Tree, feed_watchdog: fn()) {
    let own = aarch64_mpidr();
    core_affinities[0].store(own, Ordering::Relaxed);
    KIND.store(config::midr(), Ordering::Relaxed);
    for core in tree.cores.iter().filter(|core| core.affinity.get() != own) {
        let number = running();
        if number == MAX_CORES {
            kernel::warn!(
                "core {:#x} stays off: {MAX_CORES} cores are used at most",
                core.affinity.get()
            );
            continue;
        }
        feed_watchdog();
        let others = OTHERS.load(Ordering::Relaxed);
        core_affinities[number].store(core.affinity.get(), Ordering::Release);
        crate::memory::publish_to_uncached(&core_affinities);
        let entry = match core.start {
            StartMethod::SpinTable { .. } => boot::spin_entry as *const () as u64,
            _ => boot::secondary_start as *const () as u64,
        };
        // SAFETY: both entries take a core in the state that PSCI and the spin table leave it in.
        let started = unsafe { platform::smp::start(core, tree.psci, entry, number as u64) };
        let name = core.affinity.get();
        if let Err(error) = started {
            kernel::alert!(Hardware, "core {name:#x} does not start: {error}");
            continue;
        }
        match wait_for(number + 1, others + 1) {
            StartOutcome::Up => {}
            StartOutcome::Other => kernel::warn!(
                "core {name:#x} stays off: it is of another kind than the first, and guests run on one kind"
            ),
            StartOutcome::Late => {
                kernel::alert!(Hardware, "core {name:#x} was started and does not come up");
                // It may still come with this number: give it to nobody else.
                return;
            }
        }
    }
}

/// Until so many cores run, or so many of another kind have come.
fn wait_for(count: usize, others: usize) -> StartOutcome {
    let deadline = timer::now() + timer::ticks(START_TIMEOUT_MS * 1000);
    while timer::now() <= deadline {
        if running() >= count {
            return StartOutcome::Up;
        }
        if OTHERS.load(Ordering::Acquire) >= others {
            return StartOutcome::Other;
        }
        kernel::cores::relax();
    }
    StartOutcome::Late
}

fn aarch64_mpidr() -> u64 {
    let mpidr: u64;
    // SAFETY: reading an ID register has no effect.
    unsafe {
        core::arch::asm!("mrs {}, mpidr_el1", out(reg) mpidr, options(nomem, nostack, preserves_flags))
    };
    platform::tree::Affinity::from_mpidr(mpidr).get()
}
