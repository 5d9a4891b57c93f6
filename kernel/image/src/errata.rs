//! The workarounds that each core sets in its auxiliary control register.

use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering};

use el2_hyp::arch::{config, regs};
use el2_hyp::errata::auxiliary::{self, Outcome, Workaround};
use el2_hyp::idregs;
use kernel::info;
use platform::tree::Tree;

use crate::memory;

/// The code that a Raspberry Pi's cores run at EL3, up to its spin table. It starts at 0, which no slice can.
const STUB: Range<u64> = 4..0xd8;

static MAY_WRITE: AtomicBool = AtomicBool::new(false);

/// Finds out whether the register may be written, and treats the boot core.
pub fn initialise(tree: &Tree) {
    let pfr0 = regs::id_registers()[idregs::PROCESSOR_FEATURES[0]];
    MAY_WRITE.store(auxiliary::may_write(pfr0, stub(tree)), Ordering::Relaxed);
    if let Some(outcome) = apply(Workaround::InstructionPrefetch) {
        info!("the workaround for erratum 859971 is {outcome}");
    }
}

/// Treats another core, which has the same firmware.
pub fn initialise_core() {
    apply(Workaround::InstructionPrefetch);
}

/// Applies a workaround to this core, if it is for its kind.
pub fn apply(workaround: Workaround) -> Option<Outcome> {
    // SAFETY: the flag is set only on evidence that the write does not trap.
    unsafe { config::apply_workaround(workaround, MAY_WRITE.load(Ordering::Relaxed)) }
}

/// The stub of a Raspberry Pi that has no resident firmware. Any other board may protect that memory.
fn stub(tree: &Tree) -> &'static [u32] {
    if tree.mailbox.is_none() || tree.psci.is_some() || !memory::is_mapped_ram(tree, STUB) {
        return &[];
    }
    let words = (STUB.end - STUB.start) as usize / size_of::<u32>();
    // SAFETY: it is mapped, and the first page is never allocated or written, but for the spin table.
    unsafe { core::slice::from_raw_parts(STUB.start as *const u32, words) }
}
