//! Decides from its members' load how large a group should be.
//!
//! A member's demand is the time that its vCPUs ran or waited for a core. Four rules keep the size from oscillating:
//!
//! - A group grows above its target, but shrinks only to a size at which it stays well below the target.
//! - Every sample must call for the change, for `GROW_DELAY` or [`SHRINK_DELAY`].
//! - A member that is missing, booting or silent counts as idle for growing. Shrinking needs the load of every member
//!   that has booted, and enough healthy ones for the smaller size.
//! - A group that had to grow again soon after it shrank waits twice as long before it next shrinks.

use core::cmp::Ordering;

use crate::ids::{GuestId, Micros, Span};
use crate::service::load::{GuestLoad, PERIOD, STALE};

/// How long a group must be too busy before it grows.
pub(crate) const GROW_DELAY: Span = Span::millis(9_000);
/// How long a group must be too large before it shrinks, at least.
pub const SHRINK_DELAY: Span = Span::millis(60_000);
/// A group shrinks only to a size at which its load is at most this percentage of the target.
pub(crate) const SHRINK_PERCENT: u32 = 80;

/// Higher targets count as this one, since even a saturated vCPU is measured at a little under 100 %.
const MAX_BUSY_PERCENT: u8 = 95;
/// Growing this soon after shrinking shows that the shrinking was premature.
const PREMATURE_WITHIN: Span = Span::millis(5 * 60_000);
/// How often [`SHRINK_DELAY`] is doubled at most.
const MAX_BACKOFF: u8 = 3;
/// A member without a health check counts as booted when it has run at three of these ticks: after 30 to 45 s.
const WARM_UP_TICK: Span = Span::millis(15_000);

// Boards sample at different times, so load that moves between members can count twice for two periods.
const _: () = assert!(GROW_DELAY.0 > 2 * PERIOD.0);

/// What the operator has set for a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GroupPolicy {
    /// The smallest size. Zero counts as one unless `max` is zero, since an empty group has no load to grow by.
    pub min: u8,
    /// The largest size.
    pub max: u8,
    /// The target load, as a percentage of the members' vCPUs.
    pub busy_percent: u8,
    /// The vCPUs of one member.
    pub vcpus: u8,
}

impl GroupPolicy {
    /// The smallest allowed size that keeps `demand` (thousandths of a core) within `percent` of the target.
    fn size_for(self, demand: u32, percent: u32) -> u8 {
        let per_vcpu = u32::from(self.busy_percent.clamp(1, MAX_BUSY_PERCENT)) * percent / 10;
        let size = demand.div_ceil(per_vcpu * u32::from(self.vcpus.max(1)));
        self.limit(u8::try_from(size).unwrap_or(u8::MAX))
    }

    fn limit(self, size: u8) -> u8 {
        size.max(self.min).max(1).min(self.max)
    }
}

/// What is known of a running member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberSample {
    /// The member.
    pub guest: GuestId,
    /// Whether it passes its health checks; `None` if no service checks it.
    pub healthy: Option<bool>,
    /// Its latest load; `None` if its board has reported none within [`STALE`].
    pub load: Option<GuestLoad>,
}

/// The load history of one group. Every board keeps it, so that a new leader continues where the last one stopped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupScaler {
    last: Option<Observation>,
    trend: Option<Trend>,
    warm_up: WarmUp,
    shrank_at: Option<Micros>,
    /// How often [`SHRINK_DELAY`] is doubled.
    backoff: u8,
}

#[derive(Clone, Copy, Debug)]
struct Observation {
    at: Micros,
    policy: GroupPolicy,
    size: u8,
}

/// An unbroken series of samples that call for a change in the same direction.
#[derive(Clone, Copy, Debug)]
struct Trend {
    since: Micros,
    /// Of the sizes that they call for, the nearest to the present one.
    size: u8,
}

/// Tracks which members have booted, because booting keeps a vCPU busy without any client. Masks are by guest slot.
#[derive(Clone, Copy, Debug)]
struct WarmUp {
    ticked_at: Micros,
    /// The members without a check that have run since the last tick, and since the one before.
    warming: [u64; 2],
    /// A member stays in here if it fails its check later: overload may be the cause.
    booted: u64,
}

/// The sum over the members that have booted and whose load is known.
#[derive(Default)]
struct Demand {
    /// In thousandths of a core.
    total: u32,
    /// How many of them fail no check.
    serving: usize,
    /// Whether the load of a booted member is missing from the sum.
    is_partial: bool,
}

impl WarmUp {
    fn measure(&mut self, now: Micros, members: impl Iterator<Item = MemberSample>) -> Demand {
        let mut demand = Demand::default();
        let (mut running, mut unchecked) = (0, 0);
        for member in members {
            let bit = 1u64.checked_shl(member.guest.0.into()).unwrap_or(0);
            running |= bit;
            match member.healthy {
                Some(true) => self.booted |= bit,
                Some(false) => {}
                None => unchecked |= bit,
            }
            if self.booted & bit == 0 {
                continue;
            }
            demand.is_partial |= member.load.is_none();
            if let Some(load) = member.load {
                demand.total += u32::from(load.used) + u32::from(load.waited);
                demand.serving += usize::from(member.healthy != Some(false));
            }
        }
        self.booted &= running;
        self.warming = self.warming.map(|members| members & unchecked);
        if now.since(self.ticked_at) >= WARM_UP_TICK {
            self.ticked_at = now;
            self.booted |= self.warming[1];
            self.warming = [unchecked, self.warming[0]];
        }
        demand
    }
}

impl GroupScaler {
    /// A scaler without any history.
    pub const NEW: Self = Self {
        last: None,
        trend: None,
        warm_up: WarmUp {
            ticked_at: Micros(0),
            warming: [0; 2],
            booted: 0,
        },
        shrank_at: None,
        backoff: 0,
    };

    /// Takes one sample, and returns the size that the group should have if that is not `size`.
    ///
    /// Call it every [`PERIOD`] with the members that run and are not being removed. The answer is repeated for as
    /// long as it holds, so a caller that cannot act on it may drop it. One step at most doubles the size.
    pub fn observe(
        &mut self,
        now: Micros,
        policy: GroupPolicy,
        size: u8,
        members: impl Iterator<Item = MemberSample>,
    ) -> Option<u8> {
        self.note_changes(now, policy, size);
        let demand = self.warm_up.measure(now, members);
        let allowed = policy.limit(size);
        if allowed != size {
            return Some(allowed);
        }
        let larger = policy
            .size_for(demand.total, 100)
            .min(size.saturating_mul(2));
        let smaller = policy.size_for(demand.total, SHRINK_PERCENT);
        let (wanted, delay) = if larger > size {
            (larger, GROW_DELAY)
        } else if smaller < size && !demand.is_partial && demand.serving >= smaller.into() {
            (smaller, Span(SHRINK_DELAY.0 << self.backoff))
        } else {
            self.trend = None;
            return None;
        };
        self.trend.take_if(|it| (it.size > size) != (wanted > size));
        let trend = self.trend.get_or_insert(Trend {
            since: now,
            size: wanted,
        });
        if wanted.abs_diff(size) < trend.size.abs_diff(size) {
            trend.size = wanted;
        }
        (now.since(trend.since) >= delay).then_some(trend.size)
    }

    /// Drops the history that no longer applies, and adjusts the backoff when the size has changed.
    fn note_changes(&mut self, at: Micros, policy: GroupPolicy, size: u8) {
        let Some(last) = self.last.replace(Observation { at, policy, size }) else {
            return;
        };
        if last.policy != policy {
            (self.trend, self.shrank_at, self.backoff) = (None, None, 0);
            return;
        }
        if last.size != size || at.since(last.at) > STALE {
            self.trend = None;
        }
        match size.cmp(&last.size) {
            Ordering::Less => self.shrank_at = Some(at),
            Ordering::Equal => {}
            Ordering::Greater => match self.shrank_at.take() {
                Some(then) if at.since(then) < PREMATURE_WITHIN => {
                    self.backoff = (self.backoff + 1).min(MAX_BACKOFF);
                }
                Some(_) => self.backoff = 0,
                None => {}
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: GroupPolicy = GroupPolicy {
        min: 2,
        max: 5,
        busy_percent: 70,
        vcpus: 1,
    };
    const BOOT_SECONDS: u64 = 30;

    /// A group that does what its scaler says. Members saturate their vCPU while they boot.
    struct Group {
        scaler: GroupScaler,
        policy: GroupPolicy,
        second: u64,
        /// The second at which each member has booted.
        members: Vec<u64>,
        distort: fn(&mut MemberSample),
    }

    impl Group {
        fn new(size: usize) -> Self {
            Self {
                scaler: GroupScaler::NEW,
                policy: POLICY,
                second: 0,
                members: vec![0; size],
                distort: |_| {},
            }
        }

        /// Runs under a constant demand, and returns the sizes that the group took.
        fn run(&mut self, seconds: u64, demand: u16) -> Vec<u8> {
            (0..seconds / 3).filter_map(|_| self.step(demand)).collect()
        }

        fn step(&mut self, demand: u16) -> Option<u8> {
            self.second += 3;
            let booted = self.members.iter().map(|at| *at <= self.second);
            let serving = booted.clone().filter(|it| *it).count() as u16;
            let samples = booted.zip(0..).map(|(booted, slot)| {
                let guest = GuestId(slot);
                let share = if booted { demand / serving } else { u16::MAX }.min(990);
                let (used, waited) = (share / 2, share - share / 2);
                let mut sample = MemberSample {
                    guest,
                    healthy: Some(booted),
                    load: Some(GuestLoad {
                        guest,
                        used,
                        waited,
                    }),
                };
                (self.distort)(&mut sample);
                sample
            });
            let (now, size) = (Micros(self.second * 1_000_000), self.members.len() as u8);
            let size = self.scaler.observe(now, self.policy, size, samples)?;
            self.members.resize(size.into(), self.second + BOOT_SECONDS);
            Some(size)
        }
    }

    #[test]
    fn grows_in_seconds_and_shrinks_after_a_minute() {
        let mut group = Group::new(2);
        assert_eq!(group.run(9, 9_000), []);
        assert_eq!(group.run(3, 9_000), [3]);
        assert_eq!(group.run(BOOT_SECONDS, 9_000), [], "the third still boots");
        assert_eq!(group.run(600, 9_000), [5]);
        assert_eq!(group.run(60, 0), []);
        assert_eq!(group.run(3, 0), [2]);
    }

    #[test]
    fn a_noisy_steady_load_never_reverses_the_size() {
        for demand in (0..4_000).step_by(50) {
            for first in 2..=5 {
                let mut group = Group::new(first.into());
                let mut sizes = vec![first];
                for _ in 0..5 {
                    sizes.extend(group.run(120, demand - demand / 10));
                    sizes.extend(group.run(120, demand + demand / 10));
                }
                let is_monotonic = sizes.is_sorted() || sizes.iter().rev().is_sorted();
                assert!(is_monotonic, "{demand}: {sizes:?}");
            }
        }
    }

    #[test]
    fn booting_is_not_load_even_without_a_health_check() {
        let mut group = Group::new(2);
        group.distort = |it| it.healthy = None;
        group.members.fill(BOOT_SECONDS);
        assert_eq!(group.run(48, 0), []);
        assert_eq!(group.run(12, 1_800), [3]);
    }

    #[test]
    fn shrinking_needs_every_load_and_enough_healthy_members() {
        let mut group = Group::new(4);
        group.distort = |it| it.load = it.load.take().filter(|it| it.guest.0 != 0);
        assert_eq!(group.run(600, 0), []);
        group.distort = |it| it.healthy = Some(it.guest.0 == 0);
        assert_eq!(group.run(600, 0), []);
    }

    #[test]
    fn a_member_that_never_starts_does_not_prevent_shrinking() {
        let mut group = Group::new(4);
        group.members[3] = u64::MAX;
        assert_eq!(group.run(63, 0), [2]);
    }

    #[test]
    fn members_too_busy_for_their_checks_still_count() {
        let mut group = Group::new(2);
        group.policy.busy_percent = 100;
        group.run(3, 0);
        group.distort = |it| it.healthy = Some(false);
        assert_eq!(group.run(600, 9_000), [3]);
    }

    #[test]
    fn time_without_samples_does_not_count() {
        let mut group = Group::new(4);
        group.run(30, 0);
        group.second += 600;
        assert_eq!(group.run(60, 0), []);
        assert_eq!(group.run(3, 0), [2]);
    }

    #[test]
    fn stops_following_a_load_that_keeps_returning() {
        let mut group = Group::new(2);
        let cycles = (0..10).flat_map(|_| [group.run(60, 1_800), group.run(90, 0)]);
        assert_eq!(cycles.flatten().collect::<Vec<_>>(), [3, 2, 3]);
        assert_eq!(group.run(600, 0), [2]);
        assert_eq!(group.run(60, 1_800), [3]);
        assert_eq!(group.run(63, 0), [2], "the long calm has reset the backoff");
    }

    #[test]
    fn limits_apply_at_once_and_load_leaves_one_member() {
        assert_eq!(Group::new(1).step(0), Some(2));
        let mut group = Group::new(7);
        assert_eq!(group.step(9_000), Some(5));
        group.policy.min = 0;
        assert_eq!(group.run(600, 0), [1]);
    }
}
