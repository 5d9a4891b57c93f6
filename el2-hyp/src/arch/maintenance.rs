//! TLB invalidation and cache maintenance.

use core::sync::atomic::{AtomicBool, Ordering};

use crate::addr::Ipa;
use crate::arch::regs::{SCTLR_EL1_M, TCR_EL1_NO_WALKS};
use crate::errata::{Cure, needs};
use crate::stage2::{Fault, Invalidate};

/// Waits until every table write before it is seen by every core's walker.
pub fn publish_tables() {
    // SAFETY: a barrier.
    unsafe { instruction!("dsb ishst") };
}

/// With `vttbr` as the current VMID for the time of `body`.
fn with_vmid(vttbr: u64, body: impl Fn()) {
    // SAFETY: EL2's own translation does not use VTTBR_EL2; no guest runs on this core meanwhile, and walks under the
    // wrong VMID are held, as `regs::hold_walks` does it, whose page says why.
    unsafe {
        instruction!("dsb nsh");
        let (former, tcr) = (mrs!("vttbr_el2"), mrs!("tcr_el1"));
        msr!("tcr_el1", tcr | TCR_EL1_NO_WALKS);
        instruction!("isb");
        let sctlr = mrs!("sctlr_el1");
        msr!("sctlr_el1", sctlr | SCTLR_EL1_M);
        instruction!("isb");
        msr!("vttbr_el2", vttbr);
        instruction!("isb");
        invalidate(body);
        msr!("vttbr_el2", former);
        instruction!("isb");
        msr!("sctlr_el1", sctlr);
        instruction!("isb");
        msr!("tcr_el1", tcr);
    }
}

/// Whether this board has a core that needs [`Cure::RepeatInvalidation`].
static REPEATS: AtomicBool = AtomicBool::new(false);

/// Takes note of a core with this MIDR_EL1 that comes up.
pub fn meet_core(midr: u64) {
    REPEATS.fetch_or(needs(midr, Cure::RepeatInvalidation), Ordering::Relaxed);
}

/// Does an invalidation with its barriers, as often as this board's cores need it.
#[inline(always)]
fn invalidate(body: impl Fn()) {
    body();
    if REPEATS.load(Ordering::Relaxed) {
        body();
    }
}

/// Invalidates what any core's TLB holds of one page or block of a guest, in stage 2 and combined: the sequence of the
/// Arm ARM D8.17 for a change of one stage 2 entry.
pub fn invalidate_ipa(vttbr: u64, ipa: Ipa) {
    with_vmid(vttbr, || {
        // SAFETY: invalidation only costs time.
        unsafe {
            instruction!("dsb ishst");
            instruction!("tlbi ipas2e1is, {}", ipa.0 >> 12);
            instruction!("dsb ish");
            instruction!("tlbi vmalle1is");
            instruction!("dsb ish");
            instruction!("isb");
        }
    });
}

/// Invalidates all that any core's TLB holds of a guest.
pub fn invalidate_guest(vttbr: u64) {
    with_vmid(vttbr, || {
        // SAFETY: invalidation only costs time.
        unsafe {
            instruction!("dsb ishst");
            instruction!("tlbi vmalls12e1is");
            instruction!("dsb ish");
            instruction!("isb");
        };
    });
}

/// Invalidates what any core's TLB holds of each of these pages or blocks of a guest, with one wait for all.
pub fn invalidate_each(vttbr: u64, ipas: &[Ipa]) {
    with_vmid(vttbr, || {
        // SAFETY: invalidation only costs time.
        unsafe {
            instruction!("dsb ishst");
            for ipa in ipas {
                instruction!("tlbi ipas2e1is, {}", ipa.0 >> 12);
            }
            instruction!("dsb ish");
            instruction!("tlbi vmalle1is");
            instruction!("dsb ish");
            instruction!("isb");
        }
    });
}

/// Invalidates what this core's TLB holds of the page of the loaded guest that it has just met a fault at, whose
/// permission is wider now. With the virtual address only what leads from there is forgotten; the same page under
/// another address meets the fault once more.
pub fn invalidate_widened(fault: Fault) {
    /// VA\[55:12\], in bits 43:0 of the operand.
    const PAGE_OF_VA: u64 = (1 << 44) - 1;
    let page = fault.ipa.0 >> 12;
    // SAFETY: invalidation only costs time. The descriptor's store is seen by this core's walker before.
    invalidate(|| unsafe {
        instruction!("dsb ishst");
        instruction!("tlbi ipas2e1, {}", page);
        instruction!("dsb nsh");
        match fault.va {
            Some(va) => {
                instruction!("tlbi vaae1, {}", va >> 12 & PAGE_OF_VA);
            }
            None => instruction!("tlbi vmalle1"),
        }
        instruction!("dsb nsh");
        instruction!("isb");
    });
}

/// Every core's TLB, for the stage 2 of the guest with this VTTBR_EL2. A fault is told of on the core where the guest's
/// vCPU is loaded.
pub struct GuestTlb(pub u64);

impl Invalidate for GuestTlb {
    fn ipa(&mut self, ipa: Ipa) {
        invalidate_ipa(self.0, ipa);
    }
    fn each(&mut self, ipas: &[Ipa]) {
        invalidate_each(self.0, ipas);
    }
    fn widened(&mut self, fault: Fault) {
        invalidate_widened(fault);
    }
    fn all(&mut self) {
        invalidate_guest(self.0);
    }
    fn publish(&mut self) {
        publish_tables();
    }
}

/// Invalidates what this core's TLB holds of the loaded guest's own translations.
pub fn invalidate_loaded() {
    // SAFETY: invalidation only costs time.
    invalidate(|| unsafe {
        instruction!("isb");
        instruction!("tlbi vmalle1");
        instruction!("dsb nsh");
        instruction!("isb");
    });
}

/// Invalidates everything of EL1 and EL0 on this core, and its instruction cache: before the first guest.
pub fn invalidate_core() {
    // SAFETY: invalidation only costs time.
    unsafe {
        instruction!("dsb nshst");
        instruction!("tlbi alle1");
        instruction!("ic iallu");
        instruction!("dsb nsh");
        instruction!("isb");
    };
}

/// Makes instructions written as data visible to every core's fetches, after [`clean_to_coherency`] of the same bytes.
pub fn invalidate_instructions() {
    // SAFETY: invalidation only costs time.
    unsafe {
        instruction!("ic ialluis");
        instruction!("dsb ish");
        instruction!("isb");
    };
}

/// The smallest data cache line of this core, in bytes (CTR_EL0.DminLine).
fn line() -> usize {
    4 << (super::config::ctr() >> 16 & 15)
}

/// Writes a range back to the point of coherency, so that an observer with its caches off reads it. Lines are also
/// invalidated, so that what such an observer writes is read.
pub fn clean_to_coherency(start: *const u8, length: usize) {
    let line = line();
    let end = start.addr() + length;
    let mut at = start.addr() & !(line - 1);
    let clean = |at: &mut usize| {
        // SAFETY: maintenance by address changes no data; the range is mapped, else this is a fault of EL2's own.
        unsafe { instruction!("dc civac, {}", *at) };
        *at = at.wrapping_add(line); // `end` is checked, and a check of each line costs as much as its maintenance.
    };
    // Eight lines at a time: a guest's whole memory comes through here.
    for _ in 0..length >> (8 * line).trailing_zeros() {
        clean(&mut at);
        clean(&mut at);
        clean(&mut at);
        clean(&mut at);
        clean(&mut at);
        clean(&mut at);
        clean(&mut at);
        clean(&mut at);
    }
    while at < end {
        clean(&mut at);
    }
    // SAFETY: a barrier only costs time.
    unsafe { instruction!("dsb sy") };
}

/// Zeroes whole pages, with the core's own block-zero instruction where it has one, and writes them back to the point
/// of coherency.
///
/// # Safety
/// The range is EL2's to write, page aligned, mapped as normal memory.
pub unsafe fn zero_to_coherency(start: *mut u8, length: usize) {
    if cfg!(not(target_os = "none")) {
        // SAFETY: the caller's promise. Model cores have neither caches nor a block-zero instruction.
        return unsafe { start.write_bytes(0, length) };
    }
    let dczid = super::config::dczid();
    let (block, line) = (4usize << (dczid & 15), line());
    // DZP: the instruction is prohibited. Blocks that are no lines are for cores on which nobody counts.
    if dczid & 16 != 0 || block != line || !length.is_multiple_of(8 * line) {
        // SAFETY: the caller's promise.
        unsafe { start.write_bytes(0, length) };
        return clean_to_coherency(start, length);
    }
    let mut at = start.addr();
    let mut next = || {
        // SAFETY: the caller's promise; the range is whole pages, and these whole lines.
        unsafe {
            instruction!("dc zva, {}", at);
            instruction!("dc civac, {}", at);
        }
        at = at.wrapping_add(line);
    };
    // Eight lines at a time, as above.
    for _ in 0..length / (8 * line) {
        next();
        next();
        next();
        next();
        next();
        next();
        next();
        next();
    }
    // SAFETY: a barrier only costs time.
    unsafe { instruction!("dsb sy") };
}
