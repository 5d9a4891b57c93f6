//! Where exceptions go that come to EL2, and what is done against Spectre at each that a guest takes.

use core::sync::atomic::{AtomicPtr, AtomicU32, Ordering};

use super::enter;
use crate::errata::spectre::ExitAction;

// SAFETY: `enter.S` defines them.
unsafe extern "C" {
    static hearth_vectors: u8;
    static hearth_forgetting_vectors: u8;
    static hearth_overwriting_vectors: u8;
    static hearth_invalidating_vectors: u8;
}

/// The firmware's call by which a core forgets what a guest's branches taught it; zero if there is none. `enter.S`
/// makes it.
#[unsafe(no_mangle)]
static hearth_forget_call: AtomicU32 = AtomicU32::new(0);

/// The turns of the loop by which `enter.S` overwrites the branch history.
#[unsafe(no_mangle)]
static hearth_history_turns: AtomicU32 = AtomicU32::new(0);

/// The table in use. Each [`ExitAction`] has its own, so that none costs the others anything.
static TABLE: AtomicPtr<u8> = AtomicPtr::new((&raw const hearth_vectors).cast_mut());

/// The address for VBAR_EL2.
pub(crate) fn address() -> u64 {
    TABLE.load(Ordering::Relaxed) as u64
}

/// Sets this core's vectors.
///
/// # Safety
/// The image's text is mapped.
pub unsafe fn set() {
    // SAFETY: the table is one, and the caller's promise.
    unsafe {
        msr!("vbar_el2", address());
        instruction!("isb");
    };
}

/// Has this core, and those that come up later, do `action` at each exit of a guest.
///
/// # Safety
/// No other core is up. For a call, SMC leads to firmware that has it. For an invalidation, EL2 has an identity map.
pub unsafe fn set_exit_action(action: ExitAction) {
    let table = match action {
        ExitAction::Nothing => &raw const hearth_vectors,
        ExitAction::Call(call) => {
            hearth_forget_call.store(call, Ordering::Relaxed);
            &raw const hearth_forgetting_vectors
        }
        ExitAction::OverwriteHistory(turns) => {
            hearth_history_turns.store(turns, Ordering::Relaxed);
            &raw const hearth_overwriting_vectors
        }
        ExitAction::Invalidate(turns) => {
            hearth_history_turns.store(turns, Ordering::Relaxed);
            &raw const hearth_invalidating_vectors
        }
    };
    TABLE.store(table.cast_mut(), Ordering::Relaxed);
    // SAFETY: EL2 runs from the same text already.
    unsafe { set() };
}

/// Takes a physical SError that waits at this core and drops it: what firmware or a loader did is no guest's fault, and
/// would end the first one that runs here. Whether there was one.
///
/// # Safety
/// Nothing is loaded on this core, and the vectors are set.
pub unsafe fn drop_errors() -> bool {
    enter::take_error().is_some()
}
