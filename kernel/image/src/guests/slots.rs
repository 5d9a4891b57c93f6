//! The places that guests have, and how all cores find them.
//!
//! **Finding one** costs a load. A guest is taken from under the cores by [`el2_hyp::published`]: withdrawn, so that
//! nobody finds it, and taken apart when each core has passed a point at which it has none in hand but one that it runs
//! or puts into memory, which is not withdrawn.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::sync::atomic::AtomicU32;

use el2_hyp::addr::{Ipa, PAGE_SIZE, Pa};
use el2_hyp::arch::maintenance::{self, GuestTlb};
use el2_hyp::gate::{Authority, Gate, Ticks};
use el2_hyp::guest::Guest;
use el2_hyp::lock::Mutex;
use el2_hyp::machine::{GENERATION_BASE, Generation};
use el2_hyp::memory::dirty::DirtyLog;
use el2_hyp::published::{Published, Withdrawn};
use el2_hyp::stage2::{Fault, Logged, dirty};
use el2_hyp::switch::PortId;

use super::tables::EmptyTlb;
pub use super::tables::TableFrames;
use crate::images::GuestSource;
use crate::percore::LAPS;
use crate::run_queue::MAX_BOARD_GUESTS;
use crate::smp::{self, MAX_CORES};
use crate::{memory, random};

/// What of the board a guest has for itself. (What is done with it: `assemble`.)
#[derive(Default)]
pub struct Resources {
    /// Memory, in blocks of 2 MiB.
    pub memory: Vec<Pa>,
    /// Ports of the switch.
    pub ports: Vec<PortId>,
    /// Its place, if it has volumes of the disk.
    pub volumes: Option<usize>,
}

/// The frame in which a guest reads its VM generation ID. It is memory and no device, since Linux reads it by a pair of
/// registers, for which a trap has no syndrome.
pub(super) struct GenerationPage(Pa);

impl GenerationPage {
    /// One of zeros; none if no frame is left.
    pub(super) fn new() -> Option<Self> {
        let frame = memory::allocate(1)?;
        // SAFETY: the frame was just given to us; the identity map covers it.
        unsafe { maintenance::zero_to_coherency(frame.0 as *mut u8, PAGE_SIZE as usize) };
        Some(Self(frame))
    }

    pub(super) fn frame(&self) -> Pa {
        self.0
    }
}

impl Drop for GenerationPage {
    fn drop(&mut self) {
        memory::free(self.0, 1);
    }
}

/// A guest with what it is started from.
pub struct GuestSlot {
    /// The guest.
    pub guest: Guest,
    /// How often it has been started.
    pub starts: AtomicU32,
    /// Dropped behind the guest, whose disks read from it.
    pub(super) source: Box<GuestSource>,
    pub(super) resources: Resources,
    pub(super) stage2: Mutex<Logged<TableFrames>>,
    /// Dropped when stage 2 has been destroyed.
    pub(super) generation: GenerationPage,
}

impl GuestSlot {
    /// Its stage 2 with the log of what it writes.
    pub fn stage2(&self) -> &Mutex<Logged<TableFrames>> {
        &self.stage2
    }

    /// The same, the log itself, and its TLB.
    pub fn log(&self) -> (&Mutex<Logged<TableFrames>>, &DirtyLog, GuestTlb) {
        let tlb = GuestTlb(self.guest.vttbr());
        (&self.stage2, self.guest.memory.dirty(), tlb)
    }

    /// Lets the guest read its VM generation ID, if its machine has one. It does not run.
    #[inline(never)]
    pub(super) fn publish_generation(&self) {
        let Some(id) = self.guest.generation() else {
            return;
        };
        let at = self.generation.frame().0 as *mut Generation;
        // SAFETY: the frame is this slot's, and only who starts the guest writes to it.
        unsafe { at.write(id) };
        // The guest may read it past the caches.
        maintenance::clean_to_coherency(at.cast(), id.len());
        let logged = self.stage2.lock();
        logged.stage2().reveal(Ipa(GENERATION_BASE), &mut EmptyTlb);
    }

    /// What it is started from.
    pub fn source(&self) -> &GuestSource {
        &self.source
    }

    /// The ports of its cards, in their order.
    pub fn ports(&self) -> &[PortId] {
        &self.resources.ports
    }
}

/// Room for a guest.
struct Place {
    slot: Published<GuestSlot>,
    gate: Gate,
}

static PLACES: [Place; MAX_BOARD_GUESTS] = [const {
    Place {
        slot: Published::nothing(),
        gate: Gate::shut(),
    }
}; MAX_BOARD_GUESTS];

/// All guests.
pub fn all() -> impl Iterator<Item = &'static GuestSlot> {
    PLACES.iter().filter_map(|place| place.slot.find())
}

/// All cores find a guest from now on, whose gate is shut.
pub(super) fn publish(id: usize, slot: Box<GuestSlot>) {
    PLACES[id].gate.close();
    PLACES[id].gate.stop_holding();
    PLACES[id].slot.publish(slot);
}

/// No core finds the guest of a place any more; some may still have it in hand.
pub(super) fn withdraw(id: usize) -> Option<Withdrawn<GuestSlot, MAX_CORES>> {
    PLACES[id].slot.withdraw(&LAPS, smp::running())
}

/// A guest by its place. It is not kept beyond the core's next [`pass`](crate::host::CoreHost::report_quiescent).
#[inline]
pub fn find(id: usize) -> Option<&'static GuestSlot> {
    PLACES.get(id)?.slot.find()
}

/// Gives a guest that is about to boot a new VM generation ID.
pub fn draw_generation(id: usize) {
    if let Some(slot) = find(id) {
        slot.guest.set_generation(random::draw());
        slot.publish_generation();
    }
}

/// The gate before what a guest sends.
#[inline]
pub fn gate(id: usize) -> &'static Gate {
    &PLACES[id].gate
}

/// The loaded vCPU of a guest met a fault in the guest's RAM.
// Within the exit's path it would make accesses to devices save registers for it.
#[inline(never)]
pub fn memory_fault(id: usize, fault: Fault) -> dirty::FaultOutcome {
    let slot = find(id).expect("a vCPU of it is loaded");
    if !slot.guest.memory.prepare(fault.ipa, 1) {
        // The vCPU comes again; what else waits for this core comes first.
        return dirty::FaultOutcome::Passed;
    }
    let (stage2, log, mut tlb) = slot.log();
    stage2.lock().fault(fault, log, &mut tlb)
}

/// Lets a guest's output leave until a moment, exclusive, in an epoch of its ownership; zero: not at all.
pub fn permit(authority: &Authority, id: usize, until: Ticks, epoch: u64) {
    PLACES[id].gate.open(authority, until, epoch);
}
