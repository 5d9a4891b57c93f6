//! A vCPU on a core.

use core::sync::atomic::Ordering;

use crate::arch::{config, debug, enter, maintenance, regs, timer};
use crate::clock::Reading;
use crate::guest::{Guest, PHYSICAL_TIMER, Stop};
use crate::host::{Host, HostInterrupt};
use crate::psci::Turn;
use crate::vcpu::Context;
use crate::vgic::{ListRegisters as _, VcpuId};

/// Why a vCPU left its core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leave {
    /// Another may have its turn; it wants to go on.
    Preempted,
    /// It can do nothing until another of its guest has run, which may have its turn first.
    GivesWay,
    /// It waits for an interrupt, at the latest until then (physical counter).
    Parked(Option<u64>),
    /// It is off.
    Off,
    /// The guest stops.
    Stopped,
}

/// What a handled exit leads to.
pub(super) enum Next {
    /// Back into the guest.
    Enter,
    /// Off the core.
    Leave(Leave),
    /// A physical interrupt is to be taken first. It has caused the exit, or has ended the vCPU's wait on this core.
    Interrupt,
}

impl Guest {
    /// Runs a vCPU on this core until it leaves it. Nothing else is loaded on the core.
    pub fn run<H: Host>(&self, host: &H, index: usize) -> Leave {
        let vcpu = VcpuId::new(index).expect("a vCPU of this guest");
        let mut context = self.vcpus[index].context.lock();
        if self.is_stopping() {
            return Leave::Stopped;
        }
        let turn = self.power.lock().begin(index);
        match turn {
            Turn::GoOn => {}
            Turn::Begin(entry) => {
                *context = Context {
                    // The interrupt controller was not reset: it hears that the line is down when the vCPU is loaded.
                    physical_timer_line: context.physical_timer_line,
                    ..Context::reset(entry)
                };
            }
            Turn::Sleep => return self.sleep(host, vcpu, &context),
        }
        self.load(host, vcpu, &mut context);
        let leave = self.run_loaded(host, vcpu, &mut context);
        self.unload(host, vcpu, &mut context);
        self.stop_if_error(host, vcpu).unwrap_or(leave)
    }

    /// Stops the guest if it has left an SError pending, before the core does anything else. An exit that leads back
    /// into the guest needs no such check, because the entry takes the error.
    fn stop_if_error<H: Host>(&self, host: &H, vcpu: VcpuId) -> Option<Leave> {
        let (vcpu, esr) = (vcpu.index() as u8, enter::take_error()?);
        self.end(host, Stop::SystemError { vcpu, esr });
        Some(Leave::Stopped)
    }

    /// Entries and exits until the vCPU leaves.
    fn run_loaded<H: Host>(&self, host: &H, vcpu: VcpuId, context: &mut Context) -> Leave {
        let me = &self.vcpus[vcpu.index()];
        loop {
            if host.is_asked()
                && let Some(leave) = self.check_preemption(host, vcpu, context)
            {
                return leave;
            }
            if me.take_attention() {
                if self.is_stopping() {
                    return Leave::Stopped;
                }
                let more = self.serve_pending(host);
                self.flush(host, vcpu);
                // A guest that is entered may stay for ever, so what is left over is done first; the board's interrupts
                // go before that.
                if more && !regs::interrupt_waits() {
                    continue;
                }
            }
            // SAFETY: `load` put this vCPU's state into this core, and its PSTATE never names EL2: it comes from reset,
            // from SPSR_EL2 after an exit, or from `inject`.
            let next = match unsafe { enter::enter(&mut context.frame) } {
                enter::Vector::Synchronous => self.trap(host, vcpu, context),
                enter::Vector::Interrupt => Next::Interrupt,
                enter::Vector::SystemError => {
                    let stop = Stop::SystemError {
                        vcpu: vcpu.index() as u8,
                        esr: regs::syndrome(),
                    };
                    self.stop_all(host, stop)
                }
            };
            match next {
                Next::Enter => {}
                Next::Leave(leave) => return leave,
                // This is the only call, so it is inlined.
                Next::Interrupt => self.interrupt(host, vcpu, context),
            }
        }
    }

    /// The core was asked to look: whether the loaded vCPU leaves it. Apart from the loop, which has no instruction
    /// more for it.
    #[cold]
    #[inline(never)]
    fn check_preemption<H: Host>(
        &self,
        host: &H,
        vcpu: VcpuId,
        context: &Context,
    ) -> Option<Leave> {
        if let Some(leave) = self.stop_if_error(host, vcpu) {
            return Some(leave);
        }
        self.sampler.record(&context.frame);
        if host.should_leave(self.may_hold_lock(context)) {
            return Some(Leave::Preempted);
        }
        self.is_spinning(host, context).then_some(Leave::GivesWay)
    }

    /// Brings the list registers up to date.
    #[inline]
    fn flush<H: Host>(&self, host: &H, vcpu: VcpuId) {
        let to_notify = self.vgic.lock().flush(vcpu, &mut self.lists(host));
        self.notify_vcpus(host, to_notify);
    }

    fn interrupt<H: Host>(&self, host: &H, vcpu: VcpuId, context: &mut Context) {
        match host.interrupt() {
            // A level that fell while its interrupt was on the way: it was another vCPU's, or this one's timer has been
            // set anew.
            HostInterrupt::VirtualTimer if !timer::VirtualTimer::line() => {
                host.deactivate(self.hardware.virtual_timer);
            }
            HostInterrupt::VirtualTimer => {
                let to_notify = self.vgic.lock().deliver_mapped(vcpu, &mut self.lists(host));
                self.notify_vcpus(host, to_notify);
            }
            HostInterrupt::Maintenance => {
                let mut vgic = self.vgic.lock();
                let lists = &mut self.lists(host);
                let to_notify = vgic.fold(vcpu, lists) | vgic.flush(vcpu, lists);
                drop(vgic);
                self.notify_vcpus(host, to_notify);
            }
            HostInterrupt::Other => {
                if context.physical_timer.is_enabled() {
                    self.update_physical_timer(host, vcpu, context);
                }
            }
        }
    }

    /// The counter now.
    pub(super) fn now(&self) -> Reading {
        Reading::new(timer::now(), self.counter_offset.load(Ordering::Relaxed))
    }

    /// Whether its counter is ahead of the board's: it came from elsewhere, and is older than the board.
    pub fn is_ahead(&self) -> bool {
        self.counter_offset.load(Ordering::Relaxed).cast_signed() < 0
    }

    /// The guest's virtual count now.
    pub(super) fn virtual_now(&self) -> u64 {
        self.now().virtual_count()
    }

    /// Brings the emulated timer's line and this core's deadline for it up to date.
    pub(super) fn update_physical_timer<H: Host>(
        &self,
        host: &H,
        vcpu: VcpuId,
        context: &mut Context,
    ) {
        self.update_physical_timer_at(host, vcpu, context, self.now());
    }

    fn update_physical_timer_at<H: Host>(
        &self,
        host: &H,
        vcpu: VcpuId,
        context: &mut Context,
        now: Reading,
    ) {
        let line = context.physical_timer.line(now.virtual_count());
        if line != context.physical_timer_line {
            context.physical_timer_line = line;
            let to_notify = self.vgic.lock().set_line(PHYSICAL_TIMER, vcpu, line);
            self.notify_vcpus(host, to_notify);
        }
        let due = context.physical_timer.due(now.virtual_count());
        host.set_deadline(due.map(|due| now.physical(due)));
    }

    /// Puts the vCPU's state into the machine.
    fn load<H: Host>(&self, host: &H, vcpu: VcpuId, context: &mut Context) {
        let me = &self.vcpus[vcpu.index()];
        me.set_loaded_on(Some(host.core()));
        // Look at everything once.
        me.request_attention();
        let in_flight = self.vgic.lock().load(vcpu);
        if in_flight {
            host.activate(self.hardware.virtual_timer);
        }
        self.hardware.interface.load(&context.cpu_interface);
        // SAFETY: nothing else is loaded on this core, so walks are held; the registers are this guest's, and so is
        // `vttbr`.
        unsafe {
            config::set_hcr(config::hcr(host.is_shared(), context.caches.watching));
            config::set_mpidr(vcpu.index() as u8);
            config::clear_deferred_error();
            regs::switch_in(self.vttbr, &context.registers, &context.translation);
            context.fp.restore();
        }
        if context.debug.is_active() {
            debug::load(&context.debug, self.id_registers().debug_points());
        }
        // Two vCPUs of a guest may mean different things by one ASID, as two cores may; on one core they share a TLB.
        let last = &self.last_loaded[usize::from(host.core())];
        if last.swap(vcpu.index() as u8, Ordering::Relaxed) != vcpu.index() as u8 {
            maintenance::invalidate_loaded();
        }
        context
            .virtual_timer
            .load(self.counter_offset.load(Ordering::Relaxed));
        self.update_physical_timer(host, vcpu, context);
    }

    /// Takes the vCPU's state out of the machine.
    fn unload<H: Host>(&self, host: &H, vcpu: VcpuId, context: &mut Context) {
        // The timer first: with it off its interrupt is no longer pending here for whoever comes next.
        context.virtual_timer = timer::VirtualTimer::unload();
        let unloaded = self.vgic.lock().unload(vcpu, &mut self.lists(host));
        if unloaded.mapped_active {
            host.deactivate(self.hardware.virtual_timer);
        }
        self.hardware.interface.save(&mut context.cpu_interface);
        context.registers.save();
        context.translation.save();
        regs::hold_walks();
        context.fp.save();
        if context.debug.is_active() {
            debug::clear();
        }
        host.set_deadline(None);
        self.vcpus[vcpu.index()].set_loaded_on(None);
        self.notify_vcpus(host, unloaded.told);
    }

    /// WFI of a vCPU that has its core for itself: the core waits here, so that it is known how long, and the vCPU
    /// stays loaded. Its registers are saved by the time that the interrupt comes, which is served as early as if it
    /// had ended the guest's own wait.
    #[inline(never)]
    pub(super) fn wait_on_core<H: Host>(
        &self,
        host: &H,
        vcpu: VcpuId,
        context: &mut Context,
    ) -> Next {
        // A wait that something listed ends at once is not trapped, by the architecture (HCR_EL2.TWI). Should a core
        // trap it all the same, the interrupt controller's model is asked.
        let lists = self.lists(host);
        let all = (1u32 << lists.count()) - 1;
        if lists.empty() & all != all {
            return self.wait(host, vcpu, context);
        }
        host.rest(&self.vcpus[vcpu.index()].rested);
        Next::Interrupt
    }

    /// WFI: whether the vCPU leaves its core, and until when.
    pub(super) fn wait<H: Host>(&self, host: &H, vcpu: VcpuId, context: &mut Context) -> Next {
        // One reading of the clock for line and deadline: a timer that runs out between two would have neither.
        let now = self.now();
        self.update_physical_timer_at(host, vcpu, context, now);
        let mut vgic = self.vgic.lock();
        let lists = &mut self.lists(host);
        let to_notify = super::mmio::sample_timer(&mut vgic, vcpu, lists) | vgic.fold(vcpu, lists);
        let wanted = vgic.deliverable(vcpu);
        let timer_listed = vgic.mapped_in_flight(vcpu);
        drop(vgic);
        self.notify_vcpus(host, to_notify);
        if wanted || self.vcpus[vcpu.index()].has_attention() {
            // A wait may end at any time; what ended it is listed before the next entry.
            self.vcpus[vcpu.index()].request_attention();
            return Next::Enter;
        }
        let virtual_due = timer::VirtualTimer::current()
            .due()
            .filter(|_| !timer_listed);
        let physical_due = context.physical_timer.due(now.virtual_count());
        let due = match (virtual_due, physical_due) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
        Next::Leave(Leave::Parked(due.map(|due| now.physical(due))))
    }

    /// Ends the whole guest.
    pub(super) fn stop_all<H: Host>(&self, host: &H, stop: Stop) -> Next {
        self.end(host, stop);
        Next::Leave(Leave::Stopped)
    }

    /// Ends the guest from outside, or from one of its vCPUs: all of them leave their cores soon.
    pub fn end<H: Host>(&self, host: &H, stop: Stop) {
        self.request_stop(stop);
        self.notify_vcpus(host, crate::vgic::VcpuMask::first(self.vcpus.len()));
    }
}
