//! What each core sets once, before its first guest (Arm ARM DDI 0487, D19).

use aarch64_cpu::registers::{ID_AA64MMFR0_EL1, Read as _};

use super::{config, maintenance, monitor, regs, vectors};
use crate::errata::rules::owns_memory_partitions;

/// CPTR_EL2 without VHE: RES1 bits 13, 9 and 7:0; TZ (8), TSM (12), TTA (20), TAM (30): SVE, SME, trace and activity
/// monitors trap. TFP and TCPAC stay clear: FP belongs to the loaded vCPU.
const CPTR: u64 = 0x22ff | 1 << 8 | 1 << 12 | 1 << 20 | 1 << 30;

/// MDCR_EL2: TPMCR (5), TPM (6): no performance monitor; TDA (9), TDOSA (10), TDRA (11): debug registers are answered
/// by us; TPMS (14): no statistical profiling, whose buffer (E2PB = 0) is EL2's; TTRF (19): no trace filter. TDE stays
/// clear: a guest's own breakpoint instructions are its own exceptions.
const MDCR: u64 = 1 << 5 | 1 << 6 | 1 << 9 | 1 << 10 | 1 << 11 | 1 << 14 | 1 << 19;

/// Size of the intermediate physical address space, in bits.
pub(crate) const IPA_BITS: u32 = 39;

/// VTCR_EL2: 39 bits of IPA translated from level 1 in 4 KiB granules, walks inner shareable and write-back.
fn vtcr() -> u64 {
    let output_size = ID_AA64MMFR0_EL1.read(ID_AA64MMFR0_EL1::PARange).min(5);
    let t0sz = 64 - u64::from(IPA_BITS);
    t0sz | 1 << 6 | 1 << 8 | 1 << 10 | 3 << 12 | output_size << 16 | 1 << 31
}

/// Sets the registers of this core that are the same for every guest. VBAR_EL2 is set here too.
///
/// # Safety
/// Called at EL2 with no guest loaded on this core, from an image whose vectors are mapped.
pub unsafe fn initialise_core() {
    // HPMN hides the last event counter from EL1 and keeps it for EL2's own count of instructions.
    let mdcr = MDCR | monitor::counters().saturating_sub(1);
    // SAFETY: the values confine EL1 and do not change how EL2 itself runs, but for the vectors, which are ours.
    unsafe {
        vectors::set();
        msr!("cptr_el2", CPTR);
        msr!("mdcr_el2", mdcr);
        msr!("vtcr_el2", vtcr());
        msr!("hstr_el2", 0);
        msr!("cnthctl_el2", 0);
        msr!("cntvoff_el2", 0);
        // Nothing translates at EL1 until a guest is loaded.
        msr!("hcr_el2", config::hcr(true, false) & !config::VM);
        msr!("vpidr_el2", config::midr());
        // What firmware left there no guest can clear: debug registers trap. A step that is on there would never end.
        msr!("mdscr_el1", 0);
        // After a reset the OS lock holds debug exceptions back (Arm ARM D2.5); guests find it open.
        msr!("osdlr_el1", 0);
        msr!("oslar_el1", 0);
        instruction!("isb");
    }
    regs::hold_walks();
    maintenance::meet_core(config::midr());
    monitor::count_instructions();
    close_newer_features();
}

/// Registers of newer architectures that confine EL1 further and are unknown at reset: zero hides or traps what the ID
/// registers do not show.
fn close_newer_features() {
    let mmfr0 = ID_AA64MMFR0_EL1.get();
    // SAFETY: reading ID registers has no effect; ACTLR_EL2 = 0 gives EL1 no implementation defined register.
    let (mmfr1, pfr0) = unsafe {
        msr!("actlr_el2", 0);
        (mrs!("id_aa64mmfr1_el1"), mrs!("id_aa64pfr0_el1"))
    };
    // FEAT_FGT: HFGRTR, HFGWTR, HFGITR, HDFGRTR, HDFGWTR.
    if mmfr0 >> 56 & 15 != 0 {
        // SAFETY: the registers exist; they concern EL1 and EL0 alone.
        unsafe {
            msr!("S3_4_C1_C1_4", 0);
            msr!("S3_4_C1_C1_5", 0);
            msr!("S3_4_C1_C1_6", 0);
            msr!("S3_4_C3_C1_4", 0);
            msr!("S3_4_C3_C1_5", 0);
        }
    }
    // FEAT_HCX: HCRX_EL2.
    if mmfr1 >> 40 & 15 != 0 {
        // SAFETY: as above.
        unsafe {
            msr!("S3_4_C1_C2_2", 0);
        };
    }
    // FEAT_MPAM: MPAM2_EL2.TRAPMPAM1EL1 and TRAPMPAM0EL1.
    if owns_memory_partitions(pfr0) {
        // SAFETY: as above.
        unsafe { msr!("S3_4_C10_C5_0", 3u64 << 48) };
    }
}
