//! GICv2, such as the Pi's GIC-400.

use core::sync::atomic::{AtomicU8, Ordering};

use super::distributor::*;
use super::{GicError, KICK, MAX_CORES, PRIORITY, configure, quiet_shared};
use crate::mmio::Mmio;
use crate::tree::{self, Interrupt};

/// GICC registers.
const GICC_CTLR: usize = 0x0000;
const GICC_PMR: usize = 0x0004;
const GICC_BPR: usize = 0x0008;
const GICC_IAR: usize = 0x000c;
const GICC_EOIR: usize = 0x0010;
const GICC_IIDR: usize = 0x00fc;
const GICC_DIR: usize = 0x1000;

/// Boards with pages of 64 KiB give the CPU interface two of these. Each is filled with copies of 4 KiB, so the last
/// copy of the first stands before the second.
const WIDE_BYTES: u64 = 0x2_0000;
const LAST_COPY: usize = 0xf000;
/// GICC_IIDR: a GICv2 of Arm, whatever its revision.
const IIDR_MASK: u32 = 0x00ff_0fff;
const IIDR_GICV2: u32 = 0x0002_043b;

/// GICC_CTLR as non-secure software sees it: group 1 on, EOImode split.
const GICC_CTLR_ON: u32 = 1 << 0 | 1 << 9;

/// A GICv2.
pub struct GicV2 {
    gicd: Mmio,
    gicc: Mmio,
    /// Each core's bit in the target registers, which need not be that of its number.
    targets: [AtomicU8; MAX_CORES],
}

impl GicV2 {
    pub(super) unsafe fn new(tree: &tree::GicV2) -> Result<Self, GicError> {
        if tree.hypervisor_interface.is_none() || tree.virtual_cpu_interface.is_none() {
            return Err(GicError::NoVirtualisation);
        }
        // SAFETY: the caller's promise.
        let (gicd, gicc) = unsafe { (Mmio::new(tree.distributor), Mmio::new(tree.cpu_interface)) };
        let gicc = adjoining(gicc, tree.cpu_interface.size());
        gicd.write(CTLR, 0);
        quiet_shared(gicd);
        gicd.write(CTLR, 1);
        Ok(Self {
            gicd,
            gicc,
            targets: [const { AtomicU8::new(0) }; MAX_CORES],
        })
    }

    pub(super) fn initialise_core(&self, core: usize) -> Result<(), GicError> {
        // The banked target registers read as this core's own bit, or as zero if there is only one core.
        self.targets[core].store((self.gicd.read(ITARGETSR) as u8).max(1), Ordering::Relaxed);
        // The groups stay what they are: beside a secure side interrupts of ours are in group 1 and we cannot change
        // it, without one they are in group 0, and bit 0 of each control register turns on whichever is ours.
        self.gicd.write(ICENABLER, 0xffff_0000);
        self.gicd.write(ISENABLER, 0x0000_ffff);
        self.gicd.write(ICACTIVER, !0);
        for first in (0..32).step_by(4) {
            self.gicd.write(IPRIORITYR + first, PRIORITY);
        }
        self.gicc.write(GICC_PMR, 0xff);
        self.gicc.write(GICC_BPR, 7);
        self.gicc.write(GICC_CTLR, GICC_CTLR_ON);
        Ok(())
    }

    #[inline(always)]
    pub(super) fn acknowledge(&self) -> u32 {
        // With the source of an SGI, which its end must name.
        let interrupt = self.gicc.read(GICC_IAR);
        read_barrier();
        interrupt
    }

    #[inline(always)]
    pub(super) fn drop_priority(&self, interrupt: u32) {
        self.gicc.write(GICC_EOIR, interrupt);
    }

    #[inline(always)]
    pub(super) fn deactivate(&self, interrupt: u32) {
        self.gicc.write(GICC_DIR, interrupt);
    }

    pub(super) fn activate_private(&self, _: usize, intid: u32) {
        self.gicd.write(ISACTIVER, 1 << intid);
    }

    pub(super) fn is_active_private(&self, _: usize, intid: u32) -> bool {
        self.gicd.read(ISACTIVER) & 1 << intid != 0
    }

    pub(super) fn enable_private(&self, _: usize, intid: u32) {
        self.gicd.write(ISENABLER, 1 << intid);
    }

    pub(super) fn enable_shared(&self, core: usize, interrupt: Interrupt) {
        let intid = interrupt.id.get() as usize;
        configure(self.gicd, interrupt);
        let at = ITARGETSR + intid / 4 * 4;
        let shift = intid % 4 * 8;
        let others = self.gicd.read(at) & !(0xff << shift);
        let target = u32::from(self.targets[core].load(Ordering::Relaxed));
        self.gicd.write(at, others | target << shift);
        self.gicd
            .write(ISENABLER + intid / 32 * 4, 1 << (intid % 32));
    }

    #[inline(always)]
    pub(super) fn kick(&self, core: usize) {
        barrier();
        let target = u32::from(self.targets[core].load(Ordering::Relaxed));
        self.gicd.write(SGIR, target << 16 | KICK);
    }
}

/// The CPU interface's two pages where they adjoin, as GICC_DIR's offset has it.
fn adjoining(gicc: Mmio, size: u64) -> Mmio {
    let is_first = |at| gicc.read(at + GICC_IIDR) & IIDR_MASK == IIDR_GICV2;
    if size == WIDE_BYTES && is_first(0) && is_first(LAST_COPY) {
        gicc.from(LAST_COPY)
    } else {
        gicc
    }
}

/// What was written before is seen by the core that takes the interrupt.
#[inline(always)]
fn barrier() {
    #[cfg(target_arch = "aarch64")]
    // SAFETY: a barrier.
    unsafe {
        core::arch::asm!("dsb ishst", options(nostack, preserves_flags));
    }
}

/// No later access overtakes the acknowledge. A core could otherwise read its flags before their sender has set them,
/// and consume the interrupt that announces them. This pairs with [`barrier`].
#[inline(always)]
fn read_barrier() {
    #[cfg(target_arch = "aarch64")]
    // SAFETY: a barrier.
    unsafe {
        core::arch::asm!("dmb ld", options(nostack, preserves_flags));
    }
}

#[cfg(test)]
mod tests {
    use std::vec;

    use super::*;
    use crate::tree::Region;

    /// A CPU interface of so many bytes in which these places hold the identification.
    fn offset(size: u64, identified: &[usize]) -> usize {
        let mut registers = vec![0_u32; size as usize / 4];
        for at in identified {
            registers[(at + GICC_IIDR) / 4] = 0x0202_143b;
        }
        let base = registers.as_ptr().addr();
        let region = Region::new(base as u64, size).unwrap();
        // SAFETY: the region is memory of this test, which is written by nobody else.
        let gicc = unsafe { Mmio::new(region) };
        adjoining(gicc, size).base() - base
    }

    #[test]
    fn the_two_pages_adjoin_whatever_lies_between() {
        assert_eq!(offset(0x2000, &[0]), 0);
        assert_eq!(offset(0x1_0000, &[0]), 0);
        let copies: std::vec::Vec<_> = (0..0x1_0000).step_by(0x1000).collect();
        assert_eq!(offset(WIDE_BYTES, &copies), LAST_COPY);
        // As long, with the pages at their usual places.
        assert_eq!(offset(WIDE_BYTES, &[0]), 0);
    }
}
