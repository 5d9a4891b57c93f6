//! Power-off, reboot, and the hardware watchdog that reboots a board when a core hangs at EL2.
//!
//! A Raspberry Pi has all three in its power manager. Other boards use PSCI, and have no watchdog.
//!
//! The housekeeping core feeds the watchdog only after every core has passed through its loop. QEMU's model resets the
//! board as soon as it is started. So the watchdog is used only on a real Pi, whose loader puts a revision into the
//! device tree, and where the loader has started it already.

use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use el2_hyp::lock::Mutex;
use el2_hyp::published::Round;
use kernel::restart::Ending;
use kernel::time::{self, AT_ONCE, AtomicTicks, Ticks};
use kernel::{cores, info, warn};
use platform::bcm2835::power::{HANG_US, PowerManager};
use platform::device::BoardHost;
use platform::tree::{Psci, Tree};
use spin::Once;

use crate::boot::MAX_CORES;
use crate::restart::record;
use crate::{console, devices, disk, health, led, screen, smp};

struct Power {
    firmware: Option<Psci>,
    manager: Option<PowerManager<BoardHost>>,
}

static POWER: Once<Power> = Once::new();
/// The earliest deadline of all that [`poll`] sees to, kept as one value because it is read often.
static DUE: AtomicTicks = AtomicTicks::new(Ticks::NEVER);
/// When the cores are checked next.
static CHECK_AT: AtomicTicks = AtomicTicks::new(Ticks::NEVER);
/// Whether the watchdog runs.
static WATCHING: AtomicBool = AtomicBool::new(false);
/// How often all cores have passed.
static PASSED: AtomicU32 = AtomicU32::new(0);
/// The grace period that all cores have to pass.
static ROUND: Mutex<Option<Round<MAX_CORES>>> = Mutex::new(None);

/// Finds the power manager and the PSCI firmware.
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
    // For the rest of `poll`.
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

/// Feeds the watchdog before a wait outside the core loop: for a disk, for a core, or for the time to wake. Each wait
/// is shorter than the watchdog's timeout, but their sum may not be.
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

/// Sees to the watchdog, the LED, the temperature, the screen and the log file. Core 0 calls when it is due.
pub fn poll() {
    if let Some(manager) = manager()
        && CHECK_AT.load(Ordering::Relaxed) <= time::now()
    {
        check_cores(manager);
    }
    let next = led::poll()
        .min(screen::poll())
        .min(disk::poll_log_file())
        .min(CHECK_AT.load(Ordering::Relaxed));
    DUE.store(next.min(health::poll()), Ordering::Relaxed);
}

/// Feeds the watchdog if every core has made progress.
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

/// Ends a boot that has failed. A board with a power manager reboots, so that an image on trial falls back to the old
/// one. Any other board halts, with the error on its console.
pub fn give_up() -> ! {
    record(Ending::FailedBoot);
    console::CONSOLE.flush();
    if manager().is_some() {
        screen::hold();
        reset();
    }
    smp::halt()
}

/// Turns the board off.
pub fn off() -> ! {
    info!("the board turns itself off");
    record(Ending::PowerOff);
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

/// Reboots the board.
pub fn restart() -> ! {
    record(Ending::Restart);
    reset()
}

fn reset() -> ! {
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
