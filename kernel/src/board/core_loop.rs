//! The loop that every core runs.
//!
//! EL2 has no threads, and runs with interrupts masked. Three things share a core by cooperation:
//! - *Housekeeping* (devices, timers, the cluster agent) is short, comes first, and runs on one core only.
//! - *Work* (loading a guest, a migration, checkpoints) is long, is cut into steps, and runs on any core.
//! - *vCPUs* run until they wait, or until EL2's timer or another core interrupts them.

use core::sync::atomic::Ordering;

use el2_hyp::arch::{enter, regs, timer};
use el2_hyp::host::{Host as _, HostInterrupt};
use el2_hyp::meter::Meter;
use el2_hyp::sched::EntityId;

use super::core::Core;
use super::parts::Platform;
use super::work::Work;
use crate::time::{self, Ticks};
use crate::{alert, cores, info, run_queue};

/// A core that has both work and a runnable vCPU alternates between them in slices of this length.
const SLICE_US: u64 = 250;

impl<P: Platform> Core<P> {
    /// Runs this core for ever.
    pub fn run(&self) -> ! {
        let mut work = None;
        loop {
            self.run_once(&mut work);
        }
    }

    /// One pass of the loop. `work` is what this core has claimed and not finished.
    #[inline(always)]
    pub(super) fn run_once(&self, work: &mut Option<Work<P>>) {
        let state = self.state();
        // SAFETY: between passes, the core refers only to a guest that its work keeps from being torn down.
        unsafe { self.report_quiescent() };
        if state.is_under_test() {
            self.serve_self_test();
        }
        if self.take_console_request() {
            self.serve_console();
        }
        state.clear_reschedule();
        self.do_housekeeping();
        // Work is rare and its value is large, so each move of it is guarded by a cheaper test.
        if work.is_none() && !self.is_vcpu_slice() {
            state.work_resumes_at.store(Ticks::NEVER, Ordering::Relaxed);
            if self.has_work() {
                *work = self.take_work();
            }
        }
        if work.is_some()
            && let Some(claimed) = work.take()
        {
            let (started, slice) = (time::now(), time::ticks(SLICE_US));
            *work = self.work_until(claimed, started.after(slice));
            // One step may be longer than a slice. vCPUs then get as much, even if this work has finished.
            let now = time::now();
            state
                .work_resumes_at
                .store(now.after(slice.max(now.since(started))), Ordering::Relaxed);
        }
        self.report_own_error();
        match self.board().guests.run_queue().pick(self.core()) {
            Some(entity) => self.run_vcpu(entity),
            None if work.is_some() || self.has_work() => {
                state.work_resumes_at.store(Ticks::NEVER, Ordering::Relaxed);
                // Work that keeps deferring itself would otherwise keep the core from its interrupts.
                self.poll_interrupts();
            }
            // A core that reschedules itself gets no interrupt, and work may have taken that of another core.
            None if self.is_asked() => self.take_interrupts(),
            None => {
                self.rearm();
                self.rest(&Meter::new());
                self.take_interrupt();
                // The lowest interrupt ID wins, so a timer or disk that is pending in every pass would starve the NIC.
                self.take_interrupts();
            }
        }
    }

    /// Takes steps until `end` or a reschedule. Returns the work unless it has finished or parked itself.
    fn work_until(&self, mut work: Work<P>, end: Ticks) -> Option<Work<P>> {
        let replication = self.board().replication;
        loop {
            // Guests' writes do not wait for a long load or migration to end.
            if !matches!(work, Work::Replication) && replication.has_work_for(self.core()) {
                replication.work(self);
            }
            work = work.poll(self)?;
            self.poll_interrupts();
            if self.is_asked() || time::now() >= end {
                return Some(work);
            }
        }
    }

    fn run_vcpu(&self, entity: EntityId) {
        let (guests, state) = (self.board().guests, self.state());
        let (id, vcpu) = run_queue::guest_and_vcpu(entity);
        let slot = guests.find(id).expect("a guest outlives its vCPUs");
        state.set_loaded(Some(entity));
        self.platform.track_timer_of(Some(&slot.guest));
        state
            .is_shared
            .store(self.wants_sharing(), Ordering::Relaxed);
        self.rearm();
        if guests.note_entry() {
            let boot_us = time::microseconds(time::now().since(self.platform.started_at()));
            info!("first guest entered {boot_us} us after the image");
        }
        let reason = slot.guest.run(self, vcpu);
        self.platform.track_timer_of(None);
        state.set_loaded(None);
        guests.requeue(slot, vcpu, reason);
    }

    /// Serves a reschedule request with a vCPU still loaded, which saves a context switch if it may stay. Returns
    /// whether it has to leave.
    #[inline(always)]
    pub(super) fn reschedule_loaded(&self, may_hold_lock: bool) -> bool {
        let state = self.state();
        state.clear_reschedule();
        self.do_housekeeping();
        self.report_own_error();
        // SAFETY: between two entries, the core refers only to the guest that it runs and to that of its work.
        unsafe { self.report_quiescent() };
        let must_leave = state.needs_console.load(Ordering::SeqCst)
            || self.is_console_due()
            || state.is_under_test()
            || self
                .board()
                .guests
                .run_queue()
                .should_leave(self.core(), may_hold_lock)
            || self.has_work() && !self.is_vcpu_slice()
            || state.work_resumes_at.load(Ordering::Relaxed) <= time::now()
            || self.is_shared() != self.wants_sharing();
        if !must_leave {
            self.rearm();
        }
        must_leave
    }

    /// Takes an SError that the board's own work has caused, which would otherwise stop the next guest that is entered.
    /// Only a core's first is reported, since a recurring one would push its cause out of the log.
    fn report_own_error(&self) {
        if let Some(esr) = enter::take_pending_error()
            && !self
                .state()
                .has_reported_error
                .swap(true, Ordering::Relaxed)
        {
            let core = self.core();
            alert!(
                Hardware,
                "core {core} got an SError (ESR {esr:#x}) outside any guest: a device or the memory may be faulty"
            );
        }
    }

    /// Does what a test of the cores' timers needs while no vCPU is loaded.
    #[cold]
    #[inline(never)]
    fn serve_self_test(&self) {
        let board = self.board();
        let intid = board.guests.hardware().cores.virtual_timer;
        board.member.core_probe.test_virtual_timer(self, intid);
        // A core that is busy with work would not set its timer otherwise.
        self.rearm();
    }

    /// Sets EL2's timer to this core's earliest deadline.
    pub(super) fn rearm(&self) {
        let due = self.next_due();
        timer::arm_el2((due != Ticks::NEVER).then_some(due.0));
    }

    #[inline(always)]
    pub(super) fn next_due(&self) -> Ticks {
        let state = self.state();
        let work_resumes_at = state.work_resumes_at.load(Ordering::Relaxed);
        let mut due = state
            .guest_deadline
            .load(Ordering::Relaxed)
            .min(self.board().guests.run_queue().next_due(self.core()))
            .min(state.timer_check_at.load(Ordering::Relaxed))
            .min(state.test_deadline.load(Ordering::Relaxed))
            .min(work_resumes_at);
        if self.is_housekeeper() {
            due = due.min(self.housekeeping_due());
            // Parked work does not cut the vCPUs' slice short.
            if work_resumes_at == Ticks::NEVER {
                due = due.min(self.work_due());
            }
        }
        due
    }

    fn poll_interrupts(&self) {
        self.take_interrupts();
        self.do_housekeeping();
    }

    #[inline(always)]
    fn take_interrupts(&self) {
        while regs::interrupt_waits() {
            self.take_interrupt();
        }
    }

    /// Takes an interrupt while no vCPU is loaded.
    fn take_interrupt(&self) {
        if self.interrupt() == HostInterrupt::VirtualTimer {
            // It was meant for a vCPU that has left. If it stayed active, it would block the next vCPU's timer.
            self.deactivate(self.board().guests.hardware().cores.virtual_timer);
        }
    }

    /// The UART's interrupt is level triggered. It has stayed active until now, or it would have fired continuously.
    fn take_console_request(&self) -> bool {
        let is_requested = self.state().needs_console.swap(false, Ordering::SeqCst);
        if is_requested {
            self.platform.end_console_interrupt();
        }
        is_requested || self.is_console_due()
    }

    fn is_console_due(&self) -> bool {
        self.is_housekeeper() && self.board().console.next_due() <= time::now()
    }

    /// Whether an idle vCPU should leave this core: others need it, or the vCPU's timer would not wake it here.
    fn wants_sharing(&self) -> bool {
        self.board().guests.run_queue().is_shared()
            || self.state().work_resumes_at.load(Ordering::Relaxed) != Ticks::NEVER
            || self.state().is_timer_unreliable.load(Ordering::Relaxed)
    }

    /// Whether the core has just done a slice of work, and owes one to the vCPUs.
    fn is_vcpu_slice(&self) -> bool {
        let end = self.state().work_resumes_at.load(Ordering::Relaxed);
        end != Ticks::NEVER && end > time::now()
    }

    /// Lets destroyed guests be freed, as far as this core is concerned.
    ///
    /// # Safety
    /// The core holds no reference to a guest, except to one that it runs, loads or copies.
    unsafe fn report_quiescent(&self) {
        // SAFETY: this is the calling core, and such a guest is never withdrawn.
        unsafe { cores::quiescence().pass(self.core().into()) };
    }
}
