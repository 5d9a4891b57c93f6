//! How EL2 confines EL1: one value a register, one reason a bit (Arm ARM DDI 0487, D19).

use crate::errata::auxiliary::{Outcome, Workaround};

/// HCR_EL2.VM: stage 2 is on.
pub(super) const VM: u64 = 1 << 0;
/// HCR_EL2.SWIO: a cache invalidate by set/way also cleans, so that no guest can drop another's data.
const SWIO: u64 = 1 << 1;
/// HCR_EL2.PTW: a guest's table walk that reaches a device faults instead of reading it.
const PTW: u64 = 1 << 2;
/// HCR_EL2.FMO, IMO, AMO: physical FIQ, IRQ and SError come to EL2, and EL1 sees the virtual ones.
const FMO: u64 = 1 << 3;
const IMO: u64 = 1 << 4;
const AMO: u64 = 1 << 5;
/// HCR_EL2.FB, BSU = inner shareable: the guest's local TLB and cache maintenance and its barriers reach every core,
/// since its vCPUs change cores.
const FB: u64 = 1 << 9;
const BSU_IS: u64 = 1 << 10;
/// HCR_EL2.TWI: a vCPU waits for interrupts at EL2, which counts for how long, and may give its core to another
/// meanwhile.
const TWI: u64 = 1 << 13;
/// HCR_EL2.TWE: one that waits for an event gives its core to another. Only when vCPUs outnumber cores: such waits are
/// short.
const TWE: u64 = 1 << 14;
/// HCR_EL2.TID3: the ID registers are answered by us.
const TID3: u64 = 1 << 18;
/// HCR_EL2.TSC: SMC comes to EL2; firmware is not the guest's.
const TSC: u64 = 1 << 19;
/// HCR_EL2.TIDCP, TACR: implementation defined registers are not the guest's.
const TIDCP: u64 = 1 << 20;
const TACR: u64 = 1 << 21;
/// HCR_EL2.TSW: cache maintenance by set and way is answered for the guest's memory alone.
const TSW: u64 = 1 << 22;
/// HCR_EL2.TVM: writes to EL1's translation controls, watched after a set/way operation until the caches are on or off
/// for good.
const TVM: u64 = 1 << 26;
/// HCR_EL2.RW: EL1 is AArch64.
const RW: u64 = 1 << 31;
/// HCR_EL2.TLOR, TERR: limited ordering regions and error records are not the guest's.
const TLOR: u64 = 1 << 35;
const TERR: u64 = 1 << 36;

/// HCR_EL2 for a guest. `share`: the vCPU shares its core, so that every wait must come to EL2. `watch_caches`: the
/// guest has used cache maintenance by set and way.
///
/// Left at zero on purpose: APK and API (pointer authentication, whose keys are not switched, traps), E2H and TGE (nVHE
/// is the baseline), ATA, EnSCXT, FIEN, NV (features that the ID registers do not show trap or are undefined).
pub const fn hcr(share: bool, watch_caches: bool) -> u64 {
    let always = VM
        | SWIO
        | PTW
        | FMO
        | IMO
        | AMO
        | FB
        | BSU_IS
        | TID3
        | TSC
        | TIDCP
        | TACR
        | TSW
        | TWI
        | RW
        | TLOR
        | TERR;
    always | if share { TWE } else { 0 } | if watch_caches { TVM } else { 0 }
}

/// MIDR_EL1: what kind of core this is.
#[must_use]
pub fn midr() -> u64 {
    // SAFETY: reading an ID register has no effect.
    unsafe { mrs!("midr_el1") }
}

/// CTR_EL0: how long the lines of this core's caches are.
pub fn ctr() -> u64 {
    // SAFETY: reading an ID register has no effect.
    unsafe { mrs!("ctr_el0") }
}

/// DCZID_EL0: how much one instruction zeroes.
pub fn dczid() -> u64 {
    // SAFETY: reading an ID register has no effect.
    unsafe { mrs!("dczid_el0") }
}

/// Sets HCR_EL2.
///
/// # Safety
/// `value` comes from [`hcr`], so that EL1 stays confined.
pub unsafe fn set_hcr(value: u64) {
    // SAFETY: HCR_EL2 without TGE and E2H does not change how EL2 runs; the entry to the guest synchronises it.
    unsafe { msr!("hcr_el2", value) };
}

/// Gives EL1 the identity of vCPU `index`: VMPIDR_EL2 with affinity level 0, in a multiprocessor system (bit 31).
///
/// # Safety
/// That vCPU is the one being loaded on this core.
pub unsafe fn set_mpidr(index: u8) {
    // SAFETY: VMPIDR_EL2 only changes what EL1 reads.
    unsafe { msr!("vmpidr_el2", 1 << 31 | u64::from(index)) };
}

/// Clears VDISR_EL2, where there is one (FEAT_RAS): with HCR_EL2.AMO it is EL1's DISR_EL1. Guests do not see the
/// feature and have no use for the register, but the next one on this core would read what was written there.
pub fn clear_deferred_error() {
    // SAFETY: reading an ID register has no effect.
    let pfr0 = unsafe { mrs!("id_aa64pfr0_el1") };
    if pfr0 >> 28 & 15 != 0 {
        // SAFETY: the register exists; it only changes what EL1 reads.
        unsafe { msr!("S3_4_C12_C1_1", 0) };
    }
}

/// Applies a workaround to this core. `None` if the core is of a kind that it is not for.
///
/// # Safety
/// If `may_write`, firmware does not trap writes to CPUACTLR_EL1.
pub unsafe fn apply_workaround(workaround: Workaround, may_write: bool) -> Option<Outcome> {
    // SAFETY: these cores have the register, and a read never traps at EL2.
    let read = || unsafe { mrs!("S3_1_C15_C2_0") };
    // SAFETY: the caller's promise; the bits only restrict speculation. The barriers let the core's accesses drain.
    let write = |value: u64| unsafe {
        instruction!("dsb sy");
        msr!("S3_1_C15_C2_0", value);
        instruction!("isb");
        instruction!("dsb sy");
    };
    let applies = workaround.applies_to(midr());
    applies.then(|| workaround.apply(may_write, read, write))
}
