//! The run queue that all cores share. [`el2_hyp::sched`] has the policy; this adds the lock, the clock and the
//! inter-processor interrupts.
//!
//! The scheduler calls a vCPU an entity, and numbers it by its guest's slot and its index in the guest.

use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering};

use el2_hyp::arch::timer;
use el2_hyp::lock::Mutex;
use el2_hyp::sched::{Cap, Capper, CoreId, EntityId, Scheduler, Usage, Weight};
use el2_hyp::vgic::MAX_VCPUS;

use crate::cores;
use crate::limits::{MAX_BOARD_GUESTS, MAX_CORES};
use crate::time::Ticks;

type BoardScheduler = Scheduler<MAX_CORES, { MAX_BOARD_GUESTS * MAX_VCPUS }, MAX_BOARD_GUESTS>;

/// The scheduler's number for a vCPU.
#[inline]
pub fn entity(guest: usize, vcpu: usize) -> EntityId {
    EntityId((guest * MAX_VCPUS + vcpu) as u16)
}

/// The inverse of [`entity`].
#[inline]
pub fn guest_and_vcpu(entity: EntityId) -> (usize, usize) {
    let number = usize::from(entity.0);
    (number / MAX_VCPUS, number % MAX_VCPUS)
}

fn entities(guest: usize) -> Range<u16> {
    entity(guest, 0).0..entity(guest + 1, 0).0
}

fn kick(targets: impl IntoIterator<Item = CoreId>) {
    for core in targets {
        cores::reschedule(usize::from(core.0));
    }
}

/// The board's vCPUs, and which core runs each.
pub struct RunQueue {
    scheduler: Mutex<BoardScheduler>,
    /// Mirrors the scheduler's `is_shared`, for cores that must not wait for the lock.
    is_shared: AtomicBool,
}

impl RunQueue {
    pub(crate) const fn new() -> Self {
        Self {
            scheduler: Mutex::new(Scheduler::new()),
            is_shared: AtomicBool::new(false),
        }
    }

    /// Starts scheduling on the cores that have come up.
    pub fn start(&self) {
        self.scheduler
            .lock()
            .configure(cores::online(), timer::frequency());
    }

    /// Whether idle vCPUs must give up their cores, because vCPUs outnumber cores or a guest has a cap.
    #[inline]
    pub fn is_shared(&self) -> bool {
        self.is_shared.load(Ordering::Relaxed)
    }

    /// Applies a change that may start or end sharing. If it does, every core reloads its vCPU, since sharing decides
    /// which wait instructions trap.
    fn change<R>(&self, change: impl FnOnce(&mut BoardScheduler) -> R) -> R {
        let mut scheduler = self.scheduler.lock();
        let result = change(&mut scheduler);
        let is_shared = scheduler.is_shared();
        if self.is_shared.swap(is_shared, Ordering::Relaxed) != is_shared {
            cores::reschedule_all();
        }
        result
    }

    /// When a core must consult the queue again.
    #[inline]
    pub fn next_due(&self, core: u8) -> Ticks {
        let due = self.scheduler.lock().next_event(CoreId(core), timer::now());
        due.map_or(Ticks::NEVER, Ticks)
    }

    /// Whether the vCPU on `core` has used up its time slice. One that may hold a spinlock gets a short extension.
    /// This also wakes parked vCPUs whose timers the core keeps, and enforces caps.
    #[inline]
    pub fn should_leave(&self, core: u8, may_hold_lock: bool) -> bool {
        let (core, now) = (CoreId(core), timer::now());
        let mut scheduler = self.scheduler.lock();
        kick(scheduler.expire(core, now));
        scheduler.should_leave(core, now, may_hold_lock)
    }

    /// Picks the vCPU that `core` runs next.
    #[inline]
    pub fn pick(&self, core: u8) -> Option<EntityId> {
        let (core, now) = (CoreId(core), timer::now());
        let mut scheduler = self.scheduler.lock();
        kick(scheduler.expire(core, now));
        let picked = scheduler.pick(core, now);
        kick(scheduler.spare());
        picked
    }

    /// Makes a vCPU runnable if it is parked.
    pub fn wake(&self, entity: EntityId) {
        let core = self.scheduler.lock().wake(entity, timer::now());
        kick(core);
    }

    /// Makes a vCPU runnable that was powered off.
    pub fn turn_on(&self, entity: EntityId) {
        kick(self.change(|scheduler| scheduler.turn_on(entity, timer::now())));
    }

    /// Puts a running vCPU back in the queue.
    #[inline]
    pub fn preempt(&self, entity: EntityId) {
        self.scheduler.lock().preempt(entity, timer::now());
    }

    /// Puts a spinning vCPU back in the queue, behind another vCPU of its guest.
    #[inline]
    pub fn give_way(&self, entity: EntityId) {
        self.scheduler.lock().give_way(entity, timer::now());
    }

    /// Parks a running vCPU until it is woken or `until` passes. A waker sets the flag that `is_woken` reads before it
    /// calls [`wake`](Self::wake), so checking the flag under the lock loses no wake-up.
    pub fn park(&self, entity: EntityId, until: Option<Ticks>, is_woken: impl Fn() -> bool) {
        let now = timer::now();
        let mut scheduler = self.scheduler.lock();
        scheduler.park(entity, now, until.map(|until| until.0));
        if is_woken() {
            scheduler.wake(entity, now);
        }
    }

    /// Powers a running vCPU off. `is_on_again` closes the race with PSCI's CPU_ON in the same way as in
    /// [`park`](Self::park).
    pub fn turn_off(&self, entity: EntityId, is_on_again: impl Fn() -> bool) {
        let now = timer::now();
        self.change(|scheduler| {
            scheduler.off(entity, now);
            if is_on_again() {
                scheduler.turn_on(entity, now);
            }
        });
    }

    pub(crate) fn are_all_off(&self, guest: usize) -> bool {
        self.scheduler.lock().all_off(entities(guest))
    }

    /// Asks a guest's vCPUs to leave their cores, and keeps them off until they are released.
    pub(crate) fn hold(&self, guest: usize) {
        kick(self.change(|scheduler| scheduler.hold(entities(guest))));
    }

    pub(crate) fn release(&self, guest: usize) {
        kick(self.change(|scheduler| scheduler.release(entities(guest), timer::now())));
    }

    /// Whether no core runs a vCPU of the guest.
    pub(crate) fn is_quiescent(&self, guest: usize) -> bool {
        self.scheduler.lock().is_at_rest(entities(guest))
    }

    /// Sets the scheduling weight of each of a guest's vCPUs.
    pub fn set_weight(&self, guest: usize, weight: Weight) {
        kick(
            self.scheduler
                .lock()
                .set_weight(guest, weight, timer::now()),
        );
    }

    /// Sets or lifts the operator's cap on a guest's CPU time.
    pub fn set_cap(&self, guest: usize, cap: Option<Cap>) {
        self.set_cap_by(Capper::Operator, guest, cap);
    }

    /// Limits a guest to `percent` of the speed that this board can give it, so that its migration converges. `None`
    /// lifts the limit.
    pub fn throttle(&self, guest: usize, vcpus: usize, percent: Option<u8>) {
        let cores = vcpus.min(cores::online()) as u16;
        let cap = percent.and_then(|percent| Cap::new(cores * u16::from(percent)));
        self.set_cap_by(Capper::Move, guest, cap);
    }

    fn set_cap_by(&self, capper: Capper, guest: usize, cap: Option<Cap>) {
        kick(self.change(|scheduler| scheduler.set_cap(guest, capper, cap, timer::now())));
    }

    pub(crate) fn usage(&self, guest: usize, now: Ticks) -> Usage {
        self.scheduler.lock().usage(guest, now.0)
    }

    /// Resets a slot's weight, caps and hold, so that its next guest does not inherit them.
    pub(crate) fn forget(&self, guest: usize) {
        self.change(|scheduler| scheduler.forget(guest));
    }
}
