//! The performance monitor (Arm ARM DDI 0487, D13), as far as EL2 has a use for it: it counts its own instructions.

/// How many event counters the core has (PMCR_EL0.N); zero where there is no performance monitor.
pub(super) fn counters() -> u64 {
    // SAFETY: reading ID registers has no effect.
    let dfr0 = unsafe { mrs!("id_aa64dfr0_el1") };
    if !matches!(dfr0 >> 8 & 15, 1..=14) {
        return 0;
    }
    // SAFETY: the performance monitor exists, so PMCR_EL0 does.
    unsafe { mrs!("pmcr_el0") >> 11 & 31 }
}

/// Event INST_RETIRED.
const INSTRUCTIONS: u64 = 0x08;
/// Counted at EL2 alone: P and U exclude EL1 and EL0, NSH includes EL2 (PMEVTYPER<n>_EL0).
const AT_EL2: u64 = 1 << 31 | 1 << 30 | 1 << 27;
/// MDCR_EL2.HPME: the counters that are EL2's count.
const HPME: u64 = 1 << 7;

/// Whether the core can count them (PMCEID0_EL0).
fn counts_instructions() -> bool {
    // SAFETY: called where there is a performance monitor; reading the register has no effect.
    let events = unsafe { mrs!("pmceid0_el0") };
    events & 1 << INSTRUCTIONS != 0
}

/// Has the last event counter, if there is one, count the instructions that this core retires at EL2. MDCR_EL2.HPMN
/// leaves it to EL2.
pub(super) fn count_instructions() {
    let Some(counter) = counters().checked_sub(1) else {
        return;
    };
    // SAFETY: the counter exists and is EL2's.
    unsafe {
        msr!("pmselr_el0", counter);
        instruction!("isb");
        msr!("pmxevtyper_el0", INSTRUCTIONS | AT_EL2);
        msr!("pmxevcntr_el0", 0);
        msr!("pmcntenset_el0", 1u64 << counter);
        let mdcr = mrs!("mdcr_el2");
        msr!("mdcr_el2", mdcr | HPME);
        instruction!("isb");
    }
}

/// Instructions that this core has retired at EL2, modulo 2^32; `None` where nothing counts them.
pub fn el2_instructions() -> Option<u32> {
    let counters = counters();
    (counters > 0 && counts_instructions()).then(|| {
        // SAFETY: the counter exists and is EL2's.
        let count = unsafe {
            msr!("pmselr_el0", counters - 1);
            instruction!("isb");
            mrs!("pmxevcntr_el0")
        };
        count as u32
    })
}
