//! The state of EL1 and EL0 that stays in the machine while a vCPU is loaded: EL2 neither uses nor saves it on an exit,
//! only when the core turns to another vCPU.

use crate::addr::Ipa;
use crate::errata::rules::has_left_error;

macro_rules! registers {
    ($($field:ident = $name:literal, $reset:expr, $doc:literal;)*) => {
        /// EL1's and EL0's system registers.
        #[derive(Clone, Debug)]
        pub struct El1Registers {
            $(#[doc = $doc] pub $field: u64,)*
        }

        impl El1Registers {
            /// The values at reset: those that the architecture leaves unknown are zero.
            pub const fn reset() -> Self {
                Self { $($field: $reset,)* }
            }

            /// Copies the machine's registers here.
            pub fn save(&mut self) {
                // SAFETY: reading EL1's registers at EL2 has no effect.
                unsafe { $(self.$field = mrs!($name);)* }
            }

            /// Copies these values to the machine's registers.
            ///
            /// # Safety
            /// No other vCPU's state is in the machine unsaved, and stage 2 is that of this vCPU's guest (or EL1's
            /// translation is held off).
            pub unsafe fn restore(&self) {
                // SAFETY: EL2 does not run under these registers; the rest is the caller's promise.
                unsafe { $(msr!($name, self.$field);)* }
            }
        }
    };
}

/// SCTLR_EL1 at reset: the bits that are RES1 in Armv8.0, all else off (Arm ARM D19, SCTLR_EL1).
pub const SCTLR_EL1_RESET: u64 = 0x30d0_0800;

registers! {
    // SCTLR_EL1 and TCR_EL1 are restored by `switch_in`, in their place in the order.
    sp_el0 = "sp_el0", 0, "EL0's stack pointer.";
    sp_el1 = "sp_el1", 0, "EL1's stack pointer.";
    elr = "elr_el1", 0, "Exception link register.";
    spsr = "spsr_el1", 0, "Saved program status.";
    cpacr = "cpacr_el1", 0, "FP, SIMD and trace access.";
    ttbr0 = "ttbr0_el1", 0, "Translation table base 0.";
    ttbr1 = "ttbr1_el1", 0, "Translation table base 1.";
    esr = "esr_el1", 0, "Exception syndrome.";
    afsr0 = "afsr0_el1", 0, "Auxiliary fault status 0.";
    afsr1 = "afsr1_el1", 0, "Auxiliary fault status 1.";
    far = "far_el1", 0, "Fault address.";
    mair = "mair_el1", 0, "Memory attributes.";
    amair = "amair_el1", 0, "Auxiliary memory attributes.";
    vbar = "vbar_el1", 0, "Vector base.";
    contextidr = "contextidr_el1", 0, "Context ID.";
    tpidr_el0 = "tpidr_el0", 0, "EL0's thread pointer.";
    tpidrro_el0 = "tpidrro_el0", 0, "EL0's read-only thread pointer.";
    tpidr_el1 = "tpidr_el1", 0, "EL1's thread pointer.";
    cntkctl = "cntkctl_el1", 0, "EL0's access to the timers.";
    par = "par_el1", 0, "Result of the last address translation.";
    csselr = "csselr_el1", 0, "Cache size selection.";
}

/// What decides how EL1 translates; kept apart because a switch orders these against stage 2.
#[derive(Clone, Debug)]
pub struct TranslationRegisters {
    /// SCTLR_EL1.
    pub sctlr: u64,
    /// TCR_EL1.
    pub tcr: u64,
}

impl TranslationRegisters {
    /// EL1's translation and caches off.
    pub const fn reset() -> Self {
        Self {
            sctlr: SCTLR_EL1_RESET,
            tcr: 0,
        }
    }

    /// Copies the machine's registers here.
    pub fn save(&mut self) {
        // SAFETY: reading EL1's registers at EL2 has no effect.
        unsafe {
            self.sctlr = mrs!("sctlr_el1");
            self.tcr = mrs!("tcr_el1");
        }
    }
}

/// SCTLR_EL1.M: translation is on.
pub(super) const SCTLR_EL1_M: u64 = 1 << 0;
/// TCR_EL1.EPD0 and EPD1: no table walk through either base.
pub(super) const TCR_EL1_NO_WALKS: u64 = 1 << 7 | 1 << 23;

/// Keeps this core from walking EL1's tables, until [`switch_in`]: to be called whenever a vCPU has left the core, and
/// when the core comes up.
///
/// - Walks that the guest has begun may go on at EL2, and must be over before a register changes that they read (Arm
///   ARM DDI 0487, D8, rule R_LFHQG). The barrier waits for them.
/// - Cortex-A72 erratum 1319367 (A57: 1319537, A55: 1530923, A76: 1165522): an address translation that is executed
///   speculatively at EL2 could cache a walk of what stands in the registers under the identity of another guest, or of
///   tables that are gone. TCR_EL1.EPDx ends that while EL1's translation is on. With translation off each address
///   would be taken for its own translation, and remembered; so it is turned on first.
pub fn hold_walks() {
    // SAFETY: EL2 does not run under these registers, and no vCPU is loaded or it has saved them.
    unsafe {
        instruction!("dsb nsh");
        msr!("tcr_el1", TCR_EL1_NO_WALKS);
        instruction!("isb");
        msr!("sctlr_el1", SCTLR_EL1_RESET | SCTLR_EL1_M);
        instruction!("isb");
    }
}

/// Turns the core to a vCPU's translation: stage 2 `vttbr`, then EL1's own registers, and walks last.
///
/// # Safety
/// Walks are held ([`hold_walks`]); `vttbr` names a live stage 2 of the guest that the registers belong to.
pub unsafe fn switch_in(vttbr: u64, registers: &El1Registers, translation: &TranslationRegisters) {
    // SAFETY: EL2 does not run under these registers; the rest is the caller's promise.
    unsafe {
        instruction!("dsb nsh");
        msr!("vttbr_el2", vttbr);
        registers.restore();
        msr!("tcr_el1", translation.tcr | TCR_EL1_NO_WALKS);
        instruction!("isb");
        msr!("sctlr_el1", translation.sctlr);
        instruction!("isb");
        msr!("tcr_el1", translation.tcr);
    }
}

/// Reads what a guest's exception depends on.
pub fn exception_state(pc: u64, pstate: u64, has_pan: bool) -> crate::inject::Before {
    // SAFETY: reading EL1's registers at EL2 has no effect.
    let (vbar, sctlr) = unsafe { (mrs!("vbar_el1"), mrs!("sctlr_el1")) };
    crate::inject::Before {
        pc,
        pstate,
        vbar,
        sctlr,
        has_pan,
    }
}

/// Leaves in EL1's registers what an exception leaves there.
///
/// # Safety
/// The vCPU that takes it is the one loaded on this core.
pub unsafe fn deliver(taken: &crate::inject::Taken) {
    // SAFETY: the caller's promise; EL2 uses none of these.
    unsafe {
        msr!("elr_el1", taken.elr);
        msr!("spsr_el1", taken.spsr);
        msr!("esr_el1", taken.esr);
        if let Some(far) = taken.far {
            msr!("far_el1", far);
        }
    }
}

/// Reads SCTLR_EL1.
pub fn sctlr_el1() -> u64 {
    // SAFETY: reading EL1's registers at EL2 has no effect.
    unsafe { mrs!("sctlr_el1") }
}

/// Writes a register that HCR_EL2.TVM trapped, on the guest's behalf.
///
/// # Safety
/// The vCPU that wrote it is the one loaded on this core.
pub unsafe fn write_translation(register: crate::sysreg::TranslationControl, value: u64) {
    use crate::sysreg::TranslationControl::*;
    macro_rules! set {
        ($name:literal) => {
            // SAFETY: the caller's promise; EL2 uses none of these.
            unsafe { msr!($name, value) }
        };
    }
    match register {
        Sctlr => set!("sctlr_el1"),
        Ttbr0 => set!("ttbr0_el1"),
        Ttbr1 => set!("ttbr1_el1"),
        Tcr => set!("tcr_el1"),
        Afsr0 => set!("afsr0_el1"),
        Afsr1 => set!("afsr1_el1"),
        Esr => set!("esr_el1"),
        Far => set!("far_el1"),
        Mair => set!("mair_el1"),
        Amair => set!("amair_el1"),
        Contextidr => set!("contextidr_el1"),
    }
}

/// Whether a physical interrupt waits that EL2 has masked (ISR_EL1.I and .F).
#[inline(always)]
pub fn interrupt_waits() -> bool {
    const FIQ_AND_IRQ: u64 = 0b11 << 6;
    waiting() & FIQ_AND_IRQ != 0
}

/// Whether a physical SError waits.
pub fn error_waits() -> bool {
    has_left_error(waiting())
}

#[inline(always)]
fn waiting() -> u64 {
    // SAFETY: reading a register has no effect.
    unsafe { mrs!("isr_el1") }
}

/// The syndrome of the synchronous exception that just came.
#[inline(always)]
pub fn syndrome() -> u64 {
    // SAFETY: reading a register has no effect.
    unsafe { mrs!("esr_el2") }
}

/// FAR_EL2.
#[inline(always)]
pub fn fault_address() -> u64 {
    // SAFETY: reading a register has no effect.
    unsafe { mrs!("far_el2") }
}

/// HPFAR_EL2.
#[inline(always)]
pub fn fault_ipa() -> u64 {
    // SAFETY: reading a register has no effect.
    unsafe { mrs!("hpfar_el2") }
}

/// Where the loaded guest's stage 1 leads from a virtual address, as for a read at EL1; none if it leads nowhere. The
/// guest's PAR_EL1 stays as it was.
pub fn translate(va: u64) -> Option<Ipa> {
    /// PAR_EL1.F: the translation failed.
    const FAILED: u64 = 1;
    /// PAR_EL1.PA.
    const PAGE: u64 = 0x000f_ffff_ffff_f000;
    // SAFETY: the instruction changes nothing but PAR_EL1, which is put back.
    let par = unsafe {
        let own = mrs!("par_el1");
        instruction!("at s1e1r, {}", va);
        instruction!("isb");
        let par = mrs!("par_el1");
        msr!("par_el1", own);
        par
    };
    (par & FAILED == 0).then_some(Ipa(par & PAGE | va & 0xfff))
}

/// This core's own ID registers, by `idregs::index`.
pub fn id_registers() -> [u64; crate::idregs::REGISTERS] {
    let mut values = [0; crate::idregs::REGISTERS];
    macro_rules! row {
        ($crm:literal) => { row!($crm, 0 1 2 3 4 5 6 7) };
        ($crm:literal, $($op2:literal)*) => {
            // SAFETY: every encoding of the group reads as an ID register or zero.
            $(values[($crm - 1) * 8 + $op2] = unsafe { mrs!(concat!("S3_0_C0_C", $crm, "_", $op2)) };)*
        };
    }
    row!(1);
    row!(2);
    row!(3);
    row!(4);
    row!(5);
    row!(6);
    row!(7);
    values
}
