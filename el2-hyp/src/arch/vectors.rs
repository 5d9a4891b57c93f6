//! Where exceptions go that come to EL2, and what firmware is asked at each that a guest takes.

use core::sync::atomic::{AtomicU32, Ordering};

use super::enter;

// SAFETY: `enter.S` defines them.
unsafe extern "C" {
    static hearth_vectors: u8;
    static hearth_forgetting_vectors: u8;
}

/// The firmware's call by which a core forgets what a guest's branches taught it; zero if there is none. `enter.S`
/// makes it.
#[unsafe(no_mangle)]
static hearth_forget_call: AtomicU32 = AtomicU32::new(0);

/// The address for VBAR_EL2.
pub(crate) fn address() -> u64 {
    // The address alone is taken; nothing is read.
    if hearth_forget_call.load(Ordering::Relaxed) == 0 {
        &raw const hearth_vectors as u64
    } else {
        &raw const hearth_forgetting_vectors as u64
    }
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

/// Has this core, and those that come up later, make a call of firmware at each exit of a guest:
/// [`Mitigations::call`](crate::errata::spectre::Mitigations::call). Cores that need no call have vectors without one,
/// so it costs them nothing.
///
/// # Safety
/// SMC leads to firmware that has the call, and no other core is up.
pub unsafe fn forget_at_exits(call: u32) {
    hearth_forget_call.store(call, Ordering::Relaxed);
    // SAFETY: EL2 runs on them already.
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
