//! The board as its guests need it, on one core: the kernel's side of [`el2_hyp::host::Host`].

use core::sync::atomic::Ordering;

use el2_hyp::arch::{regs, timer};
use el2_hyp::device::pl011::Sink;
use el2_hyp::guest::Guest;
use el2_hyp::host::{Host, HostInterrupt};
use el2_hyp::meter::Meter;
use el2_hyp::stage2::{Fault, dirty};
use kernel::disk::GuestDisk;
use platform::gic::{GicError, KICK};

use crate::interrupts::{self, Interrupts};
use crate::percore::{self, PerCore};
use crate::wiring::disk::Volumes;
use crate::{console, disk, fault, guests, housekeeping, net, run_queue, smp, wall_clock, work};
use kernel::protection::Traffic;

/// QEMU's GICv2 does not look at its lines when a guest ends a physical interrupt through a list register: a timer that
/// is due again by then is told of only when something else happens at the controller, which on a board that waits may
/// be never. So EL2's own timer comes after each interrupt of the virtual timer, in steps of this while that is active,
/// microseconds.
const TIMER_CHECK_US: u64 = 2_000;
/// Where the virtual timer [misses its time](timer::VirtualTimer::misses_when_ahead), EL2's own comes at that time. A
/// guest sets it without a trap, so it is looked at in steps of this while the vCPU runs, microseconds. One that waits
/// leaves its core, and the queue keeps its time.
const TIMER_PROD_US: u64 = 1_000;

/// The board, seen from one core.
pub struct CoreHost {
    core: u8,
    interrupts: &'static Interrupts,
    per_core: &'static PerCore,
}

impl CoreHost {
    /// Makes this core, `core`, take interrupts.
    pub fn new(core: usize) -> Result<Self, GicError> {
        Ok(Self {
            core: core as u8,
            interrupts: interrupts::initialise_core(core)?,
            per_core: percore::of(core),
        })
    }

    /// The calling core, which has been initialised.
    pub fn current() -> Self {
        let core = smp::this_core();
        Self {
            core: core as u8,
            interrupts: interrupts::get(),
            per_core: percore::of(core),
        }
    }

    /// What this core keeps.
    pub fn per_core(&self) -> &'static PerCore {
        self.per_core
    }

    /// Sets this core's timer for what comes first: the queue's next event, the loaded vCPU's deadline, or what the
    /// board has left to do, for which no other interrupt need come.
    pub fn rearm(&self) {
        let own = self.per_core;
        let work_at = own.work_at.load(Ordering::Relaxed);
        let mut first = own.guest_deadline.load(Ordering::Relaxed);
        first = first.min(run_queue::next_due(self.core));
        first = first.min(own.timer_check_at.load(Ordering::Relaxed));
        first = first.min(work_at);
        if self.core == housekeeping::CORE {
            first = first.min(housekeeping::next_due());
            // A core that has worked does not work again before a vCPU's turn is over, whatever is due.
            if work_at == u64::MAX {
                first = first.min(work::next_due());
            }
        }
        timer::arm_el2((first != u64::MAX).then_some(first));
    }

    /// Does what is due for the whole board, if this is the core that does it.
    pub fn do_housekeeping(&self) {
        if self.core == housekeeping::CORE {
            housekeeping::poll(self);
        }
    }

    /// Between two steps of something long: takes the interrupts that wait, and does what is due for the board.
    pub fn poll_interrupts(&self) {
        while regs::interrupt_waits() {
            self.take_interrupt();
        }
        self.do_housekeeping();
    }

    /// Whether the console line has something for this core, which sees to it now. Its interrupt stays active until
    /// then: the line stays up, and would come again and again to a core that has something else in hand.
    pub fn takes_console(&self) -> bool {
        let waits = self.per_core.console.swap(false, Ordering::SeqCst);
        if waits && let Some(console) = self.interrupts.console {
            self.deactivate(console.id.get());
        }
        waits || self.is_console_due()
    }

    fn is_console_due(&self) -> bool {
        self.core == housekeeping::CORE && console::CONSOLE.next_due().0 <= timer::now()
    }

    /// Takes an interrupt while no vCPU is loaded.
    pub fn take_interrupt(&self) {
        if self.interrupt() == HostInterrupt::VirtualTimer {
            // It came too late for a vCPU that has left; active, it would keep the next one's from coming.
            self.deactivate(interrupts::virtual_timer());
        }
    }

    /// Whether a vCPU that waits should leave this core: there are too many of them, the core has other work, or its
    /// timer would not wake it.
    pub fn wants_sharing(&self) -> bool {
        run_queue::is_shared()
            || self.per_core.work_at.load(Ordering::Relaxed) != u64::MAX
            || self.per_core.prods_timer.load(Ordering::Relaxed)
    }

    /// A vCPU of this guest is about to be loaded, or none is any more.
    pub fn track_timer_of(&self, guest: Option<&Guest>) {
        let prods = self.interrupts.misses_when_ahead && guest.is_some_and(Guest::is_ahead);
        self.per_core.prods_timer.store(prods, Ordering::Relaxed);
        if prods {
            self.prod_timer_by(None);
        }
    }

    fn prod_timer_by(&self, due: Option<u64>) {
        let step = timer::now() + timer::ticks(TIMER_PROD_US);
        let look = due.map_or(step, |due| due.min(step));
        self.per_core
            .timer_check_at
            .fetch_min(look, Ordering::Relaxed);
    }

    /// Whether this core has just worked, and it is the turn of a vCPU.
    pub fn is_vcpu_turn(&self) -> bool {
        let until = self.per_core.work_at.load(Ordering::Relaxed);
        until != u64::MAX && until > timer::now()
    }

    /// This core has nothing in hand that it found among the guests, but for one that stays.
    ///
    /// # Safety
    /// That is so: the one that it keeps is a guest that it runs, or puts into memory.
    pub unsafe fn report_quiescent(&self) {
        // SAFETY: this core calls. A guest is not withdrawn while a vCPU of it runs, or while a core puts it into
        // memory.
        unsafe { percore::LAPS.pass(self.core.into()) };
    }

    /// Has this core look again whether the virtual timer's interrupt is active.
    fn check_timer_soon(&self) {
        let look = timer::now() + timer::ticks(TIMER_CHECK_US);
        match self.per_core.prods_timer.load(Ordering::Relaxed) {
            true => self.prod_timer_by(None),
            false => self.per_core.timer_check_at.store(look, Ordering::Relaxed),
        }
        self.rearm();
    }

    /// EL2's timer has come: as long as the virtual timer needs prods, or its interrupt is active, it comes again.
    fn check_timer(&self) {
        let due = &self.per_core.timer_check_at;
        if due.load(Ordering::Relaxed) <= timer::now() {
            due.store(u64::MAX, Ordering::Relaxed);
            let virtual_timer = self.interrupts.virtual_timer.get();
            let gic = &self.interrupts.gic;
            if self.per_core.prods_timer.load(Ordering::Relaxed) {
                self.prod_timer_by(timer::VirtualTimer::prod());
            }
            if self.interrupts.forgets_lines
                && gic.is_active_private(self.core.into(), virtual_timer)
            {
                self.check_timer_soon();
            }
        }
    }

    /// Another core wants something of this one. What it wants of a vCPU, or of the queue, is looked at before the next
    /// entry.
    fn serve_kick(&self) {
        if fault::has_failed() {
            smp::halt();
        }
        if self.per_core.count.load(Ordering::SeqCst) {
            self.per_core.count.store(false, Ordering::SeqCst);
            percore::publish_instructions();
        }
    }

    /// An interrupt of the board's own, but a kick.
    fn serve(&self, intid: u32) {
        let console = self.interrupts.console.map(|console| console.id.get());
        if intid == self.interrupts.el2_timer.get() {
            timer::arm_el2(None);
            // The hardware's count of instructions must not go round unseen.
            percore::publish_instructions();
            self.check_timer();
            self.per_core.reschedule.store(true, Ordering::SeqCst);
        } else if Some(intid) == console {
            self.per_core.console.store(true, Ordering::SeqCst);
            self.per_core.reschedule.store(true, Ordering::SeqCst);
        } else if let Some(devices) = interrupts::devices() {
            if devices.nics.as_flattened().contains(&Some(intid))
                && let Some(network) = net::network()
            {
                network.interrupt();
            }
            if devices.disk == Some(intid)
                && let Some(disk) = disk::disk()
            {
                disk.interrupt();
            }
            self.per_core.reschedule.store(true, Ordering::SeqCst);
        }
        // Nothing else was let through.
    }
}

impl Host for CoreHost {
    type Console<'a> = GuestConsole;
    type Network<'a> = kernel::net::Batch<'a, Self>;
    type Disk<'a> = GuestDisk<Volumes>;

    #[inline(always)]
    fn core(&self) -> u8 {
        self.core
    }

    #[inline]
    fn interrupt(&self) -> HostInterrupt {
        let gic = &self.interrupts.gic;
        let interrupt = gic.acknowledge();
        if interrupt.is_spurious() {
            return HostInterrupt::Other;
        }
        gic.drop_priority(interrupt);
        if interrupt.intid() == KICK {
            self.serve_kick();
            gic.deactivate(interrupt);
            return HostInterrupt::Other;
        }
        if interrupt.intid() == self.interrupts.virtual_timer.get() {
            if self.interrupts.forgets_lines {
                self.check_timer_soon();
            }
            return HostInterrupt::VirtualTimer;
        }
        let maintenance = interrupt.intid() == self.interrupts.maintenance.get();
        if !maintenance {
            self.serve(interrupt.intid());
        }
        if Some(interrupt.intid()) != self.interrupts.console.map(|console| console.id.get()) {
            gic.deactivate(interrupt);
        }
        if maintenance {
            HostInterrupt::Maintenance
        } else {
            HostInterrupt::Other
        }
    }

    #[inline(always)]
    fn is_asked(&self) -> bool {
        self.per_core.reschedule.load(Ordering::SeqCst)
    }

    fn should_leave(&self, may_hold_lock: bool) -> bool {
        self.per_core.reschedule.store(false, Ordering::SeqCst);
        self.do_housekeeping();
        // SAFETY: a vCPU on its core asks, with nothing in hand but its guest.
        unsafe { self.report_quiescent() };
        let leave = self.per_core.console.load(Ordering::SeqCst)
            || self.is_console_due()
            || run_queue::should_leave(self.core, may_hold_lock)
            || work::is_waiting() && !self.is_vcpu_turn()
            || self.per_core.work_at.load(Ordering::Relaxed) <= timer::now()
            || self.is_shared() != self.wants_sharing();
        if !leave {
            self.rearm();
        }
        leave
    }

    fn is_shared(&self) -> bool {
        self.per_core.shared.load(Ordering::Relaxed)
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

    fn rest(&self, meter: &Meter) {
        self.per_core.wait_for_interrupt(meter);
    }

    fn wake(&self, guest: usize, vcpu: usize) {
        run_queue::wake(run_queue::entity(guest, vcpu));
    }

    fn turn_on(&self, guest: usize, vcpu: usize) {
        run_queue::turn_on(run_queue::entity(guest, vcpu));
    }

    fn set_deadline(&self, deadline: Option<u64>) {
        let deadline = deadline.unwrap_or(u64::MAX);
        if self.per_core.guest_deadline.load(Ordering::Relaxed) != deadline {
            self.per_core
                .guest_deadline
                .store(deadline, Ordering::Relaxed);
            self.rearm();
        }
    }

    fn watch(&self, guest: usize) {
        guests::watch(guest);
    }

    fn time_of_day(&self) -> u32 {
        wall_clock::CLOCK.seconds()
    }

    fn memory_fault(&self, guest: usize, fault: Fault) -> dirty::FaultOutcome {
        guests::GUESTS.memory_fault(guest, fault)
    }

    #[inline]
    fn console(&self, guest: usize) -> GuestConsole {
        GuestConsole(guest)
    }

    #[inline]
    fn network(&self) -> kernel::net::Batch<'_, Self> {
        net::network()
            .expect("a card is a port of a switch")
            .batch(self)
    }

    #[inline]
    fn disk(&self, guest: usize, slot: usize) -> GuestDisk<Volumes> {
        GuestDisk::new(Volumes, guest, slot)
    }
}

/// A guest's place on the board's line.
pub struct GuestConsole(usize);

impl Sink for GuestConsole {
    #[inline]
    fn put(&mut self, byte: u8) {
        match guests::gate(self.0).clear() {
            Some(cleared) => console::CONSOLE.put(self.0, byte, &cleared),
            None => Traffic::of(&CoreHost::current(), self.0).hold_console_byte(byte),
        }
    }

    #[inline]
    fn waiting(&self) -> usize {
        console::CONSOLE.waiting(self.0)
    }
}
