//! The table of guest slots, and the queries that any core may make of it.
//!
//! Looking up a guest is a single load, since it happens for every frame. Removal works like RCU
//! ([`el2_hyp::published`]): the guest is unpublished first, and freed once every core has passed a quiescent point.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use el2_hyp::addr::Pa;
use el2_hyp::gate::{Authority, Gate};
use el2_hyp::guest::Hardware;
use el2_hyp::lock::Mutex;
use el2_hyp::published::{Published, Withdrawn};
use el2_hyp::stage2::Fault;
use el2_hyp::stage2::dirty::FaultOutcome;
use spin::Once;

use super::lifecycle::{GuestEvent, Lifecycle, Stage};
use super::poll_requests::PollRequests;
use super::slot::GuestSlot;
use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::limits::{MAX_BOARD_GUESTS, MAX_CORES};
use crate::run_queue::RunQueue;
use crate::time::{self, AT_ONCE, Ticks};

/// The properties of the board that shape its guests.
#[derive(Clone, Copy)]
pub struct GuestHardware {
    /// The cores and their interrupt controller.
    pub cores: Hardware,
    /// The virtual CPU interface, on a GICv2.
    pub gicv: Option<Pa>,
    /// The device tree properties that name errata of the board's counter. Guests get them, too.
    pub timer_errata: &'static [Option<&'static str>],
}

/// The CPU time of a guest on this board, summed over its vCPUs.
#[derive(Clone, Copy, Debug)]
pub struct CpuTime {
    /// Time spent running, without waits for interrupts.
    pub used_us: u64,
    /// Time spent runnable while others had the cores.
    pub waited_us: u64,
}

/// The part of a slot that is read without a lock.
struct Entry {
    slot: Published<GuestSlot>,
    gate: Gate,
}

/// All guests of the board. Methods name a guest by the number of its slot, below [`MAX_BOARD_GUESTS`].
// With the fields in this order, the hot paths reach theirs by short offsets.
#[repr(C)]
pub struct Guests {
    entries: [Entry; MAX_BOARD_GUESTS],
    /// The slots that [`poll`](Self::poll) has to visit.
    pub(super) to_poll: PollRequests,
    /// A bit for each slot that was `Waiting` when the bit was set.
    pub(super) to_load: AtomicU16,
    has_event: AtomicBool,
    was_entered: AtomicBool,
    /// No slot from this one on has ever had a guest.
    used_slots: AtomicU16,
    run_queue: RunQueue,
    pub(super) lifecycles: [Mutex<Lifecycle>; MAX_BOARD_GUESTS],
    hardware: Once<GuestHardware>,
}

impl Default for Guests {
    fn default() -> Self {
        Self::new()
    }
}

impl Guests {
    /// A table of free slots.
    pub const fn new() -> Self {
        Self {
            entries: [const {
                Entry {
                    slot: Published::nothing(),
                    gate: Gate::shut(),
                }
            }; MAX_BOARD_GUESTS],
            to_poll: PollRequests::new(),
            to_load: AtomicU16::new(0),
            has_event: AtomicBool::new(false),
            was_entered: AtomicBool::new(false),
            used_slots: AtomicU16::new(0),
            run_queue: RunQueue::new(),
            lifecycles: [const { Mutex::new(Lifecycle::new(Stage::Free)) }; MAX_BOARD_GUESTS],
            hardware: Once::new(),
        }
    }

    /// Must be called before the first guest is created.
    pub fn initialise(&self, hardware: GuestHardware) {
        self.hardware.call_once(|| hardware);
    }

    pub(crate) fn hardware(&self) -> &GuestHardware {
        self.hardware.get().expect("initialised at boot")
    }

    /// The queue of the guests' vCPUs.
    #[inline(always)]
    pub fn run_queue(&self) -> &RunQueue {
        &self.run_queue
    }

    /// Looks up a guest. Despite its lifetime, the reference must not be kept past the core's next quiescent point,
    /// unless the core runs or loads that guest.
    #[inline]
    pub(crate) fn find(&self, id: usize) -> Option<&'static GuestSlot> {
        self.entries.get(id)?.slot.find()
    }

    /// Looks up a guest from outside this crate.
    ///
    /// # Safety
    /// The reference must be dropped before the calling core returns to its loop, where it reports a quiescent point.
    #[inline]
    pub unsafe fn find_unchecked(&self, id: usize) -> Option<&GuestSlot> {
        self.find(id)
    }

    /// All guests, with the same restriction as in [`find`](Self::find).
    pub(crate) fn all(&self) -> impl Iterator<Item = &'static GuestSlot> {
        let used = &self.entries[..self.used_slots.load(Ordering::Acquire).into()];
        used.iter().filter_map(|entry| entry.slot.find())
    }

    /// The gate that all output of a guest has to pass.
    #[inline]
    pub fn gate(&self, id: usize) -> &Gate {
        &self.entries[id].gate
    }

    /// Lets a guest's output leave the board before `until`, the end of the lease, in the ownership epoch `epoch`.
    pub fn permit(&self, authority: &Authority, id: usize, until: Ticks, epoch: u64) {
        self.gate(id).open(authority, until, epoch);
    }

    /// Handles a stage 2 fault in the RAM of the guest that this core runs: a first touch, or a write to be logged.
    // Inlined into the exit path, this would make every device access save registers for it.
    #[inline(never)]
    pub fn memory_fault(&self, id: usize, fault: Fault) -> FaultOutcome {
        let slot = self.find(id).expect("one of its vCPUs is loaded");
        if !slot.guest.memory.prepare(fault.ipa, 1) {
            // The block is only partly cleared. The vCPU faults again after the core has served its interrupts.
            return FaultOutcome::Passed;
        }
        let (stage2, log, mut tlb) = slot.log();
        stage2.lock().fault(fault, log, &mut tlb)
    }

    /// Notes that a core is about to enter a guest. Returns true the first time.
    #[inline]
    pub(crate) fn note_entry(&self) -> bool {
        !self.was_entered.load(Ordering::Relaxed) && !self.was_entered.swap(true, Ordering::Relaxed)
    }

    /// Whether a guest has started and not stopped. It may be frozen.
    pub fn is_running(&self, id: usize) -> bool {
        self.lifecycles[id].lock().is_running()
    }

    /// Whether the guest is running, and neither frozen nor stopped for a migration.
    pub(crate) fn is_active(&self, id: usize) -> bool {
        self.lifecycles[id].lock().is_active()
    }

    /// Whether a guest was frozen and not resumed.
    pub fn is_frozen(&self, id: usize) -> bool {
        self.lifecycles[id].lock().holds.frozen
    }

    /// Whether a guest is frozen, paused or stopped for migration, and its last vCPU has left its core.
    pub fn is_quiescent(&self, id: usize) -> bool {
        let lifecycle = self.lifecycles[id].lock();
        lifecycle.holds.any() && self.run_queue.is_quiescent(id)
    }

    /// Whether some guest is being destroyed, so that a slot and memory will be free soon.
    pub fn has_teardown(&self) -> bool {
        self.lifecycles
            .iter()
            .any(|lifecycle| lifecycle.lock().becomes_available())
    }

    /// The CPU time that a guest has had up to `now`.
    pub fn cpu_time(&self, slot: &GuestSlot, now: Ticks) -> CpuTime {
        let usage = self.run_queue.usage(slot.guest.id, now);
        let idle = slot
            .guest
            .vcpus()
            .iter()
            .map(|vcpu| vcpu.rested.total(now.0))
            .sum();
        CpuTime {
            used_us: time::microseconds(Ticks(usage.had).since(Ticks(idle))),
            waited_us: time::microseconds(Ticks(usage.waited)),
        }
    }

    /// Whether [`take_event`](Self::take_event) may have something.
    #[inline]
    pub fn has_event(&self) -> bool {
        self.has_event.load(Ordering::Acquire)
    }

    /// Takes the next event, with the slot that it concerns. The events of one guest come in order.
    pub fn take_event(&self) -> Option<(usize, GuestEvent)> {
        if !self.has_event.swap(false, Ordering::AcqRel) {
            return None;
        }
        let mut lifecycles = self.lifecycles.iter().enumerate();
        let next =
            lifecycles.find_map(|(id, lifecycle)| Some((id, lifecycle.lock().events.pop()?)))?;
        // There may be more.
        self.has_event.store(true, Ordering::Release);
        Some(next)
    }

    pub(super) fn emit(&self, lifecycle: &mut Lifecycle, event: GuestEvent) {
        lifecycle.events.push(event);
        self.has_event.store(true, Ordering::Release);
        cores::reschedule(HOUSEKEEPING_CORE);
    }

    /// When [`poll`](Self::poll) is due.
    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.to_poll.next_due()
    }

    /// Makes the housekeeping core check a slot's timers and teardown at once.
    pub fn request_poll(&self, id: usize) {
        self.to_poll.add(id, AT_ONCE);
        cores::reschedule(HOUSEKEEPING_CORE);
    }

    /// Makes a new guest visible to all cores, behind a closed gate.
    pub(super) fn publish(&self, slot: Box<GuestSlot>) {
        let entry = &self.entries[slot.guest.id];
        entry.gate.close();
        entry.gate.stop_holding();
        self.used_slots
            .fetch_max(slot.guest.id as u16 + 1, Ordering::AcqRel);
        entry.slot.publish(slot);
    }

    /// Unpublishes a guest and starts its grace period.
    pub(super) fn withdraw(&self, id: usize) -> Option<Withdrawn<GuestSlot, MAX_CORES>> {
        let withdrawn = self.entries[id]
            .slot
            .withdraw(cores::quiescence(), cores::online());
        cores::reschedule_all();
        withdrawn
    }
}
