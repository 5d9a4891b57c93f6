//! The board's switch, and its watchdog: a core that hangs at EL2 has the board restart.
//!
//! A Raspberry Pi has both in its power manager, other boards ask their firmware, and have no watchdog here.
//!
//! Core 0 has every core pass its loop, again and again, and puts the watchdog off only when all have. The watchdog
//! runs on a real Pi alone, which its loader has marked in the device tree, and wherever the loader has started it:
//! QEMU's resets the board as soon as it is set.

use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use el2_hyp::lock::Mutex;
use el2_hyp::published::Round;
use kernel::time::{self, AT_ONCE, AtomicTicks, Ticks};
use kernel::{cores, info, warn};
use platform::bcm2835::power::{HANG_US, PowerManager};
use platform::device::BoardHost;
use platform::tree::{Psci, Tree};
use spin::Once;

use crate::boot::MAX_CORES;
use crate::{console, devices, led, smp};

struct Power {
    firmware: Option<Psci>,
    manager: Option<PowerManager<BoardHost>>,
}

static POWER: Once<Power> = Once::new();
/// When core 0 has something to do here: one moment for all, since it is looked at often.
static DUE: AtomicTicks = AtomicTicks::new(Ticks::NEVER);
/// When it is to look whether all cores are well.
static CHECK_AT: AtomicTicks = AtomicTicks::new(Ticks::NEVER);
/// Whether the watchdog runs.
static WATCHING: AtomicBool = AtomicBool::new(false);
/// How often all cores have passed.
static PASSED: AtomicU32 = AtomicU32::new(0);
/// Since when every core is to have passed.
static ROUND: Mutex<Option<Round<MAX_CORES>>> = Mutex::new(None);

/// Notes what there is.
pub fn initialise(tree: &Tree) {
    POWER.call_once(|| Power {
        firmware: tree.psci,
        manager: tree
            .watchdog
            .map(|region| PowerManager::new(devices::driver_host(region, true))),
    });
}

/// The manager, if the board has one. It takes no lock, so that a core that has failed can have the board restart.
pub fn manager() -> Option<&'static PowerManager<BoardHost>> {
    POWER.get()?.manager.as_ref()
}

/// Starts the watchdog, if there is one that can be trusted.
pub fn start_watchdog(tree: &Tree) {
    // For the LED.
    DUE.store(AT_ONCE, Ordering::Relaxed);
    let Some(manager) = manager() else { return };
    CHECK_AT.store(AT_ONCE, Ordering::Relaxed);
    if tree.revision.is_some() || manager.is_watching() {
        WATCHING.store(true, Ordering::Relaxed);
        feed_watchdog();
        info!(
            "a core that hangs restarts the board after {} s",
            HANG_US / 1_000_000
        );
    }
}

/// Puts the watchdog off before a part of the boot that waits: for a disk, or for another core. Each has its own limit,
/// below a hang's, but all of them together may take longer.
pub fn feed_watchdog() {
    if let Some(manager) = manager()
        && WATCHING.load(Ordering::Relaxed)
    {
        manager.watch(HANG_US);
    }
}

/// When core 0 has something to do here.
pub fn next_due() -> Ticks {
    DUE.load(Ordering::Relaxed)
}

/// Sees to the watchdog and the LED. Core 0 calls when it is due.
pub fn poll() {
    if let Some(manager) = manager()
        && CHECK_AT.load(Ordering::Relaxed) <= time::now()
    {
        check_cores(manager);
    }
    let next = led::poll().min(CHECK_AT.load(Ordering::Relaxed));
    DUE.store(next, Ordering::Relaxed);
}

/// Puts the watchdog off if every core has done its part.
fn check_cores(manager: &PowerManager<BoardHost>) {
    let mut round = ROUND.lock();
    let over = round.is_none_or(|round| cores::is_round_over(&round));
    let next = manager.feed_watchdog(over, WATCHING.load(Ordering::Relaxed));
    if over {
        if round.is_some() {
            PASSED.fetch_add(1, Ordering::Relaxed);
        }
        *round = Some(cores::begin_round());
        cores::reschedule_all();
    }
    CHECK_AT.store(time::after_us(next), Ordering::Relaxed);
}

/// Tells the operator whether the cores are well.
pub fn log_status() {
    if manager().is_some() {
        let watchdog = match WATCHING.load(Ordering::Relaxed) {
            true => "on",
            false => "off",
        };
        let passed = PASSED.load(Ordering::Relaxed);
        info!("status: watchdog {watchdog}, all cores were well {passed} times");
    }
}

/// This image cannot go on here. The board restarts where that needs no firmware, so that one on trial ends in the old
/// image. Another board stops, with its complaint on the console.
pub fn give_up() -> ! {
    if manager().is_some() {
        restart();
    }
    console::CONSOLE.flush();
    smp::halt()
}

/// Turns the board off.
pub fn off() -> ! {
    info!("the board turns itself off");
    console::CONSOLE.flush();
    if let Some(manager) = manager() {
        manager.halt();
        smp::halt()
    }
    if let Some(power) = POWER.get() {
        platform::smp::power_off(power.firmware);
    }
    warn!("the firmware cannot turn the board off: it may be unplugged now");
    console::CONSOLE.flush();
    smp::halt()
}

/// Starts the board anew.
pub fn restart() -> ! {
    info!("the board restarts");
    console::CONSOLE.flush();
    if let Some(manager) = manager() {
        manager.restart();
        smp::halt()
    }
    if let Some(power) = POWER.get() {
        platform::smp::restart(power.firmware);
    }
    warn!("the firmware cannot restart the board: it may be unplugged now");
    console::CONSOLE.flush();
    smp::halt()
}
