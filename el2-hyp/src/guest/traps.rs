//! What each exit of a vCPU means.

use crate::addr::{BLOCK_2M, Ipa};
use crate::arch::{config, debug, maintenance, regs};
use crate::debug::Register;
use crate::exit::{self, DataAbort, FaultKind, SystemAccess, Trap};
use crate::guest::devices::Access;
use crate::guest::mmio::NoDevice;
use crate::guest::run::{Leave, Next};
use crate::guest::{Guest, Stop};
use crate::host::Host;
use crate::inject::{self, Exception};
use crate::machine;
use crate::psci::{self, Outcome};
use crate::stage2::dirty::FaultOutcome;
use crate::sysreg::{self, Action, TimerRegister, TranslationControl};
use crate::vcpu::Context;
use crate::vgic::{SgiKind, VcpuId};

/// Bytes that are flushed before the vCPU must show itself again: the board's own business waits as long. A part of a
/// block.
const FLUSH_STEP: u64 = 256 << 10;
const _: () = assert!(BLOCK_2M.is_multiple_of(FLUSH_STEP));

/// SCTLR_EL1.M and C: translation and data cache.
const SCTLR_CACHED: u64 = 1 << 0 | 1 << 2;

/// Decodes the data abort of this exit again, so that the path of a device access need not keep all of it.
#[inline(always)]
fn last_data_abort() -> DataAbort {
    exit::data_abort(regs::syndrome(), regs::fault_address(), regs::fault_ipa())
}

impl Guest {
    /// A synchronous exception.
    #[inline]
    pub(super) fn trap<H: Host>(&self, host: &H, vcpu: VcpuId, context: &mut Context) -> Next {
        let esr = regs::syndrome();
        match exit::decode(esr, regs::fault_address, regs::fault_ipa) {
            // These include the Spectre workarounds, which Linux calls whenever it switches processes.
            Trap::Hvc if !psci::may_be_implemented(context.frame.x[0]) => {
                context.frame.x[0] = psci::NOT_SUPPORTED;
                Next::Enter
            }
            Trap::Hvc => self.call(host, vcpu, context),
            Trap::Smc => {
                context.frame.skip();
                self.call(host, vcpu, context)
            }
            Trap::DataAbort(abort) => self.data_abort(host, vcpu, context, abort, esr),
            Trap::SystemRegister(access) => self.system_register(host, vcpu, context, access),
            Trap::WaitForInterrupt => {
                context.frame.skip();
                if host.is_shared() {
                    self.wait(host, vcpu, context)
                } else {
                    self.wait_on_core(host, vcpu, context)
                }
            }
            Trap::WaitForEvent => {
                context.frame.skip();
                Next::Leave(Leave::GivesWay)
            }
            Trap::InstructionAbort(fault) if self.handle_ram_fault(host, &mut { fault }) => {
                Next::Enter
            }
            Trap::InstructionAbort(fault) => self.inject(
                context,
                Exception::InstructionAbort {
                    far: fault.far,
                    on_walk: fault.on_walk,
                },
            ),
            Trap::Undefined => self.inject(context, Exception::Undefined),
            Trap::Unexpected { esr } => {
                let stop = Stop::Unexpected {
                    vcpu: vcpu.index() as u8,
                    esr,
                    pc: context.frame.pc,
                };
                self.stop_all(host, stop)
            }
        }
    }

    /// Gives the guest an exception of its own.
    fn inject(&self, context: &mut Context, exception: Exception) -> Next {
        let frame = &mut context.frame;
        let before = regs::exception_state(frame.pc, frame.pstate, self.id_registers().has_pan());
        let taken = inject::take(exception, before);
        // SAFETY: this vCPU is loaded on this core.
        unsafe { regs::deliver(&taken) };
        frame.pc = taken.pc;
        frame.pstate = taken.pstate;
        Next::Enter
    }

    /// HVC or SMC.
    fn call<H: Host>(&self, host: &H, vcpu: VcpuId, context: &mut Context) -> Next {
        let x = &mut context.frame.x;
        let outcome = self
            .power
            .lock()
            .call(vcpu.index(), [x[0], x[1], x[2], x[3]], |ipa| {
                self.is_ram(ipa)
            });
        match outcome {
            Outcome::Return(value) => x[0] = value,
            Outcome::TurnedOn { target } => {
                x[0] = 0;
                host.turn_on(self.id, target);
            }
            Outcome::Suspend => {
                x[0] = 0;
                return self.wait(host, vcpu, context);
            }
            Outcome::SystemSuspend => {
                self.fall_asleep(host, vcpu, context);
                // It comes to a core again, and sleeps there.
                return Next::Leave(Leave::Preempted);
            }
            Outcome::TurnedOff => return Next::Leave(Leave::Off),
            Outcome::SystemOff => return self.stop_all(host, Stop::PowerOff),
            Outcome::SystemReset => return self.stop_all(host, Stop::Reset),
        }
        Next::Enter
    }

    /// A data abort, whose syndrome is `esr`.
    #[inline]
    fn data_abort<H: Host>(
        &self,
        host: &H,
        vcpu: VcpuId,
        context: &mut Context,
        abort: DataAbort,
        esr: u64,
    ) -> Next {
        let mut ipa = abort.fault.ipa;
        // The usual access to a device passes all of these tests, which one look at the syndrome shows.
        if !exit::is_unmapped_access(esr) || self.is_ram(ipa) {
            let mut abort = last_data_abort();
            if self.handle_ram_fault(host, &mut abort.fault) {
                return Next::Enter;
            }
            if abort.maintenance && !abort.fault.on_walk {
                context.frame.skip();
                return Next::Enter;
            }
            ipa = abort.fault.ipa;
            if abort.access.is_none() || abort.fault.on_walk {
                return self.abort_without_device(host, context, ipa);
            }
        }
        // Taken from the syndrome here, each field costs one instruction where it is used.
        let access = exit::described_access(esr);
        let register = &mut context.frame.x;
        let at = usize::from(access.register);
        let served = if abort.write {
            let value = if at < 31 { register[at] } else { 0 } & access.width.mask();
            self.mmio_write(host, vcpu, ipa, access.width, value)
        } else {
            let read = self.mmio_read(host, vcpu, ipa, access.width);
            read.map(|value| {
                if at < 31 {
                    register[at] = access.extend(value);
                }
                Access::Done
            })
        };
        match served {
            Ok(Access::Done) => {
                context.frame.skip();
                Next::Enter
            }
            // Interrupts that come at the next entry may be what the device waits for.
            Ok(Access::Again) => Next::Enter,
            Err(NoDevice) => self.abort_without_device(host, context, ipa),
        }
    }

    /// Passes a data abort at `ipa` to the flash, or else on to the guest.
    #[cold]
    #[inline(never)]
    fn abort_without_device<H: Host>(&self, host: &H, context: &mut Context, ipa: Ipa) -> Next {
        let abort = last_data_abort();
        let fault = exit::Fault { ipa, ..abort.fault };
        if let Some(next) = self.flash_abort(host, context, &DataAbort { fault, ..abort }) {
            return next;
        }
        self.inject(
            context,
            Exception::DataAbort {
                far: fault.far,
                write: abort.write,
                on_walk: fault.on_walk,
            },
        )
    }

    /// Whether a fault was one of the guest's RAM, whose pages are closed while what it writes is logged: then that is
    /// seen to, and the access is to be made again.
    ///
    /// Of a permission fault that the access itself met HPFAR_EL2 says nothing (Arm ARM DDI 0487, HPFAR_EL2), so the
    /// address is looked up anew, and left in `fault`. If that fails, the guest has changed its own translation since,
    /// and the access may end otherwise.
    #[inline]
    fn handle_ram_fault<H: Host>(&self, host: &H, fault: &mut exit::Fault) -> bool {
        let ipa = match fault.kind {
            FaultKind::Permission if !fault.on_walk => match regs::translate(fault.far) {
                Some(ipa) => ipa,
                None => return true,
            },
            FaultKind::Permission | FaultKind::Translation => fault.ipa,
            FaultKind::Other => return false,
        };
        // A write to the generation ID must not go to a device that HPFAR_EL2 still names.
        fault.ipa = ipa;
        if !self.is_ram(ipa) {
            return false;
        }
        let fault = crate::stage2::Fault {
            ipa,
            va: (!fault.on_walk).then_some(fault.far),
        };
        host.memory_fault(self.id, fault) != FaultOutcome::NoRam
    }

    fn system_register<H: Host>(
        &self,
        host: &H,
        vcpu: VcpuId,
        context: &mut Context,
        access: SystemAccess,
    ) -> Next {
        let at = usize::from(access.target);
        let value = if at < 31 { context.frame.x[at] } else { 0 };
        let result = match sysreg::action(access) {
            Action::Id(index) => self.id_registers().read(index),
            Action::ReadZero => 0,
            Action::ReadOnly(constant) | Action::Constant(constant) => constant,
            Action::Counter => self.virtual_now(),
            Action::PhysicalTimer(register) => {
                self.physical_timer(host, vcpu, context, register, access.read, value)
            }
            Action::Debug(register) => {
                let written = (!access.read).then_some(value);
                match self.debug_register(context, register, written) {
                    Some(value) => value,
                    None => return self.inject(context, Exception::Undefined),
                }
            }
            Action::Sgi(kind) => self.send_sgi(host, vcpu, value, kind),
            Action::Deactivate => {
                self.deactivate(host, vcpu, value);
                0
            }
            Action::Common(register) => {
                let written = (!access.read).then_some(value);
                match self.hardware.interface.common(register, written) {
                    Some(value) => value,
                    None => return self.inject(context, Exception::Undefined),
                }
            }
            Action::SetWay => return self.set_way(context, host),
            Action::Translation(register) => {
                return self.translation(context, register, value, host);
            }
            Action::Undefined => return self.inject(context, Exception::Undefined),
        };
        if access.read && at < 31 {
            context.frame.x[at] = result;
        }
        context.frame.skip();
        Next::Enter
    }

    /// A read of a debug register, or a write of what was `written`; none if the guest has no such register. In version
    /// 2 of the machine there is nothing behind them.
    #[cold]
    fn debug_register(
        &self,
        context: &mut Context,
        register: Register,
        written: Option<u64>,
    ) -> Option<u64> {
        let (breakpoints, watchpoints) = self.id_registers().debug_points();
        let exists = match register {
            Register::Control => true,
            Register::BreakpointValue(n) | Register::BreakpointControl(n) => n < breakpoints,
            Register::WatchpointValue(n) | Register::WatchpointControl(n) => n < watchpoints,
        };
        if !exists {
            return None;
        }
        if let Some(value) = written.filter(|_| self.machine() >= machine::Version::V3) {
            context.debug.write(register, value);
            if context.debug.is_active() {
                debug::load(&context.debug, (breakpoints, watchpoints));
            } else {
                debug::clear();
            }
        }
        Some(context.debug.read(register))
    }

    #[inline]
    fn send_sgi<H: Host>(&self, host: &H, vcpu: VcpuId, value: u64, kind: SgiKind) -> u64 {
        let to_notify = self.vgic.lock().sgi1r(vcpu, value, kind);
        self.notify_vcpus_inline(host, to_notify);
        0
    }

    fn physical_timer<H: Host>(
        &self,
        host: &H,
        vcpu: VcpuId,
        context: &mut Context,
        register: TimerRegister,
        read: bool,
        value: u64,
    ) -> u64 {
        let now = self.virtual_now();
        if read {
            return context.physical_timer.read(register, now);
        }
        context.physical_timer.write(register, value, now);
        self.update_physical_timer(host, vcpu, context);
        0
    }

    /// Cache maintenance by set and way: see [`crate::vcpu::SetWay`]. The instruction is repeated until the flush is
    /// complete.
    fn set_way<H: Host>(&self, context: &mut Context, host: &H) -> Next {
        if context.caches.watching {
            context.frame.skip();
        } else if self.flush_step(context) {
            context.caches.watching = true;
            self.apply_watching(context, host);
            context.frame.skip();
        }
        Next::Enter
    }

    /// A write to EL1's translation controls while they are watched. When it turns the caches on or off, memory is
    /// flushed first.
    fn translation<H: Host>(
        &self,
        context: &mut Context,
        register: TranslationControl,
        value: u64,
        host: &H,
    ) -> Next {
        if register == TranslationControl::Sctlr {
            let cached = |sctlr: u64| sctlr & SCTLR_CACHED == SCTLR_CACHED;
            if cached(value) != cached(regs::sctlr_el1()) && !self.flush_step(context) {
                return Next::Enter;
            }
            context.caches.watching = !cached(value);
            self.apply_watching(context, host);
        }
        // SAFETY: this vCPU is loaded on this core.
        unsafe { regs::write_translation(register, value) };
        context.frame.skip();
        Next::Enter
    }

    fn apply_watching<H: Host>(&self, context: &Context, host: &H) {
        // SAFETY: the value comes from `config::hcr`.
        unsafe { config::set_hcr(config::hcr(host.is_shared(), context.caches.watching)) };
    }

    /// Flushes a part of the guest's memory; whether that was the last.
    fn flush_step(&self, context: &mut Context) -> bool {
        let at = context.caches.flushed;
        if let Some(block) = self.memory.blocks().find((at / BLOCK_2M) as usize) {
            let from = block.0 + at % BLOCK_2M;
            maintenance::clean_to_coherency(from as *const u8, FLUSH_STEP as usize);
        }
        let end = at + FLUSH_STEP;
        let done = end >= self.memory.size();
        context.caches.flushed = if done { 0 } else { end };
        done
    }

    /// Whether an address is RAM of this guest.
    pub fn is_ram(&self, ipa: Ipa) -> bool {
        ipa.offset_from(self.memory.base())
            .is_some_and(|offset| offset < self.memory.size())
    }
}
