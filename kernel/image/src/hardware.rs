//! The library's [`Platform`] on a real or emulated board: interrupts, power, and workarounds for the virtual timer.

use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::service::health::BoardHealth;
use el2_hyp::arch::{monitor, timer};
use el2_hyp::guest::Guest;
use el2_hyp::host::HostInterrupt;
use kernel::agent::BoardInfo;
use kernel::board::{Board, CoreState, Platform};
use kernel::info;
use kernel::log_file::LogFile;
use kernel::media::Media;
use kernel::restart::Ending;
use kernel::time::{self, AT_ONCE, AtomicTicks, Ticks};
use platform::disk::any::AnyDisk;
use platform::gic::{GicError, KICK};
use platform::nic::any::AnyNic;

use crate::boot::image;
use crate::interrupts::{self, Interrupts};
use crate::percore::{self, InstructionCount};
use crate::{
    board, console, disk, fault, health, led, memory, net, power, random, restart, screen, smp,
    spectre, test_guest, usb, wall_clock,
};

/// QEMU's GICv2 does not resample its input lines when a guest deactivates a physical interrupt through a list
/// register. A timer that is due again by then stays unnoticed until something else happens at the GIC, which on an
/// idle board may be never. So EL2's timer fires at this interval while the virtual timer's interrupt is active.
const TIMER_CHECK_US: u64 = 2_000;
/// Where the virtual timer [fails to fire](timer::VirtualTimer::misses_when_ahead), EL2's timer stands in for it. A
/// guest sets its timer without a trap, so that is polled at this interval while the vCPU runs. An idle vCPU leaves
/// its core, and the run queue keeps its deadline.
const TIMER_POLL_US: u64 = 1_000;
/// How often a board that idles after a shutdown feeds its watchdog.
const IDLE_STEP_US: u64 = platform::bcm2835::power::HANG_US / 4;

/// The counter at the image's first instruction.
pub static STARTED_AT: AtomicTicks = AtomicTicks::new(Ticks(0));

/// Whether the boot package is that of a board without a cluster.
pub static IS_STANDALONE: AtomicBool = AtomicBool::new(false);

pub static BOARD: Board<PhysicalCore> = Board {
    cores: &percore::CORES,
    console: &console::CONSOLE,
    log: &console::LOG,
    led: &led::STATUS,
    wall_clock: &wall_clock::CLOCK,
    guests: &board::GUESTS,
    network: &net::NETWORK,
    disk: &disk::DISK,
    pool: &disk::POOL,
    replication: &disk::REPLICATION,
    volumes: &disk::VOLUMES,
    journal: &disk::JOURNAL,
    upgrade: &disk::UPGRADE,
    damage: &disk::DAMAGE,
    streams: &board::STREAMS,
    migrations: &board::MIGRATIONS,
    protections: &board::PROTECTIONS,
    tasks: &board::TASKS,
    member: &board::MEMBER,
    standalone: &board::STANDALONE,
};

/// The hardware, as one core sees it.
pub struct PhysicalCore {
    core: u8,
    interrupts: &'static Interrupts,
    state: &'static CoreState,
    instructions: &'static InstructionCount,
}

impl PhysicalCore {
    /// Enables the interrupts of the calling core, whose number is `core`.
    pub fn new(core: usize) -> Result<Self, GicError> {
        Ok(Self {
            core: core as u8,
            interrupts: interrupts::initialise_core(core)?,
            state: &percore::CORES[core],
            instructions: &percore::INSTRUCTIONS[core],
        })
    }

    /// An inter-processor interrupt has done most of its job by causing an exit: the flags that its sender has set are
    /// checked before the next entry.
    fn handle_kick(&self) {
        if fault::has_failed() {
            smp::halt();
        }
        self.instructions.update_if_requested();
        if self.state.is_under_test() {
            BOARD.member.core_probe.note_kick(self.core);
        }
    }

    /// Handles EL2's timer or a device. No other interrupt is enabled.
    fn handle_board_interrupt(&self, intid: u32, rearm: impl Fn()) {
        if intid == self.interrupts.el2_timer.get() {
            timer::arm_el2(None);
            // The hardware's 32-bit count must not wrap around unnoticed.
            self.instructions.update();
            if self.state.is_under_test() {
                BOARD.member.core_probe.note_timer(self.core);
            }
            self.check_timer(rearm);
            self.state.request_reschedule();
        } else if Some(intid) == self.console_interrupt() {
            self.state.request_console();
        } else if let Some(devices) = interrupts::devices() {
            let is_nic = devices.nics.as_flattened().contains(&intid);
            if is_nic && let Some(network) = net::network() {
                network.interrupt();
            }
            if (devices.disk == intid && !disk::MEDIA.interrupt_card() || usb::has_interrupt(intid))
                && let Some(disk) = disk::disk()
            {
                disk.interrupt();
                let due = disk.next_due();
                if !is_nic && due != AT_ONCE {
                    // The completions are coalesced, and must not wait for a command that stalls.
                    return timer::arm_el2_by(due.0);
                }
            }
            self.state.request_reschedule();
        }
    }

    fn console_interrupt(&self) -> Option<u32> {
        self.interrupts.console.map(|console| console.id.get())
    }

    /// Applies both timer workarounds if their deadline has passed, and schedules them again while they are needed.
    fn check_timer(&self, rearm: impl Fn()) {
        let due = &self.state.timer_check_at;
        if due.load(Ordering::Relaxed) <= time::now() {
            due.store(Ticks::NEVER, Ordering::Relaxed);
            if self.state.is_timer_unreliable.load(Ordering::Relaxed) {
                self.poll_timer_by(timer::VirtualTimer::prod().map_or(Ticks::NEVER, Ticks));
            }
            let Interrupts {
                gic,
                virtual_timer,
                forgets_lines,
                ..
            } = self.interrupts;
            if *forgets_lines && gic.is_active_private(self.core.into(), virtual_timer.get()) {
                self.check_timer_soon(rearm);
            }
        }
    }

    /// See [`TIMER_CHECK_US`].
    fn check_timer_soon(&self, rearm: impl Fn()) {
        match self.state.is_timer_unreliable.load(Ordering::Relaxed) {
            true => self.poll_timer_by(Ticks::NEVER),
            false => self
                .state
                .timer_check_at
                .store(time::after_us(TIMER_CHECK_US), Ordering::Relaxed),
        }
        rearm();
    }

    /// See [`TIMER_POLL_US`].
    fn poll_timer_by(&self, due: Ticks) {
        self.state
            .timer_check_at
            .fetch_min(due.min(time::after_us(TIMER_POLL_US)), Ordering::Relaxed);
    }
}

impl Platform for PhysicalCore {
    type Uart = console::BoardUart;
    type Nic = AnyNic;
    type Disk = AnyDisk;
    type Boot = disk::Firmware;
    #[cfg(feature = "packing")]
    type Probe = alloc::boxed::Box<crate::packing::Packing>;
    #[cfg(not(feature = "packing"))]
    type Probe = kernel::board::NoProbe;

    #[inline(always)]
    fn board(&self) -> &'static Board<Self> {
        &BOARD
    }

    #[inline(always)]
    fn core(&self) -> u8 {
        self.core
    }

    #[inline(always)]
    fn state(&self) -> &CoreState {
        self.state
    }

    #[inline(always)]
    fn interrupt(&self, rearm: impl Fn() + Copy) -> HostInterrupt {
        let gic = &self.interrupts.gic;
        let interrupt = gic.acknowledge();
        if interrupt.is_spurious() {
            return HostInterrupt::Other;
        }
        gic.drop_priority(interrupt);
        if interrupt.intid() == KICK {
            self.handle_kick();
            gic.deactivate(interrupt);
            return HostInterrupt::Other;
        }
        if interrupt.intid() == self.interrupts.virtual_timer.get() {
            if self.interrupts.forgets_lines {
                self.check_timer_soon(rearm);
            }
            return HostInterrupt::VirtualTimer;
        }
        let is_maintenance = interrupt.intid() == self.interrupts.maintenance.get();
        if !is_maintenance {
            self.handle_board_interrupt(interrupt.intid(), rearm);
        }
        if Some(interrupt.intid()) != self.console_interrupt() {
            gic.deactivate(interrupt);
        }
        if is_maintenance {
            HostInterrupt::Maintenance
        } else {
            HostInterrupt::Other
        }
    }

    fn end_console_interrupt(&self) {
        if let Some(intid) = self.console_interrupt() {
            self.deactivate(intid);
        }
    }

    fn activate(&self, intid: u32) {
        self.interrupts
            .gic
            .activate_private(self.core.into(), intid);
    }

    fn deactivate(&self, intid: u32) {
        self.interrupts.gic.deactivate_intid(intid);
    }

    #[inline]
    fn kick(&self, core: u8) {
        self.interrupts.gic.kick(core.into());
    }

    fn wait_for_interrupt(&self) {
        // SAFETY: interrupts are masked at EL2, so a pending one only ends the wait.
        unsafe { core::arch::asm!("dsb sy", "wfi", options(nostack)) };
    }

    fn track_timer_of(&self, guest: Option<&Guest>) {
        let is_unreliable = self.interrupts.misses_when_ahead && guest.is_some_and(Guest::is_ahead);
        self.state
            .is_timer_unreliable
            .store(is_unreliable, Ordering::Relaxed);
        if is_unreliable {
            self.poll_timer_by(Ticks::NEVER);
        }
    }

    fn next_due(&self) -> Ticks {
        power::next_due()
    }

    fn poll(&self) {
        power::poll();
    }

    fn log_file(&self) -> Option<&LogFile> {
        Some(&disk::LOG_FILE)
    }

    #[inline(always)]
    fn media(&self) -> Option<&'static Media<AnyDisk>> {
        Some(&disk::MEDIA)
    }

    fn idle_until(&self, until: Ticks) {
        console::CONSOLE.flush();
        screen::flush();
        // The operator has been told that the power may be cut.
        restart::record(Ending::PowerOff);
        let gic = &self.interrupts.gic;
        while time::now() < until {
            power::feed_watchdog();
            timer::arm_el2(Some(until.min(time::after_us(IDLE_STEP_US)).0));
            self.wait_for_interrupt();
            let interrupt = gic.acknowledge();
            if interrupt.is_spurious() {
                continue;
            }
            gic.drop_priority(interrupt);
            // Any other interrupt stays active, so that a device which nobody serves wakes this core only once.
            if interrupt.intid() == self.interrupts.el2_timer.get() {
                timer::arm_el2(None);
                gic.deactivate(interrupt);
            }
        }
    }

    fn power_off(&self) {
        power::off()
    }

    fn reboot(&self) {
        power::restart()
    }

    fn log_status(&self, log_parts: impl FnOnce()) {
        info!(
            "status: {} cores, {} of {} frames free, own memory {} bytes (heap {} in use)",
            smp::running(),
            kernel::memory::free_frames(),
            kernel::memory::total_frames(),
            image::end() - image::start(),
            memory::heap_used(),
        );
        log_parts();
        power::log_status();
        health::print_status();
        spectre::log_status();
        percore::log_instructions();
    }
}

impl BoardInfo for PhysicalCore {
    fn image_id(&self) -> u64 {
        image::id()
    }

    fn started_at(&self) -> Ticks {
        STARTED_AT.load(Ordering::Relaxed)
    }

    fn has_entropy(&self) -> bool {
        random::is_random()
    }

    fn health(&self) -> Option<BoardHealth> {
        health::current()
    }

    fn instructions(&self) -> Option<u32> {
        monitor::el2_instructions()
    }

    fn device_tree(&self) -> &[u8] {
        random::tree_without_seeds()
    }

    fn test_guest(&self) -> &'static [u8] {
        &test_guest::TEST_GUEST
    }
}
