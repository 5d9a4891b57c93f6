//! What the board does against Spectre: decided on the boot core, for all, since they are of one kind.

use el2_hyp::arch::{config, regs, vectors};
use el2_hyp::errata::spectre::{Mitigation, Mitigations};
use el2_hyp::idregs;
use platform::spectre::{Firmware, hold_store_bypass};
use platform::tree::Tree;
use spin::Once;

static MITIGATIONS: Once<Mitigations> = Once::new();

/// Looks how the board's cores stand to it, and has this one do what helps. No other core is up.
pub fn initialise(tree: &Tree) -> Mitigations {
    let own = regs::id_registers();
    let firmware = Firmware::find(tree.psci);
    let mitigations = Mitigations::of(
        config::midr(),
        idregs::PROCESSOR_FEATURES.map(|at| own[at]),
        |function| firmware.map(|it| it.feature(function)),
    );
    if let Some(call) = mitigations.call() {
        // SAFETY: firmware has just said that it has the call.
        unsafe { vectors::forget_at_exits(call) };
    }
    MITIGATIONS.call_once(|| mitigations);
    initialise_core();
    mitigations
}

/// Has this core do what must be done on each.
pub fn initialise_core() {
    let mitigations = MITIGATIONS.get();
    if mitigations.is_some_and(|it| it.store_bypass == Mitigation::Held) {
        hold_store_bypass();
    }
}
