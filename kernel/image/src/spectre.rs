//! What the board does against Spectre: decided on the boot core, for all, since they are of one kind.

use core::fmt;

use el2_hyp::arch::{config, regs, vectors};
use el2_hyp::errata::auxiliary::{Outcome, Workaround};
use el2_hyp::errata::spectre::{ExitAction, Mitigation, Mitigations};
use el2_hyp::idregs;
use kernel::{alert, info};
use platform::spectre::{Firmware, hold_store_bypass};
use platform::tree::Tree;
use spin::Once;

use crate::errata;

struct State {
    /// What holds, and what guests are told.
    mitigations: Mitigations,
    is_enabled: bool,
    /// Variant 4 is mitigated by a call of firmware, and not by a bit that EL2 sets.
    has_store_bypass_call: bool,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self.is_enabled {
            true => "",
            false => " (spectre_mitigations = false)",
        };
        write!(f, "Spectre: {}{why}", self.mitigations)
    }
}

static STATE: Once<State> = Once::new();

/// Looks how the board's cores stand to it, and has this one do what helps, if `is_enabled`. No other core is up.
pub fn initialise(tree: &Tree, is_enabled: bool) -> Mitigations {
    let (own, midr) = (regs::id_registers(), config::midr());
    let firmware = Firmware::find(tree.psci);
    let found = Mitigations::of(
        midr,
        idregs::PROCESSOR_FEATURES.map(|at| own[at]),
        |function| firmware.map(|it| it.feature(function)),
    );
    let (mut mitigations, action) = match is_enabled {
        true => found.with_own(midr),
        false => (found.turned_off(), ExitAction::Nothing),
    };
    // SAFETY: no other core is up, firmware has just said which calls it has, and EL2's map is an identity map.
    unsafe { vectors::set_exit_action(action) };
    let has_store_bypass_call = mitigations.store_bypass == Mitigation::Held;
    if has_store_bypass_call {
        hold_store_bypass();
    } else if is_enabled && mitigations.store_bypass == Mitigation::Open && set_store_bypass_bit() {
        mitigations.store_bypass = Mitigation::Held;
    }
    let state = STATE.call_once(|| State {
        mitigations,
        is_enabled,
        has_store_bypass_call,
    });
    info!("{state}");
    mitigations
}

/// Has another core do what must be done on each.
pub fn initialise_core(core: usize) {
    let state = STATE.get().expect("known before a core is started");
    if state.has_store_bypass_call {
        hold_store_bypass();
    } else if state.mitigations.store_bypass == Mitigation::Held && !set_store_bypass_bit() {
        alert!(
            Hardware,
            "core {core} is vulnerable to Spectre v4, unlike the first"
        );
    }
}

fn set_store_bypass_bit() -> bool {
    errata::apply(Workaround::StoreBypass).is_some_and(Outcome::is_in_force)
}

/// Prints what is in force on the console.
pub fn log_status() {
    if let Some(state) = STATE.get() {
        info!("status: {state}");
    }
}
