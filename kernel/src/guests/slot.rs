//! A guest together with the memory, ports and images that the board has given it.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::sync::atomic::AtomicU32;

use cluster_proto::package::Fault;
use el2_hyp::addr::{Ipa, Pa};
use el2_hyp::arch::maintenance::GuestTlb;
use el2_hyp::guest::Guest;
use el2_hyp::lock::Mutex;
use el2_hyp::machine::{GENERATION_BASE, VARIABLES_BASE};
use el2_hyp::memory::dirty::DirtyLog;
use el2_hyp::stage2::Logged;
use el2_hyp::switch::PortId;

use super::flash::FlashMemory;
use super::stage2::{EmptyTlb, GenerationPage, TableFrames};
use crate::images::GuestSource;

/// What has to be given back to the board when a guest is gone.
#[derive(Default)]
pub(super) struct Resources {
    /// The blocks of 2 MiB behind its RAM, its flash and its disk overlays.
    pub memory: Vec<Pa>,
    pub ports: Vec<PortId>,
    pub has_volumes: bool,
}

/// The contents of an occupied slot.
pub struct GuestSlot {
    /// The virtual machine. Its `id` is the number of the slot.
    pub guest: Guest,
    /// How often it has been started in this slot.
    pub starts: AtomicU32,
    /// Must be dropped after `guest`, whose disks read from these images.
    pub(super) source: Box<GuestSource>,
    pub(super) resources: Resources,
    pub(super) stage2: Mutex<Logged<TableFrames>>,
    /// Must be dropped after `stage2`, which maps it, has been destroyed.
    pub(super) generation: GenerationPage,
    /// The flash banks, until they hold a verified copy of the firmware.
    pub(super) unfilled_flash: Mutex<Option<FlashMemory>>,
}

impl GuestSlot {
    /// The guest's stage 2 translation.
    #[inline]
    pub(crate) fn stage2(&self) -> &Mutex<Logged<TableFrames>> {
        &self.stage2
    }

    /// What dirty-page tracking works on: the translation, the bitmap and the TLB.
    #[inline]
    pub(crate) fn log(&self) -> (&Mutex<Logged<TableFrames>>, &DirtyLog, GuestTlb) {
        (
            &self.stage2,
            self.guest.memory.dirty(),
            GuestTlb(self.guest.vttbr()),
        )
    }

    /// The guest's configuration and images.
    pub fn source(&self) -> &GuestSource {
        &self.source
    }

    /// The switch port of each NIC, in the order of the configuration.
    pub fn ports(&self) -> &[PortId] {
        &self.resources.ports
    }

    /// Lets the guest read its VM generation ID, if its machine version has one. The guest must not be running.
    #[inline(never)]
    pub(super) fn publish_generation(&self) {
        if let Some(id) = self.guest.generation() {
            self.generation.write(id);
            self.stage2
                .lock()
                .stage2()
                .reveal(Ipa(GENERATION_BASE), &mut EmptyTlb);
        }
    }

    /// Takes one step of copying and mapping the firmware, if there is any. Returns true when the guest may run or
    /// receive a record. The caller invalidates the instruction caches.
    ///
    /// # Errors
    /// If the firmware fails its checksum.
    #[inline(never)]
    pub(crate) fn prepare_flash(&self) -> Result<bool, Fault> {
        let mut unfilled = self.unfilled_flash.lock();
        let Some(flash) = &mut *unfilled else {
            return Ok(true);
        };
        let Some(crc) = flash.fill(&self.source.kernel) else {
            return Ok(false);
        };
        self.source.kernel.check(crc)?;
        FlashMemory::firmware_addresses().for_each(|ipa| self.set_mapped(ipa, true));
        *unfilled = None;
        Ok(true)
    }

    /// Maps or unmaps the variable bank, if the guest has one.
    pub(crate) fn map_variables(&self, is_mapped: bool) {
        self.set_mapped(Ipa(VARIABLES_BASE), is_mapped);
    }

    #[inline(never)]
    fn set_mapped(&self, block: Ipa, is_mapped: bool) {
        self.stage2
            .lock()
            .stage2()
            .set_mapped(block, is_mapped, &mut GuestTlb(self.guest.vttbr()));
    }

    /// Drops a guest that no core refers to, and flushes its VMID from the TLBs.
    pub(super) fn into_resources(self: Box<Self>) -> Resources {
        let stage2 = self.stage2.into_inner().into_stage2();
        stage2.destroy(&mut GuestTlb(self.guest.vttbr()));
        self.resources
    }
}
