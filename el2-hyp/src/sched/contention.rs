//! vCPUs of one guest that share a core, and a lock.
//!
//! A vCPU that waits for a lock spins, and does nothing else until the lock's owner has run. If both share a core, that
//! takes a whole turn; and since locks are fair, the owner finds the other one before it when it wants the lock again.
//! So a loop that takes a lock each time goes on by one step a turn. Two things keep guests from that:
//!
//! - A vCPU that may hold a lock [stays](Scheduler::should_leave) for a moment when its turn is over: most locks are
//!   held for microseconds.
//! - One that spins [gives way](Scheduler::give_way) to the next of its guest that waits for a core. The two change
//!   places in the queue, so that their guest has neither more nor less of the board. The core looks for it after
//!   [`FIRST_LOOK_MICROSECONDS`], and then each time when the vCPU has been there twice as long: so one spins in vain
//!   for hardly longer than it has worked, and one that works is seldom disturbed.

use super::{CoreId, EntityId, LEAD_MICROSECONDS, Scheduler};

/// How much longer than its turn a vCPU may stay that may hold a lock.
pub const GRACE_MICROSECONDS: u64 = 1000;

/// How long after a vCPU has come to a core that looks whether it spins, if another of its guest waits. As often it
/// looks whether one that stays may go.
pub const FIRST_LOOK_MICROSECONDS: u64 = 50;

/// How a vCPU has stayed on its core.
#[derive(Clone, Copy, Debug)]
pub(super) struct Residency {
    since: u64,
    /// Since when its turn is over, if it is still there.
    over_since: Option<u64>,
    /// It may stay until then, when the core is to look again. Zero: its turn is not over.
    pub recheck_at: u64,
}

impl Residency {
    pub const fn begun(since: u64) -> Self {
        Self {
            since,
            over_since: None,
            recheck_at: 0,
        }
    }
}

impl<const CORES: usize, const ENTITIES: usize, const GUESTS: usize>
    Scheduler<CORES, ENTITIES, GUESTS>
{
    /// Whether what runs on this core should leave it, as [`should_yield`](Self::should_yield) says; one that may hold
    /// a lock may stay for a moment.
    pub fn should_leave(&mut self, core: CoreId, now: u64, may_hold_lock: bool) -> bool {
        let is_over = self.should_yield(core, now);
        let first_spin_check = self.first_spin_check();
        let stay = &mut self.residencies[usize::from(core.0)];
        let running = self.running[usize::from(core.0)];
        let stays = running.filter(|_| is_over && may_hold_lock);
        let Some(running) = stays else {
            (stay.over_since, stay.recheck_at) = (None, 0);
            return is_over;
        };
        let grace = self.lead * GRACE_MICROSECONDS / LEAD_MICROSECONDS;
        let since = *stay.over_since.get_or_insert(now);
        stay.recheck_at = now + first_spin_check;
        self.entities[usize::from(running.0)].is_barred() || now.saturating_sub(since) >= grace
    }

    /// The running vCPU goes back to the queue, and can do nothing until another of its guest has run.
    pub fn give_way(&mut self, id: EntityId, now: u64) {
        self.preempt(id, now);
        if let Some(next) = self.next_sibling(id) {
            let own = self.entities[usize::from(id.0)].served;
            let other = &mut self.entities[usize::from(next.0)].served;
            let (less, more) = (own.min(*other), own.max(*other));
            *other = less;
            self.entities[usize::from(id.0)].served = more;
        }
    }

    pub(super) fn first_spin_check(&self) -> u64 {
        self.lead * FIRST_LOOK_MICROSECONDS / LEAD_MICROSECONDS
    }

    /// When this core should look whether its vCPU spins.
    pub(super) fn next_spin_check(&self, core: CoreId, now: u64) -> Option<u64> {
        let running = self.running[usize::from(core.0)]?;
        self.next_sibling(running)?;
        let had = now.saturating_sub(self.residencies[usize::from(core.0)].since);
        Some(now + had.max(self.first_spin_check()))
    }

    /// The next vCPU of the same guest that waits for a core. It is another one each time, so that whoever has the lock
    /// has its turn.
    fn next_sibling(&self, id: EntityId) -> Option<EntityId> {
        if self.waiting.is_empty() {
            return None;
        }
        let places = Self::entities_of(Self::guest_of(id));
        let own = usize::from(id.0);
        (own + 1..places.end)
            .chain(places.start..own)
            .find(|&index| self.entities[index].is_waiting())
            .map(|index| EntityId(index as u16))
    }
}
