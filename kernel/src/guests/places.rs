//! The places that guests have, and how all cores find them.
//!
//! **Finding one** costs a load. A guest is taken from under the cores by [`el2_hyp::published`]: withdrawn, so that nobody finds it, and taken apart when each core has
//! passed a point at which it has none in hand but one that it runs or puts into memory, which is not withdrawn.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::sync::atomic::AtomicU32;

use cluster_proto::manifest::Name;
use el2_hyp::addr::Pa;
use el2_hyp::arch::maintenance::GuestTlb;
use el2_hyp::gate::{Authority, Gate, Ticks};
use el2_hyp::guest::Guest;
use el2_hyp::lock::Mutex;
use el2_hyp::memory::dirty::DirtyLog;
use el2_hyp::published::{Published, Withdrawn};
use el2_hyp::stage2::{Fault, Logged, dirty};
use el2_hyp::switch::PortId;

pub use super::tables::Frames;
use crate::images::Source;
use crate::percore::LAPS;
use crate::queue::MAX_BOARD_GUESTS;
use crate::smp::{self, MAX_CORES};

/// What of the board a guest has for itself. (What is done with it: `assemble`.)
#[derive(Default)]
pub struct Holdings {
    /// Memory, in blocks of 2 MiB.
    pub memory: Vec<Pa>,
    /// Ports of the switch.
    pub ports: Vec<PortId>,
    /// Volumes of the disk.
    pub volumes: Vec<Name>,
    /// Its place, if volumes of it are replicated.
    pub replicated: Option<usize>,
}

/// A guest with what it is started from.
pub struct Slot {
    /// The guest.
    pub guest: Guest,
    /// How often it has been started.
    pub starts: AtomicU32,
    /// Dropped behind the guest, whose disks read from it.
    pub(super) source: Box<Source>,
    pub(super) holdings: Holdings,
    pub(super) stage2: Mutex<Logged<Frames>>,
}

impl Slot {
    /// Its stage 2 with the log of what it writes.
    pub fn stage2(&self) -> &Mutex<Logged<Frames>> {
        &self.stage2
    }

    /// The same, the log itself, and its TLB.
    pub fn log(&self) -> (&Mutex<Logged<Frames>>, &DirtyLog, GuestTlb) {
        let tlb = GuestTlb(self.guest.vttbr());
        (&self.stage2, self.guest.memory.dirty(), tlb)
    }

    /// What it is started from.
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// The ports of its cards, in their order.
    pub fn ports(&self) -> &[PortId] {
        &self.holdings.ports
    }
}

/// Room for a guest.
struct Place {
    slot: Published<Slot>,
    gate: Gate,
}

static PLACES: [Place; MAX_BOARD_GUESTS] = [const {
    Place {
        slot: Published::nothing(),
        gate: Gate::shut(),
    }
}; MAX_BOARD_GUESTS];

/// All guests.
pub fn all() -> impl Iterator<Item = &'static Slot> {
    PLACES.iter().filter_map(|place| place.slot.find())
}

/// All cores find a guest from now on, whose gate is shut.
pub(super) fn publish(id: usize, slot: Box<Slot>) {
    PLACES[id].gate.close();
    PLACES[id].gate.wait_no_more();
    PLACES[id].slot.publish(slot);
}

/// No core finds the guest of a place any more; some may still have it in hand.
pub(super) fn withdraw(id: usize) -> Option<Withdrawn<Slot, MAX_CORES>> {
    PLACES[id].slot.withdraw(&LAPS, smp::running())
}

/// A guest by its place. It is not kept beyond the core's next [`pass`](crate::host::CoreHost::pass).
#[inline]
pub fn find(id: usize) -> Option<&'static Slot> {
    PLACES.get(id)?.slot.find()
}

/// The gate before what a guest sends.
#[inline]
pub fn gate(id: usize) -> &'static Gate {
    &PLACES[id].gate
}

/// The loaded vCPU of a guest met a fault in the guest's RAM.
// Within the exit's path it would make accesses to devices save registers for it.
#[inline(never)]
pub fn memory_fault(id: usize, fault: Fault) -> dirty::Found {
    let slot = find(id).expect("a vCPU of it is loaded");
    if !slot.guest.memory.prepare(fault.ipa, 1) {
        // The vCPU comes again; what else waits for this core comes first.
        return dirty::Found::Passed;
    }
    let (stage2, log, mut tlb) = slot.log();
    stage2.lock().fault(fault, log, &mut tlb)
}

/// Lets a guest's output leave until a moment, exclusive, in an epoch of its ownership; zero: not at all.
pub fn permit(authority: &Authority, id: usize, until: Ticks, epoch: u64) {
    PLACES[id].gate.open(authority, until, epoch);
}
