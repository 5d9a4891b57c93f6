//! Guests' stage 2 tables: the board's frames that hold them, and the TLBs of guests that do not run.

use el2_hyp::addr::{Ipa, Pa};
use el2_hyp::arch::maintenance;
use el2_hyp::stage2::{Invalidate, Table, Tables};

use crate::memory;

/// Tables of stage 2 in frames of the board.
pub struct TableFrames;

// SAFETY: a frame is the tables' alone from `allocate` to `free`, and the identity map makes its address a pointer.
unsafe impl Tables for TableFrames {
    fn allocate(&mut self) -> Option<Pa> {
        let frame = memory::allocate(1)?;
        // SAFETY: the frame was just given to us.
        unsafe { (frame.0 as *mut Table).write(Table::empty()) };
        Some(frame)
    }
    fn free(&mut self, table: Pa) {
        memory::free(table, 1);
    }
    fn table(&self, at: Pa) -> &Table {
        // SAFETY: `allocate` made a table there.
        unsafe { &*(at.0 as *const Table) }
    }
}

/// The TLB of a guest that has never run: nothing is cached.
pub(super) struct EmptyTlb;

impl Invalidate for EmptyTlb {
    fn ipa(&mut self, _: Ipa) {
        unreachable!("a fresh translation only grows");
    }
    fn all(&mut self) {}
    fn publish(&mut self) {
        maintenance::publish_tables();
    }
}

/// The TLB of a guest that will not run again, by its VTTBR_EL2.
pub(super) struct RetiredTlb(pub u64);

impl Invalidate for RetiredTlb {
    fn ipa(&mut self, ipa: Ipa) {
        maintenance::invalidate_ipa(self.0, ipa);
    }
    fn all(&mut self) {
        maintenance::invalidate_guest(self.0);
    }
    fn publish(&mut self) {
        maintenance::publish_tables();
    }
}
