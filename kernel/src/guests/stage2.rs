//! Building a guest's stage 2 translation from the board's page frames.

use el2_hyp::addr::{BLOCK_2M, Ipa, PAGE_SIZE, Pa};
use el2_hyp::arch::maintenance;
use el2_hyp::machine::{GENERATION_BASE, GICC_BASE, Generation, RAM_BASE};
use el2_hyp::stage2::{Attributes, Invalidate, Stage2, Table, Tables};

use super::flash::FlashMemory;
use crate::memory;

/// Allocates stage 2 tables from the board's page frames.
pub struct TableFrames;

// SAFETY: a frame belongs to its table from `allocate` to `free`, and the identity map makes its address a pointer.
unsafe impl Tables for TableFrames {
    fn allocate(&mut self) -> Option<Pa> {
        let frame = memory::allocate(1)?;
        // SAFETY: the frame was just allocated.
        unsafe { (frame.0 as *mut Table).write(Table::empty()) };
        Some(frame)
    }

    fn free(&mut self, table: Pa) {
        memory::free(table, 1);
    }

    #[inline]
    fn table(&self, at: Pa) -> &Table {
        // SAFETY: `allocate` put a table there.
        unsafe { &*(at.0 as *const Table) }
    }
}

/// The TLB of a guest that has never run, in which there is nothing to invalidate.
pub(super) struct EmptyTlb;

impl Invalidate for EmptyTlb {
    fn ipa(&mut self, _: Ipa) {
        unreachable!("a new translation only grows");
    }

    fn all(&mut self) {}

    fn publish(&mut self) {
        maintenance::publish_tables();
    }
}

/// The page from which a guest reads its VM generation ID. It is real memory rather than an emulated device, because
/// Linux reads it with a load pair, whose trap has no usable syndrome.
pub(super) struct GenerationPage(Pa);

impl GenerationPage {
    /// Returns a zeroed page, or `None` if no frame is left.
    pub fn new() -> Option<Self> {
        let frame = memory::allocate(1)?;
        // SAFETY: the frame was just allocated.
        unsafe { maintenance::zero_to_coherency(frame.0 as *mut u8, PAGE_SIZE as usize) };
        Some(Self(frame))
    }

    pub fn write(&self, id: Generation) {
        let target = self.0.0 as *mut Generation;
        // SAFETY: this value owns the frame, and only the one core that starts the guest writes to it.
        unsafe { target.write(id) };
        // The guest may read it with its caches off.
        maintenance::clean_to_coherency(target.cast(), id.len());
    }
}

impl Drop for GenerationPage {
    fn drop(&mut self) {
        memory::free(self.0, 1);
    }
}

/// Builds a translation in which RAM is only reserved: each block is cleared and mapped when it is first touched.
/// `gicv` is the virtual CPU interface of a GICv2, which the guest accesses directly.
pub(super) fn build(
    ram: &[Pa],
    generation: &GenerationPage,
    flash: Option<&FlashMemory>,
    gicv: Option<Pa>,
) -> Option<Stage2<TableFrames>> {
    let mut stage2 = Stage2::new(TableFrames)?;
    let mut mapped = (0..)
        .zip(ram)
        .try_for_each(|(index, &block)| stage2.reserve(Ipa(RAM_BASE + index * BLOCK_2M), block));
    mapped = mapped.and(stage2.reserve_read_only(Ipa(GENERATION_BASE), generation.0));
    if let Some(flash) = flash {
        mapped = mapped.and(flash.reserve(&mut stage2));
    }
    if let Some(gicv) = gicv {
        mapped = mapped.and(stage2.map(
            Ipa(GICC_BASE),
            gicv,
            PAGE_SIZE,
            Attributes::Device,
            &mut EmptyTlb,
        ));
    }
    if mapped.is_err() {
        stage2.destroy(&mut EmptyTlb);
        return None;
    }
    Some(stage2)
}
